//! Decides every change of the voters: for the reconciler, a stop, a join and a removal. Pure.
//!
//! [`Layout::next_voters`] lists the rules. Each step either removes a reason for an earlier rule or lowers the
//! placement's cost, so the sequence terminates. Fitness only selects which member receives a vote, and is never a
//! reason to take a vote away.

#[cfg(test)]
mod exhaustive_tests;
#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::config::RoleCounts;
use crate::db::NodeId;

pub(super) type Voters = BTreeSet<NodeId>;

/// A value for [`Layout::leader`] that names no member, so that any voter may lose its vote. Raft IDs start at 1.
pub(super) const ANY_LEADER: NodeId = 0;

/// Everything that the placement depends on.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    /// The members that stay in the cluster.
    pub members: BTreeMap<NodeId, Candidate>,
    /// The present voters. One that is not among `members` is being removed.
    pub voters: Voters,
    /// The pairs in which the first member cannot connect to the second. Unknown links count as good.
    pub broken_links: BTreeSet<(NodeId, NodeId)>,
    pub leader: NodeId,
    /// The failure domain in which the leader should be; 0 for any.
    pub leader_domain: u64,
    pub counts: RoleCounts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Candidate {
    /// Members of one domain are expected to fail together; 0 for none.
    pub failure_domain: u64,
    pub rank: Rank,
    pub availability: Availability,
    pub health: Health,
    /// An operator has excluded it from voting.
    pub never_votes: bool,
    /// It leads only while no other voter can.
    pub never_leads: bool,
}

/// A member's present role, in the order in which otherwise equal members are promoted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    #[default]
    StandBy,
    Voter,
    Joiner,
    Spare,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Availability {
    #[default]
    Up,
    /// It is shutting down, and offers its vote.
    Stopping,
    /// It does not respond now, or is shutting down with its vote.
    Down,
    /// It has missed several heartbeats, or has stored nothing for as long.
    Dead,
}

/// The state of a member's disk and replica, the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    #[default]
    Good,
    Slow,
    /// Its replica is corrupt or has diverged. It stores the log until its rebuild starts.
    AwaitsRebuild,
    /// A quorum cannot rely on it: it lacks resources or entries, or may be about to leave.
    Unready,
}

/// How well a member would serve as a voter, the best first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_unready: bool,
    /// The number of broken links to the other voters that are up.
    broken_links: usize,
    health: Health,
}

/// A possible step that gives a member a vote, the best first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Promotion {
    fitness: Fitness,
    cost: Cost,
    receiver: (Rank, NodeId),
    voters: Voters,
}

/// How far a placement is from the best one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    /// The number of domains that have a voter. A member without a domain may be in any of them.
    domains: Reverse<usize>,
    /// The number of ordered pairs of voters that share a domain.
    crowding: usize,
    leader_domain_lacks_majority: bool,
    leader_domain_lacks_voter: bool,
    /// The number of voters that never lead.
    last_resorts: usize,
}

impl Layout {
    /// The voters after each step from the present placement to the wanted one.
    pub fn steps(&self) -> Vec<Voters> {
        std::iter::successors(self.next_voters(&self.voters), |voters| self.next_voters(voters)).collect()
    }

    /// Adds at most one voter and removes at most one, so a majority of `voters` lacks at most one member for a
    /// majority of the result. The leader loses its vote only if it is stopping or being removed.
    fn next_voters(&self, voters: &Voters) -> Option<Voters> {
        self.demote_excluded(voters)
            .or_else(|| self.resize(voters))
            .or_else(|| self.replace_dead(voters))
            .or_else(|| self.replace_stopping(voters))
            .or_else(|| self.improve(voters))
    }

    fn demote_excluded(&self, voters: &Voters) -> Option<Voters> {
        let demote = |id: &NodeId| {
            let rest = without(voters, *id);
            let replaced = self.promotions(rest.clone()).min().filter(|_| rest.len() < self.wanted_count());
            replaced.map_or(rest, |promotion| promotion.voters)
        };
        // A removal has its own quorum check.
        voters.iter().find(|id| !self.members.contains_key(id)).map(demote).or_else(|| {
            let excluded = voters.iter().filter(|id| **id != self.leader && self.members[id].never_votes);
            excluded.map(demote).find(|next| 2 * self.with(next, Availability::Up).count() > next.len())
        })
    }

    fn resize(&self, voters: &Voters) -> Option<Voters> {
        if voters.len() < self.wanted_count() {
            return self.promotions(voters.clone()).min().map(|promotion| promotion.voters);
        }
        let surplus = voters.iter().filter(|id| voters.len() > self.wanted_count() && **id != self.leader);
        let least_needed = surplus.max_by_key(|id| {
            let member = self.members[id];
            (member.availability, Reverse(self.cost(&without(voters, **id))), member.health)
        });
        least_needed.map(|id| without(voters, *id))
    }

    fn replace_dead(&self, voters: &Voters) -> Option<Voters> {
        let dead = self.with(voters, Availability::Dead).filter(|id| *id != self.leader);
        dead.flat_map(|id| self.promotions(without(voters, id))).min().map(|promotion| promotion.voters)
    }

    /// The member will probably return, so a swap may weaken the placement only to keep the quorum.
    fn replace_stopping(&self, voters: &Voters) -> Option<Voters> {
        let is_harmless = |swap: &Promotion| {
            swap.fitness <= Fitness { health: Health::Slow, ..Fitness::default() }
                && self.majority_domain(&swap.voters).is_none_or(|domain| self.majority_domain(voters) == Some(domain))
        };
        let is_needed = |swap: &Promotion| !self.has_quorum(voters) && self.reach(&swap.voters) > self.reach(voters);
        // The only voter has no other to transfer leadership to.
        let stopping = self.with(voters, Availability::Stopping).filter(|_| voters.len() > 1);
        let swaps = stopping.flat_map(|id| self.promotions(without(voters, id)));
        // The leader goes last, so that its successor is a member that stays.
        let permitted = swaps.filter(|swap| is_harmless(swap) || is_needed(swap));
        let best = permitted.map(|swap| (!is_harmless(&swap), !swap.voters.contains(&self.leader), swap)).min();
        best.map(|(.., swap)| swap.voters)
    }

    fn improve(&self, voters: &Voters) -> Option<Voters> {
        let cost = self.cost(voters);
        let is_better = |swap: &Promotion| {
            swap.cost < cost
                && swap.fitness == Fitness::default()
                && self.with(&swap.voters, Availability::Up).count() == voters.len()
        };
        let swaps = voters.iter().filter(|id| **id != self.leader).flat_map(|id| {
            let better = self.promotions(without(voters, *id)).filter(is_better);
            better.map(|swap| (swap.cost, Reverse(self.members[id].health), swap))
        });
        swaps.min().map(|(.., swap)| swap.voters)
    }

    /// Whether a failure domain lacks a voter only because the leader, which has no domain, keeps its own vote.
    pub fn is_blocked_by_leader(&self) -> bool {
        let adds_domain = |next: Voters| self.cost(&next).domains < self.cost(&self.voters).domains;
        self.voters.len() > 1
            && self.domain(self.leader) == 0
            && self.next_voters(&self.voters).is_none()
            && Layout { leader: ANY_LEADER, ..self.clone() }.improve(&self.voters).is_some_and(adds_domain)
    }

    /// All ways to add a voter to `rest`. Members that are not up are excluded, because they would make a majority
    /// harder to reach.
    fn promotions(&self, rest: Voters) -> impl Iterator<Item = Promotion> {
        self.members.iter().filter_map(move |(&id, member)| {
            if member.availability != Availability::Up || member.never_votes || rest.contains(&id) {
                return None;
            }
            let broken_links = self.with(&rest, Availability::Up).filter(|voter| !self.is_linked(id, *voter)).count();
            let fitness = Fitness { is_unready: member.health == Health::Unready, broken_links, health: member.health };
            let mut voters = rest.clone();
            voters.insert(id);
            Some(Promotion { fitness, cost: self.cost(&voters), receiver: (member.rank, id), voters })
        })
    }

    /// A leader that must stop voting first gets another voter to transfer leadership to.
    fn wanted_count(&self) -> usize {
        self.counts.voters + usize::from(self.members.get(&self.leader).is_some_and(|leader| leader.never_votes))
    }

    fn cost(&self, voters: &Voters) -> Cost {
        let preferred = self.count_in(voters, self.leader_domain);
        let domains: BTreeSet<u64> = voters.iter().map(|id| self.domain(*id)).filter(|domain| *domain != 0).collect();
        Cost {
            domains: Reverse(domains.len()),
            crowding: voters.iter().map(|id| self.count_in(voters, self.domain(*id)).saturating_sub(1)).sum(),
            leader_domain_lacks_majority: 2 * preferred <= voters.len(),
            leader_domain_lacks_voter: preferred == 0,
            last_resorts: voters.iter().filter(|id| self.members.get(id).is_some_and(|it| it.never_leads)).count(),
        }
    }

    fn majority_domain(&self, voters: &Voters) -> Option<u64> {
        voters.iter().map(|id| self.domain(*id)).find(|domain| 2 * self.count_in(voters, *domain) > voters.len())
    }

    /// Chooses the stand-bys among the members other than `voters`, and spreads them over the domains.
    pub fn stand_bys(&self, voters: &Voters) -> BTreeSet<NodeId> {
        let mut chosen = BTreeSet::new();
        for _ in 0..self.counts.stand_bys.min(self.members.len()) {
            let free = self.members.iter().filter(|(id, _)| !voters.contains(id) && !chosen.contains(*id));
            let ranked = free.filter_map(|(id, member)| {
                let is_dead = member.availability == Availability::Dead;
                // After a recovery, an operator has made the lost members spares.
                let stays_spare = member.never_votes || is_dead && member.rank == Rank::Spare;
                let is_unfit = member.health != Health::Good && member.rank != Rank::StandBy;
                let neighbours = self.count_in(&chosen, member.failure_domain);
                (!stays_spare).then_some((is_dead, is_unfit, neighbours, member.rank, *id))
            });
            let best = ranked.min();
            chosen.extend(best.map(|(.., id)| id));
        }
        chosen
    }
}

/// The fault tolerance of a placement.
impl Layout {
    /// This layout once the rebuilds that are due have taken their members out of service.
    pub fn during_rebuilds(&self) -> Layout {
        let mut layout = self.clone();
        for member in layout.members.values_mut().filter(|member| member.health == Health::AwaitsRebuild) {
            member.health = Health::Unready;
        }
        layout
    }

    /// Whether these voters have a quorum without those that are stopping.
    pub fn has_quorum(&self, voters: &Voters) -> bool {
        2 * self.reach(voters) > voters.len()
    }

    /// How many members can fail simultaneously, whichever they are. A lower bound if links are broken.
    pub fn tolerated_failures(&self) -> usize {
        let leaders = |failures: usize| {
            self.reaches(&self.voters).filter(|reach| 2 * reach.saturating_sub(failures) > self.voters.len()).count()
        };
        (1..self.voters.len()).take_while(|failures| leaders(*failures) > *failures).count()
    }

    /// Whether there is no quorum without this member.
    pub fn depends_on(&self, id: NodeId) -> bool {
        2 * self.reach(&without(&self.voters, id)) <= self.voters.len()
    }

    /// `None` if that depends on where the voters without a domain are.
    pub fn survives_loss_of(&self, domain: u64) -> Option<bool> {
        let survives = |lost: &[u64]| {
            let rest = self.voters.iter().copied().filter(|id| !lost.contains(&self.domain(*id))).collect();
            2 * self.reach(&rest) > self.voters.len()
        };
        Some(survives(&[domain])).filter(|at_best| *at_best == survives(&[domain, 0]))
    }

    /// The voters if all members were up and fit, provided that they would be placed better than now.
    pub fn better_voters(&self) -> Option<Voters> {
        let mut ideal = Layout { broken_links: BTreeSet::new(), ..self.clone() };
        for member in ideal.members.values_mut() {
            (member.availability, member.health) = Default::default();
        }
        ideal.steps().pop().filter(|best| best.len() == self.voters.len() && self.cost(best) < self.cost(&self.voters))
    }

    /// The most voters that one leader could replicate to, including itself.
    fn reach(&self, voters: &Voters) -> usize {
        self.reaches(voters).max().unwrap_or_default()
    }

    fn reaches(&self, voters: &Voters) -> impl Iterator<Item = usize> {
        let working =
            move || self.with(voters, Availability::Up).filter(|id| self.members[id].health != Health::Unready);
        working().map(move |leader| working().filter(|id| self.is_linked(leader, *id)).count())
    }

    /// The members among `ids` that have this availability.
    pub fn with(&self, ids: &BTreeSet<NodeId>, availability: Availability) -> impl Iterator<Item = NodeId> {
        ids.iter().copied().filter(move |id| self.members.get(id).is_some_and(|it| it.availability == availability))
    }

    pub fn is_linked(&self, one: NodeId, other: NodeId) -> bool {
        !self.broken_links.contains(&(one, other)) && !self.broken_links.contains(&(other, one))
    }

    fn domain(&self, id: NodeId) -> u64 {
        self.members.get(&id).map_or(0, |member| member.failure_domain)
    }

    /// Counts the members of `ids` in a domain. Domain 0 means no domain, so its count is 0.
    fn count_in(&self, ids: &BTreeSet<NodeId>, domain: u64) -> usize {
        ids.iter().filter(|id| domain != 0 && self.domain(**id) == domain).count()
    }
}

fn without(voters: &Voters, id: NodeId) -> Voters {
    let mut rest = voters.clone();
    rest.remove(&id);
    rest
}
