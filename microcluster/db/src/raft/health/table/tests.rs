//! The judge, on tables of heartbeats. Member 1 leads the voters 1 to 3, and 4 is a learner.

use super::*;
use crate::raft::health::{ClockOffset, Lag};

fn leader(term: u64) -> Observer {
    Observer { node_id: 1, term, voters: [1, 2, 3].into(), ..Observer::default() }
}

fn reporting(report: Report) -> Response {
    Response { report: Some(report), ..Response::default() }
}

fn those(table: &PeerTable, observer: &Observer, now: Instant, is_so: fn(&PeerVerdict) -> bool) -> Vec<NodeId> {
    table.verdicts(observer, now).into_iter().filter(|(_, verdict)| is_so(verdict)).map(|(id, _)| id).collect()
}

/// Each row has a term, a time in milliseconds, the members that miss the heartbeat, and those that are unreachable.
fn check_missed(mut table: PeerTable, start: Instant, rows: &[(u64, u64, &[NodeId], &[NodeId])]) {
    let response = Response::default();
    for &(term, ms, missing, expected) in rows {
        let responses = (1..=4).map(|id| (id, (!missing.contains(&id)).then_some(&response))).collect();
        let now = start + Duration::from_millis(ms);
        table.note_heartbeat(&leader(term), &responses, &BTreeSet::new(), now);
        assert_eq!(those(&table, &leader(term), now, |it| it.is_unreachable), expected, "at {ms} ms");
        assert_eq!(those(&table, &leader(term + 1), now, |it| it.is_unreachable), [0; 0], "in the next term");
    }
}

#[test]
fn a_member_is_unreachable_after_three_missed_heartbeats_of_one_term() {
    let rows: &[(u64, u64, &[NodeId], &[NodeId])] = &[
        (1, 0, &[3], &[]),
        (1, 10_000, &[3], &[]),
        (1, 20_000, &[3, 4], &[3]),
        (1, 30_000, &[4], &[]),
        (1, 40_000, &[3, 4], &[4]),
        (2, 50_000, &[3, 4], &[]),
        // Requested heartbeats count only once they span a second.
        (2, 50_001, &[3, 4], &[]),
        (2, 50_999, &[3, 4], &[]),
        (2, 51_000, &[3, 4], &[3, 4]),
    ];
    check_missed(PeerTable::default(), Instant::now(), rows);
}

#[test]
fn a_heartbeat_without_a_majority_counts_only_against_unreachable_members() {
    let (mut table, start) = (PeerTable::default(), Instant::now() + UNREACHABLE.1);
    table.mark_unreachable(1, 4, start);
    assert_eq!(those(&table, &leader(1), start, |it| it.is_unreachable && it.responds.is_none()), [4]);
    let rows: &[(u64, u64, &[NodeId], &[NodeId])] = &[
        (1, 0, &[3, 4], &[4]),
        (1, 10_000, &[3, 4], &[4]),
        (1, 20_000, &[2, 3, 4], &[4]),
        (1, 30_000, &[2, 3, 4], &[4]),
        (1, 40_000, &[2, 3, 4], &[4]),
        (1, 50_000, &[3], &[]),
    ];
    check_missed(table, start, rows);
}

#[test]
fn an_unreachable_member_is_down_until_it_answers_any_call() {
    let (mut table, now, limit) = (PeerTable::default(), Instant::now() + UNREACHABLE.1, Duration::from_millis(500));
    table.mark_unreachable(1, 3, now);
    for (id, silence_ms, is_down) in
        [(3, None, true), (3, Some(500), true), (3, Some(499), false), (2, Some(900), false)]
    {
        let silence = silence_ms.map(Duration::from_millis);
        let leader = Observer { silences: silence.map(|silence| (id, silence)).into_iter().collect(), ..leader(1) };
        let verdict = &table.verdicts(&leader, now)[&id];
        assert_eq!((verdict.silence, verdict.is_down(limit)), (silence, is_down), "{id}");
    }
}

#[test]
fn a_disk_is_stalled_if_its_member_lacks_entries_and_makes_no_progress() {
    let (mut table, start) = (PeerTable::default(), Instant::now());
    for (term, seconds, last_log_index, stored, applied_index, is_stalled, case) in [
        (1, 0, 10, 10, 10, false, "the first heartbeat"),
        (1, 100, 10, 10, 10, false, "nothing to store"),
        (1, 110, 20, 10, 10, false, "the first entry to store"),
        (1, 120, 30, 10, 10, false, "one heartbeat without progress"),
        (1, 130, 40, 10, 10, true, "two"),
        (1, 140, 50, 10, 11, false, "it still applies entries"),
        (1, 141, 50, 10, 11, false, "a slow disk"),
        (1, 147, 50, 10, 11, false, "a slow disk"),
        (1, 148, 50, 10, 11, true, "eight seconds"),
        (2, 150, 50, 10, 11, false, "a new leader"),
    ] {
        let mut leader = Observer { last_log_index, stored: [(3, stored)].into(), ..leader(term) };
        let (response, now) =
            (reporting(Report { applied_index, ..Report::default() }), start + Duration::from_secs(seconds));
        table.note_heartbeat(&leader, &[(3, Some(&response))].into(), &BTreeSet::new(), now);
        assert_eq!(table.verdicts(&leader, now)[&3].is_stalled, is_stalled, "{case}");
        leader.stored.insert(3, stored + 1);
        assert!(!table.verdicts(&leader, now)[&3].is_stalled, "it has stored an entry since");
    }
}

#[test]
fn a_lack_of_progress_counts_only_if_the_report_does_not_explain_it() {
    let stalled = Some(Lag::Stalled(Duration::from_secs(5)));
    for (id, is_joiner, response, expected) in [
        (3, false, Some((true, None)), false),
        (3, false, Some((true, Some(Lag::LongWrite))), false),
        (3, false, Some((true, stalled)), true),
        (3, false, Some((false, None)), true),
        (3, false, None, false),
        (3, true, Some((false, None)), true),
        (4, true, Some((false, None)), false),
        (4, true, Some((false, stalled)), true),
    ] {
        let (mut table, start) = (PeerTable::default(), Instant::now());
        let leader = Observer { last_log_index: 9, stored: [(id, 1)].into(), ..leader(1) };
        let response = response.map(|(is_fit, lag)| reporting(Report { is_fit, lag, ..Report::default() }));
        let (responses, joiners) = ([(id, response.as_ref())].into(), is_joiner.then_some(id).into_iter().collect());
        for seconds in [0, 10] {
            table.note_heartbeat(&leader, &responses, &joiners, start + Duration::from_secs(seconds));
        }
        let is_stalled = !those(&table, &leader, start, |it| it.is_stalled).is_empty();
        assert_eq!(is_stalled, expected, "{id}, {is_joiner}, {response:?}");
    }
}

#[test]
fn a_connection_needs_both_directions_and_missing_evidence_gives_no_verdict() {
    let (mut table, now) = (PeerTable::default(), Instant::now());
    table.note_probe(2, Some(reporting(Report { unreachable: [3].into(), ..Report::default() })), now);
    table.note_probe(3, Some(reporting(Report { unreachable: [1].into(), ..Report::default() })), now);
    table.note_probe(4, None, now);
    let found = |table: &PeerTable| -> Vec<_> {
        table.verdicts(&leader(1), now).into_iter().map(|(id, it)| (id, it.responds, it.is_connected)).collect()
    };
    assert_eq!(found(&table), [(2, Some(true), true), (3, Some(true), false), (4, Some(false), false)]);
    table.forget_former_members(|id| id == 2, now + UNLISTED_LIFETIME);
    assert_eq!(found(&table), [(2, Some(true), true)]);
}

#[test]
fn only_recent_clocks_are_compared() {
    let (mut table, start) = (PeerTable::default(), Instant::now());
    for (id, ahead_ms) in [(1, 0), (2, 100), (3, 60_000)] {
        let clock = Some(ClockOffset { ahead_ms, error_ms: 0 });
        table.note_probe(id, Some(Response { clock, ..Response::default() }), start);
    }
    assert_eq!(table.verdicts(&leader(1), start)[&3].clock_skew, Some(ClockDifference { ahead_ms: 59_900 }));
    assert_eq!(those(&table, &leader(1), start, |it| it.clock_skew.is_some()), [3]);
    assert_eq!(those(&table, &leader(1), start + CLOCK_LIFETIME, |it| it.clock_skew.is_some()), [0; 0]);
}
