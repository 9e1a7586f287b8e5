//! Handlers for the records of tracked requests, and for the requests that are running.

use std::time::Duration;

use axum::Extension;
use axum::extract::{Path, Request};
use http::Method;
use microcluster_client::{OperationList, OperationRecord, OperationState, RunningRequest, UpgradeReport};

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::core_action::{Chapter, Route, core_action, delete, get, post};
use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::api::read_body;
use crate::db::Consistency;
use crate::error::{Error, Result};
use crate::membership::tables::request_records;
use crate::membership::tables::request_records::usage;
use crate::membership::tables::schema::UPGRADING;
use crate::node::Node;
use crate::retries::executions::records_have_progress;
use crate::retries::{RunningHandlers, owner};
use crate::state::State;
use crate::tasks::join_all;

const LISTED_DEFAULT: u64 = 100;
const LISTED_MAX: u64 = 10_000;
/// How many records one write deletes. The limit lets other writes run in between.
const DELETED_PER_WRITE: usize = 500;
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Operations.routes([
        get("/core/1.0/operations", "List the operations", operations_list)
            .all_users()
            .bounded()
            .details(
                "Users other than admins see only their own. To get an operation's response, repeat its request with \
                 the same `Idempotency-Key`.",
            )
            .query("key", "Only the operations with this idempotency key.")
            .flag("own", "Only the caller's own operations, also for an admin.")
            .query("limit", "The maximum number of operations, up to 10000. Default: 100.")
            .fails(400, "The limit is invalid."),
        delete("/core/1.0/operations", "Delete a caller's finished operations", operations_delete)
            .details(
                "Makes room below the caller's limit, and returns the number of deleted records. A request whose \
                 record is deleted runs again if it is repeated. Running and interrupted operations stay.",
            )
            .query("owner", "The caller: `user NAME`, `members`, `anonymous` or `client DIGEST`.")
            .query("older_than_seconds", "Only the operations that finished at least this long ago. Default: all.")
            .fails(400, "The owner is missing, or the age is invalid.")
            .fails(404, "The caller has no recorded operations."),
        get("/core/1.0/operations/support", "Show whether a route honours keys", key_support_show)
            .all_users()
            .details("True if the application's route records its requests, and all members are upgraded.")
            .query("method", "The request's method, such as `POST`.")
            .query("path", "The request's path, without its query.")
            .fails(400, "A parameter is missing."),
        post("/core/1.0/operations/{id}/cancel", "Cancel a running operation", operation_cancel)
            .all_users()
            .details(
                "Asks its handler to stop, and does not wait for that. The handler keeps its lock and can still write, \
                 and its response is the outcome. Users other than admins can cancel only their own operations.",
            )
            .fails(404, "There is no operation with that ID, or it belongs to another caller.")
            .fails(409, "The operation is no longer running.")
            .fails(503, "Some members still need the upgrade to 0.3.0."),
        post("/core/1.0/operations/{id}/abandon", "Abandon a running operation", operation_abandon)
            .details(
                "Marks it as interrupted, and frees its lock. Its handler can no longer write to the database. It is \
                 asked to stop, but may continue.",
            )
            .fails(404, "There is no operation with that ID.")
            .fails(409, "The operation has finished."),
        core_action(Method::GET, "/core/internal/requests", requests_list).reserved(),
    ])
}

async fn operations_list(
    Extension(context): Extension<RequestContext>,
    flags: Flags,
) -> Result<ApiResponse<OperationList>> {
    let (key, limit) = (flags.text("key"), flags.number("limit")?.unwrap_or(LISTED_DEFAULT));
    if !(1..=LISTED_MAX).contains(&limit) {
        return Err(Error::bad_request(format!("the limit must be between 1 and {LISTED_MAX}")));
    }
    let is_for_all = owner::sees_all(&context.caller()) && !flags.has("own");
    let owner = if is_for_all { None } else { Some(owner::of(&context, None).await?) };
    let list =
        move |db: &rusqlite::Connection| request_records::list(db, owner.as_deref(), key.as_deref(), limit as usize);
    Ok(ApiResponse(context.state.node()?.system_db.read(Consistency::Linearizable, list).await?))
}

async fn operations_delete(state: State, flags: Flags, request: Request) -> Result<ApiResponse<u64>> {
    flags.reject_unknown(&[], &["owner", "older_than_seconds"])?;
    if !matches!(read_body(request).await?.trim_ascii(), b"" | b"null" | b"{}") {
        return Err(Error::bad_request("this route has no body; give the age as ?older_than_seconds="));
    }
    let owner =
        flags.text("owner").ok_or_else(|| Error::bad_request("name the caller with the query parameter owner"))?;
    let age = i64::try_from(flags.number("older_than_seconds")?.unwrap_or_default()).unwrap_or(i64::MAX);
    let (node, name) = (state.node()?, owner.clone());
    // Without an age, delete all finished records, even those that were ended by a member whose clock is ahead.
    let ended_until = if age == 0 { i64::MAX } else { node.now().unix_seconds().saturating_sub(age) };
    let finished = node.system_db.read(Consistency::Linearizable, move |db| usage::finished(db, &name, ended_until));
    let ids = finished.await?.ok_or_else(|| {
        Error::not_found(format!(
            "{owner:?} has no recorded operations; name a caller as `user NAME`, `members`, `anonymous` or \
             `client DIGEST`"
        ))
    })?;
    let mut deleted = 0;
    for ids in ids.chunks(DELETED_PER_WRITE) {
        deleted += node.system_db.execute(&usage::delete(ids), ()).await?;
    }
    tracing::warn!(?owner, deleted, "an admin has deleted the records of finished operations");
    Ok(ApiResponse(deleted))
}

async fn key_support_show(state: State, flags: Flags) -> Result<ApiResponse<bool>> {
    let Some((method, path)) = flags.text("method").zip(flags.text("path")) else {
        return Err(Error::bad_request("name the route with the query parameters method and path"));
    };
    Ok(ApiResponse(state.components().keyed_routes.contains(&method, &path)))
}

async fn operation_cancel(
    Extension(context): Extension<RequestContext>,
    Path(id): Path<String>,
) -> Result<ApiResponse<OperationRecord>> {
    let (node, number) = (context.state.node()?, id.parse().map_err(|_| missing(&id))?);
    if !records_have_progress(&node) {
        return Err(Error::unavailable(UPGRADING).retry_after(10));
    }
    let owner = if owner::sees_all(&context.caller()) { None } else { Some(owner::of(&context, None).await?) };
    let cancel = move |tx: &crate::db::Transaction<'_>| request_records::cancel(tx, number, owner.as_deref());
    let record = node.system_db.try_transaction(cancel).await?.ok_or_else(|| missing(&id))?;
    if record.state != OperationState::Running {
        return Err(Error::conflict(format!("operation {number} is no longer running")));
    }
    tracing::info!(id = number, caller = owner::describe(&context), "a caller has asked an operation to stop");
    Ok(ApiResponse(record))
}

async fn operation_abandon(state: State, Path(id): Path<String>) -> Result<ApiResponse<OperationRecord>> {
    let number = id.parse().map_err(|_| missing(&id))?;
    let abandon = move |tx: &crate::db::Transaction<'_>| request_records::abandon(tx, number);
    let record = state.node()?.system_db.try_transaction(abandon).await?.ok_or_else(|| missing(&id))?;
    if record.state != OperationState::Interrupted {
        return Err(Error::conflict(format!("operation {number} has already finished")));
    }
    tracing::warn!(id = number, member = record.member, "an admin has abandoned an operation");
    Ok(ApiResponse(record))
}

fn missing(id: &str) -> Error {
    Error::not_found(format!("no operation has the ID {id:?}; see `microctl operations`"))
}

/// This member's long requests. With `drain`, those that outlast its drain timeout.
async fn requests_list(state: State, caller: Caller, flags: Flags) -> ApiResponse<Vec<RunningRequest>> {
    let handlers = &state.components().running_handlers;
    ApiResponse(match flags.has("drain") {
        true => handlers.drain(state.settings().drain_timeout).await,
        false => handlers.long(&caller),
    })
}

/// Adds the long requests of the members that respond.
pub(crate) async fn add_running_requests(report: &mut UpgradeReport, node: &Node, caller: &Caller) {
    let trusted = node.trust.current();
    let members = report.members.iter().filter(|member| member.answers).filter_map(|it| trusted.named(&it.name));
    let peers: Vec<_> = members.map(|it| (it.name.clone(), node.client(it.address).timeout(PEER_TIMEOUT))).collect();
    let calls = peers.into_iter().map(|(name, client)| async move {
        (name, client.query::<Vec<RunningRequest>>(Method::GET, "/core/internal/requests", ()).await)
    });
    for (name, requests) in join_all(calls).await {
        match requests {
            Ok(requests) => report.running_requests.extend(RunningHandlers::seen_by(caller, requests)),
            Err(error) => {
                report.pauses.push(format!("{name} may have running requests, but cannot list them: {error}"))
            }
        }
    }
}
