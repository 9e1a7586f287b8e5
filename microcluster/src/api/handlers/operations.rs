//! Handlers for the records of tracked requests, and for the requests that are running.

use std::time::Duration;

use axum::Extension;
use axum::extract::Path;
use http::Method;
use microcluster_client::{OperationList, OperationRecord, OperationState, RunningRequest, UpgradeReport};

use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::envelope::ApiResponse;
use crate::api::extract::Flags;
use crate::api::tracking::{RunningHandlers, owner};
use crate::cluster::request_records::usage;
use crate::cluster::{Node, request_records};
use crate::db::Consistency;
use crate::error::{Error, Result};
use crate::state::State;
use crate::tasks::join_all;

const LISTED_DEFAULT: u64 = 100;
const LISTED_MAX: u64 = 10_000;
/// How many records one write deletes. The limit lets other writes run in between.
const DELETED_PER_WRITE: usize = 500;
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// GET `/core/1.0/operations`
pub async fn operations_list(
    Extension(context): Extension<RequestContext>,
    flags: Flags,
) -> Result<ApiResponse<OperationList>> {
    let (key, limit) = (flags.text("key"), flags.number("limit")?.unwrap_or(LISTED_DEFAULT));
    if !(1..=LISTED_MAX).contains(&limit) {
        return Err(Error::bad_request(format!("the limit must be between 1 and {LISTED_MAX}")));
    }
    let owner = if owner::sees_all(&context.caller()) { None } else { Some(owner::of(&context, None).await?) };
    let list =
        move |db: &rusqlite::Connection| request_records::list(db, owner.as_deref(), key.as_deref(), limit as usize);
    Ok(ApiResponse(context.state.node()?.system_db.read(Consistency::Linearizable, list).await?))
}

/// DELETE `/core/1.0/operations`
pub async fn operations_delete(state: State, flags: Flags) -> Result<ApiResponse<u64>> {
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

/// GET `/core/1.0/operations/support`
pub async fn key_support_show(state: State, flags: Flags) -> Result<ApiResponse<bool>> {
    let Some((method, path)) = flags.text("method").zip(flags.text("path")) else {
        return Err(Error::bad_request("name the route with the query parameters method and path"));
    };
    Ok(ApiResponse(state.components().keyed_routes.contains(&method, &path)))
}

/// POST `/core/1.0/operations/{id}/abandon`
pub async fn operation_abandon(state: State, Path(id): Path<String>) -> Result<ApiResponse<OperationRecord>> {
    let missing = || Error::not_found(format!("no operation has the ID {id:?}; see `microctl operations`"));
    let number = id.parse().map_err(|_| missing())?;
    let abandon = move |tx: &crate::db::Transaction<'_>| request_records::abandon(tx, number);
    let record = state.node()?.system_db.try_transaction(abandon).await?.ok_or_else(missing)?;
    if record.state != OperationState::Interrupted {
        return Err(Error::conflict(format!("operation {number} has already finished")));
    }
    tracing::warn!(id = number, member = record.member, "an admin has abandoned an operation");
    Ok(ApiResponse(record))
}

/// GET `/core/internal/requests`: this member's long requests. With `drain`, those that outlast its drain timeout.
pub async fn requests_list(state: State, caller: Caller, flags: Flags) -> ApiResponse<Vec<RunningRequest>> {
    let handlers = &state.components().running_handlers;
    ApiResponse(match flags.has("drain") {
        true => handlers.drain(state.settings().drain_timeout).await,
        false => handlers.long(&caller),
    })
}

/// Adds the long requests of the members that respond.
pub(super) async fn add_running_requests(report: &mut UpgradeReport, node: &Node, caller: &Caller) {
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
