//! Leader placement: after each round of probes, the leader transfers leadership if another voter should lead.
//!
//! - **Most voters cannot connect to the leader**, for example because of a firewall. It still commits, so no election
//!   starts, but the others cannot forward requests to it.
//! - **The leader is no longer a voter.**
//! - **The leader cannot serve writes**, according to its condition (`state/condition.rs`), and another voter can.
//! - **Another voter is much faster**, or is connected to more voters, whose clients the leader cannot serve.
//! - **The leader is not a preferred voter**, and one of those has been fit to lead for some time.
//! - **The leader is a last resort**, and another voter is fit to lead.
//!
//! The last two never choose a slower or worse connected voter, so they do not undo the other transfers.
//!
//! A member that is set never to lead is a last resort. It keeps the leadership for 2 s, and for twice as long each
//! time that running voters transfer it back, to prevent flapping. Slow members are the last choice in elections and
//! promotions, but keep their roles unless their disk stalls.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::Instant;

use super::leadership_transfer::Successor;
use super::{Consensus, Lag, Report, Status};
use crate::entry::NodeId;
use crate::state::Duty;
use crate::support::aligned_timers;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a change needs to be confirmed.
const PROBE_INTERVAL_SHORT: Duration = Duration::from_millis(250);
/// How long most voters must have been unable to connect to the leader. They repeat a failed probe within this time.
const UNREACHABLE_FOR: Duration = Duration::from_millis(500);
/// How long another voter must have been fit while the leader cannot apply an entry, which may fail there too.
const SHORT_FOR: Duration = Duration::from_millis(250);
/// How long another voter must have been faster or better connected. Reports are up to two rounds of probes old.
const BETTER_FOR: Duration = Duration::from_secs(4);
/// The least time between two log lines about this member's lag.
const LAG_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a preferred voter must have been fit to lead, so that one that is stopping or flapping is not chosen.
const FIT_FOR: Duration = Duration::from_secs(5);
/// The same for any other voter while a last resort leads. It is shorter, because that member may be overloaded.
const RELIEF_FOR: Duration = Duration::from_secs(2);
/// Each attempt pauses writes, so it doubles the wait before the next, at most this often.
const DOUBLINGS_MAX: u32 = 6;
/// Attempts are forgotten after this long.
const ATTEMPTS_REMEMBERED: Duration = Duration::from_mins(15);

/// Waits until a reason for a transfer has lasted long enough.
#[derive(Debug, Default)]
struct Hysteresis {
    since: Option<Instant>,
    attempts: u32,
    attempted_at: Option<Instant>,
}

impl Hysteresis {
    /// Records whether the reason `holds`, and returns whether an attempt is due.
    fn is_due(&mut self, holds: bool, wait: Duration, now: Instant) -> bool {
        if self.attempted_at.take_if(|at| now.duration_since(*at) >= ATTEMPTS_REMEMBERED).is_some() {
            self.attempts = 0;
        }
        self.since = holds.then(|| self.since.unwrap_or(now));
        let wait = wait * (1 << self.attempts.min(DOUBLINGS_MAX));
        let is_due = self.since.is_some_and(|since| now.duration_since(since) >= wait);
        if is_due {
            *self = Hysteresis { since: None, attempts: self.attempts + 1, attempted_at: Some(now) };
        }
        is_due
    }
}

impl Consensus {
    /// Probes the peers and places the leader, until the future is dropped.
    pub(super) async fn probe_and_place(&self) {
        let (mut unreachable, mut misplaced) = (Hysteresis::default(), Hysteresis::default());
        let (mut short, mut worse, mut logged) = (Hysteresis::default(), Hysteresis::default(), None);
        let (mut changes, mut term) = (self.status_watch.clone(), 0);
        let (mut relief, mut disruptions) = (Hysteresis::default(), (0, 0));
        loop {
            let (before, voters) = (self.report().unreachable, changes.borrow_and_update().voters.clone());
            self.probe_watched().count().await;
            let status = self.status_watch.borrow().clone();
            if std::mem::replace(&mut term, status.term) != status.term {
                (unreachable, short, worse) = Default::default();
            }
            // Neither a failover nor a voter's restart undoes an earlier transfer, so they must not lengthen the wait.
            let failovers = self.leadership.unplanned_candidacies.load(Ordering::Relaxed);
            let connections: u64 = status.voters.iter().map(|id| self.peers.link(*id).connections()).sum();
            if std::mem::replace(&mut disruptions, (failovers, connections)) != disruptions {
                relief.attempts = 0;
            }
            let own = self.report();
            log_lag(own.lag, &mut logged);
            let condition = self.condition();
            let is_stuck = !condition.may(Duty::KeepLeadership);
            // A leader that is unfit to lead accepts any fit successor. Otherwise the successor must be faster.
            let accepts_any = is_stuck && !condition.may(Duty::Lead);
            let faster = self.fit_voters(&status, |other| accepts_any || own.is_slower_than(other));
            let has_faster_peer = faster.iter().any(|id| Some(*id) != status.leader);
            self.leadership.has_faster_peer.store(has_faster_peer, Ordering::Relaxed);
            self.leave_if_unreachable(&status, &own, &mut unreachable).await;
            if short.is_due(status.is_leader() && is_stuck && !faster.is_empty(), SHORT_FOR, Instant::now()) {
                tracing::warn!(to = ?faster, "transferring leadership, because this member cannot serve writes");
                self.transfer(Successor::OneOf(&faster)).await;
            }
            self.leave_if_worse(&status, &own, &mut worse).await;
            self.leave_if_misplaced(&status, &own, &mut misplaced).await;
            self.leave_if_last_resort(&status, &own, &mut relief).await;
            if unreachable.since.or(short.since).is_some() || self.report().unreachable != before {
                tokio::time::sleep(PROBE_INTERVAL_SHORT).await;
                continue;
            }
            let has_changed = |now: &Status| now.voters != voters || now.is_leader() && !status.is_leader();
            tokio::select! {
                () = aligned_timers::due(PROBE_INTERVAL) => {}
                true = async { changes.wait_for(has_changed).await.is_ok() } => {}
            }
        }
    }

    async fn leave_if_unreachable(&self, status: &Status, own: &Report, hysteresis: &mut Hysteresis) {
        let is_unreachable = own.quorum_round_trip.is_none();
        let successors = self.voters_where(status, |report| is_unreachable && report.quorum_round_trip.is_some());
        self.leadership.is_poorly_connected.store(!successors.is_empty(), Ordering::Relaxed);
        if hysteresis.is_due(status.is_leader() && !successors.is_empty(), UNREACHABLE_FOR, Instant::now()) {
            let cause = match status.voters.contains(&self.node_id) {
                true => "most voters cannot connect to this member; check its firewall and its cluster address",
                false => "this member is no longer a voter",
            };
            tracing::warn!("transferring leadership, because {cause}");
            self.transfer(Successor::Preferably(&successors)).await;
        }
    }

    async fn leave_if_worse(&self, status: &Status, own: &Report, hysteresis: &mut Hysteresis) {
        let better = self.fit_voters(status, |other| is_better(other, own));
        if hysteresis.is_due(status.is_leader() && !better.is_empty(), BETTER_FOR, Instant::now()) {
            let cause = own.lag.map_or_else(|| "cannot reach all voters".to_owned(), |lag| lag.to_string());
            tracing::warn!(to = ?better, "transferring leadership, because this member {cause}");
            self.transfer(Successor::OneOf(&better)).await;
        }
    }

    async fn leave_if_misplaced(&self, status: &Status, own: &Report, hysteresis: &mut Hysteresis) {
        let preferred = self.leadership.preferred.lock().clone();
        let is_misplaced = status.is_leader() && !preferred.contains(&self.node_id);
        let successors = if is_misplaced { &self.equal_voters(status, own) & &preferred } else { BTreeSet::new() };
        if hysteresis.is_due(!successors.is_empty(), FIT_FOR, Instant::now()) && self.catches_up(&successors).await {
            tracing::info!(to = ?successors, "transferring leadership to the preferred failure domain");
            self.transfer(Successor::OneOf(&successors)).await;
        }
    }

    async fn leave_if_last_resort(&self, status: &Status, own: &Report, hysteresis: &mut Hysteresis) {
        let last_resorts = self.leadership.last_resorts.lock().clone();
        let is_misplaced = status.is_leader() && last_resorts.contains(&self.node_id);
        let successors = if is_misplaced { &self.equal_voters(status, own) - &last_resorts } else { BTreeSet::new() };
        if hysteresis.is_due(!successors.is_empty(), RELIEF_FOR, Instant::now()) && self.catches_up(&successors).await {
            tracing::info!(to = ?successors, "transferring leadership, because this member is set never to lead");
            self.transfer(Successor::OneOf(&successors)).await;
        }
    }

    /// The other voters that can connect to this member, and would lead at least as well.
    fn equal_voters(&self, status: &Status, own: &Report) -> BTreeSet<NodeId> {
        self.fit_voters(status, |other| !is_better(own, other) && !other.unreachable.contains(&self.node_id))
    }

    /// The other voters whose last report satisfies `condition`.
    fn voters_where(&self, status: &Status, condition: impl Fn(&Report) -> bool) -> BTreeSet<NodeId> {
        let peers = self.watched_peers();
        let satisfies = |id: &NodeId| peers.get(id).and_then(|peer| peer.report.as_ref()).is_some_and(&condition);
        status.voters.iter().copied().filter(satisfies).collect()
    }

    /// The other voters that could lead, and whose report satisfies `condition`.
    fn fit_voters(&self, status: &Status, condition: impl Fn(&Report) -> bool) -> BTreeSet<NodeId> {
        self.voters_where(status, |report| report.is_fit && report.quorum_round_trip.is_some() && condition(report))
    }

    async fn transfer(&self, successor: Successor<'_>) {
        if let Err(error) = self.transfer_leadership(successor).await {
            tracing::warn!(%error, "cannot transfer leadership");
        }
    }
}

/// Whether `one` would make a better leader than `other`.
fn is_better(one: &Report, other: &Report) -> bool {
    // Every member has to apply a long write.
    let is_faster = other.is_slower_than(one) && other.lag != Some(Lag::LongWrite);
    is_faster || one.connected > other.connected && !one.is_slower_than(other)
}

/// Logs when this member starts to lag, when the cause changes, and when it has recovered.
fn log_lag(lag: Option<Lag>, logged: &mut Option<(Lag, Instant)>) {
    let cause = |lag: Lag| std::mem::discriminant(&lag);
    let is_due = logged.is_none_or(|(_, at)| at.elapsed() >= LAG_LOG_INTERVAL);
    if is_due && lag.map(cause) != logged.map(|(lag, _)| cause(lag)) {
        match lag {
            Some(lag @ (Lag::SlowDisk(_) | Lag::Stalled(_))) => tracing::warn!("this member {lag}"),
            Some(lag) => tracing::info!("this member {lag}"),
            None => tracing::info!("this member has caught up"),
        }
        *logged = lag.map(|lag| (lag, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_must_last_and_each_attempt_doubles_the_wait() {
        let (mut hysteresis, start) = (Hysteresis::default(), Instant::now());
        let mut due_at = |seconds: std::ops::Range<u64>, holds: fn(u64) -> bool| -> Vec<u64> {
            let mut is_due = |second| hysteresis.is_due(holds(second), FIT_FOR, start + Duration::from_secs(second));
            seconds.filter(|second| is_due(*second)).collect()
        };
        assert_eq!(due_at(0..100, |second| second % 5 != 4), [0; 0], "a flapping voter");
        assert_eq!(due_at(100..150, |_| true), [105, 116, 137]);
        assert_eq!(due_at(150..2_000, |second| second >= 1_990), [1_995], "the attempts are forgotten");
    }
}
