//! Tests replication to a follower before and after the leader's fsync.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::future::Future;
use std::io;
use std::pin::Pin;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{CommittedLeaderId, EntryPayload};
use tokio::sync::mpsc;

use super::*;
use crate::entry::Entry;
use crate::log::{Disk, LogOptions, open_on_disk};
use crate::raft::leader_log::LeaderLog;
use crate::raft::network::message::{Frame, Reply};
use crate::raft::network::testing;
use crate::raft::{PeerConnector, PeerStream};

/// A follower that reports the entries of each call.
struct Follower {
    calls: mpsc::UnboundedSender<Vec<u64>>,
    /// Its answer; `None` while its disk is busy.
    answer: fn() -> Option<Reply>,
}

fn takes_everything() -> Option<Reply> {
    Some(Reply::Append(AppendEntriesResponse::Success))
}

impl PeerConnector for Follower {
    fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let (calls, answer) = (self.calls.clone(), self.answer);
        let stream = testing::member(move |frame| {
            let call = Frame::parse(frame.clone()).unwrap().call().unwrap();
            let (Call::Append(request) | Call::CommitIndex(request)) = call else { panic!("another call") };
            calls.send(request.entries.iter().map(|entry| entry.log_id.index).collect()).unwrap();
            answer()
        });
        Box::pin(async move { Ok(stream) })
    }
}

fn at(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(1, 1), index)
}

fn entries(indices: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    indices.map(|index| Entry { log_id: at(index), payload: EntryPayload::Blank }).collect()
}

fn request(indices: std::ops::RangeInclusive<u64>) -> AppendEntriesRequest<TypeConfig> {
    let prev_log_id = Some(at(indices.start() - 1));
    AppendEntriesRequest { vote: vote(), prev_log_id, entries: entries(indices), leader_commit: None }
}

fn vote() -> Vote {
    Vote::new_committed(1, 1)
}

fn queued(vote: Vote, previous: u64, entries: &[Entry]) -> Queued<'_> {
    Queued { vote, previous: at(previous), entries, ticket: 1 }
}

fn lane() -> (DirectReplication, Arc<Lane>, mpsc::UnboundedReceiver<Vec<u64>>) {
    let (sender, calls) = mpsc::unbounded_channel();
    let replication = DirectReplication::default();
    let peers = Peers::new(Arc::new(Follower { calls: sender, answer: takes_everything }), Arc::default());
    let lane = replication.lane(Arc::new(peers), 2, "127.0.0.1:2".to_owned());
    (replication, lane, calls)
}

/// The entries of the next call.
async fn next(calls: &mut mpsc::UnboundedReceiver<Vec<u64>>) -> Vec<u64> {
    tokio::time::timeout(Duration::from_secs(10), calls.recv()).await.unwrap().unwrap()
}

async fn succeeds(joined: Joined) {
    let reply = joined.reply.await.unwrap().unwrap();
    assert!(matches!(reply, Reply::Append(AppendEntriesResponse::Success)), "{reply:?}");
}

#[tokio::test]
async fn entries_under_way_are_not_sent_again() {
    let (replication, lane, mut calls) = lane();
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(vote(), 4, &entries(5..=6)));
    assert_eq!(next(&mut calls).await, [5, 6]);
    // There is one call at a time: new entries go with the next one.
    replication.send(queued(vote(), 6, &entries(7..=7)));
    let joined = lane.append(request(5..=7)).unwrap().unwrap();
    assert_eq!((joined.last, joined.is_all), (at(6), false));
    succeeds(joined).await;
    let joined = lane.append(request(7..=7)).unwrap().unwrap();
    assert!(joined.is_all);
    succeeds(joined).await;
    assert_eq!(next(&mut calls).await, [7]);
    assert!(calls.try_recv().is_err());
}

/// Also the followers that got no entries, because they are behind.
#[tokio::test]
async fn followers_get_heartbeats_during_a_sync_of_the_leader() {
    let (replication, _lane, mut calls) = lane();
    let (replication, disk) = (Arc::new(replication), Disk::default());
    let log = open_on_disk(&disk, LogOptions::default()).unwrap();
    let sends = Arc::clone(&replication);
    let mut store = LeaderLog::new(log.clone(), 1, move |queued| sends.send(queued));
    store.save_vote(&vote()).await.unwrap();
    store.blocking_append(entries(0..=4)).await.unwrap();
    let mut heard = async |change: Pin<Box<dyn Future<Output = ()> + Send>>| {
        disk.hold_syncs();
        let change = tokio::spawn(change);
        let hear = async { [calls.recv().await, calls.recv().await] };
        let heard = tokio::select! {
            heard = tokio::time::timeout(Duration::from_secs(10), hear) => heard,
            () = replication.send_heartbeats(Duration::from_millis(1), &log, |_| false) => unreachable!("it never ends"),
        };
        // Before the log is dropped, because that waits for its writer.
        disk.release_syncs();
        change.await.unwrap();
        assert_eq!(heard.unwrap(), [Some(vec![]), Some(vec![])]);
        assert!(!log.is_writing(replication.change.lock().unwrap().ticket), "the disk is idle");
    };
    let mut appending = store.clone();
    heard(Box::pin(async move { appending.blocking_append(entries(5..=5)).await.unwrap() })).await;
    heard(Box::pin(async move { store.purge(at(3)).await.unwrap() })).await;
}

#[tokio::test]
async fn a_leader_whose_disk_alone_is_slow_sends_no_heartbeats() {
    let (sender, _calls) = mpsc::unbounded_channel();
    let replication = DirectReplication::default();
    let peers = Arc::new(Peers::new(Arc::new(Follower { calls: sender, answer: takes_everything }), Arc::default()));
    let to = |id| replication.lane(Arc::clone(&peers), id, format!("127.0.0.1:{id}"));
    let (lanes, _for_snapshots) = ([2, 3].map(to), [2, 3].map(to));
    for lane in &lanes {
        lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    }
    replication.send(queued(vote(), 4, &entries(5..=5)));
    let is_answered = |lane: &Arc<Lane>| !lane.state.lock().append_call.as_ref().unwrap().reply.is_empty();
    while !lanes.iter().all(is_answered) {
        tokio::task::yield_now().await;
    }
    let change = replication.change.lock().unwrap();
    let commit_reply = |is_majority: bool| {
        let mut asked = None;
        replication.heartbeat(change, |synced| {
            asked = Some(synced.clone());
            is_majority
        });
        let commit_reply: Vec<_> =
            replication.lanes().iter().filter_map(|lane| lane.state.lock().commit_reply.take()).collect();
        (asked, commit_reply.len())
    };
    let both = Some(BTreeSet::from([2, 3]));
    assert_eq!(commit_reply(true), (both.clone(), 0));
    // One call each, though openraft has two clients for each follower.
    assert_eq!(commit_reply(false), (both, 2));
    replication.disk_hangs.store(true, Ordering::Relaxed);
    assert_eq!(commit_reply(false).1, 0);
    // openraft still gets the replies of the followers.
    for lane in lanes {
        succeeds(lane.append(request(5..=5)).unwrap().unwrap()).await;
    }
}

/// This happens when the follower gets a new address.
#[tokio::test]
async fn openraft_gets_the_error_of_a_dropped_call() {
    let (replication, lane, _calls) = lane();
    let (sender, reply) = oneshot::channel();
    let previous = Some(at(4));
    let call = AppendCall { vote: vote(), previous, last: at(5), committed: None, is_late: false, reply };
    lane.state.lock().append_call = Some(call);
    drop(sender);
    let change = LogChange { vote: vote(), last: Some(at(5)), ticket: 1, since: Instant::now() };
    replication.heartbeat(change, |synced| !synced.is_empty());
    assert!(lane.append(request(5..=5)).unwrap().unwrap().reply.await.is_err());
}

/// It has not confirmed that it has the entries.
#[tokio::test]
async fn an_unreachable_follower_does_not_count_as_synced() {
    let (replication, lane, calls) = lane();
    // The follower panics at the next call, and its connection ends.
    drop(calls);
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(vote(), 4, &entries(5..=5)));
    while lane.state.lock().append_call.as_ref().unwrap().reply.is_empty() {
        tokio::task::yield_now().await;
    }
    replication.heartbeat(replication.change.lock().unwrap(), |synced| !synced.is_empty());
    assert!(lane.state.lock().commit_reply.is_some());
}

/// openraft may hand out the next entries before it has the reply to the last ones.
#[tokio::test]
async fn entries_are_sent_once_the_follower_has_the_earlier_ones() {
    let (replication, lane, mut calls) = lane();
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(vote(), 4, &entries(5..=5)));
    let joined = lane.append(request(5..=5)).unwrap().unwrap();
    replication.send(queued(vote(), 5, &entries(6..=7)));
    succeeds(joined).await;
    assert_eq!(next(&mut calls).await, [5]);
    assert!(calls.try_recv().is_err());
    lane.note(Some(at(5)), Some(&AppendEntriesResponse::Success));
    assert_eq!(next(&mut calls).await, [6, 7]);
    succeeds(lane.append(request(6..=7)).unwrap().unwrap()).await;
    // Entries that openraft sends itself are not sent again.
    replication.send(queued(vote(), 7, &entries(8..=8)));
    let joined = lane.append(request(8..=8)).unwrap().unwrap();
    lane.note(Some(at(7)), Some(&AppendEntriesResponse::Success));
    succeeds(joined).await;
    assert_eq!(next(&mut calls).await, [8]);
    assert!(calls.try_recv().is_err());
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_sends_no_heartbeats() {
    let (replication, lane, mut calls) = lane();
    let again = || {
        let joined = lane.append(request(5..=6)).unwrap().unwrap();
        let commit_reply = joined.commit_reply.is_some();
        lane.keep(vote(), Some(at(4)), joined);
        commit_reply
    };
    assert_eq!([again(), again()], [false, true]);
    replication.disk_hangs.store(true, Ordering::Relaxed);
    assert!(!again());
    assert_eq!(next(&mut calls).await, [5, 6]);
    assert_eq!(next(&mut calls).await, [0_u64; 0]);
}

/// openraft sends the commit index with the entries. If these are already under way, it goes alone.
#[tokio::test]
async fn the_commit_index_is_sent_while_the_entries_are_under_way() {
    let (replication, lane, mut calls) = lane();
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(vote(), 4, &entries(5..=5)));
    let request = AppendEntriesRequest { leader_commit: Some(at(5)), ..request(5..=5) };
    succeeds(lane.append(request).unwrap().unwrap()).await;
    assert_eq!(next(&mut calls).await, [5]);
    assert_eq!(next(&mut calls).await, [0_u64; 0], "a call with the commit index alone");
}

/// The follower, whose disk may be slow, gets heartbeats meanwhile.
#[tokio::test]
async fn a_retry_of_openraft_joins_the_call_under_way() {
    let (_early, lane, mut calls) = lane();
    let joined = lane.append(request(5..=6)).unwrap().unwrap();
    lane.keep(vote(), Some(at(4)), joined);
    let joined = lane.append(request(5..=6)).unwrap().unwrap();
    lane.keep(vote(), Some(at(4)), joined);
    succeeds(lane.append(request(5..=6)).unwrap().unwrap()).await;
    assert_eq!(next(&mut calls).await, [5, 6]);
    assert_eq!(next(&mut calls).await, [0_u64; 0], "with each retry");
    assert_eq!(lane.state.lock().committed, None);
}

#[tokio::test]
async fn a_follower_without_the_earlier_entries_gets_none_early() {
    let (replication, lane, mut calls) = lane();
    replication.send(queued(vote(), 4, &entries(5..=5)));
    lane.note(Some(at(3)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(vote(), 4, &entries(5..=5)));
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Conflict));
    replication.send(queued(vote(), 4, &entries(5..=5)));
    assert!(lane.state.lock().append_call.is_none());
    succeeds(lane.append(request(5..=5)).unwrap().unwrap()).await;
    assert_eq!(next(&mut calls).await, [5]);
    // Under another vote, the call under way is no answer.
    lane.note(Some(at(5)), Some(&AppendEntriesResponse::Success));
    replication.send(queued(Vote::new_committed(2, 1), 5, &entries(6..=6)));
    assert_eq!(next(&mut calls).await, [6]);
    succeeds(lane.append(request(6..=6)).unwrap().unwrap()).await;
    assert_eq!(next(&mut calls).await, [6]);
    assert!(calls.try_recv().is_err());
}

/// If no member waits for an answer, the commit index waits for the next entries.
#[tokio::test]
async fn the_commit_index_can_wait_unless_another_member_waits() {
    let (replication, lane, _calls) = lane();
    let news =
        |committed| AppendEntriesRequest { leader_commit: Some(at(committed)), entries: Vec::new(), ..request(5..=5) };
    assert!(!lane.can_wait(&news(1)), "the follower's last entry is unknown");
    lane.note(Some(at(4)), Some(&AppendEntriesResponse::Success));
    assert!(lane.can_wait(&news(2)));
    assert!(!lane.can_wait(&news(2)), "a heartbeat");
    let asked = replication.open_call();
    assert!(!lane.can_wait(&news(3)));
    let begun = Instant::now();
    drop(asked);
    assert!(!lane.can_wait(&news(4)) || begun.elapsed() >= READ_AFTER_WRITE_MAX, "the member may read what it wrote");
    // The next entries bring it too.
    assert_eq!(lane.state.lock().committed, Some(at(4)));
    let mut committed = 4;
    let mut is_news = || {
        committed += 1;
        news(committed)
    };
    while !lane.can_wait(&is_news()) {
        assert!(begun.elapsed() < Duration::from_secs(10), "it never waits again");
        tokio::task::yield_now().await;
    }
}
