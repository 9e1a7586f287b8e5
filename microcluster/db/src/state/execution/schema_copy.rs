//! An empty in-memory database with the replica's schema. It shows how a request changes the schema, and whether a
//! failure is independent of the state file.

use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::types::Value;

use super::executor::{Executor, MachineError};
use super::replay::Rules;
use crate::entry::{Body, Failure, Outcome, Permissions, Request, RequestId, Scope, Statement, Write};

/// How many definitions run before their rows are set aside.
const DEFINITIONS_PER_STEP: usize = 32;

/// A row of `sqlite_schema`.
type SchemaRow = (Value, Value, Value, Value, Value);

pub(crate) struct SchemaCopy(Executor);

impl SchemaCopy {
    /// Copies the schema behind `connection`.
    pub fn of(connection: &Connection) -> rusqlite::Result<SchemaCopy> {
        let mut copy = Executor::open(":memory:".as_ref())?;
        copy.accept_mistakes();
        copy.set_rules(Rules::of(connection)?)?;
        copy_definitions(connection, copy.engine())?;
        copy.engine_execute("BEGIN", [])?;
        Ok(SchemaCopy(copy))
    }

    /// Runs a request, whose changes stay.
    pub fn run(&self, request: &Request) -> Result<Result<Outcome, Failure>, MachineError> {
        self.0.run(request, false, false)
    }

    /// Runs statements of a user.
    pub fn run_parts(
        &self,
        parts: Vec<Statement>,
        permissions: Option<Permissions>,
    ) -> Result<Result<Outcome, Failure>, MachineError> {
        let id = RequestId { origin: 0, sequence: 0 };
        let write = Write { permissions: permissions.map(Arc::new), ..Body::Parts { parts, is_piece: false }.into() };
        self.run(&Request {
            id,
            completed_below: 0,
            time_ms: 0,
            seed: 0,
            only_in_term: None,
            scope: Scope::User,
            write,
        })
    }

    /// The connection, to read the schema.
    pub fn connection(&self) -> &Connection {
        self.0.engine()
    }
}

/// Runs the definitions of `source` on the empty database `copy`.
///
/// After each `CREATE`, SQLite scans all of `sqlite_schema` for the new row, which would make this quadratic. So the
/// rows are set aside until the end. Meanwhile, the connection knows their objects from its parsed schema.
fn copy_definitions(source: &Connection, copy: &Connection) -> rusqlite::Result<()> {
    let mut definitions = source.prepare(
        "SELECT sql FROM sqlite_schema WHERE sql NOT NULL
         ORDER BY CASE type WHEN 'table' THEN 1 WHEN 'index' THEN 2 WHEN 'view' THEN 3 ELSE 4 END, rowid",
    )?;
    let (mut rows, mut aside, mut count) = (definitions.query([])?, Vec::new(), 0);
    while let Some(row) = rows.next()? {
        // The tables of a virtual table exist already.
        let Ok(mut definition) = copy.prepare(row.get_ref(0)?.as_str().unwrap_or_default()) else { continue };
        count += 1;
        if definition.execute([]).is_err() {
            // The rollback has discarded the parsed schema.
            put_back(copy, &mut aside)?;
            copy.execute_batch("PRAGMA writable_schema = RESET")?;
        } else if count % DEFINITIONS_PER_STEP == 0 {
            with_writable_schema(copy, || set_aside(copy, &mut aside))?;
        }
    }
    put_back(copy, &mut aside)
}

fn set_aside(copy: &Connection, aside: &mut Vec<SchemaRow>) -> rusqlite::Result<()> {
    for row in copy.prepare("SELECT * FROM sqlite_schema ORDER BY rowid")?.query_map([], |row| row.try_into())? {
        aside.push(row?);
    }
    copy.execute_batch("DELETE FROM sqlite_schema")
}

/// Restores all rows in their original order, in which a table precedes its indexes and triggers.
fn put_back(copy: &Connection, aside: &mut Vec<SchemaRow>) -> rusqlite::Result<()> {
    with_writable_schema(copy, || {
        set_aside(copy, aside)?;
        let mut insert = copy.prepare("INSERT INTO sqlite_schema VALUES (?, ?, ?, ?, ?)")?;
        aside.drain(..).try_for_each(|row| insert.execute(row).map(drop))
    })
}

fn with_writable_schema(copy: &Connection, edit: impl FnOnce() -> rusqlite::Result<()>) -> rusqlite::Result<()> {
    copy.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
    copy.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, true)?;
    edit()?;
    copy.set_db_config(DbConfig::SQLITE_DBCONFIG_WRITABLE_SCHEMA, false)?;
    copy.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true).map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn with_tables(count: usize) -> Connection {
        let source = Connection::open_in_memory().unwrap();
        for n in 0..count {
            let sql = format!(
                "CREATE TABLE t{n} (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE, b); CREATE INDEX i{n} ON t{n} (b);
                 CREATE VIEW v{n} AS SELECT a FROM t{n};
                 CREATE TRIGGER g{n} INSTEAD OF INSERT ON v{n} BEGIN INSERT INTO t{n} (a) VALUES (NEW.a); END"
            );
            source.execute_batch(&sql).unwrap();
        }
        source
    }

    #[test]
    fn copying_is_linear_in_the_size_of_the_schema() {
        let [small, large] = [40, 160].map(|tables| {
            let (mut copy, steps) = (Connection::open_in_memory().unwrap(), Arc::new(AtomicUsize::new(0)));
            let counter = Arc::clone(&steps);
            let count = move || {
                counter.fetch_add(1, Ordering::Relaxed);
                false
            };
            copy.progress_handler(1, Some(count)).unwrap();
            copy_definitions(&with_tables(tables), &copy).unwrap();
            steps.load(Ordering::Relaxed)
        });
        assert!(large < 5 * small, "{small} and {large} steps of SQLite's virtual machine");
    }

    #[test]
    fn the_copy_is_complete_and_usable_even_after_a_definition_has_failed() {
        let failing = "PRAGMA writable_schema = ON;
            INSERT INTO sqlite_schema VALUES ('table', 'bad', 'bad', 0, 'CREATE VIRTUAL TABLE bad USING unknown')";
        let objects =
            "SELECT group_concat(name || ifnull(sql, '') ORDER BY name) FROM sqlite_schema WHERE name <> 'bad'";
        let text = |connection: &Connection, sql| connection.query_row(sql, [], |row| row.get::<_, String>(0)).unwrap();
        for more in ["", failing] {
            let source = with_tables(40);
            source.execute_batch(&format!("CREATE VIRTUAL TABLE words USING fts5 (a); {more}")).unwrap();
            let copy = SchemaCopy::of(&source).unwrap();
            assert_eq!(text(copy.connection(), objects), text(&source, objects));
            let change =
                "INSERT INTO v0 VALUES ('x'); INSERT INTO words VALUES ('x'); ALTER TABLE t0 RENAME TO renamed;
                DROP TABLE t1";
            copy.run_parts(vec![Statement::new(change)], None).unwrap().unwrap();
            assert_eq!(text(copy.connection(), "SELECT a FROM renamed"), "x");
            assert_eq!(text(copy.connection(), "PRAGMA integrity_check"), "ok");
            copy.connection().execute_batch("DELETE FROM sqlite_schema").unwrap_err();
        }
    }
}
