//! Assigns the roles voter, stand-by and spare. Pure and idempotent.
//!
//! A role changes for only three reasons: it has too few or too many members; a responsive member can
//! replace an unresponsive one; or a swap would spread the role better across failure domains.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::RoleCounts;
use crate::db::NodeId;

/// The role of a full member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FullRole {
    Voter,
    StandBy,
    Spare,
}

/// A member that needs a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// The present role; `None` for a joiner.
    pub role: Option<FullRole>,
    /// Members of one domain are expected to fail together; 0 for none.
    pub failure_domain: u64,
    /// Whether it responds.
    pub is_reachable: bool,
    /// Whether it is slow or behind. It then gets a role last and loses one first, but is not replaced for that.
    pub is_lagging: bool,
    /// Whether an operator lets it vote.
    pub may_vote: bool,
}

/// All members that need a role.
pub(crate) type Candidates = BTreeMap<NodeId, Candidate>;

/// Gives every member its role. The leader always votes. Other members that are not to vote are spare.
pub(crate) fn assign(counts: RoleCounts, leader: NodeId, members: &Candidates) -> BTreeMap<NodeId, FullRole> {
    let among = |is_one: &dyn Fn(NodeId, &Candidate) -> bool| -> Candidates {
        members.iter().filter(|(id, member)| is_one(**id, member)).map(|(id, member)| (*id, *member)).collect()
    };
    let eligible = among(&|id, member| member.may_vote || id == leader);
    // A leader that must stop voting first gets another voter to transfer leadership to.
    let is_leaving = members.get(&leader).is_some_and(|leader| !leader.may_vote);
    let count = counts.voters + usize::from(is_leaving);
    // A silent member gets no vote, because that would make a majority harder to reach.
    let voters = Choice { role: FullRole::Voter, count, fixed: Some(leader), needs_response: true }.among(&eligible);
    let rest = among(&|id, member| member.may_vote && !voters.contains(&id));
    let stand_bys =
        Choice { role: FullRole::StandBy, count: counts.stand_bys, fixed: None, needs_response: false }.among(&rest);
    let role = |id: &NodeId| match id {
        id if voters.contains(id) => FullRole::Voter,
        id if stand_bys.contains(id) => FullRole::StandBy,
        _ => FullRole::Spare,
    };
    members.keys().map(|id| (*id, role(id))).collect()
}

/// The members with the role of a voter.
pub(crate) fn voters(assigned: &BTreeMap<NodeId, FullRole>) -> BTreeSet<NodeId> {
    assigned.iter().filter(|(_, role)| **role == FullRole::Voter).map(|(id, _)| *id).collect()
}

/// The next step from the present voters to the wanted ones. It adds at most one voter and removes at most one. So a
/// majority of the present voters lacks at most one member for a majority of the next.
pub(crate) fn next_voters(
    present: &BTreeSet<NodeId>,
    wanted: &BTreeSet<NodeId>,
    members: &Candidates,
) -> BTreeSet<NodeId> {
    let is_reachable = |id: &NodeId| members.get(id).is_some_and(|member| member.is_reachable);
    let mut next = present.clone();
    next.extend(wanted.difference(present).next());
    // Voters that do not respond go first.
    if let Some(gone) = present.difference(wanted).min_by_key(|id| is_reachable(id)) {
        next.remove(gone);
    }
    next
}

/// The members that may take the vote of the voter `stopping`, the best first. The failure domain in which the leader
/// should be keeps its last voter.
pub(crate) fn successors(members: &Candidates, stopping: NodeId, leader_domain: u64) -> Vec<NodeId> {
    let Some(voter) = members.get(&stopping) else { return Vec::new() };
    let votes = |id: &NodeId| members[id].role == Some(FullRole::Voter);
    let remaining: BTreeSet<NodeId> = members.keys().copied().filter(|id| votes(id) && *id != stopping).collect();
    let is_last =
        leader_domain != 0 && voter.failure_domain == leader_domain && neighbours(members, &remaining, stopping) == 0;
    let is_eligible =
        |id: &NodeId| !votes(id) && members[id].may_vote && (!is_last || members[id].failure_domain == leader_domain);
    let mut successors: Vec<NodeId> = members.keys().copied().filter(is_eligible).collect();
    successors.sort_by_key(|id| preference(members, &remaining, *id));
    successors
}

/// How the members for one role are chosen.
struct Choice {
    role: FullRole,
    count: usize,
    /// This member always gets the role, if it is a candidate.
    fixed: Option<NodeId>,
    /// Only members that respond get the role.
    needs_response: bool,
}

impl Choice {
    fn among(&self, pool: &Candidates) -> BTreeSet<NodeId> {
        let holders = pool.iter().filter(|(_, member)| member.role == Some(self.role)).map(|(id, _)| *id);
        let mut chosen: BTreeSet<NodeId> = holders.chain(self.fixed.filter(|id| pool.contains_key(id))).collect();
        while chosen.len() > self.count
            && let Some(last) = self.least_needed(pool, &chosen)
        {
            chosen.remove(&last);
        }
        while chosen.len() < self.count
            && let Some(best) = self.best(pool, &chosen)
        {
            chosen.insert(best);
        }
        self.replace_unresponsive(pool, &mut chosen);
        self.spread(pool, &mut chosen);
        chosen
    }

    /// Replaces silent members by members that respond.
    fn replace_unresponsive(&self, pool: &Candidates, chosen: &mut BTreeSet<NodeId>) {
        let unresponsive: Vec<NodeId> =
            chosen.iter().filter(|id| Some(**id) != self.fixed && !pool[*id].is_reachable).copied().collect();
        for id in unresponsive {
            chosen.remove(&id);
            let best = self.best(pool, chosen).filter(|best| pool[best].is_reachable);
            chosen.insert(best.unwrap_or(id));
        }
    }

    /// Exchanges members of crowded domains for members of domains with fewer. Each exchange reduces the sum of the
    /// squares of the domains' counts, so the loop ends, and then that sum is minimal.
    fn spread(&self, pool: &Candidates, chosen: &mut BTreeSet<NodeId>) {
        while let Some(crowded) = self.least_needed(pool, chosen) {
            let before = neighbours(pool, chosen, crowded);
            chosen.remove(&crowded);
            let best = self.best(pool, chosen).filter(|best| pool[best].is_reachable);
            let better = best.filter(|best| !pool[best].is_lagging && neighbours(pool, chosen, *best) < before);
            chosen.insert(better.unwrap_or(crowded));
            if better.is_none() {
                return;
            }
        }
    }

    /// The next member to choose.
    fn best(&self, pool: &Candidates, chosen: &BTreeSet<NodeId>) -> Option<NodeId> {
        // A silent spare stays spare: after a recovery, an operator has given this role to the lost members.
        let may_be_unresponsive = |member: &Candidate| !self.needs_response && member.role != Some(FullRole::Spare);
        let is_able = |member: &Candidate| member.is_reachable || may_be_unresponsive(member);
        let free = pool.iter().filter(|(id, member)| !chosen.contains(id) && is_able(member));
        free.map(|(id, _)| *id).min_by_key(|id| preference(pool, chosen, *id))
    }

    /// The next chosen member to drop. The order is: silent members, domains with the most chosen members, the highest
    /// id.
    fn least_needed(&self, pool: &Candidates, chosen: &BTreeSet<NodeId>) -> Option<NodeId> {
        let free = chosen.iter().filter(|id| Some(**id) != self.fixed);
        free.max_by_key(|id| (!pool[*id].is_reachable, neighbours(pool, chosen, **id), pool[*id].is_lagging, **id))
            .copied()
    }
}

/// The order in which members get a role: those that respond, those that keep up, domains with the fewest chosen
/// members, the present role, the lowest ID.
fn preference(pool: &Candidates, chosen: &BTreeSet<NodeId>, id: NodeId) -> (bool, bool, usize, u8, NodeId) {
    let member = &pool[&id];
    (!member.is_reachable, member.is_lagging, neighbours(pool, chosen, id), rank(member.role), id)
}

/// How many other chosen members are in the failure domain of this member.
fn neighbours(pool: &Candidates, chosen: &BTreeSet<NodeId>, id: NodeId) -> usize {
    let domain = pool[&id].failure_domain;
    let in_domain = |other: &&NodeId| **other != id && domain != 0 && pool[*other].failure_domain == domain;
    chosen.iter().filter(in_domain).count()
}

/// Members with the lowest rank get a role first.
fn rank(role: Option<FullRole>) -> u8 {
    match role {
        Some(FullRole::StandBy) => 0,
        Some(FullRole::Voter) => 1,
        None => 2,
        Some(FullRole::Spare) => 3,
    }
}

#[cfg(test)]
mod tests {
    use FullRole::{Spare, StandBy, Voter};
    use proptest::prelude::*;

    use super::*;

    const DEFAULT: RoleCounts = RoleCounts { voters: 3, stand_bys: 3 };

    /// Members as (id, role, domain); the first one leads.
    fn members(list: &[(NodeId, FullRole, u64)]) -> Candidates {
        list.iter().map(|(id, role, domain)| (*id, candidate(Some(*role), *domain))).collect()
    }

    #[test]
    fn a_lagging_member_is_promoted_last() {
        let mut members: Candidates =
            (1..).zip([Voter, Voter, StandBy, Spare].map(|role| candidate(Some(role), 0))).collect();
        assert_eq!(voters(&assign(DEFAULT, 1, &members)), [1, 2, 3].into());
        members.range_mut(2..=3).for_each(|(_, member)| member.is_lagging = true);
        assert_eq!(voters(&assign(DEFAULT, 1, &members)), [1, 2, 4].into());
    }

    fn candidate(role: Option<FullRole>, failure_domain: u64) -> Candidate {
        Candidate { role, failure_domain, is_reachable: true, may_vote: true, is_lagging: false }
    }

    #[test]
    fn a_vote_goes_to_a_free_domain_unless_the_leader_domain_needs_it() {
        let roles = [(Voter, 1), (Voter, 2), (Voter, 3), (StandBy, 2), (Spare, 1), (Spare, 1)];
        let mut members: Candidates = (1..).zip(roles.map(|(role, domain)| candidate(Some(role), domain))).collect();
        members.entry(6).and_modify(|member| member.may_vote = false);
        assert_eq!(successors(&members, 1, 0), [5, 4]);
        assert_eq!(successors(&members, 1, 1), [5]);
        assert_eq!(successors(&members, 3, 1), [4, 5]);
        assert!(successors(&members, 3, 3).is_empty());
    }

    fn unresponsive(mut members: Candidates, ids: &[NodeId]) -> Candidates {
        ids.iter().for_each(|id| members.get_mut(id).unwrap().is_reachable = false);
        members
    }

    fn with(members: &Candidates, role: FullRole) -> Vec<NodeId> {
        let assigned = assign(DEFAULT, *members.keys().next().unwrap(), members);
        assigned.into_iter().filter(|(_, given)| *given == role).map(|(id, _)| id).collect()
    }

    #[test]
    fn the_first_three_members_vote_and_the_next_three_stand_by() {
        let (mut members, mut given) = (Candidates::new(), Vec::new());
        for id in 1..=8 {
            members.insert(id, candidate(None, 0));
            let roles = assign(DEFAULT, 1, &members);
            given.push(roles[&id]);
            members.iter_mut().for_each(|(id, member)| member.role = Some(roles[id]));
        }
        assert_eq!(given, [Voter, Voter, Voter, StandBy, StandBy, StandBy, Spare, Spare]);
    }

    #[test]
    fn a_gap_is_filled_by_the_oldest_stand_by_and_then_a_spare() {
        let left = [
            (1, Voter, 0),
            (3, Voter, 0),
            (4, Spare, 0),
            (5, StandBy, 0),
            (6, StandBy, 0),
            (7, StandBy, 0),
            (8, Spare, 0),
        ];
        let left = members(&left);
        assert_eq!(with(&left, Voter), [1, 3, 5]);
        assert_eq!(with(&left, StandBy), [4, 6, 7]);
    }

    #[test]
    fn a_joiner_displaces_no_member() {
        let mut full = members(&[(1, Voter, 0), (2, Voter, 0), (3, Voter, 0)]);
        full.insert(9, candidate(None, 0));
        assert_eq!(with(&full, Voter), [1, 2, 3]);
        assert_eq!(with(&full, StandBy), [9]);
    }

    #[test]
    fn a_silent_voter_is_replaced_by_a_stand_by_that_responds_and_then_by_a_spare() {
        let five = members(&[(1, Voter, 0), (2, Voter, 0), (3, Voter, 0), (4, StandBy, 0), (5, Spare, 0)]);
        assert_eq!(with(&unresponsive(five.clone(), &[2]), Voter), [1, 3, 4]);
        assert_eq!(with(&unresponsive(five.clone(), &[2, 4]), Voter), [1, 3, 5]);
        assert_eq!(with(&unresponsive(five.clone(), &[2, 3]), Voter), [1, 4, 5]);
        assert_eq!(with(&unresponsive(five.clone(), &[2, 4, 5]), Voter), [1, 2, 3], "no other member answers");
        assert_eq!(with(&unresponsive(five, &[1]), Voter), [1, 2, 3], "the leader is never replaced");
    }

    #[test]
    fn a_voter_that_comes_back_does_not_displace_its_replacement() {
        let replaced = members(&[(1, Voter, 0), (2, StandBy, 0), (3, Voter, 0), (4, Voter, 0)]);
        assert_eq!(with(&replaced, Voter), [1, 3, 4]);
    }

    #[test]
    fn a_silent_member_does_not_become_a_voter() {
        let left = unresponsive(members(&[(1, Voter, 0), (2, Voter, 0), (3, StandBy, 0)]), &[3]);
        assert_eq!(with(&left, Voter), [1, 2]);
    }

    #[test]
    fn a_silent_spare_does_not_stand_by() {
        let recovered = members(&[(1, Voter, 0), (2, Voter, 0), (3, Spare, 0), (4, Spare, 0)]);
        assert_eq!(with(&unresponsive(recovered.clone(), &[3, 4]), Spare), [3, 4]);
        assert_eq!((with(&recovered, Voter), with(&recovered, StandBy)), (vec![1, 2, 3], vec![4]));
    }

    #[test]
    fn voters_are_spread_over_failure_domains() {
        let crowded = [(1, Voter, 1), (2, Voter, 1), (3, Voter, 1), (4, StandBy, 2), (5, Spare, 3)];
        let crowded = members(&crowded);
        assert_eq!(with(&crowded, Voter), [1, 4, 5], "the youngest are replaced, the leader stays");
        let two = members(&[(1, Voter, 1), (2, Voter, 1), (3, Voter, 2), (4, StandBy, 2)]);
        assert_eq!(with(&two, Voter), [1, 2, 3], "two domains cannot hold three voters better");
        let none = members(&[(1, Voter, 0), (2, Voter, 0), (3, Voter, 0), (4, StandBy, 7)]);
        assert_eq!(with(&none, Voter), [1, 2, 3], "a member without a domain shares none");
    }

    #[test]
    fn a_voter_is_replaced_from_its_own_failure_domain() {
        let of_three =
            members(&[(1, Voter, 1), (2, Voter, 2), (3, Voter, 3), (4, StandBy, 1), (5, StandBy, 2), (6, StandBy, 3)]);
        assert_eq!(with(&unresponsive(of_three, &[3]), Voter), [1, 2, 6]);
    }

    #[test]
    fn voters_are_exchanged_one_at_a_time_and_silent_ones_first() {
        let five = members(&[(1, Voter, 0), (2, Voter, 0), (3, Voter, 0), (4, StandBy, 0), (5, StandBy, 0)]);
        let five = unresponsive(five, &[3]);
        let next = |present: [NodeId; 3], wanted: &[NodeId]| {
            next_voters(&present.into(), &wanted.iter().copied().collect(), &five)
        };
        assert_eq!(next([1, 2, 3], &[1, 4, 5]), [1, 2, 4].into());
        assert_eq!(next([1, 2, 4], &[1, 4, 5]), [1, 4, 5].into());
        assert_eq!(next([1, 2, 3], &[1]), [1, 2].into());
        assert_eq!(next([1, 2, 3], &[1, 2, 3, 4, 5]), [1, 2, 3, 4].into());
    }

    #[test]
    fn a_member_that_is_not_to_vote_is_spare() {
        let mut five = members(&[(1, Voter, 0), (2, Voter, 0), (3, Voter, 0), (4, StandBy, 0), (5, StandBy, 0)]);
        for id in [2, 4] {
            five.get_mut(&id).unwrap().may_vote = false;
        }
        assert_eq!((with(&five, Voter), with(&five, StandBy), with(&five, Spare)), (vec![1, 3, 5], vec![], vec![2, 4]));
        five.get_mut(&1).unwrap().may_vote = false;
        assert_eq!(with(&five, Voter), [1, 3, 5], "the leader votes until another voter leads");
        let alone = RoleCounts { voters: 1, stand_bys: 0 };
        let assigned = assign(alone, 1, &five);
        assert_eq!(voters(&assigned), [1, 3].into(), "the leader needs a voter to hand over to");
    }

    fn candidates() -> impl Strategy<Value = Candidates> {
        let role = prop_oneof![Just(None), Just(Some(Voter)), Just(Some(StandBy)), Just(Some(Spare))];
        let member = (role, 0..4_u64, prop::bool::weighted(0.8));
        prop::collection::vec(member, 1..10).prop_map(|list| {
            let member = |(role, failure_domain, is_reachable)| Candidate {
                role,
                failure_domain,
                is_reachable,
                may_vote: true,
                is_lagging: false,
            };
            let mut members: Candidates = (1..).zip(list.into_iter().map(member)).collect();
            // The leader always votes and responds.
            members
                .entry(1)
                .and_modify(|leader| *leader = Candidate { role: Some(Voter), is_reachable: true, ..*leader });
            members
        })
    }

    fn counts() -> impl Strategy<Value = RoleCounts> {
        (prop_oneof![Just(1_usize), Just(3), Just(5)], 0..4_usize)
            .prop_map(|(voters, stand_bys)| RoleCounts { voters, stand_bys })
    }

    fn give(members: &Candidates, roles: &BTreeMap<NodeId, FullRole>) -> Candidates {
        members.iter().map(|(id, member)| (*id, Candidate { role: Some(roles[id]), ..*member })).collect()
    }

    /// The sum of the squares of the domains' counts.
    fn crowding(members: &Candidates, chosen: impl Fn(&NodeId) -> bool) -> usize {
        let mut of_domain: BTreeMap<(u64, NodeId), usize> = BTreeMap::new();
        for (id, member) in members.iter().filter(|(id, _)| chosen(id)) {
            let alone = if member.failure_domain == 0 { *id } else { 0 };
            *of_domain.entry((member.failure_domain, alone)).or_default() += 1;
        }
        of_domain.values().map(|count| count * count).sum()
    }

    proptest! {
        #[test]
        fn assigning_roles_is_idempotent(members in candidates(), counts in counts()) {
            let first = assign(counts, 1, &members);
            prop_assert_eq!(&assign(counts, 1, &give(&members, &first)), &first);
        }

        #[test]
        fn there_are_as_many_voters_as_wanted_if_enough_members_respond(members in candidates(), counts in counts()) {
            let assigned = assign(counts, 1, &members);
            let voters: Vec<_> = members.keys().filter(|id| assigned[id] == Voter).collect();
            let useful = members.values().filter(|member| member.is_reachable || member.role == Some(Voter)).count();
            prop_assert_eq!(voters.len(), counts.voters.min(useful));
            prop_assert_eq!(assigned[&1], Voter);
            let unresponsive_votes = voters.iter().any(|id| !members[id].is_reachable);
            let idle = members.iter().any(|(id, member)| member.is_reachable && assigned[id] != Voter);
            prop_assert!(!(unresponsive_votes && idle), "{:?}", assigned);
        }

        #[test]
        fn no_exchange_would_spread_the_voters_better(members in candidates(), counts in counts()) {
            let assigned = assign(counts, 1, &members);
            let votes = |id: &NodeId| assigned[id] == Voter;
            let now = crowding(&members, votes);
            for out in members.keys().filter(|id| votes(id) && **id != 1) {
                for free in members.keys().filter(|id| !votes(id) && members[*id].is_reachable) {
                    prop_assert!(crowding(&members, |id| id == free || (votes(id) && id != out)) >= now);
                }
            }
        }

        /// Assigns the roles again after each step, as the reconciler does.
        #[test]
        fn the_steps_to_the_wanted_voters_end(members in candidates(), counts in counts()) {
            let mut members = members;
            let mut steps = 0;
            loop {
                let assigned = assign(counts, 1, &members);
                let present: BTreeSet<NodeId> =
                    members.iter().filter(|(_, member)| member.role == Some(Voter)).map(|(id, _)| *id).collect();
                let wanted = voters(&assigned);
                if wanted == present {
                    break;
                }
                let next = next_voters(&present, &wanted, &members);
                prop_assert!(next != present && next.contains(&1));
                prop_assert!(next.difference(&present).count() <= 1 && present.difference(&next).count() <= 1);
                members = give(&members, &assigned);
                for (id, member) in &mut members {
                    match member.role {
                        _ if next.contains(id) => member.role = Some(Voter),
                        Some(Voter) => member.role = Some(StandBy),
                        _ => {}
                    }
                }
                steps += 1;
                prop_assert!(steps <= 20, "too many steps");
            }
        }
    }
}
