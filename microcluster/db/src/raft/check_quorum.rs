//! CheckQuorum (section 6.2 of Ongaro's dissertation "Consensus: Bridging Theory and Practice"): a leader without a
//! quorum steps down. Otherwise its heartbeats would keep the voters that it still reaches from electing another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::StreamExt;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Consensus, SYNC_MAX, Status, is_majority};
use crate::entry::{NOBODY, Vote};

impl Consensus {
    /// Steps down whenever this member leads without a quorum. Returns when Raft has shut down.
    pub(super) async fn check_quorum(&self) {
        let mut status = self.status_watch.clone();
        while let Ok(term) = status.wait_for(Status::is_leader).await.map(|status| status.term) {
            let mut changes = status.clone();
            tokio::select! {
                _ = changes.wait_for(|status| !status.is_leader() || status.term != term) => {}
                () = self.check_quorum_in(term) => return,
            }
        }
    }

    async fn check_quorum_in(&self, term: u64) {
        let mut status = self.status_watch.clone();
        // A new leader has had no time to collect responses.
        sleep_until(Instant::now() + self.timeouts.quorum()).await;
        while status.wait_for(|status| !status.has_quorum).await.is_ok() {
            let lost_at = Instant::now();
            let is_lost = || !self.status().has_quorum && !self.leadership.transferring.load(Ordering::Acquire);
            while is_lost() {
                // A majority that responds to probes is probably waiting for its disks, and an election would not
                // help. The probes also give the responses time to arrive if this member has itself been paused.
                let is_hopeless = !self.reaches_majority().await || lost_at.elapsed() >= SYNC_MAX;
                if is_hopeless && is_lost() {
                    tracing::warn!(term, "stepping down as leader, because a majority of the voters does not respond");
                    self.step_down(term).await;
                }
                sleep(self.timings.heartbeat).await;
            }
            sleep(self.timings.heartbeat).await;
        }
    }

    async fn reaches_majority(&self) -> bool {
        let membership = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let (mut probes, mut reached) = (self.probe_watched(), BTreeSet::from([self.node_id]));
        while !is_majority(membership.membership().get_joint_config(), &reached) {
            let Some((id, response_time)) = probes.next().await else { return false };
            reached.extend(response_time.map(|_| id));
        }
        true
    }

    /// Votes for no candidate in `term`, which makes openraft a follower without starting a new term. openraft rejects
    /// the vote if the log has grown meanwhile, and the caller then tries again.
    pub(super) async fn step_down(&self, term: u64) {
        if let Err(error) = self.elections.vote(VoteRequest::new(Vote::new(term, NOBODY), self.log.ends().1)).await {
            tracing::debug!(%error, "cannot step down");
        }
    }
}
