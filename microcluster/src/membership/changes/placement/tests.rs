//! Examples of each rule.

use super::Availability::{Dead, Down, Stopping};
use super::*;

/// The members 1, 2, … in these domains. The first voter leads.
pub(in super::super) fn layout(domains: &[u64], voters: &[NodeId]) -> Layout {
    let member = |domain: &u64| Candidate { failure_domain: *domain, ..Candidate::default() };
    Layout {
        members: (1..).zip(domains.iter().map(member)).collect(),
        voters: voters.iter().copied().collect(),
        broken_links: BTreeSet::new(),
        leader: voters[0],
        leader_domain: 0,
        counts: RoleCounts { voters: 3, stand_bys: 3 },
    }
}

/// The size of the largest cluster in the exhaustive tests.
pub(super) fn members_max() -> usize {
    std::env::var("PLACEMENT_MEMBERS").map_or(4, |count| count.parse().unwrap())
}

impl Layout {
    pub(super) fn member(&mut self, id: NodeId) -> &mut Candidate {
        self.members.get_mut(&id).unwrap()
    }

    pub(super) fn settled(&self) -> Vec<NodeId> {
        self.steps().last().unwrap_or(&self.voters).iter().copied().collect()
    }
}

#[test]
fn a_stop_moves_the_majority_only_to_keep_the_quorum() {
    let mut sites = layout(&[1, 1, 2, 2], &[3, 1, 2]);
    sites.member(2).availability = Stopping;
    assert_eq!(sites.settled(), [1, 2, 3]);
    sites.member(1).availability = Down;
    assert_eq!(sites.settled(), [1, 3, 4]);
}

#[test]
fn a_member_that_never_leads_yields_its_vote_unless_its_domain_needs_it() {
    for (domains, expected) in [([0, 0, 0, 0], [1, 3, 4]), ([1, 2, 3, 3], [1, 2, 3])] {
        let mut cluster = layout(&domains, &[1, 2, 3]);
        cluster.member(2).never_leads = true;
        assert_eq!(cluster.settled(), expected);
    }
}

#[test]
fn the_leader_domain_regains_its_majority_or_its_voter() {
    let sites = layout(&[1, 1, 2, 2], &[1, 3, 4]);
    assert_eq!(sites.settled(), [1, 3, 4]);
    assert_eq!(Layout { leader_domain: 1, ..sites }.settled(), [1, 2, 3]);
    assert_eq!(Layout { leader_domain: 1, ..layout(&[1, 2, 3, 4], &[2, 3, 4]) }.settled(), [1, 2, 3]);
}

#[test]
fn fitness_and_then_the_role_rank_the_receivers() {
    let mut cluster = layout(&[0; 9], &[1, 2, 3]);
    cluster.member(2).availability = Dead;
    cluster.member(4).health = Health::Unready;
    cluster.broken_links = [(3, 5), (9, 2)].into();
    cluster.member(6).health = Health::AwaitsRebuild;
    cluster.member(7).health = Health::Slow;
    cluster.member(8).rank = Rank::Spare;
    for best in (4..=9).rev() {
        assert_eq!(cluster.settled(), [1, 3, best]);
        cluster.member(best).availability = Down;
    }
    assert_eq!(cluster.settled(), [1, 2, 3]);
}

#[test]
fn a_removed_voter_is_replaced_from_its_own_domain() {
    let mut cluster = layout(&[1, 2, 3, 1, 2, 3], &[1, 2, 3]);
    cluster.members.remove(&3);
    assert_eq!(cluster.steps(), [[1, 2, 6].into()]);
}

#[test]
fn the_number_of_voters_follows_the_setting() {
    assert_eq!(layout(&[0; 5], &[1]).steps(), [[1, 2].into(), [1, 2, 3].into()]);
    let mut five = layout(&[0; 5], &[5, 1, 2, 3, 4]);
    five.member(1).availability = Dead;
    assert_eq!(five.steps(), [[2, 3, 4, 5].into(), [2, 3, 5].into()]);
}

#[test]
fn an_excluded_member_votes_only_while_it_leads_or_the_quorum_needs_it() {
    let mut cluster = layout(&[0; 3], &[1, 2, 3]);
    cluster.member(2).never_votes = true;
    assert_eq!((cluster.settled(), cluster.stand_bys(&[1, 3].into())), (vec![1, 3], [].into()));
    cluster.member(3).availability = Dead;
    assert_eq!(cluster.settled(), [1, 2, 3]);
    (cluster.leader, cluster.voters, cluster.counts.voters) = (2, [2].into(), 1);
    assert_eq!(cluster.settled(), [1, 2]);
}

#[test]
fn stand_bys_are_spread_and_a_dead_spare_stays_spare() {
    let mut cluster = layout(&[0, 1, 1, 1, 1, 2], &[1]);
    (cluster.member(2).rank, cluster.member(6).rank) = (Rank::Joiner, Rank::Spare);
    assert_eq!(cluster.stand_bys(&cluster.voters), [3, 4, 6].into());
    (cluster.member(3).availability, cluster.member(6).availability) = (Dead, Dead);
    assert_eq!(cluster.stand_bys(&cluster.voters), [2, 4, 5].into());
    cluster.counts.stand_bys = 9;
    assert_eq!(cluster.stand_bys(&cluster.voters), [2, 3, 4, 5].into());
}

#[test]
fn the_tolerance_counts_working_voters_and_their_links() {
    let tolerance =
        |it: &Layout| (it.tolerated_failures(), [1, 2, 3].map(|domain| it.survives_loss_of(domain).unwrap()));
    let mut five = layout(&[1, 1, 2, 2, 3], &[1, 2, 3, 4, 5]);
    assert_eq!(tolerance(&five), (2, [true; 3]));
    five.member(1).availability = Down;
    assert_eq!(tolerance(&five), (1, [true, false, true]));
    let chain = Layout { broken_links: [(2, 3)].into(), ..layout(&[1, 2, 3], &[1, 2, 3]) };
    assert_eq!(tolerance(&chain), (0, [false, true, true]));
}

#[test]
fn a_member_without_a_domain_yields_to_a_domain_without_a_vote() {
    assert_eq!(layout(&[1, 2, 3, 0], &[1, 2, 4]).settled(), [1, 2, 3]);
    assert_eq!(layout(&[1, 2, 2, 0], &[1, 2, 4]).settled(), [1, 2, 4]);
    let mut leading = layout(&[1, 2, 3, 0], &[4, 1, 2]);
    assert!(leading.is_blocked_by_leader());
    leading.member(3).health = Health::Unready;
    assert!(!leading.is_blocked_by_leader());
}

#[test]
fn no_claim_rests_on_an_unknown_domain() {
    let claims = |it: Layout| [1, 2, 3].map(|domain| it.survives_loss_of(domain));
    assert_eq!(claims(layout(&[1, 2, 3, 0], &[1, 2, 4])), [None, None, Some(true)]);
    assert_eq!(claims(layout(&[1, 1, 0], &[1, 2, 3]))[0], Some(false));
}
