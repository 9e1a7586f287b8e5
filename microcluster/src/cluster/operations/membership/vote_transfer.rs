//! Passes the vote of a stopping voter to a member that has caught up, so that planned stops do not cost the quorum.
//!
//! The leader only swaps: without a successor, the voter keeps its vote. Nothing is stored, and any leader finishes an
//! interrupted swap as it does every joint configuration.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use http::Method;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::MembershipChanges;
use super::role_assignment::{self, Candidates};
use crate::cluster::observation::fan_out::{self, ALIVE};
use crate::cluster::tables::departures::Roster;
use crate::cluster::tables::members::MemberRow;
use crate::cluster::tables::settings;
use crate::db::{self, AsInternal, Consistency, DiskSpace, Level, NodeId};
use crate::error::Chain;

/// GET responds with a [`Candidacy`]. POST asks the leader to replace the stopping voters, and responds with [`Votes`].
const PATH: &str = "/core/internal/votes";
/// How long a stopping member tries to pass its vote on, on a LAN.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a successor may take to apply what the leader has applied.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// How many possible successors are asked concurrently.
const CONCURRENT_REQUESTS: usize = 4;

/// A member's own statement on whether it should vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    is_stopping: bool,
    /// It serves, has the resources for writes, and has applied the requested entry.
    is_fit: bool,
}

/// The leader's response to a stopping member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Votes {
    /// The voters of a committed configuration that is not joint.
    voters: BTreeSet<NodeId>,
    /// The leader makes no swap, because that would restart the transfer.
    is_sending_snapshot: bool,
}

/// The stopping member's side.
impl MembershipChanges {
    /// How long a stopping member may try to pass its vote on.
    pub fn vote_transfer_timeout(&self) -> Duration {
        self.system_db.internal().extend_timeout(TRANSFER_TIMEOUT) + self.local.extra_response_time
    }

    /// Whether this member has a vote, or is about to get one, that another member could take.
    pub async fn has_successor(&self) -> bool {
        let raft = self.system_db.status();
        let has_offered = self.vote_offered_at.lock().is_some_and(|at| at.elapsed() < self.vote_transfer_timeout());
        // A single voter leads, and a leader cannot replace itself.
        let may_swap = raft.voters.len() > 1
            && !raft.learners.is_empty()
            && self.system_db.internal().has_version(Level::VOTE_TRANSFERS);
        may_swap
            && (has_offered || raft.voters.contains(&self.local.id))
            && matches!(self.find_successor(self.local.id, None).await, Ok(Some(_)))
    }

    /// Asks the leader to replace the stopping voters. Returns false if another request could help.
    pub async fn request_vote_transfer(&self) -> bool {
        let Some(leader) = self.local.leader_client(&self.system_db.status()) else { return false };
        match leader.query::<Votes>(Method::POST, PATH, ()).await {
            Ok(votes) if !votes.voters.contains(&self.local.id) => true,
            Ok(Votes { is_sending_snapshot: true, .. }) => {
                tracing::warn!("this member stops with its vote, because the leader is sending a snapshot");
                true
            }
            Ok(_) => false,
            Err(e) => {
                tracing::debug!(error = %Chain(&e), "the leader cannot replace this voter now");
                false
            }
        }
    }
}

/// The successor's side.
impl MembershipChanges {
    /// This member's candidacy. A leader that is about to give it a vote names the entry that it must have applied.
    pub async fn own_candidacy(&self, is_serving: bool, index: Option<u64>) -> Candidacy {
        let has_space = *self.system_db.internal().space().borrow() > DiskSpace::None;
        let mut is_fit = is_serving && has_space && self.local.shortage().or(self.local.damage()).is_none();
        if let Some(index) = index {
            // Before `is_stopping` is read, so that a shutdown either shows in the response or finds the offer.
            *self.vote_offered_at.lock() = Some(Instant::now());
            let mut applied = self.system_db.applied_index_watch();
            let caught_up = async { applied.wait_for(|applied| *applied >= index).await.is_ok() };
            let limit = self.system_db.internal().extend_timeout(CATCH_UP_TIMEOUT) + self.local.extra_response_time;
            is_fit &= timeout(limit, caught_up).await.unwrap_or(false);
        }
        Candidacy { is_stopping: self.hooks.runner.is_stopping(), is_fit }
    }
}

/// The leader's side.
impl MembershipChanges {
    /// Swaps each stopping voter other than this leader for a successor, if it has one.
    pub async fn replace_stopping_voters(&self) -> Result<Votes, db::Error> {
        let busy = || db::Error::Busy { detail: "another membership change is in progress" };
        let _membership = timeout(self.vote_transfer_timeout(), self.turn.lock()).await.map_err(|_| busy())?;
        let (rows, raft) = (self.roster_as_leader().await?.rows, self.system_db.status());
        if raft.is_joint {
            return Err(busy());
        }
        let mut votes =
            Votes { voters: raft.voters, is_sending_snapshot: self.system_db.internal().is_sending_snapshot() };
        if votes.is_sending_snapshot {
            return Ok(votes);
        }
        let others = rows.iter().filter(|row| row.id != self.local.id && votes.voters.contains(&row.id));
        let stopping =
            fan_out::each(others, async |row| self.candidacy(row, None).await?.is_stopping.then_some(())).await;
        for voter in stopping.into_keys() {
            let applied = *self.system_db.applied_index_watch().borrow();
            let Some(successor) = self.find_successor(voter, Some(applied)).await? else { continue };
            // The status can lag behind the previous swap.
            if !votes.voters.insert(successor) {
                continue;
            }
            votes.voters.remove(&voter);
            self.local.reached("successor chosen");
            self.ensure_voters(votes.voters.clone()).await?;
            self.local.reached("vote transferred");
            tracing::info!(from = voter, to = successor, "transferred the vote of a stopping member");
            self.local.wake_reconciler();
        }
        Ok(votes)
    }

    /// Whether a member responds and is not stopping. A stopping member responds to pings until its requests have
    /// drained.
    pub(super) async fn is_staying_up(&self, row: &MemberRow) -> bool {
        self.local.responds(row).await
            && (!self.system_db.internal().has_version(Level::VOTE_TRANSFERS)
                || self.candidacy(row, Some(0)).await.is_some_and(|candidacy| !candidacy.is_stopping))
    }

    /// The best member that confirms that it can take the vote of `voter`, and has applied the entry `index`.
    async fn find_successor(&self, voter: NodeId, index: Option<u64>) -> Result<Option<NodeId>, db::Error> {
        let read = |db: &rusqlite::Connection| Ok((Roster::read(db)?, settings::all(db)?.unwrap_or_default()));
        let (roster, stored) = self.system_db.read(Consistency::Local, read).await?;
        let row = |id: NodeId| roster.rows.iter().find(|row| row.id == id);
        let Some(stopping) = row(voter) else { return Ok(None) };
        let (raft, unfit, lagging) = (self.system_db.status(), self.liveness.unfit(), self.liveness.lagging());
        let members: Candidates = (roster.staying_without(stopping).chain([stopping]))
            .filter(|row| raft.nodes.contains_key(&row.id))
            .map(|row| (row.id, row.candidate(&raft.voters, &unfit, &lagging)))
            .collect();
        let confirm = |id: NodeId| async move {
            let candidacy = self.candidacy(row(id).filter(|_| id != voter)?, index).await?;
            (candidacy.is_fit && !candidacy.is_stopping).then_some(id)
        };
        let successors = role_assignment::successors(&members, voter, settings::leader_domain(&stored));
        let mut confirmed = stream::iter(successors).map(confirm).buffered(CONCURRENT_REQUESTS);
        while let Some(successor) = confirmed.next().await {
            if successor.is_some() {
                return Ok(successor);
            }
        }
        Ok(None)
    }

    /// `None` if the member does not respond.
    async fn candidacy(&self, row: &MemberRow, index: Option<u64>) -> Option<Candidacy> {
        let path = index.map_or_else(|| PATH.to_owned(), |index| format!("{PATH}?index={index}"));
        let client = self.local.peers.client_of(&row.identity.name, row.identity.address);
        let client = client.timeout(self.vote_transfer_timeout());
        self.local.while_responsive(row, ALIVE, client.query(Method::GET, &path, ())).await?.ok()
    }
}
