//! Tests the pipeline against a follower whose responses the test chooses.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::{EntryPayload, RaftNetworkFactory};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::*;
use crate::entry::{Command, Entry, Peer, Vote};
use crate::log::tests::{Disk, log_id, open, tiny};
use crate::raft::network::message::{AppendResponse, Frame, Reply};
use crate::raft::network::{NetworkFactory, PeerConnector, PeerStream, Peers, testing};
use crate::tests::virtual_time;

/// The response to the call that continues the log after this index; `None` while the disk is busy.
type Respond = fn(u64) -> Option<AppendResponse>;
/// For each call, the index after which it continues the log.
type Calls = Arc<Mutex<Vec<u64>>>;

struct Follower(Calls, Respond);

impl PeerConnector for Follower {
    fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let (calls, respond) = (Arc::clone(&self.0), self.1);
        let stream = testing::member(move |frame| {
            let frame = Frame::parse(frame.clone()).unwrap();
            let Call::Append(request) = frame.call().unwrap() else {
                return Some(Reply::Done);
            };
            let previous = request.prev_log_id.unwrap().index;
            calls.lock().push(previous);
            respond(previous).map(Reply::Append)
        });
        Box::pin(async move { Ok(stream) })
    }
}

async fn follower(respond: Respond) -> (NetworkFactory, Network, Calls) {
    let calls = Calls::default();
    let mut factory = NetworkFactory {
        peers: Arc::new(Peers::new(Arc::new(Follower(Arc::clone(&calls), respond)), Arc::default())),
        open_calls: Arc::default(),
        log: open(&Disk::default(), tiny()).unwrap(),
        dir: Default::default(),
        transfers: Default::default(),
        joiner_waits: Arc::default(),
        timings: Default::default(),
        visible: Arc::default(),
        metrics: Arc::default(),
    };
    let network = factory.new_client(2, &Peer::default()).await;
    (factory, network, calls)
}

/// Consecutive requests after entry 0, each with one entry of this size, or with only the commit index.
fn requests(sizes: &[Option<usize>]) -> impl Stream<Item = AppendRequest> + use<> {
    let mut last = 0;
    let request = |bytes: &Option<usize>| {
        let previous = Some(log_id(1, last));
        last += u64::from(bytes.is_some());
        let payload = bytes.map(|bytes| EntryPayload::Normal(Command(vec![0; bytes].into())));
        let entries = Vec::from_iter(payload.map(|payload| Entry { log_id: log_id(1, last), payload }));
        AppendRequest { vote: Vote::new_committed(1, 7), prev_log_id: previous, entries, leader_commit: previous }
    };
    stream::iter(Vec::from_iter(sizes.iter().map(request)))
}

async fn responses(network: &Network, sizes: &[Option<usize>]) -> Vec<String> {
    let describe = |response: Response| match response {
        Ok(Ok(stored)) => stored.unwrap().index.to_string(),
        Ok(Err(AppendError::Conflict { log_id, .. })) => format!("conflict at {}", log_id.index),
        Ok(Err(AppendError::HigherVote(_))) => "higher vote".to_owned(),
        Err(_) => "error".to_owned(),
    };
    pipeline(network, requests(sizes)).map(describe).collect().await
}

#[test]
fn calls_do_not_wait_for_responses_up_to_a_count_and_a_size() {
    virtual_time::run(async || {
        let (small, medium, large) = (Some(10), Some(100 << 10), Some(1 << 20));
        for (sizes, sent) in
            [(&[small; 40][..], CALLS_MAX), (&[medium; 4], 2), (&[small, large], 1), (&[large, None], 1)]
        {
            let (_, network, calls) = follower(|_| None).await;
            timeout(Duration::from_secs(1), responses(&network, sizes)).await.unwrap_err();
            assert_eq!(calls.lock().len(), sent, "{sizes:?}");
        }
    });
}

#[test]
fn the_stream_ends_with_the_first_request_that_is_not_fully_accepted() {
    use AppendResponse::*;
    virtual_time::run(async || {
        let cases: [(Respond, &[&str]); 6] = [
            (|_| Some(Success), &["1", "2", "3"]),
            (|after| Some(if after == 1 { PartialSuccess(Some(log_id(1, 1))) } else { Success }), &["1", "1"]),
            (|_| Some(PartialSuccess(Some(log_id(1, 9)))), &["error"]),
            (|_| Some(HigherVote(Vote::new(2, 3))), &["higher vote"]),
            (|_| Some(Conflict), &["conflict at 0"]),
            // The second call has overtaken the first.
            (|after| Some(if after == 1 { Conflict } else { Success }), &["1", "error"]),
        ];
        for (respond, expected) in cases {
            let (_, network, _) = follower(respond).await;
            assert_eq!(responses(&network, &[Some(1); 3]).await, expected);
        }
    });
}

/// Otherwise the leader could not compact its log.
#[test]
fn a_follower_whose_disk_hangs_fails() {
    virtual_time::run(async || {
        let ((_, network, _), started) = (follower(|_| None).await, Instant::now());
        assert_eq!(responses(&network, &[Some(1)]).await, ["error"]);
        assert!((SYNC_MAX..SYNC_MAX * 2).contains(&started.elapsed()));
    });
}

#[test]
fn the_next_entries_replace_a_commit_index_unless_another_member_waits() {
    virtual_time::run(async || {
        let (factory, network, calls) = follower(|_| Some(AppendResponse::Success)).await;
        let sent = async || {
            assert_eq!(responses(&network, &[Some(1), None, Some(1), None]).await.last().unwrap(), "2");
            std::mem::take(&mut *calls.lock())
        };
        assert_eq!(sent().await, [0, 1, 2], "the last commit index travels alone");
        assert_eq!(factory.visible.load(Ordering::Acquire), 2);
        let open_call = factory.open_calls.begin();
        assert_eq!(sent().await, [0, 1, 1, 2]);
        drop(open_call);
        assert_eq!(sent().await, [0, 1, 1, 2], "the member may read what it wrote");
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(sent().await, [0, 1, 2]);
    });
}
