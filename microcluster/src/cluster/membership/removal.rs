//! Removes a member, on the leader. Setting the role `leaving` in the member's row commits the removal;
//! any leader can then finish it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Method;
use microcluster_client::{Address, Empty, MemberLocal, Name};

use crate::cluster::fleet::registrations;
use crate::cluster::hook_calls::{HookCall, HookError};
use crate::cluster::join::tokens;
use crate::cluster::liveness::NEWS;
use crate::cluster::members::{self, MemberRow, RowRole};
use crate::cluster::membership::role_assignment::{self, Candidate, Candidates, FullRole};
use crate::cluster::membership::{MembershipChanges, data_deletion};
use crate::db::{self, Consistency, NodeId, PingError};

/// Timeout for telling a removed member. A member that was not told finds out by asking (`removal_detection.rs`).
const TELL_TIMEOUT: Duration = Duration::from_secs(1);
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
    /// Remove it even if it does not answer.
    pub force: bool,
    /// Have the member delete its database. It keeps the database otherwise, and if it cannot be told.
    pub delete_data: bool,
}

/// Why a member was not removed. Clients of the Go daemon look for the first words of `NotFound` and `Last`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoveError {
    #[error("No remote exists with the given name \"{name}\"; `microctl cluster list` shows the members")]
    NotFound { name: Name },
    #[error("{name} has the address {present}, not {given}; it is not removed")]
    OtherAddress { name: Name, present: Address, given: Address },
    #[error(
        "Cannot remove cluster members, there are no remaining non-pending members; to dissolve the cluster of \
         {name}, run `microctl reset --force` on its machine"
    )]
    Last { name: Name },
    #[error(
        "{name} is the only member that may vote; let another one vote first, with `microctl cluster role NAME \
         --may-vote`"
    )]
    LastVoter { name: Name },
    #[error("{name} does not respond; if it is permanently lost, remove it with --force")]
    Unreachable { name: Name },
    #[error(
        "{name} is not removed: the cluster would have no quorum without a response from {}; start these members, \
         or remove them first", listed(.unresponsive)
    )]
    NoMajority { name: Name, unresponsive: Vec<Name> },
    #[error(
        "{name} does not respond, and {left} is the only other member; if {name} is permanently lost, run \
         `microctl cluster remove {name} --force` on the machine of {left}"
    )]
    LostPartner { name: Name, id: NodeId, left: Name },
    #[error("{name} is the leader, and no other member took over; try again")]
    Leads { name: Name },
    #[error("{name} is not removed: {hook}; use --force to remove it anyway")]
    PreRemove { name: Name, hook: HookError },
    #[error("{name} was removed, but with an error: {hook}")]
    PostRemove { name: Name, hook: HookError },
    #[error("cannot remove {name}")]
    Database { name: Name, source: db::Error },
}

impl MembershipChanges {
    /// Removes another member, or a joiner, from the cluster and tells it.
    pub async fn remove(&self, removal: &Removal) -> Result<(), RemoveError> {
        self.check_partner(removal).await?;
        let Removal { name, id, address, .. } = removal;
        let force = removal.force;
        let database = |source| RemoveError::Database { name: name.clone(), source };
        let rows = self.local.member_rows().await.map_err(database)?;
        let row = removable(&rows, name, *id, self.local.id)?;
        if let Some(given) = address.filter(|given| *given != row.identity.address) {
            return Err(RemoveError::OtherAddress { name: name.clone(), present: row.identity.address, given });
        }
        // No lock is held while hooks run, because they may use the cluster.
        let hook_run = self.hooks.pre_remove(row, force).await;
        let hook_call = hook_run.map_err(|hook| RemoveError::PreRemove { name: name.clone(), hook })?;
        if hook_call == HookCall::Skipped && !force {
            return Err(RemoveError::Unreachable { name: name.clone() });
        }
        self.remove_row(removal, row.id).await?;
        let hook_outcome = self.hooks.post_remove(force).await;
        hook_outcome.map_err(|hook| RemoveError::PostRemove { name: name.clone(), hook })
    }

    /// Fails if an operator gives up the other one of two voters, which does not answer.
    ///
    /// Then this member has all acknowledged writes, because each of them needed both. And no other member can have
    /// become a voter: that would have needed this one, too. So the cluster can be recovered here without loss.
    async fn check_partner(&self, removal: &Removal) -> Result<(), RemoveError> {
        if !removal.force {
            return Ok(());
        }
        let Ok(rows) = self.system_db.read(Consistency::Local, members::all).await else { return Ok(()) };
        let Ok(row) = removable(&rows, &removal.name, removal.id, self.local.id) else { return Ok(()) };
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

    async fn remove_row(&self, removal: &Removal, id: NodeId) -> Result<(), RemoveError> {
        let Removal { name, force, delete_data, .. } = removal;
        let database = |source| RemoveError::Database { name: name.clone(), source };
        let _membership = self.turn.lock().await;
        let rows = self.local.member_rows().await.map_err(database)?;
        let row = removable(&rows, name, Some(id), self.local.id)?;
        if !*force && !self.liveness.is_alive(row).await {
            return Err(RemoveError::Unreachable { name: name.clone() });
        }
        let unresponsive = self.missing_for_majority(row.id, &rows).await;
        if !unresponsive.is_empty() {
            return Err(RemoveError::NoMajority { name: name.clone(), unresponsive });
        }
        let (id, leader_id, removed) = (row.id, self.local.id, name.clone());
        let note_deletion = *delete_data;
        let marked = self.system_db.local_transaction(move |tx| {
            // Checked again with all committed entries, because a former leader may be removing other members.
            let rows = members::all_in(tx)?;
            let row = removable(&rows, &removed, Some(id), leader_id).map_err(db::Error::other)?;
            members::mark_leaving(tx, id)?;
            if note_deletion {
                data_deletion::note(tx, id)?;
            }
            // A pending joiner keeps its token for another try.
            let token_id = row.token_id.filter(|_| row.role != RowRole::Pending);
            token_id.map_or(Ok(()), |token| tokens::spend(tx, token))
        });
        marked.await.map_err(|e| e.downcast::<RemoveError>().unwrap_or_else(database))?;
        self.local.reached("marked");
        self.finish_removal(row, *force, *delete_data).await.map_err(database)
    }

    /// Does the rest of a removal that was decided. The caller holds the membership lock.
    pub async fn finish_removal(&self, row: &MemberRow, force: bool, delete_data: bool) -> Result<(), db::Error> {
        self.leave_raft(row.id).await?;
        self.local.reached("out of Raft");
        self.notify_removed(row, force, delete_data).await;
        self.local.reached("told");
        self.delete_row(row).await
    }

    /// The last step of a removal: deletes the row, so that all members stop trusting the certificate.
    pub async fn delete_row(&self, row: &MemberRow) -> Result<(), db::Error> {
        let (id, marks, now) = (row.id, row.marks.clone(), self.local.now());
        let forget = move |tx: &db::Transaction<'_>| {
            data_deletion::forget(tx, id)?;
            registrations::remember_removed(tx, &marks, now)?;
            members::delete(tx, id, RowRole::Leaving)
        };
        self.system_db.local_transaction(forget).await?;
        self.local.reached("row deleted");
        self.trust_refresher.refresh().await?;
        self.local.wake_reconciler();
        tracing::info!(member = %row.identity.name, id, "a member was removed");
        Ok(())
    }

    /// Removes a node from Raft. Its replacement as a voter begins to vote in the same step.
    pub async fn leave_raft(&self, id: NodeId) -> Result<(), db::Error> {
        let raft = self.system_db.status();
        if raft.voters.contains(&id) {
            let rows = self.local.member_rows().await?;
            let mut voters = self.voters_without(id, &rows).await;
            let unresponsive = self.unresponsive_among(&voters, &rows).await;
            if !is_majority(voters.len() - unresponsive.len(), voters.len()) {
                // These voters would have no quorum. The silent ones become voters again once they answer.
                voters.retain(|voter| !unresponsive.contains(voter));
                unresponsive.iter().for_each(|voter| self.liveness.mark_unreachable(*voter));
            }
            self.ensure_voters(voters).await?;
        }
        if self.system_db.status().nodes.contains_key(&id) {
            self.system_db.remove_node(id).await?;
        }
        Ok(())
    }

    /// The voters after the removal of a member.
    async fn voters_without(&self, id: NodeId, rows: &[MemberRow]) -> BTreeSet<NodeId> {
        let (raft, unreachable) = (self.system_db.status(), self.liveness.unreachable());
        let lagging = self.liveness.lagging();
        let remaining: Candidates = rows
            .iter()
            .filter(|row| row.role.is_full() && row.id != id && raft.nodes.contains_key(&row.id))
            .map(|row| (row.id, row.candidate(&raft.voters, &unreachable, &lagging)))
            .collect();
        role_assignment::voters(&role_assignment::assign(self.settings.role_counts().await, self.local.id, &remaining))
    }

    /// The members among `ids` that do not answer. Stops as soon as a majority has answered.
    async fn unresponsive_among(&self, ids: &BTreeSet<NodeId>, rows: &[MemberRow]) -> BTreeSet<NodeId> {
        let others = rows.iter().filter(|row| ids.contains(&row.id) && row.id != self.local.id);
        let mut pings: FuturesUnordered<_> =
            others.map(|row| async { (row.id, self.liveness.is_alive(row).await) }).collect();
        let (mut answering, mut unresponsive) = (ids.contains(&self.local.id).into(), BTreeSet::new());
        while !is_majority(answering, ids.len())
            && let Some((id, is_alive)) = pings.next().await
        {
            match is_alive {
                true => answering += 1,
                false => drop(unresponsive.insert(id)),
            }
        }
        unresponsive
    }

    /// The voters that do not answer, if the cluster would have no quorum after the removal of a member.
    async fn missing_for_majority(&self, id: NodeId, rows: &[MemberRow]) -> Vec<Name> {
        if !self.system_db.status().voters.contains(&id) {
            return Vec::new();
        }
        let voters = self.voters_without(id, rows).await;
        let unresponsive = self.unresponsive_among(&voters, rows).await;
        if is_majority(voters.len() - unresponsive.len(), voters.len()) {
            return Vec::new();
        }
        rows.iter().filter(|row| unresponsive.contains(&row.id)).map(|row| row.identity.name.clone()).collect()
    }

    /// Tells a removed member to forget the cluster. A failure is only logged, because the member may be dead.
    async fn notify_removed(&self, row: &MemberRow, force: bool, delete_data: bool) {
        // If this cluster was recovered by mistake, the removed member may belong to the original
        // cluster, which is still running. A member of an earlier version would obey and reset.
        let MemberLocal { name, address, .. } = &row.identity;
        if let Err(PingError::OtherRecovery { detail }) =
            self.system_db.is_there(row.id, &address.to_string(), NEWS).await
        {
            tracing::warn!(
                member = %name,
                reason = detail,
                "not resetting a removed member, because its database comes from a different recovery"
            );
            return;
        }
        let client = self.local.peers.client(*address).timeout(TELL_TIMEOUT).notification();
        // With the id, because a member of the same name may have joined before this request arrives.
        let delete_data = if delete_data { "&delete-data=1" } else { "" };
        let path = format!("/core/internal/cluster/{name}?force={}&id={}{delete_data}", u8::from(force), row.id);
        match self.local.while_responsive(row, NEWS, client.query::<Empty>(Method::PUT, &path, ())).await {
            Some(Ok(Empty {})) => {}
            Some(Err(e)) => tracing::warn!(member = %name, error = %e, "cannot tell a removed member to reset"),
            None => tracing::warn!(member = %name, "a removed member is unresponsive and was not notified"),
        }
    }
}

fn is_majority(part: usize, all: usize) -> bool {
    2 * part > all
}

fn listed(names: &[Name]) -> String {
    names.iter().map(Name::as_str).collect::<Vec<_>>().join(", ")
}

/// The row of the member, if it can be removed.
fn removable<'a>(
    rows: &'a [MemberRow],
    name: &Name,
    id: Option<NodeId>,
    leader: NodeId,
) -> Result<&'a MemberRow, RemoveError> {
    let row = rows.iter().find(|row| row.identity.name == *name && id.is_none_or(|id| id == row.id));
    let row = row.ok_or_else(|| RemoveError::NotFound { name: name.clone() })?;
    if row.role.is_full() && !rows.iter().any(|other| other.id != row.id && other.role.is_full()) {
        return Err(RemoveError::Last { name: name.clone() });
    }
    if row.id == leader && !rows.iter().any(|other| other.id != row.id && other.may_vote()) {
        return Err(RemoveError::LastVoter { name: name.clone() });
    }
    if row.id == leader {
        return Err(RemoveError::Leads { name: name.clone() });
    }
    Ok(row)
}

impl MemberRow {
    /// The member as a candidate for a role.
    pub fn candidate(
        &self,
        voters: &BTreeSet<NodeId>,
        unreachable: &BTreeSet<NodeId>,
        lagging: &BTreeSet<NodeId>,
    ) -> Candidate {
        let role = match self.role {
            // Only Raft decides which members vote.
            _ if voters.contains(&self.id) => FullRole::Voter,
            RowRole::Voter | RowRole::StandBy => FullRole::StandBy,
            RowRole::Spare | RowRole::Pending | RowRole::Rebuilding | RowRole::Leaving => FullRole::Spare,
        };
        let is_reachable = !unreachable.contains(&self.id);
        let may_vote = !self.marks.never_votes;
        let is_lagging = lagging.contains(&self.id);
        Candidate { role: Some(role), failure_domain: self.failure_domain, is_reachable, is_lagging, may_vote }
    }
}

impl From<FullRole> for RowRole {
    fn from(role: FullRole) -> Self {
        match role {
            FullRole::Voter => RowRole::Voter,
            FullRole::StandBy => RowRole::StandBy,
            FullRole::Spare => RowRole::Spare,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::tests::row;

    #[test]
    fn the_last_full_member_cannot_be_removed() {
        let rows = |others: &[RowRole]| {
            let others = (3..).zip(others).map(|(id, role)| row(id, *role));
            [row(2, RowRole::Voter)].into_iter().chain(others).collect::<Vec<_>>()
        };
        let asked = |others: &[RowRole]| {
            let rows = rows(others);
            removable(&rows, &rows[0].identity.name, Some(2), 1).map(|row| row.id).map_err(|e| e.to_string())
        };
        assert_eq!(asked(&[RowRole::StandBy]), Ok(2));
        // `Leaving`: two members remove each other through two leaders.
        for others in [&[][..], &[RowRole::Leaving], &[RowRole::Pending, RowRole::Rebuilding]] {
            assert!(asked(others).is_err_and(|e| e.contains("no remaining non-pending members")), "{others:?}");
        }
    }
}
