//! Keeps the records of requests in step with the data that a restore brings.
//!
//! Any number of records must fit, so they do not go through the log. The preparation copies them into a table of the
//! restore file. The entry's statements then compare that table with the cluster's records, and drop it.
//!
//! Each `Once` write that the table lacks is marked as undone or possibly undone. Its time or log index could not show
//! that: after a second restore, a backup can be newer than a write and still lack it.

use rusqlite::{Connection, OptionalExtension};

use crate::config::OperationLimits;
use crate::db::{KeyedWrites, Statement, Undone};
use crate::membership::tables::request_records::{Certainty, TABLE};
use crate::membership::tables::schema::has_table;

/// Keeps each statement far below the step limit of a restore's statements.
const ROWS_PER_STATEMENT: i64 = if cfg!(test) { 2 } else { 200_000 };
/// The record of a `Once` write that has succeeded. A stored rejection has written nothing that could be undone.
const IS_WRITE: &str = "process = 0 AND run = 0 AND status < 300";
/// The columns of a record that travels, except its ID.
const COLUMNS: &str = "owner, key, digest, canonical_digest, caller, request, member, join_id, process, run, \
                       retention, started_at, ended_at, expires_at, size, cause, status, head, body, undone";

/// How the file relates to the cluster that restores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The file starts a new cluster.
    Predecessor,
    /// The file is an earlier state of this cluster, since its last recovery.
    OwnPast,
    Other,
}

/// What a restore does with the records.
pub(super) struct RecordTransfer {
    origin: Origin,
    /// Whether the file's users come too, and keep their identities.
    keeps_users: bool,
    /// The start of the names of the tables in the file. It is random, so that no application has it.
    prefix: String,
    /// The ID ranges of the file's records. `None` until they are copied.
    copied: Option<Vec<(i64, i64)>>,
    has_user_ids: bool,
    /// The keys of the SQL route.
    sql_keys: KeyedWrites,
    /// The ID ranges of those keys, if the cluster inherits them.
    inherited_keys: Option<Vec<(i64, i64)>>,
}

impl RecordTransfer {
    pub fn new(origin: Origin, with_users: bool) -> RecordTransfer {
        // In another running cluster, the same name and ID may have belonged to someone else.
        let keeps_users = with_users && origin != Origin::Other;
        let prefix = format!("restored_{:016x}", rand::random::<u64>());
        RecordTransfer {
            origin,
            keeps_users,
            prefix,
            copied: None,
            has_user_ids: false,
            sql_keys: KeyedWrites::default(),
            inherited_keys: None,
        }
    }

    /// Copies the records and the users' IDs in a file that still has the tables of its cluster.
    pub fn copy(&mut self, file: &Connection) -> rusqlite::Result<()> {
        // A new cluster has no keys to compare them with.
        if self.origin != Origin::Predecessor {
            self.sql_keys.copy(file)?;
        }
        if !has_table(file, "core_cluster_user_ids")? {
            return Ok(());
        }
        let prefix = &self.prefix;
        if self.keeps_users {
            file.execute_batch(&format!(
                "CREATE TABLE {prefix}_users AS \
                 SELECT name, id FROM core_cluster_users LEFT JOIN core_cluster_user_ids USING (name) \
                 UNION ALL SELECT '', seq FROM sqlite_sequence WHERE name = 'core_cluster_user_ids'"
            ))?;
            self.has_user_ids = true;
            if self.origin == Origin::Predecessor && has_table(file, KeyedWrites::TABLE)? {
                let keys = KeyedWrites::TABLE;
                file.execute_batch(&format!(
                    "CREATE TABLE {prefix}_sql (id INTEGER PRIMARY KEY, name, number, statements, at, outcome);
                     INSERT INTO {prefix}_sql SELECT id, name, number, statements, at, outcome FROM {keys}"
                ))?;
                self.inherited_keys = Some(id_ranges(file, keys)?);
            }
        }
        if !has_table(file, TABLE)? {
            return Ok(());
        }
        // A backup of 0.1.16 lacks these two.
        let is_current = file.prepare("SELECT 1 FROM pragma_table_info(?1) WHERE name = 'undone'")?.exists([TABLE])?;
        let (canonical_digest, undone) = if is_current { ("canonical_digest", "undone") } else { ("NULL", "NULL") };
        let (travels, reserved) = (self.travel_condition(), OperationLimits::RESPONSE_BYTES_MAX);
        // A record that stays behind is only evidence that the file has its write.
        file.execute_batch(&format!(
            "CREATE TABLE {prefix}_records (id INTEGER PRIMARY KEY, travels, {COLUMNS});
             INSERT INTO {prefix}_records
             SELECT id, travels, owner, key, digest, {canonical_digest}, caller, request, member, join_id, process, run,
                 retention, started_at, ended_at, expires_at, size - iif(expires_at IS NULL, {reserved}, 0),
                 iif(ended_at IS NULL, 'it was running when the restored backup was taken', cause), status,
                 iif(travels, head, NULL), iif(travels, body, NULL), {undone}
             FROM (SELECT *, {travels} AS travels FROM {TABLE}) WHERE travels OR {IS_WRITE}"
        ))?;
        self.copied = Some(id_ranges(file, &format!("{prefix}_records"))?);
        Ok(())
    }

    /// Which of the file's records the cluster gets.
    fn travel_condition(&self) -> String {
        // The owner of a cluster's user ends in its ID, which `caller` lacks. Users from before the IDs have none.
        let has_identity = match self.keeps_users {
            true => {
                "owner NOT GLOB 'user *' OR owner = caller \
                 OR owner IN (SELECT 'user ' || name || '#' || id FROM core_cluster_user_ids)"
            }
            false => {
                "owner NOT GLOB 'user *' \
                 OR owner = caller AND owner NOT IN (SELECT 'user ' || name FROM core_cluster_users)"
            }
        };
        match self.origin {
            Origin::Predecessor => format!("({has_identity})"),
            // The cluster has them already, unless they have expired or were deleted.
            Origin::OwnPast => "0".to_owned(),
            Origin::Other => format!("({IS_WRITE} AND ({has_identity}))"),
        }
    }

    /// The statements for the restore's entry, after those that add the users.
    pub fn statements(&self, cluster: &Connection) -> rusqlite::Result<Vec<Statement>> {
        let for_each = |ranges: &[(i64, i64)], sql: String| -> Vec<Statement> {
            ranges.iter().map(|(first, last)| Statement::new(sql.as_str()).bind(*first).bind(*last)).collect()
        };
        let mut statements = for_each(&id_ranges(cluster, TABLE)?, self.marking());
        let absent = Undone { is_certain: self.origin == Origin::OwnPast };
        statements.extend(self.sql_keys.statements(&id_ranges(cluster, KeyedWrites::TABLE)?, absent));
        let prefix = &self.prefix;
        if let Some(copied) = &self.copied {
            // A record whose ID is taken gets another one.
            for (id, filter) in [("id", "TRUE"), ("NULL", "key IS NOT NULL")] {
                statements.extend(for_each(copied, self.insertion(id, filter)));
            }
            statements.push(Statement::new(format!("DROP TABLE {prefix}_records")));
        }
        if let Some(ranges) = &self.inherited_keys {
            let (keys, columns) = (KeyedWrites::TABLE, "name, number, statements, at, outcome");
            let sql = format!(
                "INSERT OR IGNORE INTO {keys} ({columns}) SELECT {columns} FROM {prefix}_sql \
                 WHERE id BETWEEN ?1 AND ?2 ORDER BY id"
            );
            statements.extend(for_each(ranges, sql));
            statements.push(Statement::new(format!("DROP TABLE {prefix}_sql")));
        }
        if self.has_user_ids {
            statements.extend(user_ids(&format!("{prefix}_users")).map(Statement::new));
        }
        Ok(statements)
    }

    /// A write that the file has recorded gets the mark that it has there. That also reverts the marks of a restore
    /// that is undone.
    fn marking(&self) -> String {
        let absent = if self.origin == Origin::OwnPast { Certainty::Certain } else { Certainty::Possible }.mark();
        let mark = match self.copied {
            None => format!("'{absent}'"),
            Some(_) => format!(
                "nullif(coalesce((SELECT coalesce(f.undone, '') FROM {}_records f WHERE f.id = {TABLE}.id \
                 AND f.owner = {TABLE}.owner AND f.key = {TABLE}.key AND f.digest = {TABLE}.digest), '{absent}'), '')",
                self.prefix
            ),
        };
        format!("UPDATE {TABLE} SET undone = {mark} WHERE id BETWEEN ?1 AND ?2 AND {IS_WRITE} AND undone IS NOT {mark}")
    }

    /// Adds the records closed and without their locks. The cluster's own record of a key has priority.
    fn insertion(&self, id: &str, filter: &str) -> String {
        let values = COLUMNS
            .replace("ended_at", "coalesce(ended_at, unixepoch())")
            .replace("expires_at", "coalesce(expires_at, unixepoch() + retention)");
        format!(
            "INSERT INTO {TABLE} (id, {COLUMNS}) SELECT {id}, {values} FROM {}_records \
             WHERE id BETWEEN ?1 AND ?2 AND travels AND {filter} ON CONFLICT DO NOTHING",
            self.prefix
        )
    }
}

/// Replaces the new IDs that a trigger has given the restored users by those in the table `users`. Its row without a
/// name has the highest ID ever given, so that a removed user's namesake inherits no keys.
fn user_ids(users: &str) -> [String; 6] {
    const IDS: &str = "core_cluster_user_ids";
    [
        format!("DELETE FROM {IDS} WHERE name IN (SELECT name FROM {users})"),
        // Advances the sequence, so that a user of a bootstrap hook can move to an ID that no restored one has.
        format!("INSERT OR IGNORE INTO {IDS} (id, name) SELECT max(id), '' FROM {users}"),
        format!("DELETE FROM {IDS} WHERE name = ''"),
        format!("REPLACE INTO {IDS} (name) SELECT name FROM {IDS} WHERE id IN (SELECT id FROM {users})"),
        format!("INSERT INTO {IDS} (id, name) SELECT id, name FROM {users} WHERE id IS NOT NULL AND name <> ''"),
        format!("DROP TABLE {users}"),
    ]
}

/// Ranges that cover all possible IDs, each with a limited number of the table's rows.
fn id_ranges(db: &Connection, table: &str) -> rusqlite::Result<Vec<(i64, i64)>> {
    let mut next = db.prepare(&format!("SELECT id FROM {table} WHERE id >= ?1 ORDER BY id LIMIT 1 OFFSET ?2"))?;
    let (mut ranges, mut first) = (Vec::new(), i64::MIN);
    while let Some(after) = next.query_row([first, ROWS_PER_STATEMENT], |row| row.get::<_, i64>(0)).optional()? {
        ranges.push((first, after - 1));
        first = after;
    }
    ranges.push((first, i64::MAX));
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::schema::INTERNAL;

    /// A cluster's tables at this level, after `script`.
    fn cluster(level: u64, script: &str) -> Connection {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch("CREATE TABLE core_schema (kind, version)").unwrap();
        INTERNAL.iter().take(level as usize).for_each(|update| db.execute_batch(update).unwrap());
        db.execute_batch(script).unwrap();
        db
    }

    fn add_write(db: &Connection, id: i64, owner: &str, key: &str) {
        let sql = "INSERT INTO core_cluster_operations (id, owner, key, digest, caller, request, member, join_id, \
                   process, run, retention, started_at, ended_at, expires_at, size, status) \
                   VALUES (?1, ?2, ?3, x'01', ?4, '', '', 1, 0, 0, 60, 1, 1, 61, 200, 200)";
        db.execute(sql, (id, owner, key, owner.split('#').next())).unwrap();
    }

    /// Runs the statements where the entry does: on the file's copies, next to the tables of the cluster.
    fn restore(file: &Connection, into: &Connection, origin: Origin, with_users: bool) {
        let (mut transfer, directory) = (RecordTransfer::new(origin, with_users), tempfile::tempdir().unwrap());
        transfer.copy(file).unwrap();
        let path = directory.path().join("file.db");
        file.execute("VACUUM INTO ?1", [path.to_str()]).unwrap();
        into.execute("ATTACH ?1 AS file", [path.to_str()]).unwrap();
        if with_users {
            into.execute_batch("REPLACE INTO main.core_cluster_users SELECT * FROM file.core_cluster_users").unwrap();
        }
        for Statement { sql, parameters } in transfer.statements(into).unwrap() {
            into.execute(&sql, rusqlite::params_from_iter(parameters)).unwrap();
        }
        into.execute_batch("DETACH file").unwrap();
    }

    fn list(db: &Connection, expression: &str, table: &str) -> String {
        let sql = format!("SELECT group_concat({expression}, ', ' ORDER BY id) FROM {table}");
        db.query_row(&sql, [], |row| row.get(0)).unwrap()
    }

    #[test]
    fn a_record_reaches_only_its_own_identity() {
        // `early` is from before the IDs, `gone` was removed, and `corp:eve` comes from an issuer.
        let users = "INSERT INTO core_cluster_users VALUES ('alice', ''), ('gone', ''), ('early', '');
                     DELETE FROM core_cluster_users WHERE name = 'gone';
                     DELETE FROM core_cluster_user_ids WHERE name = 'early'";
        let file = cluster(22, users);
        let owners = ["members", "user alice#1", "user gone#2", "user early", "user corp:eve"];
        (1..).zip(owners).for_each(|(id, owner)| add_write(&file, id, owner, "k"));
        for (origin, with_users, owners, ids) in [
            (Origin::Predecessor, true, "members, user alice#1, user early, user corp:eve", "alice#1, hook#4"),
            (Origin::Predecessor, false, "members, user corp:eve", "hook#1"),
            (Origin::Other, true, "members, user corp:eve", "hook#1, alice#2, early#3"),
        ] {
            let new = cluster(23, "INSERT INTO core_cluster_users VALUES ('hook', '')");
            restore(&file, &new, origin, with_users);
            assert_eq!(list(&new, "owner", TABLE), owners);
            assert_eq!(list(&new, "name || '#' || id", "core_cluster_user_ids"), ids);
        }
    }

    #[test]
    fn kept_users_keep_their_sql_keys_and_no_namesake_inherits_them() {
        let script = "INSERT INTO core_cluster_users VALUES ('alice', ''), ('bob', ''), ('gone', '');
                      DELETE FROM core_cluster_users WHERE name <> 'alice';
                      INSERT INTO core_cluster_idempotency_keys VALUES (7, x'01', NULL, 1, 1, x'00')";
        let (file, new) = (cluster(23, script), cluster(23, ""));
        restore(&file, &new, Origin::Predecessor, true);
        assert_eq!(list(&new, "hex(name)", KeyedWrites::TABLE), "01");
        new.execute_batch("INSERT INTO core_cluster_users VALUES ('bob', '')").unwrap();
        assert_eq!(list(&new, "name || '#' || id", "core_cluster_user_ids"), "alice#1, bob#4");
    }

    #[test]
    fn a_file_from_another_cluster_brings_its_writes_also_if_their_ids_are_taken() {
        let (file, own) = (cluster(23, ""), cluster(23, ""));
        for (id, key) in [(1, "both"), (2, "theirs"), (3, "repeated"), (5, "later")] {
            add_write(&file, id, "members", key);
        }
        for (id, key) in [(1, "both"), (2, "ours"), (4, "repeated")] {
            add_write(&own, id, "members", key);
        }
        restore(&file, &own, Origin::Other, false);
        let marks = list(&own, "concat_ws(' ', key, undone)", TABLE);
        assert_eq!(marks, "both, ours possibly, repeated possibly, later, theirs");
    }
}
