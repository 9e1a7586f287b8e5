//! Tests that a leader's log reports its entries before they are durable.

use std::sync::Arc;

use futures_util::poll;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use parking_lot::Mutex;

use super::{LeaderLog, Queued};
use crate::entry::{Entry, LogId, Vote};
use crate::log::LogStore;
use crate::log::tests::{Disk, entry, log_id, open, tiny};

/// The vote, the entry before, the entries, and their ticket.
type Reported = Arc<Mutex<Vec<(Vote, LogId, Vec<Entry>, u64)>>>;

/// The node that makes the entries of these tests.
const LEADER: u64 = 7;

fn lead(log: &LogStore, node_id: u64) -> (LeaderLog, Reported) {
    let reported = Reported::default();
    let reports = Arc::clone(&reported);
    let on_queued = move |Queued { vote, previous, entries, ticket }: Queued<'_>| {
        reports.lock().push((vote, previous, entries.to_vec(), ticket));
    };
    (LeaderLog::new(log.clone(), node_id, on_queued), reported)
}

#[tokio::test]
async fn reports_a_leaders_entries_before_they_are_durable() {
    let disk = Disk::default();
    let log = open(&disk, tiny()).unwrap();
    let (mut store, reported) = lead(&log, LEADER);
    let vote = Vote::new_committed(3, LEADER);
    log.clone().save_vote(&vote).await.unwrap();
    store.blocking_append([entry(3, 0, 10)]).await.unwrap();
    assert!(reported.lock().is_empty(), "the first entry has no log id before it");

    disk.hold_syncs();
    let mut appended = Box::pin(store.blocking_append([entry(3, 1, 10)]));
    assert!(poll!(&mut appended).is_pending());
    disk.wait_for_held_sync();
    let reported = reported.lock().clone();
    let [(made_under, previous, entries, ticket)] = &reported[..] else { panic!("one report was expected") };
    assert_eq!((*made_under, *previous, &entries[..]), (vote, log_id(3, 0), &[entry(3, 1, 10)][..]));
    assert!(log.is_writing(*ticket));
    disk.release_syncs();
    appended.await.unwrap();
    assert!(!log.is_writing(*ticket));
}

#[tokio::test]
async fn does_not_report_entries_of_another_leader_or_term() {
    for vote in [Vote::new_committed(3, 1), Vote::new(3, LEADER), Vote::new_committed(4, LEADER)] {
        let log = open(&Disk::default(), tiny()).unwrap();
        let (mut store, reported) = lead(&log, vote.leader_id.node_id);
        log.clone().save_vote(&vote).await.unwrap();
        for index in 0..4 {
            store.blocking_append([entry(3, index, 10)]).await.unwrap();
        }
        assert!(reported.lock().is_empty(), "{vote}");
    }
}

/// Followers may have entries that this log has lost. New entries must not get the same log ids.
#[tokio::test]
async fn a_leader_that_restarts_does_not_lead_in_the_same_term() {
    let disk = Disk::default();
    let log = open(&disk, tiny()).unwrap();
    log.clone().save_vote(&Vote::new_committed(3, LEADER)).await.unwrap();
    log.close().await;
    drop(log);

    let (mut leader, _) = lead(&open(&disk, tiny()).unwrap(), LEADER);
    assert_eq!(leader.read_vote().await.unwrap(), Some(Vote::new(3, LEADER)));
    let (mut follower, _) = lead(&open(&disk.copy(), tiny()).unwrap(), 1);
    assert_eq!(follower.read_vote().await.unwrap(), Some(Vote::new_committed(3, LEADER)));
}
