//! Checks the rules in every state of up to `PLACEMENT_MEMBERS` members in up to three domains or none, apart from
//! renumberings. The placement has no memory, so this covers every order of stops, crashes and starts.

use super::Availability::{Dead, Down, Stopping, Up};
use super::tests::{layout, members_max};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Is(Availability),
    Corrupt,
    /// It cannot connect to the last voter.
    HalfConnected,
    Excluded,
}

const VOTERS: [Kind; 4] = [Kind::Is(Up), Kind::Is(Stopping), Kind::Is(Down), Kind::Is(Dead)];
const OTHERS: [Kind; 5] = [Kind::Is(Up), Kind::Is(Down), Kind::Corrupt, Kind::HalfConnected, Kind::Excluded];

#[test]
fn the_rules_hold_in_every_state() {
    let mut states = 0_u64;
    for (size, count) in (1..=members_max()).flat_map(|size| (1..=size).step_by(2).map(move |count| (size, count))) {
        let (followers, others) = (multisets(&VOTERS, count - 1), multisets(&OTHERS, size - count));
        for leader in multisets(&VOTERS[..2], 1) {
            for (followers, others) in followers.iter().flat_map(|one| others.iter().map(move |other| (one, other))) {
                let members = [&leader[..], followers, others].concat();
                let sizes = [1, 2, 3].map(|domain| members.iter().filter(|member| member.0 == domain).count());
                // The domains other than the leader domain are interchangeable.
                for leader_domain in (0..=1).filter(|first| sizes[*first..].is_sorted()) {
                    check(&Layout { leader_domain: leader_domain as u64, ..state(&members, count) });
                    states += 1;
                }
            }
        }
    }
    println!("{states} states");
}

/// All ways to give `size` members a domain and a kind, ignoring their order.
fn multisets(kinds: &[Kind], size: usize) -> Vec<Vec<(u64, Kind)>> {
    let choices: Vec<_> = (0..=3).flat_map(|domain| kinds.iter().map(move |kind| (domain, *kind))).collect();
    (0..size).fold(vec![Vec::new()], |sets, _| {
        let longer = sets.iter().flat_map(|set| {
            let later = choices.iter().skip_while(|choice| set.last().is_some_and(|last| last != *choice));
            later.map(|choice| [&set[..], &[*choice]].concat())
        });
        longer.collect()
    })
}

fn state(members: &[(u64, Kind)], count: usize) -> Layout {
    let domains: Vec<u64> = members.iter().map(|member| member.0).collect();
    let mut state = layout(&domains, &(1..).take(count).collect::<Vec<_>>());
    state.counts.voters = count;
    for (id, (_, kind)) in (1..).zip(members) {
        match kind {
            Kind::Is(availability) => state.member(id).availability = *availability,
            Kind::Corrupt => state.member(id).health = Health::AwaitsRebuild,
            Kind::HalfConnected => state.broken_links.extend([(id, count as u64)]),
            Kind::Excluded => state.member(id).never_votes = true,
        }
    }
    state
}

fn check(state: &Layout) {
    let (mut voters, mut seen) = (state.voters.clone(), Vec::new());
    while let Some(next) = state.next_voters(&voters) {
        check_step(state, &voters, &next);
        seen.push(std::mem::replace(&mut voters, next));
        assert!(!seen.contains(&voters), "oscillates: {state:?}");
    }
    let is_idle = |id: &NodeId| !voters.contains(id) && is_eligible(state, *id);
    for idle in state.members.keys().copied().filter(is_idle) {
        assert_eq!(state.with(&voters, Dead).count(), 0, "a dead voter stays: {state:?}");
        for stopping in state.with(&voters, Stopping).filter(|_| voters.len() > 1) {
            let swapped = &without(&voters, stopping) | &[idle].into();
            assert!(!is_harmless(state, &voters, &swapped, idle), "a vote is not passed on: {state:?}");
            assert!(can_elect(state, &voters) || !can_elect(state, &swapped), "loses the quorum: {state:?}");
        }
    }
    let settled = Layout { voters: voters.clone(), ..state.clone() };
    if settled.is_blocked_by_leader() {
        for leader in without(&voters, state.leader) {
            let transferred = Layout { leader, ..settled.clone() };
            assert!(!transferred.settled().contains(&state.leader), "a useless transfer: {state:?}");
            check(&transferred);
        }
    } else if state.broken_links.is_empty() && state.with(&voters, Up).count() == voters.len() {
        let is_usable = |id: &NodeId| voters.contains(id) || is_eligible(state, *id) && is_fit(state, &voters, *id);
        let usable: Vec<NodeId> = state.members.keys().copied().filter(is_usable).collect();
        for mask in (0..1_u32 << usable.len()).filter(|mask| mask.count_ones() as usize == voters.len()) {
            let other = (0..usable.len()).filter(|bit| mask >> bit & 1 == 1).map(|bit| usable[bit]).collect();
            assert!(voters.len() == 1 || grade(state, &voters) <= grade(state, &other), "{other:?} beats {state:?}");
        }
    }
}

fn check_step(state: &Layout, before: &Voters, after: &Voters) {
    let (&[giver], &[receiver]) = (&Vec::from_iter(before - after)[..], &Vec::from_iter(after - before)[..]) else {
        panic!("not a swap: {state:?}");
    };
    assert!(is_eligible(state, receiver), "{state:?}");
    assert!(can_elect(state, after) || !can_elect(state, before), "costs the quorum: {state:?}");
    let improves =
        giver != state.leader && is_fit(state, after, receiver) && grade(state, after) < grade(state, before);
    let is_justified = match state.members[&giver].availability {
        Dead => {
            let mut idle = state.members.keys().filter(|id| !before.contains(id) && is_eligible(state, **id));
            is_fit(state, before, receiver) || !idle.any(|id| is_fit(state, before, *id))
        }
        Stopping => improves || is_harmless(state, before, after, receiver) || !can_elect(state, before),
        Up | Down => improves,
    };
    assert!(is_justified, "{before:?} to {after:?}: {state:?}");
}

fn is_eligible(state: &Layout, id: NodeId) -> bool {
    state.members[&id].availability == Up && !state.members[&id].never_votes
}

fn is_fit(state: &Layout, voters: &Voters, id: NodeId) -> bool {
    state.members[&id].health == Health::Good && state.with(voters, Up).all(|voter| state.is_linked(id, voter))
}

fn is_harmless(state: &Layout, before: &Voters, after: &Voters, receiver: NodeId) -> bool {
    let (old, new, half) = (votes(state, before), votes(state, after), before.len() / 2);
    is_fit(state, after, receiver) && (1..=3).all(|domain| new[domain] <= half || old[domain] > half)
}

fn can_elect(state: &Layout, voters: &Voters) -> bool {
    let up = || state.with(voters, Up);
    up().any(|leader| up().filter(|id| state.is_linked(leader, *id)).count() > voters.len() / 2)
}

/// The votes by domain.
fn votes(state: &Layout, voters: &Voters) -> [usize; 4] {
    [0, 1, 2, 3].map(|domain| voters.iter().filter(|id| state.domain(**id) == domain).count())
}

/// Lower is better. Unlike [`Cost`], it compares the largest domains first.
fn grade(state: &Layout, voters: &Voters) -> (usize, [usize; 3], bool, bool) {
    let [_, first, second, third] = votes(state, voters);
    let mut shared = [first, second, third].map(|count| count.max(1));
    shared.sort_by_key(|count| Reverse(*count));
    let preferred = if state.leader_domain == 1 { first } else { 0 };
    let without_vote = [first, second, third].into_iter().filter(|count| *count == 0).count();
    (without_vote, shared, preferred <= voters.len() / 2, preferred == 0)
}
