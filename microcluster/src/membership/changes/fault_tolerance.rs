//! The one definition of what can fail, for `status`, the metrics, a shutdown and the restart gate of an upgrade.
//!
//! A voter counts if it responds, stays up, and its condition permits that (`db/state/condition.rs`). All callers ask
//! the voters again, because an older observation would make them disagree just after a restart.

use std::collections::{BTreeMap, BTreeSet};

use microcluster_client::{FaultTolerance, Name, ProbeResult};

use super::MembershipChanges;
use super::candidacy::among;
use super::placement::{Availability, Health, Layout};
use crate::db::{self, NodeId};
use crate::membership::tables::members::{MemberRow, RowRole};

/// The members, and what the voters have just said about themselves.
pub(crate) struct Assessment {
    pub(super) rows: Vec<MemberRow>,
    pub(super) layout: Layout,
    /// Why a voter is unfit.
    obstacles: BTreeMap<NodeId, String>,
}

impl MembershipChanges {
    /// Asks the voters. It does not wait for links that the caller knows to be broken.
    pub async fn assess(&self, broken_links: BTreeSet<(NodeId, NodeId)>) -> Result<Assessment, db::Error> {
        let (roster, mut layout) = self.layout().await?;
        for (id, member) in &mut layout.members {
            if broken_links.contains(&(self.local.id, *id)) {
                member.availability = Availability::Down;
            } else if member.availability == Availability::Dead {
                // It may have recovered since the last heartbeat, so it is asked too, after the healthy ones.
                (member.availability, member.health) = (Availability::Up, member.health.max(Health::Slow));
            }
        }
        layout.broken_links = broken_links;
        let obstacles = self.examine_voters(&roster.rows, &mut layout).await;
        for id in self.liveness.stalled() {
            layout.members.entry(id).and_modify(|member| member.availability = Availability::Dead);
        }
        Ok(Assessment { rows: roster.rows, layout, obstacles })
    }

    /// Trusts the failures among the `pings` that this member has just sent. `None` unless this member leads.
    pub async fn fault_tolerance(
        &self,
        pings: &BTreeMap<Name, ProbeResult>,
    ) -> Result<Option<FaultTolerance>, db::Error> {
        let raft = self.system_db.status();
        if !raft.is_leader() {
            return Ok(None);
        }
        let has_failed = |name: &str| pings.iter().any(|(peer, ping)| peer.as_str() == name && ping.error.is_some());
        let failed = raft.nodes.iter().filter(|(_, peer)| has_failed(&peer.name));
        let broken_links = failed.map(|(id, _)| (self.local.id, *id)).collect();
        Ok(Some(Box::pin(self.assess(broken_links)).await?.tolerance()))
    }
}

impl Assessment {
    fn tolerance(&self) -> FaultTolerance {
        let (layout, mut tolerance) = (self.layout.during_rebuilds(), FaultTolerance::default());
        tolerance.members = layout.tolerated_failures() as u64;
        let mut domains: BTreeSet<u64> = layout.members.values().map(|member| member.failure_domain).collect();
        if domains.remove(&0) && !domains.is_empty() {
            let unknown = layout.members.iter().filter(|(_, member)| member.failure_domain == 0);
            tolerance.members_without_domain = self.names(&unknown.map(|(id, _)| *id).collect());
        }
        for domain in domains {
            match layout.survives_loss_of(domain) {
                Some(true) => tolerance.domains.push(domain),
                Some(false) => tolerance.critical_domains.push(domain),
                None => tolerance.uncertain_domains.push(domain),
            }
        }
        tolerance.better_voters = self.names(&layout.better_voters().unwrap_or_default());
        tolerance
    }

    /// The voters without which there is no quorum, now or during a rebuild that is due.
    pub fn critical_voters(&self) -> Vec<Name> {
        let layout = self.layout.during_rebuilds();
        self.names(&layout.voters.iter().copied().filter(|id| layout.depends_on(*id)).collect())
    }

    /// Whether the cluster keeps its quorum after the stop that the member `id` has announced, even during the rebuilds
    /// that are due. If that member is unfit itself, the rebuilds are ignored, because its restart may be the remedy.
    pub(super) fn permits_stop(&self, id: NodeId) -> bool {
        let voters = &self.layout.voters;
        if self.is_unfit(id) {
            self.layout.has_quorum(voters)
        } else {
            self.layout.during_rebuilds().has_quorum(voters)
        }
    }

    /// Whether this member is unfit, and the quorum does not depend on it. Its restart then loses nothing.
    pub fn is_dispensable(&self, name: &Name) -> bool {
        let row = self.rows.iter().find(|row| row.identity.name == *name);
        row.is_some_and(|row| self.is_unfit(row.id) && !self.layout.during_rebuilds().depends_on(row.id))
    }

    fn is_unfit(&self, id: NodeId) -> bool {
        self.layout.members.get(&id).is_some_and(|member| member.health >= Health::AwaitsRebuild)
    }

    /// Why a restart could cost the quorum now. Empty if it cannot, or if even the complete cluster would lose its
    /// quorum. The members that an upgrade has `left_out` are not expected back.
    pub fn restart_risks(&self, left_out: &BTreeSet<NodeId>) -> Vec<String> {
        let Layout { voters, counts, .. } = &self.layout;
        let is_expected = |row: &&MemberRow| {
            let is_member = row.role.is_full() || row.role == RowRole::Rebuilding;
            voters.contains(&row.id) || is_member && !row.marks.never_votes && !left_out.contains(&row.id)
        };
        let complete = self.rows.iter().filter(is_expected).count().min(counts.voters);
        let remaining = complete.saturating_sub(voters.intersection(left_out).count() + 1);
        if 2 * remaining <= complete || self.layout.during_rebuilds().tolerated_failures() > 0 {
            return Vec::new();
        }
        let mut risks = self.faults(None);
        if risks.is_empty() {
            risks.push(format!("only {} of {complete} votes are assigned", voters.len()));
        }
        risks
    }

    /// Why voters other than `except` do not count, and which links between the others are broken.
    pub(super) fn faults(&self, except: Option<NodeId>) -> Vec<String> {
        let (mut faults, mut working) = (Vec::new(), Vec::<&MemberRow>::new());
        for row in among(&self.rows, &self.layout.voters).into_iter().filter(|row| Some(row.id) != except) {
            let name = &row.identity.name;
            let obstacle = self.obstacles.get(&row.id).map(String::as_str);
            let fault = match self.layout.members.get(&row.id).map(|member| (member.availability, member.health)) {
                None => "is being removed",
                Some((Availability::Stopping, _)) => "is stopping",
                Some((Availability::Down, _)) => "is down or unreachable",
                Some((Availability::Dead, _)) => obstacle.unwrap_or("has a full or stalled disk"),
                Some((_, Health::Unready)) => obstacle.unwrap_or("cannot store log entries"),
                Some((_, Health::AwaitsRebuild)) => obstacle.unwrap_or("waits for its rebuild"),
                Some(_) => {
                    let cut = working.iter().filter(|other| !self.layout.is_linked(row.id, other.id));
                    faults.extend(cut.map(|it| format!("the link between {} and {name} is broken", it.identity.name)));
                    working.push(row);
                    continue;
                }
            };
            faults.push(format!("{name} {fault}"));
        }
        faults
    }

    pub(super) fn names(&self, ids: &BTreeSet<NodeId>) -> Vec<Name> {
        among(&self.rows, ids).into_iter().map(|row| row.identity.name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::changes::placement::tests::layout;
    use crate::membership::tables::members;

    fn assessment(size: usize, voters: &[NodeId], down: &[NodeId]) -> Assessment {
        let mut layout = layout(&vec![0; size], voters);
        layout.counts.voters = voters.len().max(3);
        down.iter().for_each(|id| layout.members.get_mut(id).unwrap().availability = Availability::Down);
        let rows = (1..).take(size).map(|id| members::tests::row(id, RowRole::Voter)).collect();
        Assessment { rows, layout, obstacles: BTreeMap::new() }
    }

    #[test]
    fn a_restart_is_a_risk_only_if_the_complete_cluster_would_survive_it() {
        let risks = |size, voters: &[NodeId], down: &[NodeId], left_out: &[NodeId]| {
            assessment(size, voters, down).restart_risks(&left_out.iter().copied().collect()).len()
        };
        let (three, five) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
        assert_eq!([risks(1, &[1], &[], &[]), risks(2, &[1, 2], &[], &[]), risks(4, three, &[4], &[])], [0; 3]);
        assert_eq!([risks(3, three, &[3], &[]), risks(3, three, &[3], &[3])], [1, 0]);
        assert_eq!([risks(3, &[1, 2], &[3], &[]), risks(3, &[1, 2], &[3], &[3])], [1, 0]);
        assert_eq!([risks(5, five, &[5], &[]), risks(5, five, &[4, 5], &[5])], [0, 2]);
        assert_eq!(risks(5, five, &[4, 5], &[4, 5]), 0);
    }

    #[test]
    fn a_voter_that_awaits_its_rebuild_does_not_count_but_may_stop() {
        let awaiting = |ids: &[NodeId], stopping: &[NodeId]| {
            let mut assessment = assessment(3, &[1, 2, 3], stopping);
            ids.iter().for_each(|id| assessment.layout.members.get_mut(id).unwrap().health = Health::AwaitsRebuild);
            assessment
        };
        let one = awaiting(&[3], &[]);
        assert_eq!(one.restart_risks(&BTreeSet::new()), ["c3 waits for its rebuild"]);
        assert_eq!((one.tolerance().members, one.critical_voters()), (0, one.names(&[1, 2].into())));
        assert_eq!([1, 2, 3].map(|id| awaiting(&[3], &[id]).permits_stop(id)), [false, false, true]);
        assert_eq!([1, 2, 3].map(|id| awaiting(&[2, 3], &[id]).permits_stop(id)), [false, true, true]);
        let dispensable = |it: &Assessment| ["c2", "c3"].map(|name| it.is_dispensable(&name.parse().unwrap()));
        assert_eq!([dispensable(&one), dispensable(&awaiting(&[2, 3], &[]))], [[false, true], [false, false]]);
        assert!(!awaiting(&[3], &[2, 3]).permits_stop(3), "it is part of the last quorum");
    }
}
