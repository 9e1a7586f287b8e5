//! A bootstrap or join on a daemon that is already initialised or initialising. Automation repeats these requests, and
//! treats "already a member" as success, so that response has to be true.

use std::time::Duration;

use http::StatusCode;
use microcluster_client::{ControlRequest, Name};
use tokio::time::{Instant, timeout, timeout_at};

use crate::db::Consistency;
use crate::error::{Error, Result};
use crate::membership::join::token_encoding::JoinToken;
use crate::membership::observation::trust::was_removed;
use crate::membership::tables::members::{self, RowRole};
use crate::node::Node;
use crate::state::{InitError, Lifecycle, LifecycleError, Order, State};
use crate::tasks::join_all;

/// How long a request waits for another bootstrap or join, or for the cluster to confirm this member.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of one attempt to catch up with the leader, and the pause after it.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(900);
const PAUSE: Duration = Duration::from_millis(200);
/// The maximum number of hooks that a reset runs.
const RESET_HOOKS: u32 = 2;

/// Waits until the daemon can begin the request. A member that was removed without noticing resets first.
pub(super) async fn wait_until_free(state: &State, request: &ControlRequest) -> Result<()> {
    let token = (!request.join_token.is_empty()).then(|| JoinToken::decode(request.join_token.expose()));
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let lifecycle = state.lifecycle();
        match state.member() {
            Ok(node) => {
                let name = request.name.as_ref();
                match &token {
                    Some(Ok(token)) => check_removed(&node, token, name, deadline).await?,
                    Some(Err(e)) if name == Some(&node.name) => return Err(Error::bad_request(e)),
                    _ => return Err(already_member(&node)),
                }
                match state.order(Order::Leave(node.id)).await {
                    // The member has noticed its removal itself.
                    Err(InitError::NotNow(reason)) if reason != LifecycleError::ShuttingDown => {}
                    left => drop(left?),
                }
            }
            Err(LifecycleError::Resetting) => {
                let settings = state.settings();
                let limit = settings.hook_timeout.saturating_mul(RESET_HOOKS).saturating_add(settings.drain_timeout);
                let reset = state.leaves(Lifecycle::Resetting);
                timeout(limit.saturating_add(WAIT_TIMEOUT), reset).await.map_err(|_| LifecycleError::Resetting)?;
            }
            Err(LifecycleError::Initialising) => {
                if let (Ok(node), Some(Ok(token))) = (state.joined_node(), &token)
                    && token.fingerprint == node.cluster_certificate.current().fingerprint()
                {
                    node.trust_refresher.token_addresses.lock().clone_from(&token.join_addresses);
                }
                timeout_at(deadline, state.leaves(lifecycle)).await.map_err(|_| in_progress())?;
            }
            Err(_) => return Ok(()),
        }
    }
}

pub(super) fn in_progress() -> Error {
    let cause = LifecycleError::Initialising;
    let message =
        format!("{cause}: a bootstrap or join is in progress, and its outcome is unknown; repeat the command");
    Error::unavailable(message).retry_after(1)
}

/// Succeeds if the cluster has removed this member. Otherwise the error describes its membership.
async fn check_removed(node: &Node, token: &JoinToken, name: Option<&Name>, deadline: Instant) -> Result<()> {
    let (trusted, cluster) = (node.trust.current(), node.cluster_certificate.current().fingerprint());
    let others: Vec<_> = trusted.members().filter(|it| it.name != node.name).map(|it| it.address).collect();
    let is_confirmed = loop {
        if matches!(node.linearize_within(CATCH_UP_TIMEOUT).await, Ok(Ok(()))) {
            let rows = node.system_db.read(Consistency::Local, members::all).await?;
            if rows.iter().any(|row| row.id == node.id && row.role != RowRole::Leaving) {
                break true;
            }
        }
        if was_removed(&node.peers, cluster, others.clone()).await {
            return Ok(());
        }
        if Instant::now() >= deadline {
            break false;
        }
        tokio::time::sleep(PAUSE).await;
    };
    let own_name = &node.name;
    Err(match name == Some(own_name) {
        true if !is_of_this_cluster(node, token).await => Error::new(
            StatusCode::PRECONDITION_FAILED,
            format!(
                "this daemon is the member {own_name} of another cluster than the one that issued the join token; \
                 remove it from its cluster, or run `microctl reset`, and join again"
            ),
        ),
        true if !is_confirmed => Error::unavailable(format!(
            "this daemon has the state of {own_name}, but cannot reach a quorum, so it is unknown whether it is still \
             a member; repeat the command"
        ))
        .retry_after(1),
        _ => already_member(node),
    })
}

/// Whether a token belongs to this cluster. The certificate alone cannot decide that: a cluster can replace it, and a
/// restored cluster can keep that of its source.
async fn is_of_this_cluster(node: &Node, token: &JoinToken) -> bool {
    let has_certificate = token.fingerprint == node.cluster_certificate.current().fingerprint();
    let trusted = node.trust.current();
    let is_member = |address| trusted.at(address).is_some() && (has_certificate || address != node.address);
    if token.join_addresses.iter().copied().any(is_member) {
        return true;
    }
    has_certificate
        && !join_all(token.join_addresses.iter().map(|address| node.trust_refresher.is_of_this_cluster(*address)))
            .await
            .contains(&true)
}

fn already_member(node: &Node) -> Error {
    InitError::AlreadyInitialised { name: node.name.clone(), address: node.address }.into()
}
