//! Serves read-only SQL scripts from the local replica. All other scripts must go to the leader.

use std::sync::Arc;

use rusqlite::Connection;

use super::reader_pool::{Reader, Readers};
use crate::entry::{
    Column, Description, Error, Permissions, QueryResult, RESULT_BYTES_MAX, Scope, Statement, StatementResult, Value,
};
use crate::sql::{Directive, Pragma, Script, contains, names_last_write, prepare_one};
use crate::state::execution::authorizer::NO_LAST_WRITE;
pub(crate) use crate::state::execution::executor::Limits;
use crate::state::execution::executor::{Queried, fetch, query};
use crate::state::execution::replay::Rules;
use crate::state::execution::spooling::spool;
use crate::state::work_unit::WorkUnit;

/// The result of [`read`].
pub(crate) enum Read {
    Results(Vec<QueryResult>),
    /// The text writes, or this replica cannot tell. It must go through the log.
    Writes,
}

/// Runs `sql` on the local replica if all of its statements only read.
pub(crate) fn read(readers: &Readers, sql: &str, parameters: &[Value], work_unit: &WorkUnit) -> Result<Read, Error> {
    with_reader(readers, sql, work_unit, |reader| read_on(reader, sql, parameters))
}

/// Calls `read` with a connection for `sql`. `integrity_check` and `quick_check` need a new one: FTS5 compares an index
/// with its cached data, and would report later writes of other connections as corruption.
pub(crate) fn with_reader<T>(
    readers: &Readers,
    sql: &str,
    work_unit: &WorkUnit,
    read: impl FnOnce(&Reader) -> Result<T, Error>,
) -> Result<T, Error> {
    if contains(sql, "_check") && (contains(sql, "integrity_check") || contains(sql, "quick_check")) {
        return readers.with_new(work_unit, read);
    }
    readers.with_work_unit(work_unit, read)
}

/// Runs one statement of a session. `None` if it writes.
pub(crate) fn select(
    reader: &Reader,
    permissions: Option<&Arc<Permissions>>,
    statement: &Statement,
    limits: Limits,
) -> Result<Option<StatementResult>, Error> {
    reader.as_writer(Scope::User);
    reader.restricted(permissions, &statement.sql, |sql| {
        let mut prepared = prepare_one(reader.connection(), sql)?;
        if writes(&prepared) {
            return Ok(None);
        }
        reader.check_mistakes(&prepared, sql)?;
        collect(&mut prepared, &statement.parameters, limits)?.map(Some)
    })
}

/// Compiles one statement of a session.
pub(crate) fn describe(
    reader: &Reader,
    permissions: Option<&Arc<Permissions>>,
    sql: &str,
) -> Result<Description, Error> {
    reader.as_writer(Scope::User);
    reader.restricted(permissions, sql, |sql| {
        // The statement cache trims the text.
        Ok(Description::of(&*prepare_one(reader.connection(), sql)?, sql.trim()))
    })
}

/// Runs a compiled query. The inner error says that its rows are too large.
pub(crate) fn collect(
    prepared: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    limits: Limits,
) -> rusqlite::Result<Result<StatementResult, Error>> {
    let mut cursor = prepared.query(rusqlite::params_from_iter(parameters))?;
    let (mut size, rows) = fetch(&mut cursor, limits)?;
    let mut result = StatementResult { rows, ..StatementResult::default() };
    if size > limits.memory_bytes && size <= limits.bytes && result.rows.len() < limits.rows {
        let spool = spool(&mut cursor, limits.bytes - size, limits.rows - result.rows.len())?;
        size += spool.size;
        result.spool = Some(Arc::new(spool));
    }
    drop(cursor);
    if size > limits.bytes {
        return Ok(Err(Error::TooLarge { what: "the result", size, limit: limits.bytes }));
    }
    Ok(Ok(StatementResult { columns: Column::all_of(prepared), ..result }))
}

/// Like [`read`], on a connection that the caller has taken.
pub(crate) fn read_on(reader: &Reader, sql: &str, parameters: &[Value]) -> Result<Read, Error> {
    reader.as_writer(Scope::User);
    if parameters.is_empty() { read_script(reader, sql) } else { read_statement(reader, sql, parameters) }
}

/// Whether the statement must go through the log. For `EXPLAIN`, SQLite reports whether the explained statement writes.
fn writes(statement: &rusqlite::Statement<'_>) -> bool {
    !statement.readonly() && statement.is_explain() == 0
}

fn read_statement(reader: &Reader, sql: &str, parameters: &[Value]) -> Result<Read, Error> {
    let mut statement = prepare_one(reader.connection(), sql)?;
    if writes(&statement) {
        return Ok(Read::Writes);
    }
    if reader.take_asks_for_last_write() && names_last_write(sql) {
        // SQLite asks the authorizer only when it compiles a statement.
        statement.discard();
        return Err(no_last_write());
    }
    reader.check_mistakes(&statement, sql)?;
    Ok(Read::Results(vec![read_rows(&mut statement, parameters, 0)?]))
}

fn read_script(reader: &Reader, sql: &str) -> Result<Read, Error> {
    // A single statement goes into the statement cache.
    if !sql.trim_end().trim_end_matches(';').contains(';') {
        match reader.connection().prepare_cached(sql) {
            Ok(statement) if !writes(&statement) && reader.take_asks_for_last_write() && names_last_write(sql) => {
                statement.discard();
                return Err(no_last_write());
            }
            Ok(mut statement) if !writes(&statement) && statement.column_count() > 0 => {
                reader.check_mistakes(&statement, sql)?;
                return Ok(Read::Results(vec![read_rows(&mut statement, &[], 0)?]));
            }
            Ok(statement) if writes(&statement) => return Ok(Read::Writes),
            // A directive shows only when it is compiled, so a cached statement does not help.
            Ok(_) | Err(_) => {}
        }
    }
    reader.in_transaction(|connection| {
        let mut script = Script::new(sql);
        let mut results = Vec::new();
        match read_each(reader, connection, &mut script, &mut results) {
            Ok(true) => Ok(Read::Results(results)),
            Ok(false) => Ok(Read::Writes),
            // The statement may need the effect of an earlier directive, which only a write has.
            Err(Unread::Compiled(_)) if !results.is_empty() => Ok(Read::Writes),
            Err(Unread::Compiled(error)) if is_about_parents(&error) && script.has_more() => Ok(Read::Writes),
            Err(Unread::Compiled(error)) => {
                let place = script.place(Some(&error));
                Err(Error::from(error).at(&place))
            }
            Err(Unread::Ran(error)) => Err(error.at(&script.place(None))),
            Err(Unread::LeftOpen) => Err(unpaired_transaction()),
        }
    })
}

fn unpaired_transaction() -> Error {
    Error::Refused { message: Rules::Savepoints.transactions().to_owned() }
}

/// A read has no write before it, and `last_insert_rowid()` would return 0.
fn no_last_write() -> Error {
    Error::Refused { message: NO_LAST_WRITE.to_owned() }
}

/// Whether a statement writes to a table that refers to a missing table.
fn is_about_parents(error: &rusqlite::Error) -> bool {
    let message = error.to_string();
    message.contains("no such table: main.") || message.contains("foreign key mismatch")
}

enum Unread {
    /// A statement cannot be compiled here.
    Compiled(rusqlite::Error),
    Ran(Error),
    /// The text has a `BEGIN` without a `COMMIT`.
    LeftOpen,
}

/// Reads all statements of a text; `false` when one of them writes.
fn read_each(
    reader: &Reader,
    connection: &Connection,
    script: &mut Script,
    results: &mut Vec<QueryResult>,
) -> Result<bool, Unread> {
    let rejected = || Unread::Ran(unpaired_transaction());
    let (mut is_open, mut has_settings, mut size) = (false, false, 0);
    while let Some(mut statement) = script.next(connection).map_err(Unread::Compiled)? {
        let directive = reader.take_directive();
        // Only the connection of a write has savepoints and settings.
        if writes(&statement)
            || directive == Some(Directive::Savepoint)
            || has_settings && asks_for_setting(script.sql())
        {
            return Ok(false);
        }
        has_settings |= directive.is_some_and(Directive::changes_statements);
        if reader.take_asks_for_last_write() && names_last_write(script.sql()) {
            return Err(Unread::Ran(no_last_write()));
        }
        match directive {
            Some(Directive::Begin) if is_open => return Err(rejected()),
            Some(Directive::Begin) => is_open = true,
            Some(Directive::Commit) if !is_open => return Err(rejected()),
            Some(Directive::Commit) => is_open = false,
            Some(Directive::ReplacedBy(by)) => statement = connection.prepare(by).map_err(Unread::Compiled)?,
            Some(Directive::Nothing) => {
                if let Some(query) = Pragma::parse(script.sql()).and_then(|pragma| pragma.response()) {
                    statement = connection.prepare(&query).map_err(Unread::Compiled)?;
                }
            }
            _ => {}
        }
        reader.check_mistakes(&statement, script.sql()).map_err(Unread::Ran)?;
        let result = read_rows(&mut statement, &[], size).map_err(Unread::Ran)?;
        size += result.size();
        results.push(result);
    }
    if is_open { Err(Unread::LeftOpen) } else { Ok(true) }
}

/// Whether a statement asks for a setting that a directive can change.
fn asks_for_setting(sql: &str) -> bool {
    let pragma = Pragma::parse(sql).filter(|pragma| pragma.value.is_none());
    pragma.and_then(|pragma| Directive::of_pragma(&pragma.name, Some("on"))).is_some_and(Directive::changes_statements)
}

/// Runs one statement of a request whose earlier results have `size` bytes.
pub(crate) fn read_rows(
    statement: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    size: usize,
) -> Result<QueryResult, Error> {
    match query(statement, parameters, RESULT_BYTES_MAX.saturating_sub(size), usize::MAX)? {
        Queried::Rows { columns, rows } => Ok(QueryResult::Rows { columns, rows }),
        Queried::None => Ok(QueryResult::Changed { rows_affected: 0 }),
        Queried::TooLarge { size: added } => {
            Err(Error::TooLarge { what: "the result", size: size + added, limit: RESULT_BYTES_MAX })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::support::fuzz::cases;

    const LIMIT: Duration = Duration::from_secs(5);

    fn readers() -> (tempfile::TempDir, Readers) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        let connection = Connection::open(&path).unwrap();
        // Each of thousands of cases has a database, which need not survive a crash.
        connection.pragma_update(None, "synchronous", "OFF").unwrap();
        connection.execute_batch("CREATE TABLE t (a, b); INSERT INTO t VALUES (1, 'x;y'), (NULL, x'00')").unwrap();
        (dir, Readers::new(path, Default::default()))
    }

    /// Words and signs that scripts are made of, in any order.
    fn almost_sql() -> impl Strategy<Value = String> {
        let token = prop_oneof![
            proptest::sample::select(vec![
                "SELECT",
                "1",
                "a",
                "FROM",
                "t",
                ";",
                ";;",
                "--",
                "/*",
                "*/",
                "'",
                "\"",
                "`",
                "[",
                "]",
                "(",
                ")",
                ",",
                "?1",
                ":x",
                "WITH",
                "AS",
                "VALUES",
                "EXPLAIN",
                "PRAGMA",
                "table_info",
                "INSERT",
                "INTO",
                "BEGIN",
                "COMMIT",
                "CREATE",
                "TRIGGER",
                "END",
                "ATTACH",
                "DELETE",
                "\n",
                "\u{0}",
                "\u{feff}",
                "x'00'",
                "NULL",
                "UNION",
                "ALL",
            ]),
            Just("é"),
        ];
        proptest::collection::vec(token, 0..24).prop_map(|tokens| tokens.join(" "))
    }

    /// One statement that reads, and the number of its rows.
    fn statement() -> impl Strategy<Value = (&'static str, usize)> {
        proptest::sample::select(vec![
            ("SELECT 1", 1),
            ("SELECT 'a;b', \"a\" FROM t -- ; no end\n", 2),
            ("VALUES (1), (2), (';')", 3),
            ("WITH n AS (SELECT ';' AS s) SELECT s FROM n /* ; */", 1),
            ("/* ; */ SELECT [a] FROM t WHERE b = 'x;y'", 1),
            ("SELECT `a` FROM t WHERE 0", 0),
            ("EXPLAIN QUERY PLAN SELECT ';'", 1),
        ])
    }

    proptest! {
        #![proptest_config(cases(400))]

        /// Joined statements are split exactly where they were joined.
        #[test]
        #[ignore = "slow"]
        fn a_script_is_split_into_its_statements(
            statements in proptest::collection::vec(statement(), 1..5), separator in "[ \n]{0,2};[; \n]{0,3}",
        ) {
            let (_dir, readers) = readers();
            let texts: Vec<_> = statements.iter().map(|(text, _)| *text).collect();
            let Read::Results(results) = read(&readers, &texts.join(&separator), &[], &WorkUnit::new(LIMIT)).unwrap() else {
                return Err(TestCaseError::fail("it only reads"));
            };
            let counts: Vec<_> = results.iter().map(|result| match result {
                QueryResult::Rows { rows, .. } => rows.len(),
                QueryResult::Changed { .. } => usize::MAX,
            }).collect();
            prop_assert_eq!(counts, statements.iter().map(|(_, rows)| *rows).collect::<Vec<_>>());
            // With a write at the end, the whole text goes to the leader.
            let script = [texts.as_slice(), &["INSERT INTO t VALUES (1, 2)"]].concat().join(&separator);
            let writes = matches!(read(&readers, &script, &[], &WorkUnit::new(LIMIT)).unwrap(), Read::Writes);
            prop_assert!(writes, "{}", script);
        }

        #[test]
        #[ignore = "slow"]
        fn any_text_is_read_sent_on_or_rejected(sql in prop_oneof![almost_sql(), any::<String>()]) {
            let (_dir, readers) = readers();
            crate::sql::Verb::of(&sql);
            let _ = read(&readers, &sql, &[], &WorkUnit::new(LIMIT));
            let _ = read(&readers, &sql, &[Value::Null, Value::Text("x".into())], &WorkUnit::new(LIMIT));
            // The connection and the table must be unchanged.
            let Ok(Read::Results(results)) = read(&readers, "SELECT * FROM t", &[], &WorkUnit::new(LIMIT)) else {
                return Err(TestCaseError::fail("the pool is damaged"));
            };
            let whole = matches!(&results[..], [QueryResult::Rows { rows, .. }] if rows.len() == 2);
            prop_assert!(whole, "the table has changed");
        }
    }

    #[test]
    fn a_missing_commit_is_blamed_on_no_statement() {
        let (_dir, readers) = readers();
        let error = readers.with(LIMIT, |reader| read_script(reader, "BEGIN").map(drop)).unwrap_err();
        assert_eq!(error.to_string(), unpaired_transaction().to_string());
    }
}
