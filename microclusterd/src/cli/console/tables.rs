//! Console handlers that list, browse and export tables. The daemon shortens large values, so that a page fits into a
//! response.

use std::sync::Arc;

use anyhow::Context as _;
use microcluster::axum::Json;
use microcluster::axum::extract::State;
use microcluster_client::SqlRequest;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Console;
use super::caller_permissions::SignedInUser;
use super::response::ApiResult;
use super::sql::{ResultTable, rows, table};
use crate::cli::data::sql::table_export::{self, Chunk, Position};
use crate::cli::data::sql::{RESPONSE_TIMEOUT, definition, is_system_table};
use crate::cli::terminal::output::Format;

const TABLES: &str =
    "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view') AND name NOT GLOB 'sqlite_*' ORDER BY name";
const SCHEMA: &str =
    "SELECT sql FROM sqlite_schema WHERE tbl_name = ?1 COLLATE NOCASE AND sql NOT NULL ORDER BY type != 'table', rowid";
/// How many characters or bytes a page has of one value, and of one row.
const VALUE_LENGTH_MAX: usize = 200;
const ROW_LENGTH_MAX: usize = 10_000;
/// The same for a value that the user has opened.
const OPENED_LENGTH_MAX: usize = 250_000;

#[derive(Serialize)]
pub(super) struct Tables {
    product: Vec<String>,
    cluster: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct Range {
    table: String,
    offset: u64,
    limit: u8,
    /// The index of the column whose value the user has opened.
    opened: Option<usize>,
}

#[derive(Serialize)]
pub(super) struct Page {
    #[serde(flatten)]
    table: ResultTable,
    /// For each value that is shortened, its full size in bytes.
    sizes: Vec<Vec<Option<u64>>>,
    schema: String,
}

#[derive(Deserialize)]
pub(super) struct Export {
    table: String,
    is_exact: bool,
    /// From the previous chunk.
    position: Option<Position>,
}

/// GET `/tables`
pub(super) async fn tables_list(State(console): State<Arc<Console>>) -> ApiResult<Tables> {
    let client = console.client();
    let (caller, rows) = (SignedInUser::of(&client).await?, rows(&client, SqlRequest::new(TABLES)).await?);
    let names = rows.into_iter().flatten().filter_map(|name| name.as_str().map(str::to_owned));
    let (cluster, product) = names.filter(|name| caller.may_read(name)).partition(|name| is_system_table(name));
    Ok(Json(Tables { product, cluster: if caller.is_unrestricted() { cluster } else { Vec::new() } }))
}

/// POST `/rows`
pub(super) async fn rows_list(State(console): State<Arc<Console>>, Json(range): Json<Range>) -> ApiResult<Page> {
    let (client, name) = (console.client().timeout(RESPONSE_TIMEOUT), quoted(&range.table));
    let empty = client.sql(&SqlRequest::new(format!("SELECT * FROM {name} LIMIT 0"))).await?;
    let mut result = empty.into_iter().next().context("the daemon's response has no result")?;
    let columns = result.columns.as_deref().unwrap_or_default();
    let length = VALUE_LENGTH_MAX.min(ROW_LENGTH_MAX / columns.len().max(1));
    let previews = columns.iter().enumerate().map(|(index, column)| {
        preview(&format!("t.{}", quoted(column)), if range.opened == Some(index) { OPENED_LENGTH_MAX } else { length })
    });
    let previews = previews.collect::<Vec<_>>().join(", ");
    let query = format!("SELECT {previews} FROM {name} AS t LIMIT {} OFFSET {}", range.limit, range.offset);
    let found = result.rows.insert(rows(&client, SqlRequest::new(query)).await?);
    let sizes = found.iter_mut().map(|row| row.iter_mut().map(take_size).collect()).collect();
    let schema = rows(&client, SqlRequest::new(SCHEMA).with_parameters(vec![json!({"text": range.table})])).await?;
    let schema = schema.iter().flatten().filter_map(Value::as_str).map(definition).collect();
    Ok(Json(Page { table: table(result), sizes, schema }))
}

/// POST `/export`: the next chunk of a table's CSV file. The browser collects them, so the console holds only one.
pub(super) async fn table_export(State(console): State<Arc<Console>>, Json(export): Json<Export>) -> ApiResult<Chunk> {
    let client = console.client().timeout(RESPONSE_TIMEOUT);
    let format = if export.is_exact { Format::Csv } else { Format::Spreadsheet };
    Ok(Json(table_export::chunk(client, &quoted(&export.table), format, export.position).await?))
}

/// An expression that gives a string or a blob as `TYPE::VALUE`, or as `TYPE:SIZE:START` if it is large. A character
/// has up to four bytes.
fn preview(column: &str, length: usize) -> String {
    let (size, start) = (format!("octet_length({column})"), format!("substr({column}, 1, {length})"));
    format!(
        "CASE typeof({column}) \
         WHEN 'text' THEN 'text:' || iif({size} > 4 * {length}, {size} || ':' || {start}, ':' || {column}) \
         WHEN 'blob' THEN 'blob:' || iif({size} > {length}, {size} || ':' || lower(quote({start})), \
         ':' || lower(quote({column}))) \
         ELSE {column} END"
    )
}

/// Removes the prefix that [`preview`] has added, and tags a string.
fn take_size(value: &mut Value) -> Option<u64> {
    let (kind, rest) = value.as_str()?.split_once(':')?;
    let (size, text) = rest.split_once(':')?;
    let size = size.parse().ok();
    *value = if kind == "text" { json!({"text": text}) } else { text.into() };
    size
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
