//! Leader placement: after each round of probes, the leader transfers leadership if another voter should lead.
//!
//! - **Most voters cannot connect to the leader**, for example because of a firewall. It still commits, so no election
//!   starts, but the others cannot forward requests to it.
//! - **The leader cannot apply a committed entry**, for lack of disk space or memory, and another voter is fit to lead.
//! - **The leader is not a preferred voter**, and one of those has been fit to lead for some time.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::Instant;

use super::leadership_transfer::Successor;
use super::network::LinkReport;
use super::{Consensus, Status};
use crate::entry::NodeId;
use crate::support::aligned_timers;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while a change needs to be confirmed.
const PROBE_INTERVAL_SHORT: Duration = Duration::from_millis(250);
/// How long most voters must have been unable to connect to the leader. They repeat a failed probe within this time.
const UNREACHABLE_FOR: Duration = Duration::from_millis(500);
/// How long another voter must have been fit while the leader cannot apply an entry, which may fail there too.
const SHORT_FOR: Duration = Duration::from_millis(250);
/// How long a preferred voter must have been fit to lead, so that one that is stopping or flapping is not chosen.
const FIT_FOR: Duration = Duration::from_secs(5);
/// Each attempt pauses writes, so it doubles the wait before the next, at most this often.
const DOUBLINGS_MAX: u32 = 6;
/// Attempts are forgotten after this long.
const ATTEMPTS_REMEMBERED: Duration = Duration::from_secs(900);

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
        let mut short = Hysteresis::default();
        let (mut changes, mut term) = (self.status_watch.clone(), 0);
        loop {
            let (before, voters) = (self.connectivity.unreachable(), changes.borrow_and_update().voters.clone());
            self.probe_all().count().await;
            let status = self.status_watch.borrow().clone();
            if std::mem::replace(&mut term, status.term) != status.term {
                unreachable = Hysteresis::default();
            }
            self.leave_if_unreachable(&status, &mut unreachable).await;
            self.leave_if_short(&status, &mut short).await;
            self.leave_if_misplaced(&status, &mut misplaced).await;
            if unreachable.since.or(short.since).is_some() || self.connectivity.unreachable() != before {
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

    async fn leave_if_unreachable(&self, status: &Status, hysteresis: &mut Hysteresis) {
        let is_unreachable = self.link_report().quorum_round_trip.is_none();
        let successors = self.voters_where(status, |report| is_unreachable && report.quorum_round_trip.is_some());
        self.leadership.is_poorly_connected.store(!successors.is_empty(), Ordering::Relaxed);
        if hysteresis.is_due(status.is_leader() && !successors.is_empty(), UNREACHABLE_FOR, Instant::now()) {
            tracing::warn!(
                "transferring leadership, because most voters cannot connect to this member; check its firewall and \
                 its cluster address"
            );
            self.transfer(Successor::Preferably(&successors)).await;
        }
    }

    async fn leave_if_short(&self, status: &Status, hysteresis: &mut Hysteresis) {
        let is_short = status.is_leader() && self.shared.has_shortage();
        let fit = self.voters_where(status, |report| is_short && report.is_fit && report.quorum_round_trip.is_some());
        if hysteresis.is_due(!fit.is_empty(), SHORT_FOR, Instant::now()) {
            tracing::warn!(to = ?fit, "transferring leadership, because this member cannot apply a committed write");
            self.transfer(Successor::OneOf(&fit)).await;
        }
    }

    async fn leave_if_misplaced(&self, status: &Status, hysteresis: &mut Hysteresis) {
        let preferred = self.leadership.preferred.lock().clone();
        let is_misplaced = status.is_leader() && !preferred.contains(&self.node_id);
        let fit = self.voters_where(status, |report| {
            let is_connected = report.quorum_round_trip.is_some() && !report.unreachable.contains(&self.node_id);
            is_misplaced && report.is_fit && is_connected
        });
        let successors = &fit & &preferred;
        if hysteresis.is_due(!successors.is_empty(), FIT_FOR, Instant::now()) && self.catches_up(&successors).await {
            tracing::info!(to = ?successors, "transferring leadership to the preferred failure domain");
            self.transfer(Successor::OneOf(&successors)).await;
        }
    }

    /// The other voters whose last report satisfies `condition`.
    fn voters_where(&self, status: &Status, condition: impl Fn(&LinkReport) -> bool) -> BTreeSet<NodeId> {
        let satisfies = |id: &NodeId| self.connectivity.report_of(*id).is_some_and(|report| condition(&report));
        status.voters.iter().copied().filter(satisfies).collect()
    }

    async fn transfer(&self, successor: Successor<'_>) {
        if let Err(error) = self.transfer_leadership(successor).await {
            tracing::warn!(%error, "cannot transfer leadership");
        }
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
