//! Transfers the vote of a stopping voter if the placement permits, and checks whether a quorum remains.
//!
//! Nothing is stored, and any leader finishes an interrupted swap as it does every joint configuration.
//!
//! The voter does not wait for the failure detector:
//!
//! 1. It starts to respond that it is stopping, so that of two concurrent stops at least one sees the other.
//! 2. It evaluates the same function, and stops immediately if no stopping voter would be replaced.
//! 3. It asks the leader to take the steps. If it is the leader, it replaces the others and transfers leadership first.
//!
//! If all members crash during a swap, an election needs majorities of the old and the new voters.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Method;
use microcluster_client::ShutdownReport;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::candidacy::PATH;
use super::fault_tolerance::Assessment;
use super::placement::{Availability, Voters};
use super::{MembershipChanges, StopIntent};
use crate::db::{self, AsInternal, Level};
use crate::error::Chain;

/// How long a stopping member tries to pass its vote on, on a LAN. A swap waits for the write lock, which a write may
/// hold for 5 s by default.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The leader's response to a stopping member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Votes {
    /// The voters of a committed configuration that is not joint.
    voters: Voters,
    /// The leader is sending a snapshot. It makes no swap meanwhile, because that would restart the transfer.
    is_sending_snapshot: bool,
}

/// The stopping member's side.
impl MembershipChanges {
    /// Asks the leader to replace this voter, after [`MembershipChanges::announce_stop`]. Returns whether the leader
    /// has confirmed that this member has no vote.
    pub async fn transfer_vote<'a>(&self, transfer_leadership: &(dyn Fn() -> BoxFuture<'a, ()> + Sync)) -> bool {
        let transfer = async {
            while let Some(is_replaced) = self.pending_swap().await {
                match self.request_swaps().await {
                    Some(votes) if !votes.voters.contains(&self.local.id) => return true,
                    Some(Votes { is_sending_snapshot: true, .. }) => {
                        tracing::warn!("this member stops with its vote, because the leader is sending a snapshot");
                        break;
                    }
                    // The other stopping voters were replaced first, so that the next leader is a member that stays.
                    _ if is_replaced => transfer_leadership().await,
                    _ => {}
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            false
        };
        timeout(self.extended(TRANSFER_TIMEOUT), Box::pin(transfer)).await.unwrap_or_else(|_| {
            tracing::warn!("this member may stop with its vote, because the leader has not replaced it in time");
            false
        })
    }

    /// Asks the voters whether they have a quorum without this stopping member. If the stop `requires_quorum`, that
    /// quorum must also outlast the rebuilds that are due.
    pub async fn shutdown_report(&self, requires_quorum: bool) -> Result<ShutdownReport, db::Error> {
        let mut report = ShutdownReport::default();
        if self.system_db.status().voters.contains(&self.local.id) {
            let assessment = self.assess(BTreeSet::new()).await?;
            let layout = &assessment.layout;
            report.loses_quorum = if requires_quorum {
                !assessment.permits_stop(self.local.id)
            } else {
                !layout.has_quorum(&layout.voters)
            };
            report.quorum_risks = assessment.faults(Some(self.local.id));
            let missing = &layout.voters - &layout.with(&layout.voters, Availability::Up).collect();
            if assessment.rows.len() > 1 {
                report.missing_voters = assessment.names(&missing);
            }
        }
        Ok(report)
    }

    /// Returns `Some` while this member has to wait for a swap, and `Some(true)` if that swap replaces this member. It
    /// may be able to keep its vote only because another stopping voter is replaced.
    async fn pending_swap(&self) -> Option<bool> {
        let raft = self.system_db.status();
        let votes = raft.voters.contains(&self.local.id);
        let has_offer = self.vote_offered_at.lock().is_some_and(|at| at.elapsed() < self.extended(TRANSFER_TIMEOUT));
        if !(votes || has_offer)
            || raft.learners.is_empty() && !raft.is_joint
            || votes && self.stop_intent() != Some(StopIntent::PassVote)
            // No vote moves before the conversion.
            || !self.system_db.internal().has_version(Level::FLOOR)
        {
            return None;
        }
        let warn = |error: &db::Error| tracing::warn!(%error, "cannot read the members, so this member keeps its vote");
        let Assessment { rows, mut layout, .. } = self.assess(BTreeSet::new()).await.inspect_err(warn).ok()?;
        let stopping: Voters = layout.with(&layout.voters, Availability::Stopping).collect();
        let running = stopping.len() + layout.with(&layout.voters, Availability::Up).count();
        if 2 * running <= layout.voters.len() && !self.system_db.status().has_quorum {
            return None;
        }
        let wanted = self.examine_receivers(&rows, &mut layout, false).await.pop().unwrap_or(layout.voters);
        (!votes || raft.is_joint || !stopping.is_subset(&wanted)).then(|| !wanted.contains(&self.local.id))
    }

    async fn request_swaps(&self) -> Option<Votes> {
        let raft = self.system_db.status();
        let votes = if raft.is_leader() {
            self.replace_stopping_voters().await.map_err(|e| Chain(&e).to_string())
        } else {
            self.local.leader_client(&raft)?.query(Method::POST, PATH, ()).await.map_err(|e| Chain(&e).to_string())
        };
        votes.inspect_err(|error| tracing::debug!(%error, "the leader cannot replace the stopping voters now")).ok()
    }
}

/// The leader's side.
impl MembershipChanges {
    /// Takes the steps of the placement while a voter is stopping, up to one that would replace this leader.
    pub async fn replace_stopping_voters(&self) -> Result<Votes, db::Error> {
        let busy = || db::Error::Busy { detail: "another membership change is in progress" };
        let _membership = timeout(self.extended(TRANSFER_TIMEOUT), self.changes.lock()).await.map_err(|_| busy())?;
        self.roster_as_leader().await?;
        if self.system_db.status().is_joint {
            return Err(busy());
        }
        let Assessment { rows, mut layout, .. } = self.assess(BTreeSet::new()).await?;
        let mut voters = layout.voters.clone();
        if self.system_db.internal().stats().is_sending_snapshot && layout.has_quorum(&voters) {
            return Ok(Votes { voters, is_sending_snapshot: true });
        }
        for next in self.examine_receivers(&rows, &mut layout, true).await {
            if !next.contains(&self.local.id) || layout.with(&voters, Availability::Stopping).next().is_none() {
                break;
            }
            self.local.reached("successor chosen");
            self.ensure_voters(next.clone()).await?;
            self.local.reached("vote transferred");
            let (from, to) = (&voters - &next, &next - &voters);
            tracing::info!(?from, ?to, "transferred the vote of a stopping member");
            self.local.wake_reconciler();
            voters = next;
        }
        Ok(Votes { voters, is_sending_snapshot: false })
    }
}
