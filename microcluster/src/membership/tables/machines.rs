//! `core_machines`: a table of the application, whose rows the daemon keeps in step with the member table.
//!
//! The name identifies a machine, so its ID survives rebuilds and restores. Every write here can fire the application's
//! triggers and fail, and its transaction must then not commit. Without the table, nothing is written.

use microcluster_client::{Name, sql};
use rusqlite::Connection;

use super::empty_schema::schema_alone;
use crate::db::{self, AsInternal, SchemaUpdate, SystemTables, Transaction};

/// The migration that creates `core_machines`, a table with one row for each machine. The daemon fills it, and your
/// tables can refer to it. This text never changes.
///
/// ```
/// let daemon = microcluster::Daemon::builder("/var/lib/myapp").schema([
///     microcluster::MACHINES_TABLE,
///     "CREATE TABLE disks (path TEXT, machine INTEGER NOT NULL REFERENCES core_machines ON DELETE RESTRICT)",
/// ]);
/// ```
///
/// | column | content |
/// |---|---|
/// | `id` | starts at 1,000,001, so that it differs from the IDs of members |
/// | `name` | the member's name, which identifies the machine |
/// | `state` | `joining` until `post_join` has succeeded, `member`, or `absent` |
/// | `address`, `failure_domain`, `labels` | the member's last values, copied moments after a change; labels as JSON |
///
/// - **A removal deletes the row,** in the transaction that decides it. If a foreign key or a trigger rejects that, the
///   removal fails with 409, also with `force`. `cluster remove --keep-rows` leaves the machine `absent` instead.
/// - **A join adopts an existing row,** which stays `absent` until the join is complete. A failed join deletes only a
///   row that it has added.
/// - **Nothing else deletes a row.** A restore brings the backup's rows, and the daemon adds the newer members before
///   the application sees them.
/// - **The import of a Go daemon's dump** turns its members into machines, if the first migration contains this text.
///
/// Only the first migration may continue after this text. Columns that you add need a default. The daemon recognises
/// the table by the name of its `CHECK` constraint, so a rebuild must keep that.
pub const MACHINES_TABLE: &str = "CREATE TABLE core_machines (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE,
    state TEXT NOT NULL DEFAULT 'absent',
    address TEXT,
    failure_domain INTEGER NOT NULL DEFAULT 0,
    labels TEXT NOT NULL DEFAULT '{}',
    CONSTRAINT filled_by_microcluster CHECK (state IN ('joining', 'member', 'absent'))
);
INSERT INTO core_machines (id, name) VALUES (1000000, '');
DELETE FROM core_machines;
";

/// The tables that determine the rows.
pub(crate) const TABLES: [&str; 3] = ["core_machines", "core_cluster_members", "core_token_records"];

const EXISTS: &str = "SELECT EXISTS (SELECT 1 FROM sqlite_schema
    WHERE name = 'core_machines' AND instr(sql, 'filled_by_microcluster'))";

/// The missing and outdated rows, with their correct values. Only a row that a join has added is `joining`.
const CORRECTIONS: &str = "(
    SELECT stored.id, name,
        CASE WHEN NOT is_joining THEN 'member'
            WHEN is_joining AND ifnull(stored.state, 'joining') = 'joining' THEN 'joining'
            ELSE 'absent' END AS state,
        ifnull(member.address, stored.address) AS address,
        ifnull(member.failure_domain, stored.failure_domain) AS failure_domain,
        ifnull(member.labels, stored.labels) AS labels
    FROM (SELECT name, address, failure_domain, ifnull(labels, '{}') AS labels,
            role = 'PENDING' OR role <> 'rebuilding' AND ifnull(token_id, 0) IN (SELECT id FROM core_token_records)
                AS is_joining
        FROM core_cluster_members WHERE role <> 'leaving') AS member
    FULL JOIN core_machines AS stored USING (name)
    EXCEPT SELECT id, name, state, address, failure_domain, labels FROM core_machines
) AS correct";

/// The tables whose foreign keys can reject a deletion, directly or at the end of a cascade.
const RESTRICTING_TABLES: &str = "WITH RECURSIVE
    keys AS (SELECT s.name AS child, k.\"table\" AS parent, k.on_delete
        FROM sqlite_schema s, pragma_foreign_key_list(s.name) k WHERE s.type = 'table'),
    deleted (name) AS (VALUES ('core_machines')
        UNION SELECT child FROM keys JOIN deleted ON parent = name COLLATE NOCASE WHERE on_delete = 'CASCADE')
    SELECT DISTINCT child FROM keys JOIN deleted ON parent = name COLLATE NOCASE
    WHERE on_delete IN ('RESTRICT', 'NO ACTION') ORDER BY child";

/// Whether this migration creates the table.
pub(crate) fn is_created_by(migration: &SchemaUpdate) -> bool {
    migration.internal().text().is_some_and(|text| text.contains(MACHINES_TABLE))
}

/// Rejects migrations that would find the table empty, or after which the daemon would no longer recognise it.
pub(crate) fn check_migrations(schema: &[SchemaUpdate]) -> Result<(), &'static str> {
    let Some(creator) = schema.iter().position(is_created_by) else { return Ok(()) };
    let mut texts = schema[creator..].iter().filter_map(|update| update.internal().text());
    let rest = texts.next().and_then(|text| text.split_once(MACHINES_TABLE)).map_or("", |(_, rest)| rest);
    // The first migration has no rows to convert.
    if creator > 0 && sql::statements(rest).next().is_some() {
        return Err("core_machines is empty until the migration with MACHINES_TABLE has ended; move the SQL after \
                    that text into the next migration");
    }
    if texts.any(|text| text.contains("core_machines"))
        && let Some(db) = schema_alone(schema)
        && db.table_exists(None, "core_machines") == Ok(true)
        && db.query_row(EXISTS, (), |row| row.get(0)) == Ok(false)
    {
        return Err("a migration rebuilds core_machines without its constraint filled_by_microcluster, so the daemon \
                    would no longer fill it; copy that constraint from MACHINES_TABLE");
    }
    Ok(())
}

/// Makes the migration that creates the table fill it too, so that later migrations find the members.
pub(crate) fn with_first_rows(migration: SchemaUpdate) -> SchemaUpdate {
    if !is_created_by(&migration) {
        return migration;
    }
    // After a restore with `--keep members`, the old rows also name the members that have yet to join.
    let awaited = "INSERT INTO core_machines (name) SELECT name FROM core_cluster_kept_marks
        WHERE name NOT IN (SELECT name FROM core_machines) ORDER BY name";
    migration.into_internal().followed_by(format!("{};\n{};\n{awaited}", update("true"), insert("true")))
}

/// The names of the machines that need a [`sync`].
pub(crate) fn outdated(db: &Connection) -> rusqlite::Result<Vec<String>> {
    names(db, &format!("SELECT name FROM {CORRECTIONS} ORDER BY name"))
}

/// What the daemon has written to the rows, for a comparison. `None` without the table.
pub(crate) fn contents(db: &Connection) -> rusqlite::Result<Option<String>> {
    let sql = "SELECT json_group_array(json_array(name, state, address, failure_domain, labels) ORDER BY name)
        FROM core_machines";
    Ok(names(db, sql)?.pop())
}

/// The machines that are neither members nor joining.
pub(crate) fn absent(db: &Connection) -> rusqlite::Result<Vec<Name>> {
    let sql = "SELECT name FROM core_machines WHERE name NOT IN (SELECT name FROM core_cluster_members) ORDER BY name";
    Ok(names(db, sql)?.iter().filter_map(|name| name.parse().ok()).collect())
}

pub(crate) fn restricting_tables(db: &Connection) -> rusqlite::Result<Vec<String>> {
    names(db, RESTRICTING_TABLES)
}

pub(crate) fn has_table(tx: &Transaction<'_>) -> Result<bool, db::Error> {
    tx.query_row(EXISTS, (), |row| row.get(0))
}

/// Adds or corrects the row of a machine, according to the member table. Never deletes.
pub(crate) fn sync(tx: &Transaction<'_>, name: &str) -> Result<(), db::Error> {
    if !has_table(tx)? {
        return Ok(());
    }
    let is_missing = format!("SELECT id IS NULL FROM {CORRECTIONS} WHERE name = ?1");
    let write = match tx.query_optional(&is_missing, [name], |row| row.get::<_, bool>(0))? {
        None => return Ok(()),
        Some(true) => insert("correct.name = ?1"),
        Some(false) => update("correct.name = ?1"),
    };
    SystemTables(tx).write_for_application(&write, [name]).map(drop)
}

/// Deletes the row of a machine; returns whether it had one.
pub(crate) fn delete(tx: &Transaction<'_>, name: &str) -> Result<bool, db::Error> {
    let sql = "DELETE FROM core_machines WHERE name = ?1";
    Ok(has_table(tx)? && SystemTables(tx).write_for_application(sql, [name])? > 0)
}

/// Deletes the row that a failed join has added. A row that it has adopted stays.
pub(crate) fn undo_join(tx: &Transaction<'_>, name: &str) -> Result<(), db::Error> {
    let sql = "SELECT 1 FROM core_machines WHERE name = ?1 AND state = 'joining'";
    if has_table(tx)? && tx.query_optional(sql, [name], |_| Ok(()))?.is_some() {
        delete(tx, name)?;
    }
    Ok(())
}

/// Whether the application's constraints, triggers or cascades can have caused an error of these writes.
pub(crate) fn is_rejection(error: &db::Error) -> bool {
    use db::Error::{Constraint, Refused, Sql, TooLarge, TooLong, TooManySteps};
    matches!(
        error,
        Constraint { .. } | Refused { .. } | Sql { .. } | TooLarge { .. } | TooLong { .. } | TooManySteps { .. }
    )
}

fn insert(condition: &str) -> String {
    format!(
        "INSERT INTO core_machines (name, state, address, failure_domain, labels)
         SELECT name, state, address, failure_domain, labels FROM {CORRECTIONS}
         WHERE correct.id IS NULL AND {condition} ORDER BY name"
    )
}

fn update(condition: &str) -> String {
    format!(
        "UPDATE core_machines SET state = correct.state, address = correct.address,
             failure_domain = correct.failure_domain, labels = correct.labels
         FROM {CORRECTIONS} WHERE correct.id = core_machines.id AND {condition}"
    )
}

fn names(db: &Connection, sql: &str) -> rusqlite::Result<Vec<String>> {
    if !db.prepare_cached(EXISTS)?.query_row((), |row| row.get::<_, bool>(0))? {
        return Ok(Vec::new());
    }
    db.prepare_cached(sql)?.query_map((), |row| row.get(0))?.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::schema::INTERNAL;

    fn database(sql: &str) -> Connection {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(&format!("CREATE TABLE core_schema (kind, version); {} {sql}", INTERNAL.concat())).unwrap();
        db
    }

    #[test]
    fn the_state_follows_the_member_row() {
        for (role, has_token, stored, expected) in [
            ("voter", false, None, Some("member")),
            ("spare", false, Some("joining"), Some("member")),
            ("PENDING", true, None, Some("joining")),
            ("PENDING", false, Some("joining"), Some("joining")),
            ("voter", true, Some("joining"), Some("joining")),
            ("voter", true, Some("absent"), Some("absent")),
            ("PENDING", true, Some("member"), Some("absent")),
            ("rebuilding", true, Some("member"), Some("member")),
            ("leaving", false, None, None),
            ("leaving", false, Some("member"), Some("absent")),
        ] {
            let db = database(&format!(
                "{MACHINES_TABLE}
                 INSERT INTO core_token_records (id, name, secret, expires_at) SELECT 7, 'c1', '', '' WHERE {has_token};
                 INSERT INTO core_cluster_members (name, address, certificate, role, schema_internal, schema_external,
                     extensions, last_heartbeat, token_id) VALUES ('c1', '', '', '{role}', 0, 0, '', '', 7)"
            ));
            db.execute("INSERT INTO core_machines (name, state) SELECT 'c1', ?1 WHERE ?1 NOT NULL", [stored]).unwrap();
            db.execute_batch(&format!("{}; {}", update("true"), insert("true"))).unwrap();
            let states = names(&db, "SELECT state FROM core_machines WHERE id = 1000001").unwrap();
            assert_eq!(states.first().map(String::as_str), expected, "{role}, {has_token}, {stored:?}");
            assert!(outdated(&db).unwrap().is_empty());
        }
    }

    #[test]
    fn only_a_statement_after_the_table_is_rejected() {
        for (rest, is_accepted) in [("\r\n\t;", true), ("-- DROP TABLE a", true), ("/* Why. */ DROP TABLE a", false)] {
            let schema = ["CREATE TABLE a (x)".to_owned(), format!("{MACHINES_TABLE}{rest}")].map(SchemaUpdate::from);
            assert_eq!(check_migrations(&schema).is_ok(), is_accepted, "{rest:?}");
        }
    }

    #[test]
    fn a_restriction_is_found_behind_a_cascade() {
        let db = database(&format!(
            "{MACHINES_TABLE}
             CREATE TABLE disks (id INTEGER PRIMARY KEY, machine REFERENCES Core_Machines ON DELETE CASCADE);
             CREATE TABLE copies (id INTEGER PRIMARY KEY, disk REFERENCES disks ON DELETE RESTRICT);
             CREATE TABLE checks (copy REFERENCES copies);
             CREATE TABLE notes (machine REFERENCES core_machines ON DELETE SET NULL);
             CREATE TABLE leases (machine REFERENCES core_machines)"
        ));
        assert_eq!(restricting_tables(&db).unwrap(), ["copies", "leases"]);
    }
}
