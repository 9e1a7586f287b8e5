//! Handlers that list and cancel running statements and transactions.

use axum::extract::Path;
use microcluster_client::{Empty, RunningStatement, StatementKind};

use crate::api::caller::Caller;
use crate::api::core_action::{Chapter, Route, delete, get};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::db::AsInternal;
use crate::db::activity::{ActivityKind, RunningWorkUnit, SLOW};
use crate::error::{Error, Result};
use crate::node::Node;
use crate::state::State;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Database.routes([
        get("/core/1.0/database/activity", "List running statements and transactions", activity_list).details(
            "From all reachable members, longest first. A `write` or a `transaction` holds the cluster's write \
                 lock. Reads are listed once they have run for a few milliseconds.",
        ),
        delete("/core/1.0/database/activity/{id}", "Cancel a statement or transaction", statement_cancel)
            .without_quorum()
            .details("Its client gets a 400, and nothing is changed.")
            .fails(404, "It has finished, or is already committed."),
    ])
}

async fn activity_list(state: State) -> Result<ApiResponse<Vec<RunningStatement>>> {
    Ok(ApiResponse(state.node()?.system_db.internal().activity().await.into_iter().map(public).collect()))
}

async fn statement_cancel(state: State, Path(id): Path<String>) -> Result<ApiResponse<Empty>> {
    let node = state.node()?;
    let number = u32::from_str_radix(&id, 16).map_err(|_| {
        Error::bad_request(format!("{id:?} is not the id of a statement; see `microctl sql --running`"))
    })?;
    if !node.system_db.internal().cancel(number).await {
        return Err(Error::not_found(format!(
            "statement {id} is not running on a reachable member, or is already committed and cannot be cancelled"
        )));
    }
    tracing::info!(id, "cancelled a statement");
    Ok(EMPTY)
}

/// The slow writes that are running in the cluster.
pub(crate) async fn slow_writes(node: &Node, caller: &Caller) -> Vec<RunningStatement> {
    slow_among(node.system_db.internal().activity().await, caller)
}

/// The slow writes that are running on this member.
pub(crate) fn own_slow_writes(node: &Node, caller: &Caller) -> Vec<RunningStatement> {
    let running = node.system_db.internal().stats().running;
    slow_among(running.into_iter().map(|running| (node.name.to_string(), running)).collect(), caller)
}

fn slow_among(mut activity: Vec<(String, RunningWorkUnit)>, caller: &Caller) -> Vec<RunningStatement> {
    activity.retain(|(_, running)| running.kind != ActivityKind::Read && running.elapsed > SLOW);
    if matches!(caller, Caller::User(user) if !user.is_admin()) {
        // Viewers may not see SQL.
        for (_, running) in &mut activity {
            (running.statement, running.client) = (String::new(), String::new());
        }
    }
    activity.into_iter().map(public).collect()
}

fn public((member, running): (String, RunningWorkUnit)) -> RunningStatement {
    let mut statement = RunningStatement::default();
    statement.id = format!("{:08x}", running.id);
    statement.kind = match running.kind {
        ActivityKind::Read => StatementKind::Read,
        ActivityKind::Write => StatementKind::Write,
        ActivityKind::Transaction => StatementKind::Transaction,
        ActivityKind::Apply => StatementKind::Apply,
    };
    statement.elapsed_ms = u64::try_from(running.elapsed.as_millis()).unwrap_or(u64::MAX);
    (statement.member, statement.client, statement.sql) = (member, running.client, running.statement);
    statement
}
