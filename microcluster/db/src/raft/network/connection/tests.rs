//! Tests call multiplexing and the lifetime of a connection.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::assert_matches;
use std::future::Future;
use std::pin::Pin;

use tokio::io::{AsyncReadExt, DuplexStream};

use super::super::message::Pong;
use super::super::{Peers, testing};
use super::*;
use crate::entry::{Body, Request, RequestId, Scope, Submission, SubmitError};
use crate::tests::virtual_time;

/// Accepts each connection, and passes on its other end.
struct Far(mpsc::UnboundedSender<DuplexStream>);

impl PeerConnector for Far {
    fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
        let (ours, mut theirs) = tokio::io::duplex(1 << 20);
        let far = self.0.clone();
        tokio::spawn(async move {
            read_write(&mut theirs).await;
            theirs.write_all(&testing::welcome()).await.unwrap();
            far.send(theirs).unwrap();
        });
        Box::pin(async move { Ok(Box::new(ours) as PeerStream) })
    }
}

/// The kinds of the frames of one write.
async fn read_write(stream: &mut DuplexStream) -> Vec<u8> {
    let mut bytes = vec![0; 1 << 16];
    let length = stream.read(&mut bytes).await.unwrap();
    let (mut rest, mut kinds) = (&bytes[..length], Vec::new());
    while let [a, b, c, d, kind, ..] = *rest {
        kinds.push(kind);
        rest = &rest[4 + u32::from_le_bytes([a, b, c, d]) as usize..];
    }
    kinds
}

#[tokio::test]
async fn waiting_calls_share_a_write() {
    let (sender, mut far) = mpsc::unbounded_channel();
    let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
    let _calls = [Call::Ping, Call::Report].map(|call| peers.start(2, "127.0.0.1:2", call).unwrap());
    assert_eq!(read_write(&mut far.recv().await.unwrap()).await, [kind::PING, kind::REPORT]);
}

/// The call is larger than the pipe, and the other end does not read it yet.
#[tokio::test]
async fn a_large_call_does_not_delay_the_others() {
    let (sender, mut ends) = mpsc::unbounded_channel();
    let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
    let start = |call| peers.start(2, "127.0.0.1:2", call).unwrap();
    let mut large = start(submit("x".repeat(4 << 20)));
    let mut bulk = ends.recv().await.unwrap();
    let small = start(Call::Ping);
    let mut prompt = ends.recv().await.unwrap();
    assert_eq!(read_write(&mut prompt).await, [kind::PING]);
    prompt.write_all(&response(1, Reply::Campaigning)).await.unwrap();
    assert_matches!(small.await.unwrap(), Ok(Reply::Campaigning));
    assert!(large.try_recv().is_err(), "it is on its way");
    let frame = FramedRead::new(&mut bulk, message::frames()).next().await.unwrap().unwrap();
    assert_eq!(Frame::parse(frame.freeze()).unwrap().kind, kind::WRITE);
    bulk.write_all(&response(1, Reply::Submit(Err(SubmitError::Busy)))).await.unwrap();
    assert_matches!(large.await.unwrap(), Ok(Reply::Submit(Err(SubmitError::Busy))));
}

#[tokio::test(start_paused = true)]
async fn nothing_stays_of_a_former_member() {
    let (sender, _ends) = mpsc::unbounded_channel();
    let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
    let [member, joiner, removed] = [2, 3, 4];
    let call = |id| drop(peers.start(id, "127.0.0.1:2", Call::Ping).unwrap());
    let links = [member, joiner, removed].map(|id| {
        call(id);
        Arc::downgrade(&peers.link(id))
    });
    for _ in 0..3 {
        call(joiner);
        peers.forget_former_members(|id| id == member);
        tokio::time::sleep(Duration::from_secs(40)).await;
    }
    // The tasks of the connections hold the link too.
    assert_eq!(links.map(|link| link.strong_count() > 0), [true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_is_forgotten_sooner_than_a_joiner() {
    let (sender, _ends) = mpsc::unbounded_channel();
    let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
    let [joiner, removed, brief] = [2, 3, 4];
    let links = [joiner, removed, brief].map(|id| {
        drop(peers.start(id, "127.0.0.1:2", Call::Ping).unwrap());
        Arc::downgrade(&peers.link(id))
    });
    peers.forget_former_members(|id| id == removed);
    peers.note_member(brief, "127.0.0.1:2");
    for _ in 0..7 {
        peers.forget_former_members(|_| false);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(links.map(|link| link.strong_count() > 0), [true, false, false]);
}

fn response(number: u64, reply: Reply) -> Vec<u8> {
    let mut frame = Vec::new();
    message::put_frame(&mut frame, kind::REPLY, number, &reply).unwrap();
    frame
}

/// For example of a leader with a slow disk, or for a large write.
#[test]
fn waits_for_a_slow_response_while_the_peer_responds_to_pings() {
    virtual_time::run(async || {
        let (sender, mut far) = mpsc::unbounded_channel();
        let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
        let reply = peers.start(2, "127.0.0.1:2", submit(String::new())).unwrap();
        let mut far = far.recv().await.unwrap();
        assert_eq!(read_write(&mut far).await, [kind::WRITE]);
        let (mut pings, begun) = (1, Instant::now());
        while begun.elapsed() < IDLE_TIMEOUT + CHECK_INTERVAL {
            let asked = tokio::time::timeout(IDLE_TIMEOUT, read_write(&mut far)).await;
            assert_eq!(asked.unwrap(), [kind::PING]);
            pings += 1;
            far.write_all(&response(pings, Reply::Pong(Pong { node_id: 2, applied_index: 0 }))).await.unwrap();
        }
        far.write_all(&response(1, Reply::Submit(Err(SubmitError::Busy)))).await.unwrap();
        assert_matches!(reply.await.unwrap(), Ok(Reply::Submit(Err(SubmitError::Busy))));
    });
}

fn submit(script: String) -> Call {
    let id = RequestId { origin: 1, sequence: 1 };
    let (scope, body) = (Scope::User, Body::Script(script));
    let request =
        Request { id, completed_below: 0, time_ms: 0, seed: 0, only_in_term: None, scope, write: body.into() };
    Call::Write(
        Submission::new(request),
        crate::entry::Terms {
            claimant: Default::default(),
            preconditions: Vec::new(),
            client: String::new(),
            execution: Duration::ZERO,
            queue: Duration::ZERO,
        },
    )
}

/// The first write of callers that ask again, one after the other, after a leader has responded to them together.
async fn asked_again(callers: u64) -> Vec<u8> {
    let (sender, mut far) = mpsc::unbounded_channel();
    let peers = Peers::new(Arc::new(Far(sender)), Arc::default());
    let start = || peers.start(2, "127.0.0.1:2", submit(String::new())).unwrap();
    let first: Vec<_> = (0..callers).map(|_| start()).collect();
    let mut far = far.recv().await.unwrap();
    read_write(&mut far).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    let mut replies = Vec::new();
    for number in 1..=callers {
        message::put_frame(&mut replies, kind::REPLY, number, &Reply::Submit(Err(SubmitError::Busy))).unwrap();
    }
    far.write_all(&replies).await.unwrap();
    for reply in first {
        reply.await.unwrap().unwrap();
    }
    let asking = async {
        let mut again = Vec::new();
        for _ in 0..callers {
            again.push(start());
            for _ in 0..5 {
                tokio::task::yield_now().await;
            }
        }
        again
    };
    tokio::join!(read_write(&mut far), asking).0
}

#[test]
fn few_callers_that_were_acknowledged_together_are_sent_together() {
    assert_eq!(virtual_time::run(async || asked_again(3).await), [kind::WRITE; 3]);
}
