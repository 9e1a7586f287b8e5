//! Finds the tables that a sequenced request writes. SQLite knows them when it compiles the statements, which happens
//! only when a transaction is compared with the request.

use std::collections::BTreeSet;
use std::time::Duration;

use rusqlite::Connection;

use crate::db::entry::{AccessedTables, Body, Request};
use crate::db::sql::{Script, expect_one};
use crate::db::state::{Reader, Readers, SEQUENCES};

/// The suffixes of the tables in which FTS5 keeps its data. It compiles statements for them on its own.
const SHADOWS: &[&str] = &["config", "content", "data", "docsize", "idx"];
/// The longest text to compile, which takes a few milliseconds. A longer one counts as a write to every table.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// How long compiling may take.
const LIMIT: Duration = Duration::from_secs(1);

/// Whether `request` may write to a table that a transaction has touched.
pub(super) fn writes_touched(readers: &Readers, request: &Request, touched: &AccessedTables) -> bool {
    if touched.schema {
        return true;
    }
    match written_tables(readers, request) {
        // Unknown counts as a write to every table.
        None => true,
        // Any insertion may take a number from this table.
        Some(written) if written.contains(SEQUENCES) => true,
        Some(written) => {
            written.iter().any(|table| touches(readers, touched, table))
                || (touched.tables().any(|table| table == SEQUENCES) && !written.is_empty())
        }
    }
}

/// Whether a transaction has touched `written`, or, if that is a virtual table, a table with its data.
fn touches(readers: &Readers, touched: &AccessedTables, written: &str) -> bool {
    let is_named_so = |table: &String| {
        let suffix = table.strip_prefix(written).and_then(|rest| rest.strip_prefix('_'));
        suffix.is_some_and(|suffix| SHADOWS.contains(&suffix))
    };
    touched.reads.contains(written)
        || touched.writes.contains(written)
        || (touched.reads.iter().any(is_named_so) && is_virtual(readers, written))
}

/// Whether the table may be a virtual one, which has no page of its own.
fn is_virtual(readers: &Readers, table: &str) -> bool {
    let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = ?1 AND rootpage = 0)";
    readers.with(LIMIT, |reader| Ok(reader.connection().query_row(sql, [table], |row| row.get(0))?)).unwrap_or(true)
}

/// The tables that `request` writes; `None` if it changes the schema or does not compile.
fn written_tables(readers: &Readers, request: &Request) -> Option<BTreeSet<String>> {
    let touched = readers.with(LIMIT, |reader| Ok(prepare_all(reader, request))).ok()??;
    (!touched.schema).then_some(touched.writes)
}

fn prepare_all(reader: &Reader, request: &Request) -> Option<AccessedTables> {
    let length = match &request.body {
        Body::Script(text) => text.len(),
        Body::Parts { parts, .. } => parts.iter().map(|part| part.sql.len()).sum(),
        _ => 0,
    };
    if length > TEXT_BYTES_MAX || matches!(request.body, Body::Restore(_) | Body::Client(_)) {
        return None;
    }
    reader.analyze(request.scope, |connection| match &request.body {
        Body::Mark | Body::Restore(_) | Body::Rejected(_) | Body::Client(_) => Ok(()),
        Body::Statements(statements) | Body::Settled(statements) => statements.iter().try_for_each(|statement| {
            expect_one(connection, &statement.sql)?;
            connection.prepare(&statement.sql).map(drop)
        }),
        Body::Script(text) => prepare_text(connection, text),
        Body::Parts { parts, .. } => parts.iter().try_for_each(|part| prepare_text(connection, &part.sql)),
    })
}

fn prepare_text(connection: &Connection, text: &str) -> rusqlite::Result<()> {
    let mut script = Script::new(text);
    while script.next(connection)?.is_some() {}
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::db::entry::{RequestId, Scope, Statement};
    use crate::db::tests::harness::Cluster;

    /// Whether the statement writes to the table `read`.
    fn writes(readers: &Readers, sql: &str, read: &str) -> bool {
        let request = Request {
            id: RequestId { origin: 1, sequence: 1 },
            answered_below: 1,
            time_ms: 0,
            seed: 0,
            only_in_term: None,
            scope: Scope::User,
            body: Body::Statements(vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }]),
        };
        let touched = AccessedTables { reads: [read.to_owned()].into(), ..AccessedTables::default() };
        writes_touched(readers, &request, &touched)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn finds_the_writes_of_a_new_trigger() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        db.script("CREATE TABLE t(a); CREATE TABLE log(a)".to_owned()).await.unwrap();
        let is_seen = || writes(&db.inner.shared.readers, "INSERT INTO t VALUES (1)", "log");
        assert!(!is_seen());
        let trigger = "CREATE TRIGGER logs AFTER INSERT ON t BEGIN INSERT INTO log VALUES (new.a); END";
        db.execute(trigger, ()).await.unwrap();
        assert!(is_seen());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn finds_the_tables_that_sqlite_writes_by_itself() {
        let cluster = Cluster::new(1).await;
        let db = cluster.db(1);
        let schema = "CREATE TABLE t(id INTEGER PRIMARY KEY, a); CREATE TABLE log(a); CREATE TABLE f_other(a); CREATE TABLE t_data(a);
            CREATE TRIGGER gone AFTER DELETE ON t BEGIN INSERT INTO log VALUES (old.a); END;
            CREATE TABLE auto(id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE VIRTUAL TABLE f USING fts5(b)";
        db.script(schema.to_owned()).await.unwrap();
        let readers = &db.inner.shared.readers;
        assert!(writes(readers, "REPLACE INTO t VALUES (1, 2)", "log"), "the replaced row fires triggers");
        assert!(writes(readers, "UPDATE OR REPLACE t SET id = 7", "log"));
        assert!(!writes(readers, "INSERT INTO t VALUES (1, 2)", "log"));
        assert!(writes(readers, "CREATE TABLE other(a)", "log"), "a change of the schema touches every table");
        assert!(writes(readers, "INSERT INTO auto DEFAULT VALUES", "sqlite_sequence"));
        assert!(writes(readers, "INSERT INTO f VALUES ('text')", "f_data"));
        assert!(!writes(readers, "INSERT INTO f VALUES ('text')", "f_other"));
        assert!(!writes(readers, "INSERT INTO t VALUES (1, 2)", "t_data"), "an ordinary table");
    }
}
