//! Reads the roles, the bindings and the custom kinds from one snapshot of the database.

use std::collections::HashMap;

use microcluster::db::rusqlite::{self, Connection};
use parking_lot::Mutex;
use serde::Deserialize;

use super::access_reviews::REVIEWS;
use super::built_in_roles::CustomKinds;
use super::built_in_roles::KINDS;
use super::role_evaluation::{Roles, RolesBuilder};
use crate::kind::crd::{Builtin, DEFINITIONS};

/// Read from the same snapshot as the roles, because a restore can bring back roles from before the migration.
const IS_MIGRATED: &str = "SELECT EXISTS (SELECT 1 FROM apiserver_newest WHERE kinds = 'explicit roles')";

#[derive(Debug, Default)]
pub(super) struct Loader {
    builtin: Builtin,
    /// The application's namespaced kinds. They count before their CRDs are stored, which a first request causes.
    pub own_kinds: Mutex<CustomKinds>,
    /// Whether each CRD is namespaced, by uid. The scope is immutable, and CRDs are too large to read every time.
    scopes: Mutex<HashMap<String, bool>>,
}

#[derive(Deserialize)]
struct Crd {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    scope: String,
}

impl Loader {
    pub fn new(builtin: Builtin) -> Loader {
        Loader { builtin, ..Loader::default() }
    }

    pub fn read(&self, connection: &Connection) -> rusqlite::Result<Roles> {
        let sql = "SELECT resource, namespace, name, version, body FROM apiserver_objects \
                   WHERE resource IN (?1, ?2, ?3, ?4)";
        let mut statement = connection.prepare_cached(sql)?;
        let (mut rows, mut roles) = (statement.query(KINDS)?, RolesBuilder::default());
        while let Some(row) = rows.next()? {
            let (resource, name, body) = (row.get_ref(0)?.as_str()?, row.get_ref(2)?.as_str()?, row.get_ref(4)?);
            roles.add(resource, row.get(1)?, name, row.get::<_, i64>(3)? as u64, body.as_str()?);
        }
        let is_migrated: bool = connection.query_row(IS_MIGRATED, (), |row| row.get(0))?;
        let custom_kinds = is_migrated.then(|| self.custom_kinds(connection)).transpose()?;
        Ok(roles.finish(custom_kinds.as_ref()))
    }

    fn custom_kinds(&self, connection: &Connection) -> rusqlite::Result<CustomKinds> {
        let (mut kinds, known) = (self.own_kinds.lock().clone(), self.scopes.lock().clone());
        let mut definitions =
            connection.prepare_cached("SELECT name, uid, rowid FROM apiserver_objects WHERE resource = ?1")?;
        let (mut rows, mut scopes) = (definitions.query([DEFINITIONS])?, HashMap::new());
        while let Some(row) = rows.next()? {
            let (name, uid, rowid): (String, String, i64) = row.try_into()?;
            let is_namespaced = known.get(&uid).copied().map_or_else(|| read_scope(connection, rowid), Ok)?;
            scopes.insert(uid, is_namespaced);
            if is_namespaced {
                kinds.entry(name).or_default();
            }
        }
        *self.scopes.lock() = scopes;
        // A CRD with the name of a built-in kind must not open that kind.
        let is_review = |name: &str| REVIEWS.iter().any(|kind| name.split_once('.') == Some((kind.plural, kind.group)));
        kinds.retain(|name, _| !self.builtin.has(name) && !is_review(name));
        Ok(kinds)
    }
}

/// Whether a CRD is namespaced.
fn read_scope(connection: &Connection, rowid: i64) -> rusqlite::Result<bool> {
    connection.prepare_cached("SELECT body FROM apiserver_objects WHERE rowid = ?1")?.query_row([rowid], |row| {
        let definition = serde_json::from_str::<Crd>(row.get_ref(0)?.as_str()?);
        Ok(definition.is_ok_and(|definition| definition.spec.scope == "Namespaced"))
    })
}
