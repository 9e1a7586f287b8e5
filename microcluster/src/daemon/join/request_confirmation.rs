//! Asks the members to confirm a joiner, with hedged requests: if one is slow to respond, the next is
//! asked too.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{Backoff, MemberLocal};

use crate::cluster::join::{Claim, JoinRecord};
use crate::cluster::{Confirmation, HookRejection, Node};
use crate::daemon::hedged_calls::NEXT_CALL_AFTER;
use crate::db::progress::Progress;
use crate::error::Chain;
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
    let path = path.as_str();
    let ask = |member: MemberLocal| async move {
        let client = node.peers.client(member.address).timeout(timeout);
        let response = client.query::<Confirmation>(Method::POST, path, claim).await;
        (member, response)
    };
    let mut to_ask: VecDeque<MemberLocal> = record.members.iter().cloned().collect();
    let (mut to_ask_again, mut denied) = (VecDeque::new(), BTreeSet::new());
    let (mut calls, mut backoff) = (FuturesUnordered::new(), BACKOFF);
    let mut late = std::pin::pin!(tokio::time::sleep(REPORT_INTERVAL));
    loop {
        calls.extend(to_ask.pop_front().map(ask));
        tokio::select! {
            Some((member, response)) = calls.next() => match response {
                Ok(Confirmation { refused: None }) => return Ok(()),
                Ok(Confirmation { refused: Some(HookRejection { code, message }) }) => {
                    return Err(InitError::NotTakenIn { code, message });
                }
                // A joiner that may vote deletes its log after this answer. So it counts only from a member of this
                // cluster, or from all members.
                Err(e) if e.code() == Some(404) && node.trust_refresher.is_of_this_cluster(member.address).await => {
                    return Err(InitError::Gone);
                }
                Err(e) if e.code() == Some(404) => {
                    denied.insert(member.address);
                    if record.members.iter().all(|member| denied.contains(&member.address)) {
                        return Err(InitError::Gone);
                    }
                    to_ask_again.push_back(member);
                }
                Err(e) => {
                    tracing::debug!(member = %member.name, error = %Chain(&e), "not confirmed yet");
                    to_ask_again.push_back(member);
                }
            },
            () = late.as_mut(), if !record.members.is_empty() => {
                report(record, node);
                late.set(tokio::time::sleep(REPORT_INTERVAL));
            }
            () = tokio::time::sleep(NEXT_CALL_AFTER), if !to_ask.is_empty() => {}
            () = backoff.wait(), if to_ask.is_empty() && !to_ask_again.is_empty() => to_ask.append(&mut to_ask_again),
            // The leader has named no members.
            else => return Err(InitError::Unreachable { tried: Vec::new() }),
        }
    }
}

fn report(record: &JoinRecord, node: &Node) {
    match node.system_db.steps().list().pop() {
        Some(Progress { error: Some(error), .. }) => tracing::warn!(error, "this joiner cannot receive a snapshot"),
        Some(step) => tracing::info!(step.done_bytes, step.total_bytes, "the join is waiting for its snapshot"),
        None if node.system_db.status().has_quorum => tracing::info!("the join is waiting for the log or for hooks"),
        None => {
            let members: Vec<_> = record.members.iter().map(|member| member.address.to_string()).collect();
            tracing::warn!(
                ?members,
                "the join is waiting for a response from one of these members; if all of them are permanently lost, \
                 stop this daemon, delete its state directory, and join again"
            );
        }
    }
}
