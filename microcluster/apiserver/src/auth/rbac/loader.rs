//! Reads the roles, the bindings and the custom kinds from one snapshot of the database. After the first read, it
//! reads only the objects that the history lists as changed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use microcluster::db::rusqlite::{self, Connection, OptionalExtension as _, Row};
use microcluster::db::{Consistency, Database};
use parking_lot::Mutex;
use serde::Deserialize;

use super::access_reviews::REVIEWS;
use super::built_in_roles::{CLUSTER_ROLES, CustomKinds, KINDS};
use super::role_evaluation::Roles;
use crate::kind::crd::{Builtin, DEFINITIONS};
use crate::wire::api_error::Result;

/// The columns of a [`Position`]. The migration is read from the same snapshot as the roles, because a restore can
/// bring back roles from before it.
const POSITION: &str = "SELECT (SELECT max(version) FROM apiserver_changes), \
                        ifnull((SELECT version FROM apiserver_changes_lost WHERE resource = ''), 0), \
                        (SELECT ifnull(max(version), 0) FROM apiserver_changes_lost \
                         WHERE resource IN (?1, ?2, ?3, ?4, ?5)), \
                        EXISTS (SELECT 1 FROM apiserver_newest WHERE kinds = 'explicit roles')";
const OBJECTS: &str = "SELECT resource, namespace, name, version, body FROM apiserver_objects";

#[derive(Debug, Default)]
pub(super) struct Loader {
    builtin: Builtin,
    /// The application's namespaced kinds. They can count before their CRDs are stored again after a restore.
    own_kinds: Mutex<Arc<CustomKinds>>,
    /// Whether each CRD is namespaced, by uid. The scope is immutable, and CRDs are too large to read every time.
    scopes: Mutex<HashMap<String, bool>>,
}

/// What was last read from a database.
#[derive(Debug, Default)]
pub(super) struct LastLoad(Mutex<Option<Loaded>>);

#[derive(Clone, Debug)]
struct Loaded {
    roles: Arc<Roles>,
    position: Position,
    own_kinds: Arc<CustomKinds>,
}

/// The state of the history in a snapshot.
#[derive(Clone, Copy, Debug)]
struct Position {
    newest: i64,
    /// The version after the last restore.
    jump: i64,
    /// The newest change of a role, a binding or a CRD that is no longer in the history.
    lost: i64,
    is_migrated: bool,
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

    /// Sets the application's namespaced kinds.
    pub fn describe(&self, kinds: CustomKinds) {
        *self.own_kinds.lock() = Arc::new(kinds);
    }

    pub async fn load(self: Arc<Self>, database: Database, last_load: Arc<LastLoad>) -> Result<Arc<Roles>> {
        let own_kinds = self.own_kinds.lock().clone();
        // Before the snapshot, so that it is not newer.
        let last = last_load.0.lock().clone().filter(|last| Arc::ptr_eq(&last.own_kinds, &own_kinds));
        let read = move |connection: &Connection| self.read(connection, last.as_ref());
        let (roles, position) = database.read(Consistency::Local, read).await?;
        let roles = Arc::new(roles);
        *last_load.0.lock() = Some(Loaded { roles: roles.clone(), position, own_kinds });
        Ok(roles)
    }

    fn read(&self, connection: &Connection, last: Option<&Loaded>) -> rusqlite::Result<(Roles, Position)> {
        let position = Position::read(connection)?;
        let (mut roles, is_unresolved) = match last.filter(|last| position.continues(&last.position)) {
            Some(last) => read_changes(connection, last)?,
            None => (read_all(connection)?, true),
        };
        if is_unresolved {
            roles.resolve(position.is_migrated.then(|| self.custom_kinds(connection)).transpose()?.as_ref());
        }
        Ok((roles, position))
    }

    /// The custom kinds that the built-in roles cover.
    fn custom_kinds(&self, connection: &Connection) -> rusqlite::Result<CustomKinds> {
        let (mut kinds, known) = (CustomKinds::clone(&self.own_kinds.lock()), self.scopes.lock().clone());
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
        let granted = granted_kinds(connection)?;
        // A CRD with the name of a built-in kind must not open that kind.
        let is_review = |name: &str| REVIEWS.iter().any(|kind| name.split_once('.') == Some((kind.plural, kind.group)));
        kinds.retain(|name, _| granted.contains(name) && !self.builtin.has(name) && !is_review(name));
        Ok(kinds)
    }
}

impl Position {
    fn read(connection: &Connection) -> rusqlite::Result<Position> {
        let [first, second, third, fourth] = KINDS;
        connection.prepare_cached(POSITION)?.query_row([first, second, third, fourth, DEFINITIONS], |row| {
            Ok(Position { newest: row.get(0)?, jump: row.get(1)?, lost: row.get(2)?, is_migrated: row.get(3)? })
        })
    }

    /// Whether the history has every change of the permissions since an earlier snapshot.
    fn continues(&self, earlier: &Position) -> bool {
        (self.lost..=self.newest).contains(&earlier.newest)
            && (self.jump, self.is_migrated) == (earlier.jump, earlier.is_migrated)
    }
}

fn read_all(connection: &Connection) -> rusqlite::Result<Roles> {
    let mut statement = connection.prepare_cached(&format!("{OBJECTS} WHERE resource IN (?1, ?2, ?3, ?4)"))?;
    let (mut rows, mut roles) = (statement.query(KINDS)?, Roles::default());
    while let Some(row) = rows.next()? {
        add(&mut roles, row)?;
    }
    Ok(roles)
}

/// The roles with the changes since they were loaded, and whether these affect the effective cluster roles.
fn read_changes(connection: &Connection, last: &Loaded) -> rusqlite::Result<(Roles, bool)> {
    let sql = "SELECT DISTINCT resource, namespace, name FROM apiserver_changes \
               WHERE version > ?1 AND resource IN (?2, ?3, ?4, ?5, ?6)";
    let [first, second, third, fourth] = KINDS;
    let mut changes = connection.prepare_cached(sql)?;
    let mut object =
        connection.prepare_cached(&format!("{OBJECTS} WHERE resource = ?1 AND namespace = ?2 AND name = ?3"))?;
    let mut rows = changes.query((last.position.newest, first, second, third, fourth, DEFINITIONS))?;
    let (mut roles, mut is_unresolved) = (Roles::clone(&last.roles), false);
    while let Some(row) = rows.next()? {
        let (resource, key): (String, (String, String)) = (row.get(0)?, (row.get(1)?, row.get(2)?));
        is_unresolved |= resource == CLUSTER_ROLES || resource == DEFINITIONS;
        if resource != DEFINITIONS {
            roles.remove(&resource, &key);
            object.query_row((&resource, &key.0, &key.1), |row| add(&mut roles, row)).optional()?;
        }
    }
    Ok((roles, is_unresolved))
}

fn add(roles: &mut Roles, row: &Row<'_>) -> rusqlite::Result<()> {
    let (resource, version, body) = (row.get_ref(0)?.as_str()?, row.get::<_, i64>(3)?, row.get_ref(4)?.as_str()?);
    roles.add(resource, (row.get(1)?, row.get(2)?), version as u64, body);
    Ok(())
}

/// The CRDs that existed when the built-in roles stopped covering every custom kind, or all of them before that
/// migration. The module's record travels with a backup, and the cluster's outlasts a restore.
fn granted_kinds(connection: &Connection) -> rusqlite::Result<HashSet<String>> {
    let has_table =
        |name: &str| connection.prepare_cached("SELECT 1 FROM sqlite_schema WHERE name = ?1")?.exists([name]);
    let mut sql = match has_table("apiserver_granted_kinds")? {
        true => "SELECT name FROM apiserver_granted_kinds".to_owned(),
        false => format!("SELECT name FROM apiserver_objects WHERE resource = '{DEFINITIONS}'"),
    };
    if has_table("core_cluster_granted_kinds")? {
        sql += " UNION SELECT name FROM core_cluster_granted_kinds";
    }
    connection.prepare_cached(&sql)?.query_map((), |row| row.get(0))?.collect()
}

/// Whether a CRD is namespaced.
fn read_scope(connection: &Connection, rowid: i64) -> rusqlite::Result<bool> {
    connection.prepare_cached("SELECT body FROM apiserver_objects WHERE rowid = ?1")?.query_row([rowid], |row| {
        let definition = serde_json::from_str::<Crd>(row.get_ref(0)?.as_str()?);
        Ok(definition.is_ok_and(|definition| definition.spec.scope == "Namespaced"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;
    use crate::auth::rbac::role_evaluation::RoleRef;
    use crate::auth::rbac::{BINDINGS, CLUSTER_BINDINGS, ROLES};
    use crate::auth::requester::Requester;

    fn database() -> Connection {
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch(include_str!("../../store/objects/schema.sql")).unwrap();
        connection.execute_batch("CREATE TABLE apiserver_newest (kinds TEXT)").unwrap();
        connection
    }

    /// Stores a role or a binding whose content depends on `variant`, or deletes it for 0.
    fn write(connection: &Connection, resource: &str, name: &str, variant: usize) {
        let is_local = [ROLES, BINDINGS].contains(&resource);
        let (namespace, role_kind) = if is_local { ("a", "Role") } else { ("", "ClusterRole") };
        if variant == 0 {
            let sql = "DELETE FROM apiserver_objects WHERE resource = ?1 AND name = ?2";
            connection.execute(sql, [resource, name]).unwrap();
            return;
        }
        let body = json!({
            "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": [format!("{role_kind}-{name}-{variant}")]}],
            "roleRef": {"kind": role_kind, "name": (variant % 2).to_string()},
            "subjects": [{"kind": "User", "name": (variant / 2).to_string()}, {"kind": "Group", "name": name}],
        });
        let sql = "INSERT INTO apiserver_objects \
                   VALUES (?1, ?2, ?3, '', (SELECT max(version) FROM apiserver_changes) + 1, 0, ?4) \
                   ON CONFLICT DO UPDATE SET version = excluded.version, body = excluded.body";
        connection.execute(sql, [resource, namespace, name, &body.to_string()]).unwrap();
    }

    fn load(connection: &Connection, last: Option<&Loaded>) -> Loaded {
        let (roles, position) = Loader::default().read(connection, last).unwrap();
        Loaded { roles: roles.into(), position, own_kinds: Arc::default() }
    }

    #[test]
    fn a_change_parses_no_other_role() {
        let (connection, role) = (database(), RoleRef { kind: "Role".into(), name: "0".into() });
        write(&connection, ROLES, "0", 1);
        let first = load(&connection, None);
        write(&connection, ROLES, "1", 1);
        let second = load(&connection, Some(&first));
        assert!(std::ptr::eq(first.roles.role("a", &role).unwrap(), second.roles.role("a", &role).unwrap()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn reading_the_changes_gives_the_same_rules_as_reading_everything(
            steps in prop::collection::vec((0..4_usize, 0..2_usize, 0..5_usize, 0..8), 1..30),
        ) {
            let rules = |loaded: &Loaded| {
                let users = [Requester::new("0", []), Requester::new("1", ["0"]), Requester::new("2", ["1"])];
                users.map(|user| loaded.roles.list(&user, Some("a")))
            };
            let connection = database();
            let mut last = load(&connection, None);
            for (kind, name, variant, then) in steps {
                let before = rules(&last);
                let resource = [ROLES, BINDINGS, CLUSTER_ROLES, CLUSTER_BINDINGS][kind];
                write(&connection, resource, &name.to_string(), variant);
                if then == 0 {
                    let sql = "DELETE FROM apiserver_changes \
                               WHERE version < (SELECT max(version) FROM apiserver_changes)";
                    connection.execute(sql, ()).unwrap();
                }
                if then % 2 == 0 {
                    let next = load(&connection, Some(&last));
                    prop_assert_eq!(rules(&next), rules(&load(&connection, None)));
                    prop_assert_eq!(rules(&last), before, "an earlier snapshot has changed");
                    last = next;
                }
            }
        }
    }
}
