//! Membership changes: which members exist, their addresses and their roles. Only the leader makes these changes. The
//! other members supply what it needs for them, such as their intent to stop.
//!
//! A join has two requests. The leader first *admits* the joiner as a learner, and *confirms* it as a member once it
//! has caught up. The *reconciler* is the leader's background task that completes or undoes interrupted changes, and
//! moves votes.
//!
//! All locks are in memory on the leader, and are taken in this order:
//!
//! | lock | held |
//! |---|---|
//! | `Joins::queue` | from a joiner's `on_new_member` until it has its role |
//! | `RunningRemovals` | for one member, during its whole removal |
//! | `RunningRemovals::turn` | from the checks before a member's `pre_remove` until the end of `post_remove` |
//! | `MembershipChanges::changes`, the membership lock | while the voters, a role or an address change |
//! | the database's write lock | for each transaction and each change of the configuration |
//!
//! No hook runs under the last two, because a hook could then wait for a lock that its own caller holds.
//!
//! A join, a removal or an address change may wait five minutes for a lock. Only a few joiners wait in an open
//! request, and the leader tells the others to retry. Joiners repeat a request after a timeout, so they would otherwise
//! use up all request slots. A member that has moved repeats its request, and learns that the first one is still
//! queued.

mod address_change;
mod announce;
mod candidacy;
mod data_deletion;
mod departure;
mod fault_tolerance;
mod machines;
mod placement;
mod quorum;
mod reconcile;
mod removal;
mod request_drain;
mod vote_transfer;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster_client::Address;
use parking_lot::Mutex;

pub(crate) use self::address_change::{Move, Moved, already_running};
pub(crate) use self::announce::{Announcer, announce_address};
pub(crate) use self::candidacy::Candidacy;
pub(crate) use self::machines::maintain_machines;
pub(crate) use self::reconcile::reconcile_membership;
use self::removal::RunningRemovals;
pub(crate) use self::removal::{Removal, RemoveError};
pub(crate) use self::vote_transfer::Votes;
use crate::db::{self, AsInternal, Database, NodeId};
use crate::membership::hooks::calls::HookCalls;
use crate::membership::local::LocalMember;
use crate::membership::observation::liveness::Liveness;
use crate::membership::observation::trust::TrustRefresher;
use crate::membership::settings::SettingsStore;
use crate::membership::tables::machines::undo_join;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::tokens;
pub(crate) use data_deletion::DeletionReport;

/// How long a join, a removal or an address change may wait for others, or for the write lock.
pub(crate) const QUEUE_TIMEOUT: Duration = Duration::from_mins(5);

/// What a stopping member does with its vote. The later variant overrides the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopIntent {
    PassVote,
    KeepVote,
}

impl StopIntent {
    pub fn new(keeps_vote: bool) -> StopIntent {
        if keeps_vote { StopIntent::KeepVote } else { StopIntent::PassVote }
    }
}

/// Adds, moves and removes members and assigns their roles, on the leader. Every member has one, because any may lead.
pub(crate) struct MembershipChanges {
    local: Arc<LocalMember>,
    /// Its writes wait up to [`QUEUE_TIMEOUT`] for the write lock.
    pub(crate) system_db: Database,
    liveness: Arc<Liveness>,
    trust_refresher: Arc<TrustRefresher>,
    settings: Arc<SettingsStore>,
    hooks: Arc<HookCalls>,
    /// The *membership lock*, which is held during a change. It orders only the changes of this process. After a
    /// failover, a former leader may still be in a change, which `roster_as_leader` detects.
    pub changes: tokio::sync::Mutex<()>,
    /// Joiners that are catching up. The reconciler does not touch them.
    pub confirming: Mutex<HashSet<NodeId>>,
    /// Joiners that have asked for confirmation since the reconciler last ran. They are alive, so the reconciler
    /// restarts their `pending_timeout`.
    pub recently_confirming: Mutex<HashSet<NodeId>>,
    removals: RunningRemovals,
    /// The announced addresses that this leader has checked, and is waiting to record.
    queued_moves: Mutex<HashSet<(NodeId, Address)>>,
    /// When a leader last considered this member for a vote.
    vote_offered_at: Mutex<Option<Instant>>,
    /// One for each request to stop this member.
    stop_intents: Mutex<Vec<StopIntent>>,
    /// How long an admitted joiner may take to ask for its confirmation while this member leads.
    pending_timeout: Duration,
}

impl MembershipChanges {
    pub fn new(
        local: Arc<LocalMember>,
        liveness: Arc<Liveness>,
        trust_refresher: Arc<TrustRefresher>,
        settings: Arc<SettingsStore>,
        hooks: Arc<HookCalls>,
        pending_timeout: Duration,
    ) -> MembershipChanges {
        MembershipChanges {
            system_db: local
                .system_db
                .with_timeouts(db::WriteTimeouts::default().queue(QUEUE_TIMEOUT))
                .internal()
                .core(),
            local,
            liveness,
            trust_refresher,
            settings,
            hooks,
            changes: tokio::sync::Mutex::new(()),
            confirming: Mutex::default(),
            recently_confirming: Mutex::default(),
            removals: RunningRemovals::default(),
            queued_moves: Mutex::default(),
            vote_offered_at: Mutex::default(),
            stop_intents: Mutex::default(),
            pending_timeout,
        }
    }

    /// Makes this member report that it is stopping, so that no other member relies on it.
    pub fn announce_stop(&self, intent: StopIntent) {
        self.stop_intents.lock().push(intent);
    }

    /// Reverts one call of [`MembershipChanges::announce_stop`].
    pub fn withdraw_stop(&self, intent: StopIntent) {
        let mut intents = self.stop_intents.lock();
        if let Some(index) = intents.iter().position(|announced| *announced == intent) {
            intents.remove(index);
        }
    }

    fn stop_intent(&self) -> Option<StopIntent> {
        self.stop_intents.lock().iter().max().copied()
    }

    /// Makes these nodes the voters, and finishes an interrupted change.
    pub async fn ensure_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), db::Error> {
        let status = self.system_db.status();
        if status.voters == voters && !status.is_joint {
            return Ok(());
        }
        self.system_db.internal().set_voters(voters).await
    }

    /// Assigns a role to a joiner that has caught up. The row changes last, so that a retry still finds a joiner's row
    /// until all other work is done.
    pub async fn make_member(&self, row: &MemberRow) -> Result<(), db::Error> {
        self.system_db.linearize().await?;
        let (roster, mut layout) = self.layout().await?;
        layout.members.insert(row.id, candidacy::candidate(row));
        let mut voters = layout.voters.clone();
        if !voters.contains(&row.id) && layout.steps().iter().any(|step| step.contains(&row.id)) {
            let steps = self.confirmed_steps(&roster.rows, &mut layout).await;
            // Each step is a set of voters. Take those up to the one that gives the joiner a vote, and leave the rest
            // to the reconciler.
            let count = steps.iter().position(|step| step.contains(&row.id)).map_or(0, |index| index + 1);
            // The quorum may soon need the joiner, whose certificate only its row has.
            self.system_db.internal().sync_state().await?;
            for step in steps.into_iter().take(count) {
                self.ensure_voters(step.clone()).await?;
                voters = step;
            }
        } else if voters.contains(&row.id) {
            self.ensure_voters(voters.clone()).await?;
        }
        let role = candidacy::roles(&layout, &voters)(row.id);
        if role == RowRole::Voter {
            self.local.reached("voter");
        }
        let (id, from) = (row.id, row.role);
        // A join token is valid until it is spent. A new member spends its own after `post_join`, so that it can repeat
        // a join that fails there. A rebuild runs no hooks, so its token is spent here.
        let (token_id, spends_token) = (row.token_id, from == RowRole::Rebuilding);
        let changed = self.system_db.local_transaction(move |tx| {
            if !members::change_role(tx, id, from, role)? {
                return Err(db::Error::Busy { detail: "the row of the joining member has changed" });
            }
            // Revoking the token cancels a join, unless the joiner votes already: the quorum may then depend on it.
            let has_token = tokens::all_in(tx)?.iter().any(|token| Some(token.id) == token_id);
            if !has_token && role != RowRole::Voter && !spends_token {
                return Err(db::Error::Busy { detail: "the token of the joining member was revoked" });
            }
            token_id.filter(|_| spends_token).map_or(Ok(()), |token| tokens::spend(tx, token))
        });
        changed.await?;
        self.local.reached("taken in");
        self.trust_refresher.refresh().await?;
        self.local.wake_reconciler();
        Ok(())
    }

    /// Deletes the row of a joiner and removes it from Raft, unless it votes already; returns whether it did. The
    /// caller holds the membership lock.
    pub async fn drop_joiner(&self, id: NodeId) -> Result<bool, db::Error> {
        // Only the leader knows the current voters.
        self.roster_as_leader().await?;
        if self.system_db.status().voters.contains(&id) {
            return Ok(false);
        }
        let dropped = self.change_with_machine(move |tx, writes_machine| {
            let joiner = members::all_in(tx)?.into_iter().find(|row| row.id == id && row.role == RowRole::Pending);
            let dropped = members::delete_joining(tx, id)?;
            if let Some(row) = joiner.filter(|_| writes_machine) {
                undo_join(tx, row.identity.name.as_str())?;
            }
            Ok(dropped)
        });
        let dropped = dropped.await?;
        // If no row was deleted, another leader may have made the joiner a member.
        if dropped {
            // The joiner deletes its log after this, so confirm that no new leader has given it a vote meanwhile.
            self.roster_as_leader().await?;
            if self.system_db.status().nodes.contains_key(&id) {
                self.system_db.internal().remove_node(id).await?;
            }
        }
        self.trust_refresher.refresh().await?;
        Ok(dropped)
    }
}
