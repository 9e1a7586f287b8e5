//! Runs the statements of the `microctl sql` prompt on a [`Session`], which lasts across requests.
//!
//! Each response has a token for the next request. It is `ID@MEMBER` for a session that this member holds. Any other
//! session has only the values of `last_insert_rowid()` and `changes()`, so its token contains them.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use microcluster_client::sql::statements;
use serde::Deserialize;

use super::held_sessions::{HeldSessions, OpenSession};
use super::json::TextTags;
use super::{respond, with_timeout};
use crate::api::auth::revocation::CancelOnDisconnect;
use crate::api::auth::sql_access::CallerDatabase;
use crate::api::context::RequestContext;
use crate::api::extract::{Flags, KeptBody};
use crate::api::forwarding::read_forwarding::{MovableRead, Served};
use crate::api::limits::admission_control::client_key;
use crate::db::{Database, QueryResult, Session, Statement, StatementResult, has_only_queries, written_rows};
use crate::error::{Error, Result, of_given_sql};

const SESSION: HeaderName = HeaderName::from_static("microcluster-session");
const TRANSACTION: HeaderName = HeaderName::from_static("microcluster-transaction");
/// As for SQL without a session.
const RESULT_BYTES_MAX: usize = 16 << 20;
/// Each statement has a result, which takes far more memory than a short statement.
const STATEMENTS_MAX: usize = 65_536;

/// The next input of an SQL session.
#[derive(Deserialize)]
pub(super) struct SessionInput {
    /// One statement, or several that run atomically. Without it, the session is closed.
    query: Option<String>,
    /// The header `Microcluster-Session` of the last response. Without it, a new session starts.
    session: Option<String>,
}

/// POST `/core/internal/sql/session`
pub(super) async fn session_run(
    Extension(context): Extension<RequestContext>,
    Extension(sessions): Extension<Arc<HeldSessions>>,
    CallerDatabase(mut database): CallerDatabase,
    flags: Flags,
    tags: TextTags,
    headers: HeaderMap,
    KeptBody(input, head, body): KeptBody<SessionInput>,
) -> Result<Response> {
    let is_portable = input.session.as_ref().is_none_or(|token| !token.contains('@'));
    let read = match is_portable && input.query.as_deref().is_some_and(has_only_queries) {
        true => MovableRead::new(head, body, &mut database),
        false => MovableRead::default(),
    };
    let member = context.state.node()?.name.clone();
    let mut open = resume(&sessions, &context, input.session.as_deref(), with_timeout(database, &flags)?)?;
    let Some(query) = input.query else { return respond(&[], &[], tags) };
    if let Some(millis) = flags.number("timeout_ms")? {
        open.session.set_timeouts(open.session.timeouts().idle(Duration::from_millis(millis)));
    }
    let was_held = open.session.suspend().is_none();

    // The writes of a transaction belong to the request that began it.
    let on_disconnect = CancelOnDisconnect::of(&headers, &open.revocation);
    let served = open.revocation.guard(read.serve(Box::pin(run(&mut open.session, &query)).as_mut())).await?;
    on_disconnect.into_iter().for_each(CancelOnDisconnect::disarm);
    let results = match served {
        Served::Here(results) => results,
        Served::ByLeader(response) => return Ok(response),
    };

    let mut response = match results.and_then(|results| respond(&results, &written_rows([query.as_str()]), tags)) {
        // After a 503, clients repeat the request on another member, but its token is used up.
        Err(error) if was_held && error.status() == StatusCode::SERVICE_UNAVAILABLE => {
            Error::conflict(error.message()).into_response()
        }
        response => response.into_response(),
    };
    if !open.session.is_autocommit() {
        response.headers_mut().insert(TRANSACTION, HeaderValue::from_static("open"));
    }
    let token = match open.session.suspend() {
        Some(counters) => serde_json::json!(counters).to_string(),
        None => format!("{}@{member}", sessions.hold(open, &context.tasks)),
    };
    response.headers_mut().extend(HeaderValue::try_from(token).map(|token| (SESSION, token)));
    Ok(response)
}

/// Outside a transaction, the session gets the caller's current permissions.
fn resume(
    sessions: &HeldSessions,
    context: &RequestContext,
    token: Option<&str>,
    database: Database,
) -> Result<OpenSession> {
    let (owner, revocation) = (client_key(context), context.revocation()?);
    if let Some((id, _member)) = token.and_then(|token| token.split_once('@')) {
        let mut open = sessions.take(owner, id)?;
        if open.session.is_autocommit() {
            open.session.set_database(database);
            open.revocation = revocation;
        }
        return Ok(open);
    }
    let mut session = database.session();
    session.set_result_limit(RESULT_BYTES_MAX);
    if let Some(token) = token {
        let invalid = |_| Error::bad_request("session must be the header Microcluster-Session of the last response");
        session.resume(serde_json::from_slice(token.as_bytes()).map_err(invalid)?);
    }
    sessions.admit(owner, session, revocation)
}

/// Rolls back a transaction that cannot continue after an error.
async fn run(session: &mut Session, query: &str) -> Result<Vec<QueryResult>> {
    let parts: Vec<_> = statements(query).take(STATEMENTS_MAX + 1).collect();
    let outcome = match parts.len() {
        ..=1 => session.execute(query, ()).await.map(|result| vec![result]),
        2..=STATEMENTS_MAX => session.batch(parts.iter().map(|part| Statement::new(part.text)).collect()).await,
        _ => return Err(Error::too_large(format!("more than {STATEMENTS_MAX} statements; use `microctl sql -`"))),
    };
    let error = match outcome {
        Ok(results) => return Ok(results.into_iter().map(query_result).collect()),
        Err(error) => error,
    };
    if !session.is_autocommit() && session.describe("SELECT 1").await.is_err() {
        session.rollback();
    }
    let place =
        error.statement().filter(|_| parts.len() > 1).and_then(|index| Some((index + 1, parts.get(index)?.line)));
    let error = of_given_sql(error.into_error());
    Err(match place {
        Some((number, line)) => error.of(&format!("statement {number}, line {line}")),
        None => error,
    })
}

fn query_result(StatementResult { columns, rows, rows_affected, .. }: StatementResult) -> QueryResult {
    if columns.is_empty() {
        return QueryResult::Changed { rows_affected };
    }
    QueryResult::Rows { columns: columns.into_iter().map(|column| column.name).collect(), rows }
}
