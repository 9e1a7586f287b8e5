//! SQL over REST: runs statements and sessions, dumps the database, and lists what is running.

pub(crate) mod activity;
mod bench;
mod control_sql;
mod held_sessions;
mod idempotency_key;
mod json;
mod parameter;
mod session;
mod streamed_result;

use std::borrow::Cow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use microcluster_client::{Consistency, Envelope, SqlBatch, SqlDump, SqlRequest, SqlResults};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use crate::api::auth::sql_access::CallerDatabase;
use crate::api::core_action::{Chapter, Route, SQL_BODY_MAX, Success, core_action, get, post};
use crate::api::envelope::json_response;
use crate::api::extract::{Flags, KeptBody, parse_json};
use crate::api::forwarding::read_forwarding::{MovableRead, Served};
use crate::db::{
    self, AsInternal, Contents, DUMP_BYTES_MAX, Database, QueryResult, Statement, WriteForm, has_only_queries,
    is_one_query, written_rows,
};
use crate::error::{Error, Result, of_given_sql};
use crate::membership::upgrade::Replica;
use crate::module::Module;
use crate::state::Need;
use crate::support::memory_budget::MemoryReservation;
use held_sessions::HeldSessions;
use idempotency_key::IdempotencyKey;
use json::{TextTags, results, sizes, text_size};
use parameter::Parameter;
use parameter::values;
use session::session_run;

pub(super) fn module() -> Module {
    Module::built_in()
        .core_routes(routes)
        .core_routes_with(Arc::new(HeldSessions::default()), session_routes)
        .core_routes(control_sql::routes)
        .core_routes(activity::routes)
        .core_routes(bench::routes)
}

/// The longest `timeout_ms` for a user who is not an admin, because all other writes wait meanwhile.
const RESTRICTED_TIMEOUT_MS_MAX: u64 = 60_000;
/// Results up to this size count as a part of the request's own state.
const UNRESERVED_BYTES: usize = 2 << 10;

const ABOUT_TIMEOUT: &str =
    "How long a write may execute, in milliseconds. The default is the member's `--write-timeout`.";

const SQL_ERRORS: &[(u16, &str)] = &[
    (400, "The SQL is invalid or not allowed, the parameters do not match, or it timed out or was cancelled."),
    (409, "A unique constraint was violated, or a restore has undone the write with this `Idempotency-Key`."),
    (413, "The result is too large, and is not streamed."),
    (422, "An earlier request has used the `Idempotency-Key` for different statements."),
    (500, "A restore has possibly undone the write with this `Idempotency-Key`, which does not run again."),
    (503, "There is no quorum, or too many requests are queued. Nothing was changed."),
    (504, "The request timed out; whether the statements ran is unknown."),
];

fn routes() -> Vec<Route> {
    Chapter::Database.routes([
        get("/core/internal/sql", "Dump the database as SQL", database_dump)
            .with_secrets()
            .proxy_target()
            .bounded()
            .sql_users()
            .need(Need::Member(Replica::Repairable))
            .details(
                "Returns statements that recreate the application's tables in a new `sqlite3` file or in another \
                 cluster. They omit the cluster's system tables, the feeds and the rows of credential tables, which \
                 only a backup has. A user who is not an admin gets only the tables that they may read; a comment in \
                 the first line names the others.",
            )
            .flag("schema", "`1` or `true`: dump only the schema.")
            .flag(
                "stream",
                "`1` or `true`: stream the SQL script, of any size, instead of returning JSON. A complete script ends \
                 with the line `COMMIT;`.",
            )
            .flag(
                "product",
                "`1` or `true`, with `schema` and `stream`: omit the cluster's system tables from the schema.",
            )
            .returns(Success::of::<SqlDump>())
            .or_returns("application/sql", "string")
            .fails(413, "The database is too large for one response; use `stream`."),
        // Attached, because the database finishes a write without its caller.
        post("/core/internal/sql", "Run SQL", statements_run)
            .keyed_sql()
            .proxy_target()
            .bounded()
            .sql_users()
            .need(Need::Member(Replica::Repairable))
            .body_limit(SQL_BODY_MAX)
            .typed_body()
            .attached()
            .unlogged()
            .details(
                "All statements of a request run in one atomic transaction. Integers keep their full 64-bit \
                 precision. Results have a blob as the string `x'…'`, and a string that looks like a blob or an \
                 infinite number as `{\"text\": …}`. With the header `Idempotency-Key`, \
                 a UUID or `CLIENT:NUMBER`, a retried request returns its first response and does not run again. \
                 A write continues if its client disconnects, unless the request has the header \
                 `Microcluster-Cancel-On-Disconnect`. If a request is one `SELECT` and its result exceeds 16 MiB, the \
                 same JSON is streamed, with one row per line. If that read fails, the last line is an error, and the \
                 response is aborted.",
            )
            .returns(Success::of::<SqlResults>())
            .fails(403, "The user's SQL permissions do not allow a statement. Nothing was changed.")
            .query("timeout_ms", ABOUT_TIMEOUT)
            .flag(
                "tagged",
                "`1` or `true`: use `{\"text\": …}` for the user agent `Go-http-client` too, which otherwise gets \
                 plain strings, as from the Go daemon.",
            )
            .fails_with(SQL_ERRORS),
    ])
}

/// For the prompt of `microctl sql`, and so not in the reference. Applications use Hrana.
fn session_routes() -> Vec<Route> {
    Chapter::Database.routes([core_action(Method::POST, "/core/internal/sql/session", session_run)
        .bounded()
        .sql_users()
        .proxy_target()
        .need(Need::Member(Replica::Repairable))
        .body_limit(SQL_BODY_MAX)
        .attached()
        .unlogged()])
}

/// The body of POST `/core/internal/sql`: an [`SqlRequest`], or a [`SqlBatch`].
#[derive(Deserialize)]
struct SqlCall {
    query: Option<String>,
    parameters: Option<Vec<Parameter>>,
    consistency: Option<Consistency>,
    statements: Option<Vec<SqlStatement>>,
    #[serde(default)]
    piece: bool,
}

impl SqlCall {
    fn has_only_queries(&self) -> bool {
        let listed = self.statements.iter().flatten().map(|statement| &statement.query);
        self.query.iter().chain(listed).all(|text| has_only_queries(text))
    }

    /// The statement, if the call is one query.
    fn into_one_query(self) -> Option<SqlStatement> {
        let [statement] = match self.query {
            Some(query) => [SqlStatement { query, parameters: self.parameters }],
            None => self.statements?.try_into().ok()?,
        };
        is_one_query(&statement.query).then_some(statement)
    }
}

/// One SQL script, or several statements with their own parameters.
impl JsonSchema for SqlCall {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Statements".into()
    }

    fn json_schema(schemas: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [schemas.subschema_for::<SqlRequest>(), schemas.subschema_for::<SqlBatch>()] })
    }
}

#[derive(Deserialize)]
struct SqlStatement {
    query: String,
    parameters: Option<Vec<Parameter>>,
}

/// One or more statements with shared parameters.
struct Script {
    pub query: String,
    pub parameters: Vec<Parameter>,
    pub consistency: Consistency,
}

/// All statements of a request are one transaction.
async fn statements_run(
    CallerDatabase(mut database): CallerDatabase,
    key: Option<IdempotencyKey>,
    flags: Flags,
    tags: TextTags,
    KeptBody(asked, head, body): KeptBody<SqlCall>,
) -> Result<Response> {
    let consistency = asked.consistency.unwrap_or_default();
    // A request without an effect can start again, on the leader or as a stream.
    let body = asked.has_only_queries().then_some(body);
    let read = match body.clone().filter(|_| consistency == Consistency::Linearizable) {
        Some(body) => MovableRead::new(head, body, &mut database),
        None => MovableRead::default(),
    };
    let local = pin!(async {
        let response = run_call(database.clone(), key, &flags, tags, asked).await;
        let is_too_large = response.as_ref().is_err_and(|error| error.status() == StatusCode::PAYLOAD_TOO_LARGE);
        let Some(body) = body.filter(|_| is_too_large) else { return response };
        let Some(query) = parse_json::<SqlCall>(&body)?.into_one_query() else { return response };
        Box::pin(streamed_result::stream(&database, part(query)?, read_consistency(consistency), tags)).await
    });
    match read.serve(local).await {
        Served::Here(response) => response,
        Served::ByLeader(response) => Ok(response),
    }
}

/// Returns the results in one piece.
async fn run_call(
    database: Database,
    key: Option<IdempotencyKey>,
    flags: &Flags,
    tags: TextTags,
    asked: SqlCall,
) -> Result<Response> {
    let SqlCall { query, parameters, consistency, statements, piece } = asked;
    let (responded, written) = match (query, statements) {
        (Some(query), None) if !piece => {
            let (parameters, consistency) = (parameters.unwrap_or_default(), consistency.unwrap_or_default());
            let request = Script { query, parameters, consistency };
            let written = written_rows([request.query.as_str()]);
            (run(database, key, flags, request).await?, written)
        }
        (None, Some(statements)) if !statements.is_empty() => {
            let written = written_rows(statements.iter().map(|statement| statement.query.as_str()));
            // Boxed, so that the future of a single query stays small.
            (Box::pin(run_batch(database, key, flags, statements, piece)).await?, written)
        }
        _ => {
            return Err(Error::bad_request("the body must have either a query or a list of one or more statements"));
        }
    };
    respond(&responded, &written, tags)
}

fn respond(responded: &[QueryResult], written: &[bool], TextTags(is_tagged): TextTags) -> Result<Response> {
    let writes = |index: usize| written.get(index).is_some_and(|is| *is);
    let sizes = sizes(responded);
    let bytes = sizes.rows + sizes.json;
    let _memory = (bytes > UNRESERVED_BYTES).then(|| reserve(responded, written, bytes)).transpose()?;
    Ok(json_response(StatusCode::OK, results(responded, sizes.json, is_tagged, writes)))
}

/// Reserves `bytes` for encoding the results. `written` tells which statements have changed the rows that they return.
fn reserve(results: &[QueryResult], written: &[bool], bytes: usize) -> Result<MemoryReservation> {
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
    if !is_chunk || database.internal().permissions().is_some() {
        database.internal().check_schema_change(&parts).await.map_err(of_given_sql)?;
    }
    let database = with_timeout(database, flags)?;
    let form = if is_chunk { WriteForm::Chunk } else { WriteForm::Parts };
    match key.filter(|_| !database.internal().permissions().is_some_and(db::Permissions::is_read_only)) {
        Some(key) => key.run(&database, parts, form).await,
        None => database.internal().write(parts, form.into()).await.map_err(of_given_sql),
    }
}

/// Runs the statements of a query.
async fn run(
    database: Database,
    key: Option<IdempotencyKey>,
    flags: &Flags,
    request: Script,
) -> Result<Vec<QueryResult>> {
    // As in the Go daemon. A script of only whitespace or comments succeeds.
    if request.query.is_empty() {
        return Err(Error::bad_request("the query is empty; give one or more SQL statements"));
    }
    let consistency = read_consistency(request.consistency);
    let text = Statement::with(request.query, values(request.parameters)?).map_err(of_given_sql)?;
    database.internal().check_schema_change(std::slice::from_ref(&text)).await.map_err(of_given_sql)?;
    let database = with_timeout(database, flags)?;
    match key.filter(|_| !database.internal().permissions().is_some_and(db::Permissions::is_read_only)) {
        Some(key) => Box::pin(key.run(&database, vec![text], WriteForm::Parts)).await,
        None => database.internal().run(text, consistency).await.map_err(of_given_sql),
    }
}

fn read_consistency(consistency: Consistency) -> db::Consistency {
    match consistency {
        Consistency::Linearizable => db::Consistency::Linearizable,
        Consistency::Local => db::Consistency::Local,
    }
}

/// The database with the deadline from `?timeout_ms=`.
fn with_timeout(database: Database, flags: &Flags) -> Result<Database> {
    match flags.number("timeout_ms")? {
        None => Ok(database),
        Some(0) => Err(Error::bad_request("timeout_ms must be greater than 0; every write has a deadline")),
        Some(millis) if millis > RESTRICTED_TIMEOUT_MS_MAX && database.internal().permissions().is_some() => {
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

/// The application's tables as SQL, or with `schema=1` the schema of all tables. With `stream=1` the response is the
/// text itself, of any length, and `product=1` leaves the cluster's own tables out of the schema.
async fn database_dump(CallerDatabase(database): CallerDatabase, flags: Flags) -> Result<Response> {
    let schema_only = flags.has("schema");
    if !flags.has("stream") {
        return dump(&database, schema_only).await;
    }
    let contents = Contents { schema_only, application_only: flags.has("product"), ..Contents::default() };
    let chunks = database.internal().dump_stream(contents).await?;
    let body = chunks.into_body(|error| {
        format!("\n-- The dump is incomplete: {}\n", error.to_string().replace(['\n', '\r'], " ")).into_bytes()
    });
    Ok(([(CONTENT_TYPE, "application/sql")], axum::body::Body::from_stream(body)).into_response())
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
