//! Runs all sequences of events under today's rules and under a model of an earlier release, and compares their
//! quorums. Prints the shortest sequence of each kind after which only one of them has a quorum.

use std::collections::VecDeque;

use super::tests::{layout, members_max};
use super::*;

/// A set of members, in which bit 0 is member 1.
type Set = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rules {
    /// 0.1.13: a stopping member keeps its vote.
    FixedVoters,
    /// 0.1.14: it passes its vote on, unless it is the leader domain's last voter.
    AlwaysSwap,
    Current,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Stop(NodeId),
    Start(NodeId),
    /// Long enough for the failure detector.
    Wait,
}

/// The kind of event after which only one of the two clusters has a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Stop,
    StartAfterQuorumLoss,
    Crash { are_all_up: bool },
    DomainLoss { are_all_up: bool, has_leader_domain: bool },
    LeaderDomainLoss,
}

/// The number of states and the shortest sequence, by the rules that keep a quorum and those that do not.
type Differences = BTreeMap<(Rules, Rules, Cause), (u64, usize, String)>;

#[test]
fn no_order_of_stops_and_starts_costs_a_quorum_that_an_earlier_release_keeps() {
    let (mut differences, mut states, mut layouts) = (Differences::new(), 0, vec![Vec::new()]);
    for size in 1..=members_max() {
        let longer = |domains: Vec<u64>| {
            let last = domains.last().copied().unwrap_or(0);
            (last..=3.min(last + 1)).map(move |domain| [&domains[..], &[domain]].concat())
        };
        layouts = layouts.into_iter().flat_map(longer).collect();
        for (domains, count) in layouts.iter().flat_map(|it| (3..size).step_by(2).map(move |count| (it, count))) {
            for leader_domain in 0..=domains[size - 1] {
                let mut cluster = Layout { leader_domain, ..layout(domains, &[1]) };
                cluster.counts.voters = count;
                cluster.voters = cluster.settled().into_iter().collect();
                states += compare(&cluster, &mut differences);
            }
        }
    }
    println!("{states} pairs of states");
    for ((winner, loser, cause), (count, _, example)) in &differences {
        println!("{winner:?} beats {loser:?} at {cause:?} in {count} states, such as {example}");
    }
    let site_loss = Cause::DomainLoss { are_all_up: true, has_leader_domain: true };
    for cause in [Cause::Stop, Cause::Crash { are_all_up: true }, site_loss] {
        assert!(!differences.keys().any(|key| (key.1, key.2) == (Rules::Current, cause)), "{cause:?}");
    }
    assert!(differences.contains_key(&(Rules::Current, Rules::FixedVoters, Cause::Stop)));
    assert!(differences.contains_key(&(Rules::Current, Rules::AlwaysSwap, site_loss)));
}

/// A breadth-first search, which does not continue after a difference. Returns the number of states.
fn compare(cluster: &Layout, differences: &mut Differences) -> usize {
    let (all, voters) = (set(cluster.members.keys().copied()), set(cluster.voters.iter().copied()));
    let starts = [Rules::FixedVoters, Rules::AlwaysSwap].map(|earlier| (earlier, all, voters, voters));
    let (mut states, mut queue) = (0, VecDeque::from(starts.map(|start| (start, Vec::new()))));
    let size = cluster.members.len();
    let index =
        |rules: Rules, parts: [Set; 3]| parts.iter().fold(rules as usize, |at, it| at << size | usize::from(*it));
    // By rules, running members, voters, and the other cluster's voters or the event. No result is empty.
    let (mut seen, mut results) = (vec![false; 3 << (3 * size)], vec![0; 3 << (3 * size)]);
    starts.iter().for_each(|start| seen[index(start.0, [all, voters, voters])] = true);
    let domains = [1, 2, 3].map(|domain| (domain, set(ids(all).filter(|id| cluster.domain(*id) == domain))));
    while let Some(((earlier, up, old, new), events)) = queue.pop_front() {
        states += 1;
        let mut differs = |up: Set, cause: Cause| {
            let key = match (is_quorate(old, up), is_quorate(new, up)) {
                (true, false) => (earlier, Rules::Current, cause),
                (false, true) => (Rules::Current, earlier, cause),
                _ => return false,
            };
            let (count, length, example) = differences.entry(key).or_insert((0, usize::MAX, String::new()));
            *count += 1;
            if events.len() < *length {
                let domains: Vec<u64> = ids(all).map(|id| cluster.domain(id)).collect();
                let (Layout { leader_domain, voters, .. }, up) = (cluster, Vec::from_iter(ids(up)));
                *length = events.len();
                *example =
                    format!("{domains:?}, leader domain {leader_domain}, {voters:?}: {events:?}, {up:?} stay up");
            }
            true
        };
        let is_start = matches!(events.last(), Some(Event::Start(_)));
        if differs(up, if is_start { Cause::StartAfterQuorumLoss } else { Cause::Stop }) {
            continue;
        }
        let (are_all_up, has_leader_domain) = (up == all, cluster.leader_domain != 0);
        for id in ids(up) {
            differs(up & !set([id]), Cause::Crash { are_all_up });
        }
        for (domain, members) in domains {
            let other = Cause::DomainLoss { are_all_up, has_leader_domain };
            differs(up & !members, if domain == cluster.leader_domain { Cause::LeaderDomainLoss } else { other });
        }
        let stops = ids(up).map(|id| (Event::Stop(id), up & !set([id])));
        let starts = ids(all & !up).map(|id| (Event::Start(id), up | set([id])));
        for (event, up) in stops.chain(starts).chain([(Event::Wait, up)]) {
            let kind = match event {
                Event::Stop(id) => set([id]),
                Event::Start(_) => 0,
                Event::Wait => all,
            };
            let mut after = |rules, voters| {
                let result = &mut results[index(rules, [up, voters, kind])];
                if *result == 0 {
                    *result = react(cluster, rules, voters, up, event);
                }
                *result
            };
            let next = (earlier, up, after(earlier, old), after(Rules::Current, new));
            if !std::mem::replace(&mut seen[index(earlier, [up, next.2, next.3])], true) {
                queue.push_back((next, [&events[..], &[event]].concat()));
            }
        }
    }
    states
}

/// The voters after an event that leaves the members `up` running.
fn react(cluster: &Layout, rules: Rules, mut voters: Set, up: Set, event: Event) -> Set {
    let stopping = if let Event::Stop(id) = event { set([id]) } else { 0 };
    if !is_quorate(voters, up | stopping) {
        return voters;
    }
    let is_preferred = |id: NodeId| cluster.leader_domain != 0 && cluster.domain(id) == cluster.leader_domain;
    let leader = ids(voters & up).min_by_key(|id| !is_preferred(*id)).unwrap();
    if rules == Rules::Current {
        let mut state = Layout { leader, voters: ids(voters).collect(), ..cluster.clone() };
        for (id, member) in state.members.iter_mut().filter(|(id, _)| up & set([**id]) == 0) {
            member.availability = match event {
                Event::Stop(stopping) if stopping == *id => Availability::Stopping,
                Event::Wait => Availability::Dead,
                _ => Availability::Down,
            };
        }
        return set(state.settled());
    }
    let neighbours = |voters: Set, id| cluster.count_in(&ids(voters & !set([id])).collect(), cluster.domain(id));
    let offered = if rules == Rules::AlwaysSwap { stopping } else { 0 };
    for giver in ids(voters & if event == Event::Wait { !up } else { offered }) {
        let rest = voters & !set([giver]);
        let is_last = event != Event::Wait && is_preferred(giver) && neighbours(rest, giver) == 0;
        let receivers = ids(up & !voters).filter(|id| !is_last || is_preferred(*id));
        voters = rest | set([receivers.min_by_key(|id| neighbours(rest, *id)).unwrap_or(giver)]);
    }
    while is_quorate(voters, up) {
        let crowded = ids(voters & !set([leader])).max_by_key(|id| neighbours(voters, *id)).unwrap();
        let rest = voters & !set([crowded]);
        match ids(up & !voters).min_by_key(|id| neighbours(rest, *id)) {
            Some(best) if neighbours(rest, best) < neighbours(rest, crowded) => voters = rest | set([best]),
            _ => break,
        }
    }
    voters
}

fn is_quorate(voters: Set, up: Set) -> bool {
    2 * (voters & up).count_ones() > voters.count_ones()
}

fn set(ids: impl IntoIterator<Item = NodeId>) -> Set {
    ids.into_iter().map(|id| 1 << (id - 1)).sum()
}

fn ids(set: Set) -> impl Iterator<Item = NodeId> {
    (1..=8).filter(move |id| set >> (id - 1) & 1 == 1)
}
