//! Asks the members to confirm a joiner, with hedged requests: if one is slow to respond, the next is
//! asked too.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use microcluster_client::Backoff;

use super::contacts;
use crate::daemon::hedged_calls::NEXT_CALL_AFTER;
use crate::db::AsInternal;
use crate::db::progress::Progress;
use crate::error::Chain;
use crate::membership::hooks::calls::{Confirmation, HookRejection};
use crate::membership::join::{Claim, JoinRecord};
use crate::node::Node;
use crate::state::InitError;

/// How often the log says what the join waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The delay between two rounds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// Asks until a member confirms or rejects the joiner. This has no timeout, because the cluster may need the joiner for
/// a quorum from now on. `timeout` is for one request to one member.
pub(super) async fn request_confirmation(
    record: &JoinRecord,
    claim: &Claim,
    node: &Node,
    timeout: Duration,
) -> Result<(), InitError> {
    let path = format!("/core/internal/cluster/{}/confirm", record.name);
    let mut to_ask = VecDeque::from(contacts::addresses(record, node));
    if to_ask.is_empty() {
        // The leader has named no members.
        return Err(InitError::Unreachable { tried: Vec::new() });
    }
    let (mut running, mut denied, mut round) = (BTreeSet::new(), BTreeSet::new(), 0);
    let (mut calls, mut backoff) = (FuturesUnordered::new(), BACKOFF);
    let mut late = std::pin::pin!(tokio::time::sleep(REPORT_INTERVAL));
    loop {
        if let Some(address) = to_ask.pop_front() {
            running.insert(address);
            calls.push(contacts::post(node, address, &path, timeout, claim));
        }
        // A joiner that hears from the leader asks it and one other member in each round, because many may be waiting.
        let has_leader = node.system_db.status().has_quorum;
        if has_leader {
            to_ask.truncate(1);
        }
        tokio::select! {
            Some((address, response)) = calls.next() => {
                running.remove(&address);
                match response {
                    Ok(Confirmation { refused: None, .. }) => return Ok(()),
                    Ok(Confirmation { refused: Some(HookRejection { code, message }), .. }) => {
                        return Err(InitError::NotTakenIn { code, message });
                    }
                    // A joiner that may vote deletes its log after this response. It therefore accepts the response
                    // only from a member of this cluster, or from all members while no leader is in contact.
                    Err(e) if e.code() == Some(404) => {
                        denied.insert(address);
                        let is_unanimous = contacts::addresses(record, node).iter().all(|one| denied.contains(one));
                        let is_alone = is_unanimous && !node.system_db.status().has_quorum;
                        if is_alone || node.trust_refresher.is_of_this_cluster(address).await {
                            return Err(InitError::Gone);
                        }
                    }
                    Err(e) => {
                        tracing::debug!(%address, error = %Chain(&e), "not confirmed yet");
                        contacts::check_recovery(record, node, address, &e).await?;
                    }
                }
            }
            () = late.as_mut() => {
                report(record, node);
                late.set(tokio::time::sleep(REPORT_INTERVAL));
            }
            () = tokio::time::sleep(NEXT_CALL_AFTER), if !to_ask.is_empty() => {}
            () = backoff.wait(), if to_ask.is_empty() => {
                round += 1;
                let all = contacts::addresses(record, node);
                let other = round % all.len().max(1);
                let chosen = all.into_iter().enumerate().filter(|(place, _)| !has_leader || [0, other].contains(place));
                to_ask = chosen.map(|(_, address)| address).filter(|address| !running.contains(address)).collect();
            }
        }
    }
}

fn report(record: &JoinRecord, node: &Node) {
    match node.system_db.internal().steps().list().pop() {
        Some(Progress { error: Some(error), .. }) => tracing::warn!(error, "this joiner cannot receive a snapshot"),
        Some(step) => tracing::info!(step.done_bytes, step.total_bytes, "the join is waiting for its snapshot"),
        None if node.system_db.status().has_quorum => tracing::info!("the join is waiting for the log or for hooks"),
        None => {
            let members: Vec<_> = contacts::addresses(record, node).iter().map(ToString::to_string).collect();
            tracing::warn!(
                ?members,
                "the join is waiting for a response from one of these members. If all of them have left, repeat \
                 `microctl init` with a new token; if the cluster is permanently lost, stop this daemon and delete \
                 its state directory"
            );
        }
    }
}
