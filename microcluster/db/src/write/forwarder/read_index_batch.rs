//! Asks the leader for the index of linearizable reads. Reads that arrive during a call share the next one.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::entry::{NodeId, Peer, SubmitError};
use crate::raft::{Call, CallError, Follower, Peers, Reply};

/// How many reads may wait.
const WAITING_MAX: usize = 4_096;

/// The leader's response, or the error.
type Response = Result<Result<u64, SubmitError>, CallError>;

/// A handle on the task that makes the calls.
pub(super) struct ReadIndexBatch(mpsc::Sender<WaitingRead>);

/// A waiting read.
struct WaitingRead {
    leader: NodeId,
    address: String,
    responder: oneshot::Sender<Response>,
}

impl ReadIndexBatch {
    /// The handle, and its task for the database to spawn. `follower` returns this member's id and vote.
    pub fn new(
        peers: Arc<Peers>,
        follower: impl Fn() -> Option<Follower> + Send,
        cancelled: CancellationToken,
    ) -> (ReadIndexBatch, impl Future<Output = ()> + Send) {
        let (read_index_batch, waiting) = mpsc::channel(WAITING_MAX);
        let run = async move {
            tokio::select! {
                () = cancelled.cancelled() => {}
                () = run(&peers, follower, waiting) => {}
            }
        };
        (ReadIndexBatch(read_index_batch), run)
    }

    /// Asks the leader for the log index that a linearizable read must have applied. The call begins after this one.
    pub async fn ask(&self, leader: NodeId, peer: &Peer) -> Response {
        let (responder, receiver) = oneshot::channel();
        let waiting_read = WaitingRead { leader, address: peer.address.clone(), responder };
        self.0.try_send(waiting_read).map_err(|_| CallError::Full { address: peer.address.clone() })?;
        receiver.await.unwrap_or_else(|_| Err(broken(&peer.address, "another leader is asked")))
    }
}

async fn run(peers: &Peers, follower: impl Fn() -> Option<Follower>, mut waiting: mpsc::Receiver<WaitingRead>) {
    let mut next = Vec::new();
    loop {
        if next.is_empty() && waiting.recv_many(&mut next, WAITING_MAX).await == 0 {
            return;
        }
        let Some((leader, address)) = next.last().map(|newest| (newest.leader, newest.address.clone())) else {
            continue;
        };
        // The reads that ask another leader get an error, because their channel is dropped.
        let questions: Vec<_> = next.drain(..).filter(|waiting_read| waiting_read.leader == leader).collect();
        // Read `follower` after all of these reads have begun.
        let mut call = std::pin::pin!(peers.call(leader, &address, Call::ReadIndex(follower())));
        let response = loop {
            tokio::select! {
                reply = &mut call => break match reply {
                    Ok(Reply::ReadIndex(index)) => Ok(index),
                    Ok(_) => Err(broken(&address, "it gave an answer of the wrong kind")),
                    Err(error) => Err(error),
                },
                Some(waiting_read) = waiting.recv() => {
                    let leader_changed = waiting_read.leader != leader;
                    next.push(waiting_read);
                    if leader_changed {
                        // The former leader may never respond.
                        break Err(broken(&address, "another leader is asked"));
                    }
                }
                else => return,
            }
        };
        for waiting_read in questions {
            let _ = waiting_read.responder.send(response.clone());
        }
    }
}

fn broken(address: &str, reason: &str) -> CallError {
    CallError::Broken { address: address.to_owned(), reason: reason.into() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use std::assert_matches;
    use std::io;
    use std::pin::Pin;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;

    use super::*;
    use crate::raft::network::testing;
    use crate::raft::{PeerConnector, PeerStream};

    /// Leaders that respond with the number of earlier calls. The leader at port 1 does not respond.
    #[derive(Default)]
    struct Leaders(Arc<AtomicUsize>);

    impl PeerConnector for Leaders {
        fn connect(&self, address: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let asked = Arc::clone(&self.0);
            let stream = testing::member(move |_| {
                let index = asked.fetch_add(1, Ordering::SeqCst) as u64;
                (!address.ends_with(":1")).then_some(Reply::ReadIndex(Ok(index)))
            });
            Box::pin(async move { Ok(stream) })
        }
    }

    fn read_index_batch() -> (ReadIndexBatch, Arc<AtomicUsize>, impl Future<Output = ()> + Send) {
        let leaders = Leaders::default();
        let asked = Arc::clone(&leaders.0);
        let peers = Arc::new(Peers::new(Arc::new(leaders), Arc::default()));
        let (read_index_batch, task) = ReadIndexBatch::new(peers, || None, CancellationToken::new());
        (read_index_batch, asked, task)
    }

    fn at(port: u64) -> Peer {
        Peer { name: format!("c{port}"), address: format!("127.0.0.1:{port}") }
    }

    #[tokio::test]
    async fn reads_that_arrive_together_share_a_question() {
        let (read_index_batch, asked, task) = read_index_batch();
        tokio::spawn(task);
        let peer = at(2);
        let responses = join_all((0..200).map(|_| read_index_batch.ask(2, &peer))).await;
        assert!(responses.iter().all(|response| matches!(response, Ok(Ok(_)))), "{responses:?}");
        assert!(asked.load(Ordering::SeqCst) <= 2, "200 reads asked {asked:?} times");
        // An earlier response does not count for a later read.
        let next = read_index_batch.ask(2, &peer).await.unwrap().unwrap();
        assert_eq!(next as usize + 1, asked.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn a_leader_that_does_not_respond_does_not_delay_a_call_to_its_successor() {
        let (read_index_batch, asked, task) = read_index_batch();
        tokio::spawn(task);
        let read_index_batch = Arc::new(read_index_batch);
        let first = tokio::spawn({
            let read_index_batch = Arc::clone(&read_index_batch);
            async move { read_index_batch.ask(1, &at(1)).await }
        });
        while asked.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        assert_matches!(read_index_batch.ask(2, &at(2)).await, Ok(Ok(1)));
        assert_matches!(first.await.unwrap(), Err(CallError::Broken { .. }));
    }
}
