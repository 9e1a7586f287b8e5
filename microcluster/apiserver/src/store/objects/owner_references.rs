//! Queries for the garbage collector: its work queue, the dependents of an object, and the contents of a namespace.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use microcluster::db::rusqlite::{self, Connection, OptionalExtension, Row};
use microcluster::db::{Consistency, Statement, Watch};

use serde_json::json;

use super::{Key, Place, Store, Stored, at, has_row, stored};
use crate::wire::api_error::Result;

/// Maximum number of dependents in one read.
const DEPENDENTS_MAX: u32 = 100;
const BYTES_MAX: usize = 8 << 20;

/// An object that the collector has to look at, or that has gone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Collectable {
    pub uid: String,
    times: i64,
    /// Whether the object was deleted.
    pub is_gone: bool,
    /// The namespace that the work is in. Empty for a cluster-scoped object.
    pub namespace: String,
}

/// An object, and its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub resource: String,
    pub is_deleting: bool,
    pub stored: Stored,
}

/// An object that names an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dependent {
    pub found: Found,
    /// Whether it is an owner itself.
    pub is_owner: bool,
}

/// What a namespace that is being deleted still waits for, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Left {
    pub kinds: BTreeMap<String, i64>,
    pub finalizers: BTreeMap<String, i64>,
}

impl Store {
    /// Wakes up when there is something to collect.
    pub fn watch_collectable(&self) -> Watch {
        self.database.watch_rows(["apiserver_collectable"])
    }

    /// Some of the objects to look at, except for some uids and namespaces. Namespaces take turns in the result.
    pub async fn collectable(&self, without: &[&str], without_namespaces: &[&str]) -> Result<Vec<Collectable>> {
        // In a random order, so that objects that change all the time do not hold up the others.
        let sql = "WITH due AS MATERIALIZED (SELECT uid, times, gone, coalesce( \
                     (SELECT iif(resource = 'namespaces', name, namespace) FROM apiserver_objects WHERE uid = c.uid), \
                     (SELECT namespace FROM apiserver_owners WHERE owner = c.uid), '') AS namespace \
                   FROM apiserver_collectable AS c WHERE uid NOT IN (SELECT value FROM json_each(?1))) \
                   SELECT uid, times, gone, namespace FROM due \
                   WHERE namespace NOT IN (SELECT value FROM json_each(?2)) \
                   ORDER BY row_number() OVER (PARTITION BY namespace ORDER BY random()), random() LIMIT 100";
        let read = |row: &Row<'_>| {
            Ok(Collectable { uid: row.get(0)?, times: row.get(1)?, is_gone: row.get(2)?, namespace: row.get(3)? })
        };
        let parameters = [without, without_namespaces].map(|names| json!(names).to_string());
        Ok(self.database.query(Consistency::Local, sql, parameters, read).await?)
    }

    /// Takes objects off the list, except those that have another reason meanwhile.
    pub async fn collected(&self, done: Vec<Collectable>) -> Result<()> {
        let sql = "DELETE FROM apiserver_collectable WHERE uid = ?1 AND times = ?2";
        let statements = done.into_iter().map(|done| Statement::new(sql).bind(done.uid).bind(done.times));
        self.database.batch(statements.collect()).await?;
        Ok(())
    }

    /// The object with a uid, as this member has it. A member that has an object also has its owner, because clients
    /// know no uid before the owner is created.
    pub async fn find(&self, uid: &str) -> Result<Option<Found>> {
        let sql = "SELECT version, namespace, name, body, resource, deleting FROM apiserver_objects WHERE uid = ?1";
        Ok(self.database.query_row(Consistency::Local, sql, [uid], found).await?)
    }

    /// The next dependents of an owner.
    pub async fn dependents(&self, owner: &str, after: Option<&Dependent>) -> Result<Vec<Dependent>> {
        let sql = "SELECT version, o.namespace, o.name, body, o.resource, deleting, \
                   EXISTS (SELECT 1 FROM apiserver_owners AS below WHERE below.owner = o.uid) \
                   FROM apiserver_owners AS w JOIN apiserver_objects AS o \
                   ON o.resource = w.resource AND o.namespace = w.namespace AND o.name = w.name \
                   WHERE w.owner = ?1 AND (w.resource, w.namespace, w.name) > (?2, ?3, ?4) \
                   ORDER BY w.resource, w.namespace, w.name LIMIT ?5";
        let after = after.map(|Dependent { found, .. }| (found.resource.clone(), found.stored.key()));
        let (resource, Key { namespace, name }) = after.unwrap_or_default();
        let parameters = (owner.to_owned(), resource, namespace, name, DEPENDENTS_MAX);
        let read = move |connection: &Connection| {
            let mut statement = connection.prepare_cached(sql)?;
            let (mut rows, mut dependents, mut bytes) = (statement.query(parameters)?, Vec::new(), 0);
            while let (true, Some(row)) = (bytes < BYTES_MAX, rows.next()?) {
                let dependent = Dependent { found: found(row)?, is_owner: row.get(6)? };
                bytes += dependent.found.stored.body.len();
                dependents.push(dependent);
            }
            Ok(dependents)
        };
        Ok(self.database.read(Consistency::Local, read).await?)
    }

    /// Whether a foreground deletion of the owner has to wait for other objects.
    pub async fn is_blocked(&self, owner: &Found, uid: &str) -> Result<bool> {
        let sql = "SELECT 1 FROM apiserver_owners WHERE owner = ?1 AND blocks = 1 \
                   AND (resource, namespace, name) <> (?2, ?3, ?4) LIMIT 1";
        let parameters = (uid, &owner.resource, &owner.stored.namespace, &owner.stored.name);
        let blocks: Option<i64> =
            self.database.query_row(Consistency::Local, sql, parameters, |row| row.get(0)).await?;
        Ok(blocks.is_some())
    }

    /// Whether a dependent of the owner is being deleted, and waits for its own dependents.
    pub async fn has_waiting_dependent(&self, owner: &str) -> Result<bool> {
        let sql = "SELECT 1 FROM apiserver_owners AS w JOIN apiserver_objects AS o \
                   ON o.resource = w.resource AND o.namespace = w.namespace AND o.name = w.name \
                   WHERE w.owner = ?1 AND deleting = 1 AND instr(body, '\"foregroundDeletion\"') LIMIT 1";
        let waits: Option<i64> = self.database.query_row(Consistency::Local, sql, [owner], |row| row.get(0)).await?;
        Ok(waits.is_some())
    }

    /// Replaces objects that still have their versions. `false` if one of them has changed.
    pub async fn replace_all(&self, objects: Vec<(Found, String)>) -> Result<bool> {
        if objects.is_empty() {
            return Ok(true);
        }
        let sql = "UPDATE apiserver_objects SET version = (SELECT max(version) FROM apiserver_changes) + 1, body = ?5 \
                   WHERE resource = ?1 AND namespace = ?2 AND name = ?3 AND version = ?4 RETURNING version";
        let statements = objects.iter().map(|(Found { resource, stored, .. }, body)| {
            let place = Place { resource, namespace: &stored.namespace, name: &stored.name };
            at(sql, place).bind(stored.version as i64).bind(body.as_str())
        });
        let results = self.database.batch(statements.collect()).await?;
        Ok(results.iter().all(has_row))
    }

    /// The kinds that have objects in a namespace.
    pub async fn kinds_in(&self, namespace: &str) -> Result<Vec<String>> {
        let namespace = namespace.to_owned();
        Ok(self.database.read(Consistency::Local, move |connection| kinds_in(connection, &namespace)).await?)
    }

    /// What is left in a namespace: the kinds and the finalizers, each with the number of its objects.
    pub async fn left_in(&self, namespace: &str) -> Result<Left> {
        let namespace = namespace.to_owned();
        let read = move |connection: &Connection| {
            let mut left = Left::default();
            let count = "SELECT count(*) FROM apiserver_objects WHERE resource = ?1 AND namespace = ?2";
            let finalizers = "SELECT value, count(*) FROM apiserver_objects, \
                              json_each(CASE WHEN json_valid(body) THEN body ELSE '{}' END, '$.metadata.finalizers') \
                              WHERE resource = ?1 AND namespace = ?2 GROUP BY value";
            let (mut count, mut finalizers) =
                (connection.prepare_cached(count)?, connection.prepare_cached(finalizers)?);
            for kind in kinds_in(connection, &namespace)? {
                let mut rows = finalizers.query((&kind, &namespace))?;
                while let Some(row) = rows.next()? {
                    *left.finalizers.entry(row.get(0)?).or_default() += row.get::<_, i64>(1)?;
                }
                left.kinds.insert(kind.clone(), count.query_row((&kind, &namespace), |row| row.get(0))?);
            }
            Ok(left)
        };
        Ok(self.database.read(Consistency::Local, read).await?)
    }

    /// Up to a thousand events without a change for an hour, with their versions.
    pub async fn expired_events(&self) -> Result<Vec<(String, String, u64)>> {
        // Clocks of clients may be wrong, so a time in the future does not count.
        let sql = "SELECT namespace, name, version FROM apiserver_objects WHERE resource = 'events' AND deleting = 0 \
                   AND NOT EXISTS (SELECT 1 FROM (VALUES ('$.metadata.creationTimestamp'), ('$.lastTimestamp'), \
                   ('$.series.lastObservedTime')) \
                   WHERE unixepoch(CASE WHEN json_valid(body) THEN body ->> column1 END) \
                   BETWEEN ?1 - 3600 AND ?1 + 60) LIMIT 1000";
        let read = |row: &Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get::<_, i64>(2)? as u64));
        let now = self.database.now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64);
        Ok(self.database.query(Consistency::Local, sql, (now,), read).await?)
    }
}

/// Steps from kind to kind, because no index begins with the namespace.
fn kinds_in(connection: &Connection, namespace: &str) -> rusqlite::Result<Vec<String>> {
    let next = "SELECT resource FROM apiserver_objects WHERE resource > ?1 ORDER BY resource LIMIT 1";
    let (mut next, mut kinds) = (connection.prepare_cached(next)?, Vec::new());
    let uses = "SELECT EXISTS (SELECT 1 FROM apiserver_objects WHERE resource = ?1 AND namespace = ?2)";
    let mut uses = connection.prepare_cached(uses)?;
    let mut last = String::new();
    while let Some(kind) = next.query_row([&last], |row| row.get::<_, String>(0)).optional()? {
        if uses.query_row((&kind, namespace), |row| row.get(0))? {
            kinds.push(kind.clone());
        }
        last = kind;
    }
    Ok(kinds)
}

pub(super) fn found(row: &Row<'_>) -> rusqlite::Result<Found> {
    Ok(Found { stored: stored(row)?, resource: row.get(4)?, is_deleting: row.get(5)? })
}
