//! Exports a table of any size as CSV. A result has a size limit, so the rows are read in chunks, all in one read
//! transaction.

use anyhow::{Context as _, bail};
use microcluster_client::{Client, SqlResult};
use serde::{Deserialize, Serialize};

use super::session::Session;
use super::{Form, csv_file};
use crate::cli::terminal::output::Format;

const FIRST_CHUNK_ROWS: usize = 1_000;
/// The size that later chunks aim for: a quarter of the limit of a result.
const CHUNK_BYTES: usize = 4 << 20;
/// Short rows need far more memory than their text.
const CHUNK_ROWS_MAX: usize = 50_000;

/// Where an export continues.
#[derive(Deserialize, Serialize)]
pub(crate) struct Position {
    /// The token of the session that has the transaction.
    session: Option<String>,
    offset: usize,
    limit: usize,
}

#[derive(Serialize)]
pub(crate) struct Chunk {
    text: String,
    /// How many rows the file has with this chunk.
    rows: usize,
    /// `None` after the last chunk.
    next: Option<Position>,
}

/// Reads the chunk at a position, or the first one. `table` is a quoted name.
pub(crate) async fn chunk(
    client: Client,
    table: &str,
    format: Format,
    position: Option<Position>,
) -> anyhow::Result<Chunk> {
    let mut session = Session::new(client, Form { format, has_header: true }, None);
    let Position { session: token, offset, mut limit } =
        position.unwrap_or(Position { session: None, offset: 0, limit: FIRST_CHUNK_ROWS });
    session.token = token;
    if session.token.is_none() {
        session.send(Some("BEGIN TRANSACTION READONLY")).await?;
    }
    let result = read(&mut session, table, offset, &mut limit).await;
    let count = result.as_ref().ok().and_then(|result| result.rows.as_ref()).map_or(0, Vec::len);
    let is_last = count < limit;
    if is_last {
        session.close().await;
    }
    let result = result?;
    let mut text = csv_file(&result, format);
    if offset > 0 {
        let header = csv_file(&SqlResult::select(result.columns.unwrap_or_default(), Vec::new()), format);
        text = text.split_off(header.len());
    }
    let (rows, limit) = (offset + count, (CHUNK_BYTES * count / text.len().max(1)).clamp(1, CHUNK_ROWS_MAX));
    Ok(Chunk { text, rows, next: (!is_last).then_some(Position { session: session.token, offset: rows, limit }) })
}

/// Reads up to `limit` rows, and lowers `limit` until they fit into a result and into the member's memory budget.
async fn read(session: &mut Session, table: &str, offset: usize, limit: &mut usize) -> anyhow::Result<SqlResult> {
    loop {
        let results = session.send(Some(&format!("SELECT * FROM {table} LIMIT {limit} OFFSET {offset}"))).await;
        let has_snapshot = session.marker().is_some();
        match results {
            Err(error) if has_snapshot && *limit > 1 && matches!(error.code(), Some(413 | 507)) => {
                *limit = limit.div_ceil(4);
            }
            Err(error) => return Err(error.into()),
            Ok(_) if !has_snapshot => bail!("the member has closed the transaction of the export; try again"),
            Ok(results) => return results.into_iter().next().context("the daemon's response has no result"),
        }
    }
}
