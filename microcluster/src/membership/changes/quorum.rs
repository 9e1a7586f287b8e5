//! Chooses the voters that remain after a removal, and checks that a majority of them responds.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use microcluster_client::Name;

use crate::db::{self, AsInternal, Consistency, NodeId};
use crate::membership::changes::MembershipChanges;
use crate::membership::changes::candidacy::among;
use crate::membership::observation::fan_out;
use crate::membership::tables::departures::Roster;
use crate::membership::tables::members::MemberRow;

impl MembershipChanges {
    /// Removes a node from Raft. Its replacement as a voter begins to vote in the same step.
    pub async fn leave_raft(&self, id: NodeId) -> Result<(), db::Error> {
        let raft = self.system_db.status();
        if raft.voters.contains(&id) {
            let roster = self.system_db.read(Consistency::Linearizable, Roster::read).await?;
            let mut voters = self.voters_without(&[id].into()).await?;
            let unresponsive = self.unresponsive_among(&voters, &roster.rows).await;
            if !is_majority(voters.len() - unresponsive.len(), voters.len()) {
                // These voters would have no quorum. The silent ones become voters again once they respond.
                voters.retain(|voter| !unresponsive.contains(voter));
                unresponsive.iter().for_each(|voter| self.system_db.internal().mark_unreachable(*voter));
            }
            self.ensure_voters(voters).await?;
        }
        if self.system_db.status().nodes.contains_key(&id) {
            self.system_db.internal().remove_node(id).await?;
        }
        Ok(())
    }

    /// The members that are gone if the removals in progress finish in the worst order: `row`, and every responsive
    /// member that is also being removed.
    pub(super) async fn gone_at_worst(&self, row: &MemberRow, roster: &Roster) -> BTreeSet<NodeId> {
        let others = roster.rows.iter().filter(|other| other.id != row.id && roster.is_reserved(other));
        let responsive = fan_out::each(others, async |other| self.liveness.is_alive(other).await.then_some(())).await;
        responsive.into_keys().chain([row.id]).collect()
    }

    /// The voters that do not respond, if the cluster would have no quorum without the members in `gone`.
    pub(super) async fn missing_for_majority(
        &self,
        gone: &BTreeSet<NodeId>,
        roster: &Roster,
    ) -> Result<Vec<Name>, db::Error> {
        if self.system_db.status().voters.is_disjoint(gone) {
            return Ok(Vec::new());
        }
        let voters = self.voters_without(gone).await?;
        let unresponsive = self.unresponsive_among(&voters, &roster.rows).await;
        if is_majority(voters.len() - unresponsive.len(), voters.len()) {
            return Ok(Vec::new());
        }
        Ok(among(&roster.rows, &unresponsive).into_iter().map(|row| row.identity.name.clone()).collect())
    }

    /// The voters without the members in `gone`. A member that is being removed replaces none of them.
    async fn voters_without(&self, gone: &BTreeSet<NodeId>) -> Result<BTreeSet<NodeId>, db::Error> {
        let (roster, mut layout) = self.layout().await?;
        for row in &roster.rows {
            if gone.contains(&row.id) || roster.is_reserved(row) && !layout.voters.contains(&row.id) {
                layout.members.remove(&row.id);
            }
        }
        Ok(self.confirmed_steps(&roster.rows, &mut layout).await.pop().unwrap_or(layout.voters))
    }

    /// The members among `ids` that do not respond. Stops as soon as a majority has responded.
    async fn unresponsive_among(&self, ids: &BTreeSet<NodeId>, rows: &[MemberRow]) -> BTreeSet<NodeId> {
        let others = rows.iter().filter(|row| ids.contains(&row.id) && row.id != self.local.id);
        let mut pings: FuturesUnordered<_> =
            others.map(|row| async { (row.id, self.liveness.is_alive(row).await) }).collect();
        let (mut responding, mut unresponsive) = (ids.contains(&self.local.id).into(), BTreeSet::new());
        while !is_majority(responding, ids.len())
            && let Some((id, is_alive)) = pings.next().await
        {
            match is_alive {
                true => responding += 1,
                false => drop(unresponsive.insert(id)),
            }
        }
        unresponsive
    }
}

fn is_majority(part: usize, all: usize) -> bool {
    2 * part > all
}
