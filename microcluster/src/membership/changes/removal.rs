//! Removes a member, on the leader.
//!
//! 1. **Reserve.** The checks count the removals in progress, and a reservation adds this one to them. One check tries
//!    the deletion of the machine's row, which the application's constraints can veto.
//! 2. **`pre_remove`** runs without the membership lock, because hooks may use the cluster. Removals that run it take
//!    turns. Unless the removal is forced, the member's requests then get its drain timeout to finish.
//! 3. **Commit.** After a last quorum check, one transaction gives the member the role `leaving`, and deletes the
//!    machine's row. `departure.rs` has the remaining steps.
//!
//! The reservation is replicated, so the next leader continues an interrupted removal. A removal fails definitely only
//! by releasing its reservation, which no leader can commit afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Address, Name};
use tokio::sync::{Mutex, MutexGuard, RwLock, watch};

use crate::db::{self, AsInternal, Consistency, NodeId};
use crate::error::{Chain, Error, TransactionError};
use crate::membership::changes::{DeletionReport, MembershipChanges, QUEUE_TIMEOUT, request_drain};
use crate::membership::hooks::calls::{Departed, HookCall, HookError};
use crate::membership::tables::departures::{self, Reservation, Roster};
use crate::membership::tables::members::{self, JoinId, MemberRow, RowRole};
use crate::membership::tables::{data_deletion, machines, tokens};
use crate::tasks::Tasks;

/// How long a leader that is being removed waits for other removals to start. Otherwise two members that are both being
/// removed could pass the leadership back and forth.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// The number of attempts at the last quorum check, and the delay between them. The check is retried because
/// `pre_remove` has already run.
const LAST_CHECKS: u32 = 3;
const LAST_CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The pause between two checks whether the reconciler has finished an earlier leader's removal.
const LEAVING_PAUSE: Duration = Duration::from_millis(100);
/// How long this member may take to notice that it has no quorum without the only other voter.
const LOSS_TIMEOUT: Duration = Duration::from_secs(5);

/// Which member is to be removed.
#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub name: Name,
    /// Its id, if given: another member may have joined under the same name.
    pub id: Option<NodeId>,
    /// Its address, if given.
    pub address: Option<Address>,
    /// Remove it even if it does not respond.
    pub force: bool,
    /// Have the member delete its database. It keeps the database otherwise, and if it is unreachable.
    pub delete_data: bool,
    /// Leave its row in `core_machines`, with all rows that refer to it.
    pub keep_rows: bool,
}

/// Why a member was not removed. Clients of the Go daemon look for the first words of `NotFound` and `Last`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoveError {
    #[error("No remote exists with the given name \"{name}\"; `microctl cluster list` shows the members")]
    NotFound { name: Name },
    #[error("{name} has the address {present}, not {given}; it is not removed")]
    OtherAddress { name: Name, present: Address, given: Address },
    /// No member, or none that may vote, would be left.
    #[error(transparent)]
    Last(#[from] Error),
    #[error("{name} does not respond; if it is permanently lost, remove it with --force")]
    Unreachable { name: Name },
    #[error(
        "{name} is not removed: the cluster would have no quorum without a response from {}; bring these members \
         back as `microctl status` advises, or remove them first", listed(.unresponsive)
    )]
    NoMajority { name: Name, unresponsive: Vec<Name> },
    #[error(
        "{name} does not respond, and {left} is the only other member; if {name} is permanently lost, run \
         `microctl cluster remove {name} --force` on the machine of {left}"
    )]
    LostPartner { name: Name, id: NodeId, left: Name },
    #[error("{name} is the leader, and no other member took over; try again")]
    Leads { name: Name },
    #[error(
        "{name} is not removed, because its rows cannot be deleted: {reason}; to remove the member and keep them, use \
         `microctl cluster remove {name} --keep-rows`"
    )]
    Vetoed { name: Name, reason: String },
    #[error("{name} is not a member, and its rows cannot be deleted: {reason}")]
    AbsentVetoed { name: Name, reason: String },
    #[error("{name} is not removed: other removals were still running after {QUEUE_TIMEOUT:?}; try again")]
    Queued { name: Name },
    #[error("{name} is not removed: {hook}; use --force to remove it anyway")]
    PreRemove { name: Name, hook: HookError },
    #[error("{name} was removed, but with an error: {hook}")]
    PostRemove { name: Name, hook: HookError },
    /// The request must be repeated on the current leader.
    #[error("the removal of {name} was interrupted, and its outcome is unknown; repeat the command")]
    Interrupted { name: Name },
    #[error("cannot remove {name}")]
    Database { name: Name, source: db::Error },
}

/// The removals that this member is carrying out.
#[derive(Default)]
pub(super) struct RunningRemovals {
    members: watch::Sender<BTreeSet<JoinId>>,
    /// Shared by the removals of other members. A leader takes it to transfer leadership before its own removal.
    leadership: RwLock<()>,
    /// Held by a removal that runs `pre_remove`, so that the next hook sees all effects of this removal.
    turn: Mutex<()>,
}

/// Keeps other removals of the same member waiting until it is dropped.
struct RemovalGuard<'a>(&'a RunningRemovals, JoinId);

/// One removal of one member.
struct RemovalAttempt<'a> {
    membership: &'a MembershipChanges,
    name: &'a Name,
    join: JoinId,
    /// `None` to continue a reservation that has no request.
    request: Option<Reservation>,
    /// Whether there may be a reservation, so that the removal may complete after an error.
    is_begun: bool,
    turn: Option<MutexGuard<'a, ()>>,
    warnings: Vec<String>,
    deletion: DeletionReport,
}

/// What the commit step has found.
enum Commit {
    Done(Option<Departed>),
    /// The checks and `pre_remove` are outdated: the removal has waited for its turn, the reservation was released, the
    /// member has finished its join, or another member has left.
    Again,
}

impl MembershipChanges {
    /// Removes a member or a joiner from the cluster and notifies it. If that member is this leader, it only transfers
    /// leadership. Of an absent machine, it deletes only the rows. Returns warnings about a `pre_remove` that has not
    /// succeeded, about the requests that it has interrupted, and about data that it has not deleted.
    pub async fn remove(&self, removal: &Removal) -> Result<Vec<String>, RemoveError> {
        self.check_partner(removal).await?;
        let Removal { name, id, address, force, delete_data, keep_rows } = removal.clone();
        let database = |source| RemoveError::Database { name: name.clone(), source };
        let rows = self.local.member_rows().await.map_err(database)?;
        let unconfirmed = Vec::from_iter(DeletionReport::default().warning(&name).filter(|_| delete_data));
        let row = match rows.iter().find(|row| row.identity.name == name) {
            Some(row) if id.is_none_or(|id| id == row.id) => row,
            // It was a member when the request arrived.
            None if id.is_some() => return Ok(unconfirmed),
            None if !keep_rows && address.is_none() => return self.remove_absent(name).await.map(|()| unconfirmed),
            _ => return Err(RemoveError::NotFound { name }),
        };
        if let Some(given) = address.filter(|given| *given != row.identity.address) {
            return Err(RemoveError::OtherAddress { name, present: row.identity.address, given });
        }
        self.carry_out(row, Some(Reservation { force, delete_data, keep_rows })).await
    }

    async fn remove_absent(&self, name: Name) -> Result<(), RemoveError> {
        match self.delete_absent(name.clone()).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(RemoveError::NotFound { name }),
            Err(error) if machines::is_rejection(&error) => {
                Err(RemoveError::AbsentVetoed { name, reason: self.veto_reason(error).await })
            }
            Err(source) => Err(RemoveError::Database { name, source }),
        }
    }

    /// Continues the reserved removals that no request is carrying out on this leader.
    pub(super) async fn resume_removals(self: &Arc<Self>, tasks: &Tasks) -> Result<(), db::Error> {
        let roster = self.system_db.read(Consistency::Local, Roster::read).await?;
        for join in roster.reserved.keys().copied().filter(|join| !self.removals.members.borrow().contains(join)) {
            match roster.find(join).cloned() {
                Some(row) if row.role == RowRole::Leaving => {}
                Some(row) => {
                    let membership = self.clone();
                    tasks.spawn("removal", async move {
                        if let Err(e) = membership.carry_out(&row, None).await {
                            tracing::warn!(error = %Chain(&e), "cannot complete an interrupted removal");
                            membership.local.wake_reconciler();
                        }
                    });
                }
                None => self.system_db.local_transaction(move |tx| departures::release(tx, join)).await?,
            }
        }
        Ok(())
    }

    async fn carry_out(&self, row: &MemberRow, request: Option<Reservation>) -> Result<Vec<String>, RemoveError> {
        let _running = self.removals.begin(row.join).await;
        let mut attempt = RemovalAttempt {
            membership: self,
            name: &row.identity.name,
            join: row.join,
            request,
            is_begun: false,
            turn: None,
            warnings: Vec::new(),
            deletion: DeletionReport::default(),
        };
        let is_leader = row.id == self.local.id;
        let _leadership = if is_leader { None } else { Some(self.removals.leadership.read().await) };
        loop {
            let outcome = if is_leader { attempt.hand_over().await } else { attempt.run().await };
            let rejection = match outcome {
                Ok(Commit::Again) => continue,
                Ok(Commit::Done(None)) => return Ok(attempt.into_warnings()),
                Ok(Commit::Done(Some(departed))) => {
                    let name = row.identity.name.clone();
                    return self
                        .hooks
                        .post_remove(departed)
                        .await
                        .map(|()| attempt.into_warnings())
                        .map_err(|hook| RemoveError::PostRemove { name, hook });
                }
                Err(e @ (RemoveError::Interrupted { .. } | RemoveError::Database { .. })) => return Err(e),
                Err(rejection) => rejection,
            };
            if attempt.release().await? {
                return Err(rejection);
            }
        }
    }

    /// Fails if an operator forces the removal of the only other voter while that voter is unresponsive.
    ///
    /// In that case the cluster can be recovered here without loss. This member has all acknowledged writes, because
    /// each needed both voters, and no other member can have become a voter without it.
    async fn check_partner(&self, removal: &Removal) -> Result<(), RemoveError> {
        if !removal.force {
            return Ok(());
        }
        let Ok(rows) = self.system_db.read(Consistency::Local, members::all).await else { return Ok(()) };
        let is_named = |row: &&MemberRow| row.identity.name == removal.name && removal.id.is_none_or(|id| id == row.id);
        let Some(row) = rows.iter().find(is_named).filter(|row| row.id != self.local.id) else { return Ok(()) };
        let raft = self.system_db.status();
        let is_pair = raft.voters == [self.local.id, row.id].into() && raft.learners.is_empty() && !raft.is_joint;
        let is_given = removal.address.is_none_or(|address| address == row.identity.address);
        if !is_pair || !is_given || self.local.responds(row).await {
            return Ok(());
        }
        // A member that was only slow is removed in the usual way.
        let mut status = self.system_db.status_watch();
        let is_lost = tokio::time::timeout(LOSS_TIMEOUT, status.wait_for(|status| !status.has_quorum)).await.is_ok();
        if !is_lost || self.local.responds(row).await {
            return Ok(());
        }
        Err(RemoveError::LostPartner { name: removal.name.clone(), id: row.id, left: self.local.name.clone() })
    }
}

impl RemovalAttempt<'_> {
    async fn run(&mut self) -> Result<Commit, RemoveError> {
        let membership = self.membership;
        // Before the checks, so that no other removal can run between them and the hook.
        self.turn = self.turn.take().or_else(|| membership.removals.turn.try_lock().ok());
        let Some((row, reservation, roster)) = self.reserve().await? else { return Ok(Commit::Done(None)) };
        let is_full = row.role.is_full();
        let is_lost = is_full && reservation.force && !membership.liveness.is_alive(&row).await;
        let mut relied_on = Vec::new();
        if !is_full || is_lost {
            self.turn = None;
        } else if self.turn.is_none() || roster.has_leaving() {
            return self.wait_for_turn().await.map(|()| Commit::Again);
        } else {
            relied_on.extend(roster.rows.iter().filter(|other| !roster.is_joining(other)).map(|other| other.join));
        }
        if row.role != RowRole::Leaving {
            let force = reservation.force;
            let call = if is_lost { Ok(HookCall::Skipped) } else { membership.hooks.pre_remove(&row, force).await };
            let name = self.name.clone();
            self.warnings = match call {
                call if force => Vec::from_iter(membership.hooks.override_warning(&name, call)),
                Err(HookError::Stopped { .. }) => return Err(RemoveError::Interrupted { name }),
                Err(hook) => return Err(RemoveError::PreRemove { name, hook }),
                Ok(HookCall::Skipped) => return Err(RemoveError::Unreachable { name }),
                Ok(HookCall::Ran) => request_drain::drain(&membership.local, &row).await,
            };
        }
        self.commit(is_full, relied_on, reservation).await
    }

    /// Also waits for the removals that an earlier leader has committed.
    async fn wait_for_turn(&mut self) -> Result<(), RemoveError> {
        let (membership, name) = (self.membership, self.name.clone());
        let wait = async {
            if self.turn.is_none() {
                self.turn = Some(membership.removals.turn.lock().await);
            }
            while self.roster().await?.has_leaving() {
                tokio::time::sleep(LEAVING_PAUSE).await;
            }
            Ok::<_, RemoveError>(())
        };
        tokio::time::timeout(QUEUE_TIMEOUT, wait).await.unwrap_or(Err(RemoveError::Queued { name }))
    }

    /// Makes every check that can reject the removal, and reserves it. Returns `None` if nothing is left to do.
    async fn reserve(&mut self) -> Result<Option<(MemberRow, Reservation, Roster)>, RemoveError> {
        let (membership, join, name) = (self.membership, self.join, self.name);
        let _membership = membership.changes.lock().await;
        let roster = self.roster().await?;
        let Some((row, reservation)) = roster.find(join).zip(self.request.or(roster.reserved.get(&join).copied()))
        else {
            return Ok(None);
        };
        if row.role != RowRole::Leaving {
            check_others_stay(&roster, row, membership.local.id)?;
            self.check_veto(reservation).await?;
            if !reservation.force && !membership.liveness.is_alive(row).await {
                return Err(RemoveError::Unreachable { name: name.clone() });
            }
            let gone = membership.gone_at_worst(row, &roster).await;
            let unresponsive = membership.missing_for_majority(&gone, &roster).await.map_err(|e| self.failure(e))?;
            if !unresponsive.is_empty() {
                return Err(RemoveError::NoMajority { name: name.clone(), unresponsive });
            }
        }
        if row.role != RowRole::Leaving && self.request.is_some() {
            let leader = membership.local.id;
            self.is_begun = true;
            let reserved = membership.system_db.internal().try_local_transaction(move |tx| {
                // Checked again, because role changes do not take the lock, and a former leader has its own lock.
                let roster = Roster::read_in(tx)?;
                let Some(row) = roster.find(join).filter(|row| row.role != RowRole::Leaving) else { return Ok(()) };
                check_others_stay(&roster, row, leader)?;
                Ok::<_, TransactionError>(departures::reserve(tx, join, reservation)?)
            });
            reserved.await.map_err(|e| self.failure(e))?;
        }
        let row = row.clone();
        Ok(Some((row, reservation, roster)))
    }

    async fn check_veto(&self, reservation: Reservation) -> Result<(), RemoveError> {
        if !reservation.keep_rows
            && let Err(error) = self.membership.try_deletion(self.join).await
        {
            return Err(self.veto_or_failure(error).await);
        }
        Ok(())
    }

    /// `was_full` is whether the member had joined when `pre_remove` was due. `relied_on` are the members that the hook
    /// has seen: a former leader has its own turn, and may have removed one of them since.
    async fn commit(
        &mut self,
        was_full: bool,
        relied_on: Vec<JoinId>,
        reservation: Reservation,
    ) -> Result<Commit, RemoveError> {
        let (membership, join) = (self.membership, self.join);
        let _membership = membership.changes.lock().await;
        let roster = self.roster().await?;
        let Some(row) = roster.find(join) else { return Ok(Commit::Done(None)) };
        if row.role != RowRole::Leaving {
            self.check_quorum(row, &roster).await?;
            let id = row.id;
            let marked = membership.change_with_machine(move |tx, writes_machine| {
                let roster = Roster::read_in(tx)?;
                let stays = |join: &JoinId| roster.find(*join).is_some_and(|other| other.role != RowRole::Leaving);
                if !relied_on.iter().all(stays) {
                    return Ok(false);
                }
                let is_ready = |row: &&MemberRow| roster.is_reserved(row) && (was_full || !row.role.is_full());
                let Some(row) = roster.find(join).filter(|row| row.id == id).filter(is_ready) else { return Ok(false) };
                members::mark_leaving(tx, id)?;
                departures::reserve(tx, join, reservation)?;
                if reservation.delete_data {
                    data_deletion::note(tx, id)?;
                }
                // A pending joiner keeps its token for another try.
                let token_id = row.token_id.filter(|_| row.role != RowRole::Pending);
                token_id.map_or(Ok(()), |token| tokens::spend(tx, token))?;
                let name = row.identity.name.as_str();
                match (reservation.keep_rows, roster.is_joining(row)) {
                    // Never left out, so a failure is the veto. A row that `RAISE(IGNORE)` keeps becomes absent.
                    (false, false) => machines::delete(tx, name).and_then(|_| machines::sync(tx, name))?,
                    (false, true) if writes_machine => machines::undo_join(tx, name)?,
                    (true, _) if writes_machine => machines::sync(tx, name)?,
                    _ => {}
                }
                Ok(true)
            });
            match marked.await {
                Ok(true) => membership.local.reached("marked"),
                Ok(false) => return Ok(Commit::Again),
                Err(error) => return Err(self.veto_or_failure(error).await),
            }
        }
        let (departed, deletion) = membership.finish_removal(row).await.map_err(|e| self.failure(e))?;
        self.deletion = deletion;
        Ok(Commit::Done(departed))
    }

    fn into_warnings(mut self) -> Vec<String> {
        if self.request.is_some_and(|request| request.delete_data) {
            self.warnings.extend(self.deletion.warning(self.name));
        }
        self.warnings
    }

    async fn check_quorum(&self, row: &MemberRow, roster: &Roster) -> Result<(), RemoveError> {
        let mut checks = 0;
        loop {
            let unresponsive =
                self.membership.missing_for_majority(&[row.id].into(), roster).await.map_err(|e| self.failure(e))?;
            checks += 1;
            if unresponsive.is_empty() {
                return Ok(());
            }
            if checks == LAST_CHECKS {
                return Err(RemoveError::NoMajority { name: self.name.clone(), unresponsive });
            }
            tokio::time::sleep(LAST_CHECK_PAUSE).await;
        }
    }

    /// Lets the other removals on this leader finish, and transfers leadership to a voter that stays.
    async fn hand_over(&mut self) -> Result<Commit, RemoveError> {
        let MembershipChanges { local, system_db, removals, hooks, .. } = self.membership;
        tokio::time::sleep(SETTLE_TIME).await;
        let _leadership = tokio::time::timeout(hooks.runner.timeout(), removals.leadership.write()).await;
        let roster = self.roster().await?;
        let Some(row) = roster.find(self.join).filter(|_| self.request.is_some() || self.is_begun) else {
            return Ok(Commit::Done(None));
        };
        if row.role != RowRole::Leaving {
            check_others_stay(&roster, row, local.id)?;
            // A vetoed removal must not move the leadership and the jobs.
            if let Some(request) = self.request {
                self.check_veto(request).await?;
            }
        }
        let successors = roster.staying_without(row).filter(|other| other.may_vote()).map(|other| other.id).collect();
        local.reached("handing over");
        let name = self.name.clone();
        match system_db.internal().transfer_leadership_to(&successors).await {
            Err(db::Error::NoQuorum { .. }) if !self.is_begun => return Err(RemoveError::Leads { name }),
            Err(e) => return Err(self.failure(e)),
            Ok(()) => local.reached("handed over"),
        }
        Err(RemoveError::Interrupted { name })
    }

    /// Makes a rejection definite. Returns false if another leader has committed the removal meanwhile.
    async fn release(&mut self) -> Result<bool, RemoveError> {
        if !self.is_begun {
            return Ok(true);
        }
        let (db, join) = (&self.membership.system_db, self.join);
        let released = db.local_transaction(move |tx| {
            let is_member = members::all_in(tx)?.iter().any(|row| row.join == join && row.role != RowRole::Leaving);
            if is_member { departures::release(tx, join).map(|()| true) } else { Ok(false) }
        });
        released.await.map_err(|e| self.failure(e))
    }

    async fn roster(&mut self) -> Result<Roster, RemoveError> {
        let roster = self.membership.roster_as_leader().await.map_err(|e| self.failure(e))?;
        self.is_begun |=
            roster.find(self.join).is_some_and(|row| roster.is_reserved(row) || row.role == RowRole::Leaving);
        Ok(roster)
    }

    async fn veto_or_failure(&self, error: db::Error) -> RemoveError {
        if !machines::is_rejection(&error) {
            return self.failure(error);
        }
        RemoveError::Vetoed { name: self.name.clone(), reason: self.membership.veto_reason(error).await }
    }

    fn failure(&self, error: impl Into<TransactionError>) -> RemoveError {
        let name = self.name.clone();
        match error.into() {
            TransactionError::Rejected(error) => RemoveError::Last(error),
            // Trying again would not help, and the cause is more useful than an unknown outcome.
            TransactionError::Database(source @ db::Error::NoRoom { .. }) => RemoveError::Database { name, source },
            TransactionError::Database(source) if self.is_begun || matches!(source, db::Error::NotLeader { .. }) => {
                tracing::info!(member = %name, error = %Chain(&source), "a removal was interrupted");
                RemoveError::Interrupted { name }
            }
            TransactionError::Database(source) => RemoveError::Database { name, source },
        }
    }
}

impl RunningRemovals {
    async fn begin(&self, join: JoinId) -> RemovalGuard<'_> {
        let mut running = self.members.subscribe();
        while !self.members.send_if_modified(|members| members.insert(join)) {
            // This cannot fail, because `self` owns the sender.
            running.wait_for(|members| !members.contains(&join)).await.ok();
        }
        RemovalGuard(self, join)
    }
}

impl Drop for RemovalGuard<'_> {
    fn drop(&mut self) {
        self.0.members.send_if_modified(|members| members.remove(&self.1));
    }
}

fn listed(names: &[Name]) -> String {
    names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

/// Rejects a removal that may leave no member, or none that may vote.
fn check_others_stay(roster: &Roster, row: &MemberRow, leader: NodeId) -> Result<(), Error> {
    let name = &row.identity.name;
    if row.role.is_full() && roster.staying_without(row).next().is_none() {
        return Err(Error::conflict(format!(
            "Cannot remove cluster members, there are no remaining non-pending members; to dissolve the cluster of \
             {name}, run `microctl reset --force` on its machine"
        )));
    }
    if (row.id == leader || row.may_vote()) && !roster.staying_without(row).any(MemberRow::may_vote) {
        return Err(Error::conflict(format!(
            "{name} is the only member that may vote; let another one vote first, with `microctl cluster role NAME \
             --may-vote`"
        )));
    }
    Ok(())
}

impl From<RemoveError> for Error {
    fn from(error: RemoveError) -> Error {
        let message = error.to_string();
        match error {
            RemoveError::NotFound { .. } => Error::not_found(message),
            RemoveError::OtherAddress { .. } => Error::bad_request(message),
            RemoveError::Last(error) => error,
            RemoveError::NoMajority { .. } | RemoveError::Vetoed { .. } | RemoveError::AbsentVetoed { .. } => {
                Error::conflict(message)
            }
            RemoveError::Unreachable { .. }
            | RemoveError::LostPartner { .. }
            | RemoveError::Leads { .. }
            | RemoveError::Queued { .. } => Error::unavailable(message),
            RemoveError::Interrupted { .. } => Error::timeout(message),
            RemoveError::PreRemove { hook, .. } | RemoveError::PostRemove { hook, .. } => {
                Error::new(hook.status(), message).caused_by(hook)
            }
            RemoveError::Database { source, .. } => source.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::assert_fails;
    use crate::membership::tables::members::tests::row;

    fn checked(others: &[RowRole], change: impl Fn(&mut Roster)) -> Result<(), Error> {
        let others = (3..).zip(others).map(|(id, role)| row(id, *role));
        let mut roster =
            Roster { rows: [row(2, RowRole::Voter)].into_iter().chain(others).collect(), ..Roster::default() };
        change(&mut roster);
        check_others_stay(&roster, &roster.rows[0], 1)
    }

    #[test]
    fn the_last_full_member_cannot_be_removed() {
        assert!(checked(&[RowRole::StandBy], |_| {}).is_ok());
        // `Leaving`: two members remove each other through two leaders.
        for others in [&[][..], &[RowRole::Leaving], &[RowRole::Pending, RowRole::Rebuilding]] {
            assert_fails(checked(others, |_| {}), 409, "no remaining non-pending members");
        }
    }

    #[test]
    fn members_that_may_still_go_do_not_count() {
        let reserve = |roster: &mut Roster| roster.reserved.extend([(3, Reservation::default())]);
        assert_fails(checked(&[RowRole::Voter], reserve), 409, "no remaining non-pending members");
        assert_fails(checked(&[RowRole::Voter], |it| it.unfinished.push(3)), 409, "no remaining non-pending members");
        let last_voter = checked(&[RowRole::Voter, RowRole::Spare], |roster| {
            reserve(roster);
            roster.rows[2].marks.never_votes = true;
        });
        assert_fails(last_voter, 409, "the only member that may vote");
    }
}
