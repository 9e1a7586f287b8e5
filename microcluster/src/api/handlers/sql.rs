//! Handlers that run SQL statements and dump the database.

mod held_sessions;
mod idempotency_key;
mod json;
mod parameter;
mod session;

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use microcluster_client::{Consistency, Envelope, SqlDump};
use serde::Deserialize;

use crate::api::auth::sql_access::CallerDatabase;
use crate::api::envelope::json_response;
use crate::api::extract::{Body, Flags};
use crate::api::internal_error_mapping::of_given_sql;
use crate::db::{
    self, AsInternal, Contents, DUMP_BYTES_MAX, Database, QueryResult, Statement, WriteForm, written_rows,
};
use crate::error::{Error, Result};
use crate::memory_budget::MemoryReservation;
pub(crate) use held_sessions::HeldSessions;
pub(in crate::api) use idempotency_key::IdempotencyKey;
pub(super) use json::sizes;
use json::{results, text_size};
pub(super) use parameter::Parameter;
use parameter::values;
pub(in crate::api) use session::session_run;

/// The longest `timeout_ms` for a user who is not an admin, because all other writes wait meanwhile.
const RESTRICTED_TIMEOUT_MS_MAX: u64 = 60_000;
/// Results up to this size count as a part of the request's own state.
const UNRESERVED_BYTES: usize = 2 << 10;

/// The body of POST `/core/internal/sql`: an [`SqlRequest`](microcluster_client::SqlRequest), or a
/// [`SqlBatch`](microcluster_client::SqlBatch).
#[derive(Deserialize)]
pub(in crate::api) struct SqlCall {
    query: Option<String>,
    parameters: Option<Vec<Parameter>>,
    consistency: Option<Consistency>,
    statements: Option<Vec<SqlStatement>>,
    #[serde(default)]
    piece: bool,
}

#[derive(Deserialize)]
struct SqlStatement {
    query: String,
    parameters: Option<Vec<Parameter>>,
}

/// One or more statements with shared parameters.
pub(super) struct Script {
    pub query: String,
    pub parameters: Vec<Parameter>,
    pub consistency: Consistency,
}

/// POST `/core/internal/sql`: all statements of a request are one transaction.
pub async fn statements_run(
    CallerDatabase(database): CallerDatabase,
    key: Option<IdempotencyKey>,
    flags: Flags,
    Body(asked): Body<SqlCall, true>,
) -> Result<Response> {
    let SqlCall { query, parameters, consistency, statements, piece } = asked;
    let (responded, written) = match (query, statements) {
        (Some(query), None) if !piece => {
            let (parameters, consistency) = (parameters.unwrap_or_default(), consistency.unwrap_or_default());
            let request = Script { query, parameters, consistency };
            let written = written_rows([request.query.as_str()]);
            (run(database, key, &flags, request).await?, written)
        }
        (None, Some(statements)) if !statements.is_empty() => {
            let written = written_rows(statements.iter().map(|statement| statement.query.as_str()));
            // Boxed, so that the future of a single query stays small.
            (Box::pin(run_batch(database, key, &flags, statements, piece)).await?, written)
        }
        _ => {
            return Err(Error::bad_request("the body must have either a query or a list of one or more statements"));
        }
    };
    respond(&responded, &written, &flags)
}

fn respond(responded: &[QueryResult], written: &[bool], flags: &Flags) -> Result<Response> {
    let writes = |index: usize| written.get(index).is_some_and(|is| *is);
    let sizes = sizes(responded);
    let bytes = sizes.rows + sizes.json;
    let _memory = (bytes > UNRESERVED_BYTES).then(|| reserve(responded, written, bytes)).transpose()?;
    Ok(json_response(StatusCode::OK, results(responded, sizes.json, flags.has("tagged"), writes)))
}

/// Reserves `bytes` for encoding the results. `written` tells which statements have changed the rows that they return.
pub(super) fn reserve(results: &[QueryResult], written: &[bool], bytes: usize) -> Result<MemoryReservation> {
    let mut memory = MemoryReservation::new();
    if written.contains(&true) || results.iter().any(|result| matches!(result, QueryResult::Changed { .. })) {
        memory.grow_after_commit(bytes)?;
    } else {
        memory.grow(bytes)?;
    }
    Ok(memory)
}

/// Runs a list of statements. With `is_chunk`, they are a part of a longer script.
async fn run_batch(
    database: Database,
    key: Option<IdempotencyKey>,
    flags: &Flags,
    statements: Vec<SqlStatement>,
    is_chunk: bool,
) -> Result<Vec<QueryResult>> {
    let parts = statements.into_iter().map(part).collect::<Result<Vec<_>, _>>()?;
    if !is_chunk || database.internal().is_restricted() {
        database.internal().check_schema_change(&parts).await.map_err(of_given_sql)?;
    }
    let database = with_timeout(database, flags)?;
    let form = if is_chunk { WriteForm::Chunk } else { WriteForm::Parts };
    match key.filter(|_| !database.internal().is_read_only()) {
        Some(key) => key.run(&database, parts, form).await,
        None => database.internal().write(parts, form.into()).await.map_err(of_given_sql),
    }
}

/// Runs the statements of a query.
pub(super) async fn run(
    database: Database,
    key: Option<IdempotencyKey>,
    flags: &Flags,
    request: Script,
) -> Result<Vec<QueryResult>> {
    // As in the Go daemon. A script of only whitespace or comments succeeds.
    if request.query.is_empty() {
        return Err(Error::bad_request("the query is empty; give one or more SQL statements"));
    }
    let consistency = match request.consistency {
        Consistency::Linearizable => db::Consistency::Linearizable,
        Consistency::Local => db::Consistency::Local,
    };
    let text = Statement::with(request.query, values(request.parameters)?).map_err(of_given_sql)?;
    database.internal().check_schema_change(std::slice::from_ref(&text)).await.map_err(of_given_sql)?;
    let database = with_timeout(database, flags)?;
    match key.filter(|_| !database.internal().is_read_only()) {
        Some(key) => Box::pin(key.run(&database, vec![text], WriteForm::Parts)).await,
        None => database.internal().owned_sql(text, consistency).await.map_err(of_given_sql),
    }
}

/// The database with the deadline from `?timeout_ms=`.
fn with_timeout(database: Database, flags: &Flags) -> Result<Database> {
    match flags.number("timeout_ms")? {
        None => Ok(database),
        Some(0) => Err(Error::bad_request("timeout_ms must be greater than 0; every write has a deadline")),
        Some(millis) if millis > RESTRICTED_TIMEOUT_MS_MAX && database.internal().is_restricted() => {
            Err(Error::forbidden(format!(
                "only admins may set a timeout above {RESTRICTED_TIMEOUT_MS_MAX} ms, because other writes wait"
            )))
        }
        Some(millis) => Ok(database.with_timeout(Duration::from_millis(millis))),
    }
}

fn part(statement: SqlStatement) -> Result<Statement> {
    Statement::with(statement.query, values(statement.parameters.unwrap_or_default())?).map_err(of_given_sql)
}

/// GET `/core/internal/sql`: the application's tables as SQL, or with `schema=1` the schema of all tables. With
/// `stream=1` the response is the text itself, of any length, and `product=1` leaves the cluster's own tables out of
/// the schema.
pub async fn database_dump(CallerDatabase(database): CallerDatabase, flags: Flags) -> Result<Response> {
    let schema_only = flags.has("schema");
    if !flags.has("stream") {
        return dump(&database, schema_only).await;
    }
    let contents = Contents { schema_only, application_only: flags.has("product"), ..Contents::default() };
    let chunks = database.internal().dump_stream(contents).await?;
    // An error closes the connection before the end of the response, so that the client sees that it is incomplete.
    let chunks = stream::unfold(chunks, |mut chunks| async { chunks.recv().await.map(|chunk| (chunk, chunks)) });
    Ok(([(CONTENT_TYPE, "application/sql")], axum::body::Body::from_stream(chunks)).into_response())
}

/// The dump in one response. Each chunk is encoded when it arrives, so that the dump is in memory only once.
pub async fn dump(database: &Database, schema_only: bool) -> Result<Response> {
    let unencodable = |error| Error::internal("cannot serialize the response").caused_by(error);
    let mut json = serde_json::to_vec(&Envelope::success(SqlDump::default())).map_err(unencodable)?;
    // The text is the last field.
    let end = json.split_off(json.len() - r#""}}"#.len());
    let mut chunks = database.internal().dump_stream(Contents { schema_only, ..Contents::default() }).await?;
    let (mut size, mut memory) = (0, MemoryReservation::new());
    while let Some(chunk) = chunks.recv().await {
        let chunk = chunk?;
        size += chunk.len();
        if size > DUMP_BYTES_MAX {
            return Err(db::Error::TooLarge { what: "the dump", size, limit: DUMP_BYTES_MAX }.into());
        }
        let text = String::from_utf8_lossy(&chunk);
        memory.grow(text_size(&text))?;
        let quote = json.len();
        serde_json::to_writer(&mut json, &text).map_err(unencodable)?;
        json.remove(quote);
        json.pop();
    }
    json.extend(end);
    Ok(json_response(StatusCode::OK, json))
}
