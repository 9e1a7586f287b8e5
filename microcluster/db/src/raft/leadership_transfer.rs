//! Leadership transfer. The leader stops sending until its lease expires, and then asks the best successor to start an
//! election.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::{Call, Consensus, Lag, Raft, Report, Status};
use crate::entry::{Error, NodeId};

/// How long one attempt to hand over the lead may take, and how many there are: the successor may lose its election.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_500);
const TRANSFER_ROUNDS: u32 = 2;
/// How long a voter that has just come back may still report no majority: a round of its peers' probes, and its own.
const REPORT_DELAY: Duration = Duration::from_millis(2_500);
/// Round-trip times are compared in steps of this size, because smaller differences are noise.
const ROUND_TRIP_STEP_MS: u128 = 10;

/// The voters that may take over.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Successor<'a> {
    /// Any voter, but one of these if it has as much of the log as the others.
    Preferably(&'a BTreeSet<NodeId>),
    OneOf(&'a BTreeSet<NodeId>),
}

/// Why a voter should not become the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum Unfit {
    #[error("the leader cannot reach it")]
    Unreachable,
    #[error("it is not connected to a majority of the voters in both directions")]
    NoMajority,
    #[error("it is waiting for an upgrade, it lacks disk space or memory, or its database is being rebuilt")]
    Impaired,
    #[error("it is still catching up with the log")]
    Behind,
    #[error("it {0}")]
    Slow(Lag),
}

/// While this guard lives, the leader sends no heartbeats and takes no writes or reads, so that its lease ends. The
/// other members keep their requests until the next leader is known.
struct Paused<'a> {
    raft: &'a Raft,
    transferring: &'a AtomicBool,
}

impl<'a> Paused<'a> {
    fn begin(raft: &'a Raft, transferring: &'a AtomicBool) -> Paused<'a> {
        transferring.store(true, Ordering::Release);
        raft.runtime_config().heartbeat(false);
        Paused { raft, transferring }
    }
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.raft.runtime_config().heartbeat(true);
        self.transferring.store(false, Ordering::Release);
    }
}

impl Consensus {
    /// Transfers leadership, and returns the new leader. That is not the chosen successor if it loses its election.
    ///
    /// # Errors
    /// [`Error::NotLeader`] unless this member leads; [`Error::NoQuorum`] if no other voter took over.
    pub async fn transfer_leadership(&self, successor: Successor<'_>) -> Result<NodeId, Error> {
        let status = self.status();
        if !status.is_leader() {
            return Err(Error::NotLeader { leader: status.leader_peer().cloned() });
        }
        let no_successor = |detail: &str| Error::NoQuorum { detail: detail.to_owned() };
        if status.voters.iter().eq([&status.node_id]) {
            return Err(no_successor("there is no other voter to transfer leadership to"));
        }
        let _transfer = self.transfer.lock().await;
        let other_leader = |status: &Status| status.leader.filter(|leader| *leader != self.node_id);
        if let Some(leader) = other_leader(&self.status()) {
            return Ok(leader);
        }
        // Lets a short transaction commit first, and keeps new ones from starting.
        let _reconfiguration = timeout(self.timeouts.write_lock(), self.reconfiguration.lock()).await;
        // Until the end, even if this future is dropped before.
        let _unresponsive = Paused::begin(&self.raft, &self.leadership.transferring);
        let mut changes = self.status_watch.clone();
        for _ in 0..TRANSFER_ROUNDS {
            // Entries in flight renew the lease, so wait for them first.
            self.drained().await;
            // The lease for votes, which does not depend on the round-trip time.
            let ((), reachable) = tokio::join!(sleep(self.timings.election.1), self.survey(successor));
            // A new leader cannot announce itself to a member that it cannot connect to.
            let reports = reachable.keys().filter_map(|id| self.report_of(*id));
            let later = reports.filter(|report| report.term > status.term);
            if let Some(leader) = later.filter_map(|report| report.leader).find(|id| *id != self.node_id) {
                return Ok(leader);
            }
            let now = self.status();
            let chosen = self.choose(successor, &now, &reachable);
            let Some((id, peer)) = chosen.and_then(|id| Some((id, now.nodes.get(&id)?))) else { break };
            let ask = async {
                // The voter of the last attempt may be about to lead.
                if now.is_leader()
                    && let Err(error) = self.peers.call(id, &peer.address, Call::Campaign).await
                {
                    tracing::debug!(%error, "cannot ask the successor to start an election");
                }
                other_leader(&*changes.wait_for(|status| other_leader(status).is_some()).await.ok()?)
            };
            if let Ok(Some(leader)) = timeout(self.peers.extend(id, TRANSFER_TIMEOUT), ask).await {
                return Ok(leader);
            }
        }
        Err(no_successor("no other voter took over in time"))
    }

    /// Checks, without pausing writes, that the voter `id` could take over from this leader.
    pub async fn check_successor(&self, id: NodeId) -> Result<(), Unfit> {
        let peer = self.status().nodes.remove(&id).ok_or(Unfit::Unreachable)?;
        let deadline = Instant::now() + self.peers.extend(id, REPORT_DELAY);
        let report = loop {
            self.probe_briefly(id, &peer.address).await.ok_or(Unfit::Unreachable)?;
            let report = self.report_of(id);
            if report.as_ref().is_none_or(|report| report.quorum_round_trip.is_some()) || Instant::now() >= deadline {
                break report;
            }
            sleep(self.timings.heartbeat).await;
        };
        if let Some(lag) = report.as_ref().filter(|it| it.is_slower_than(&self.report())).and_then(|it| it.lag) {
            return Err(Unfit::Slow(lag));
        }
        match report {
            Some(report) if report.quorum_round_trip.is_none() => Err(Unfit::NoMajority),
            Some(report) if !report.is_fit => Err(Unfit::Impaired),
            _ if !self.catches_up(&BTreeSet::from([id])).await => Err(Unfit::Behind),
            _ => Ok(()),
        }
    }

    /// Whether one of `voters` soon has the log as it is now.
    pub(super) async fn catches_up(&self, voters: &BTreeSet<NodeId>) -> bool {
        let mut metrics = self.raft.metrics();
        let last = metrics.borrow_watched().last_log_index;
        let has_log = metrics.wait_until(|now| {
            let mut followers = now.replication.iter().flatten();
            followers.any(|(id, matched)| voters.contains(id) && matched.map(|log_id| log_id.index) >= last)
        });
        let time_limit = voters.iter().map(|id| self.peers.extend(*id, self.timings.election.1)).max();
        matches!(timeout(time_limit.unwrap_or_default(), has_log).await, Ok(Ok(_)))
    }

    /// The response times of the voters that respond before they would start an election of their own.
    async fn survey(&self, successor: Successor<'_>) -> BTreeMap<NodeId, Duration> {
        let mut reachable = BTreeMap::new();
        let surveyed = async {
            let mut probes = self.probe_watched();
            while let Some((id, response_time)) = probes.next().await {
                reachable.extend(response_time.map(|time| (id, time)));
            }
        };
        let replicated = async {
            if let Successor::OneOf(voters) = successor {
                self.catches_up(voters).await;
            }
        };
        let _ = timeout(self.timeouts.leader_lease(), async { tokio::join!(surveyed, replicated) }).await;
        reachable
    }

    /// The best successor: one that can win the election, is wanted, can serve, keeps up, and has the fastest quorum.
    fn choose(
        &self,
        successor: Successor<'_>,
        status: &Status,
        reachable: &BTreeMap<NodeId, Duration>,
    ) -> Option<NodeId> {
        let (stored, preferred) = (self.stored_by_followers(), self.leadership.preferred.lock().clone());
        let last_resorts = self.leadership.last_resorts.lock().clone();
        let most = reachable.keys().map(|id| stored.get(id)).max().flatten();
        // A voter that does not respond may have the newest log, but cannot be asked.
        let can_win = |id: &NodeId| reachable.contains_key(id) && stored.get(id) >= most;
        let (Successor::Preferably(wanted) | Successor::OneOf(wanted)) = successor;
        let is_allowed =
            |id: &NodeId| matches!(successor, Successor::Preferably(_)) || wanted.contains(id) && can_win(id);
        let steps = |time: Duration| Reverse(time.as_millis() / ROUND_TRIP_STEP_MS);
        status.voters.iter().copied().filter(|id| *id != self.node_id && is_allowed(id)).max_by_key(|id| {
            // Without a report, the voter's distance from this member stands in for it.
            let response_time = reachable.get(id).copied();
            let assumed = Report { is_fit: true, quorum_round_trip: response_time, ..Report::default() };
            let report = self.report_of(*id).unwrap_or(assumed);
            let (quorum, lag) = (report.quorum_round_trip, Reverse(report.lag.map(|_| report.delay)));
            let preference = (!last_resorts.contains(id), preferred.contains(id));
            let serves = (quorum.is_some(), report.is_fit, lag, preference, report.connected);
            let progress = (stored.get(id), report.applied_index);
            (can_win(id), wanted.contains(id), serves, quorum.map(steps), response_time.map(steps), progress)
        })
    }

    fn report_of(&self, id: NodeId) -> Option<Report> {
        self.verdicts().remove(&id)?.report
    }

    /// Waits until the whole log is committed and applied, for at most the length of the lease.
    async fn drained(&self) {
        let mut metrics = self.raft.metrics();
        let all_applied = metrics.wait_until(|now| now.last_applied.map(|log_id| log_id.index) >= now.last_log_index);
        timeout(self.timeouts.leader_lease(), all_applied).await.map(|_| ()).ok();
    }
}
