//! Console handlers for queries. Statements that may write run only after the user confirms them.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{anyhow, bail};
use microcluster::axum::Json;
use microcluster::axum::extract::{Path, State};
use microcluster_client::sql::statements;
use microcluster_client::sql::tokens::begins_with;
use microcluster_client::{Client, RunningStatement, SqlRequest, SqlResult, SqlResultType};
use microcluster_db::internal::{Pragma, Verb};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Console;
use super::response::ApiResult;
use crate::cli::data::sql::{RESPONSE_TIMEOUT, csv_file, is_blob};
use crate::cli::terminal::output::Format;

/// Maximum number of result rows that the page gets.
const ROWS_MAX: usize = 1_000;
/// The first words of the statements with [`Verb::Other`] that are not queries.
const OTHER_VERBS: [&str; 11] =
    ["ANALYZE", "ATTACH", "BEGIN", "COMMIT", "DETACH", "END", "REINDEX", "RELEASE", "ROLLBACK", "SAVEPOINT", "VACUUM"];
/// The only pragmas that the daemon lets a client set.
const WRITABLE_PRAGMAS: [&str; 2] = ["application_id", "user_version"];

#[derive(Deserialize)]
pub(super) struct Query {
    text: String,
    /// The user has agreed that the text may write.
    #[serde(default)]
    may_write: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SqlOutcome {
    /// Nothing has run, because the text may write.
    Asks {
        statements: usize,
    },
    Done {
        results: Vec<ResultTable>,
        milliseconds: f64,
    },
}

/// A result, with `None` for NULL.
#[derive(Debug, Serialize, PartialEq)]
pub(super) struct ResultTable {
    columns: Vec<String>,
    rows: Vec<Vec<Option<Cell>>>,
    /// Whether a column has only numbers.
    numbers: Vec<bool>,
    /// How many rows were left out.
    left_out: usize,
    /// For a statement without rows, how many it changed.
    changed: Option<u64>,
    /// All rows, so that saving them does not run the statement again.
    csv: Option<CsvFiles>,
}

#[derive(Debug, Serialize, PartialEq)]
#[serde(untagged)]
enum Cell {
    /// A string, or a number, because JavaScript rounds large integers.
    Text(String),
    /// An SQL literal, such as `x'00ff'`.
    Blob { blob: String },
}

#[derive(Debug, Serialize, PartialEq)]
struct CsvFiles {
    exact: String,
    spreadsheet: String,
}

/// POST `/query`
pub(super) async fn query_run(State(console): State<Arc<Console>>, Json(query): Json<Query>) -> ApiResult<SqlOutcome> {
    let writes = statements(&query.text).filter(|statement| may_write(statement.text)).count();
    if writes > 0 && !query.may_write {
        return Ok(Json(SqlOutcome::Asks { statements: writes }));
    }
    let begun = Instant::now();
    let results = console.client().timeout(RESPONSE_TIMEOUT).sql(&SqlRequest::new(query.text)).await;
    let results = results.map_err(|error| match error.code() {
        Some(413) => anyhow!("{error}; select fewer rows or columns"),
        _ => error.into(),
    })?;
    let milliseconds = begun.elapsed().as_secs_f64() * 1e3;
    let results = results.into_iter().map(|result| {
        let (exact, spreadsheet) = (csv_file(&result, Format::Csv), csv_file(&result, Format::Spreadsheet));
        ResultTable { csv: Some(CsvFiles { exact, spreadsheet }), ..table(result) }
    });
    Ok(Json(SqlOutcome::Done { results: results.collect(), milliseconds }))
}

/// The rows of a single statement that selects no blobs.
pub(super) async fn rows(client: &Client, request: SqlRequest) -> anyhow::Result<Vec<Vec<Value>>> {
    match client.sql(&request).await?.untagged().results.unwrap_or_default().into_iter().next() {
        Some(result) => Ok(result.rows.unwrap_or_default()),
        None => bail!("the daemon's response has no result"),
    }
}

/// Whether a statement is more than a read, as far as its words tell. SQLite rejects one with an unknown verb.
fn may_write(statement: &str) -> bool {
    match Verb::of(statement) {
        // `PRAGMA name(value)` sets a value, as `PRAGMA name = value` does.
        Verb::Pragma => Pragma::parse(statement).is_none_or(|Pragma { name, value }| {
            let is_writable = WRITABLE_PRAGMAS.iter().any(|known| known.eq_ignore_ascii_case(&name));
            value.is_some() && (is_writable || statement.contains('='))
        }),
        Verb::Other => OTHER_VERBS.into_iter().any(|verb| begins_with(statement, &[verb])),
        _ => true,
    }
}

pub(super) fn table(result: SqlResult) -> ResultTable {
    let changed = (result.kind == SqlResultType::Exec).then_some(result.rows_affected);
    let (columns, mut rows) = (result.columns.unwrap_or_default(), result.rows.unwrap_or_default());
    let left_out = rows.len().saturating_sub(ROWS_MAX);
    rows.truncate(ROWS_MAX);
    let is_number = |column: usize| {
        let values = rows.iter().filter_map(|row: &Vec<Value>| row.get(column));
        let mut values = values.filter(|value| !value.is_null()).peekable();
        values.peek().is_some() && values.all(Value::is_number)
    };
    let numbers = (0..columns.len()).map(is_number).collect();
    let cell = |value| match value {
        Value::Null => None,
        Value::String(blob) if is_blob(&blob) => Some(Cell::Blob { blob }),
        Value::String(text) => Some(Cell::Text(text)),
        other => Some(Cell::Text(other["text"].as_str().map_or_else(|| other.to_string(), str::to_owned))),
    };
    let rows = rows.into_iter().map(|row| row.into_iter().map(cell).collect()).collect();
    ResultTable { columns, rows, numbers, left_out, changed, csv: None }
}

/// GET `/activity`
pub(super) async fn activity_list(State(console): State<Arc<Console>>) -> ApiResult<Vec<RunningStatement>> {
    Ok(Json(console.client().running_statements().await?))
}

/// DELETE `/activity/{id}`
pub(super) async fn statement_cancel(State(console): State<Arc<Console>>, Path(id): Path<String>) -> ApiResult<()> {
    console.client().cancel_statement(&id).await?;
    Ok(Json(()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_run_immediately_and_all_others_ask() {
        let reads = ["select 1", "VALUES (1)", "WITH a AS (SELECT 1) SELECT * FROM a", "pragma table_info(t)"];
        assert!(!reads.into_iter().any(may_write));
        assert!(!may_write("SELEC 1"));
        assert!(!may_write("WITH a AS (SELECT 'delete') SELECT replace(1, 2, 3) FROM a"));
        let writes =
            ["DELETE FROM t", "WITH a AS (SELECT 1) DELETE FROM t", "PRAGMA user_version = 3", "DROP TABLE t", "BEGIN"];
        assert!(writes.into_iter().all(may_write));
        let calls = ["PRAGMA user_version(7)", "pragma main.\"USER_VERSION\" (7)", "PRAGMA /* a */ application_id(1)"];
        assert!(calls.into_iter().all(may_write));
        assert!(!may_write("PRAGMA user_version"));
    }

    #[test]
    fn large_integers_stay_exact_and_long_results_are_cut() {
        let rows = vec![vec![json!(i64::MAX), json!("x")]; ROWS_MAX + 5];
        let table = table(SqlResult::select(vec!["a".into(), "b".into()], rows));
        assert_eq!(json!(table.rows[0]), json!(["9223372036854775807", "x"]));
        assert_eq!((table.rows.len(), table.left_out, table.numbers), (ROWS_MAX, 5, vec![true, false]));
    }
}
