//! The calls that a member makes to its leader: writes, the write lock and the read index. Each write gets an id that
//! it keeps when it is sent again.

mod access_checks;
mod attempts;
mod forward_to_leader;
mod local_write;
mod plain_write;
mod read_index_batch;
mod restore_wait;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::disk_reserve::{NO_SPACE, may_use_reserve};
use super::lock_metrics::LockMetrics;
use super::sequencer::Sequencer;
use crate::entry::{
    Claimant, Error, LockCall, LockGrant, LockReply, Outcome, REQUEST_BYTES_MAX, Request, RequestId, Scope, Shares,
    TransactionGroup, Write,
};
use crate::raft::{Consensus, Peers, ReadIndex, Status};
use crate::state::{DiskSpace, Replica};
use crate::support::own_tasks::OwnTasks;
use forward_to_leader::{Leader, Locking, ReadingIndex};
use local_write::LocalWrites;
use read_index_batch::ReadIndexBatch;

pub use access_checks::AccessCheck;
pub(super) use attempts::{Attempted, Cause};
pub(super) use forward_to_leader::BUSY;

/// How many requests of this member may be in flight. The sessions of the replicated state remember as many.
pub(crate) const IN_FLIGHT_MAX: usize = 4_096;

/// Brings requests to the leader.
pub(crate) struct Forwarder {
    numbers: Arc<RequestNumbers>,
    local_writes: Arc<LocalWrites>,
    sequencer: Sequencer,
    read_index: ReadIndex,
    peers: Arc<Peers>,
    read_index_batch: ReadIndexBatch,
    status: watch::Receiver<Status>,
    shared: Arc<Replica>,
    timeout: Duration,
    tasks: OwnTasks,
    cancelled: CancellationToken,
}

/// The writes of a transaction that has run on this member.
pub(crate) struct Recorded {
    pub scope: Scope,
    pub time_ms: i64,
    pub seed: u64,
    pub write: Write,
}

/// The write lock, and the leader that has granted it.
pub(crate) struct Lock {
    pub grant: LockGrant,
    pub shares: Shares,
    leader: Leader,
}

impl Forwarder {
    /// A forwarder with a new origin.
    pub fn new(
        sequencer: Sequencer,
        peers: Arc<Peers>,
        status: watch::Receiver<Status>,
        shared: Arc<Replica>,
        timeout: Duration,
        tasks: OwnTasks,
        cancelled: CancellationToken,
    ) -> Arc<Forwarder> {
        let (read_index, asking) = (sequencer.consensus.read_index.clone(), sequencer.consensus.read_index.clone());
        let (read_index_batch, task) =
            ReadIndexBatch::new(Arc::clone(&peers), move || asking.follower(), cancelled.clone());
        tasks.spawn_critical("read index batches", task);
        let local_writes = Arc::<LocalWrites>::default();
        let hand_over = Arc::clone(&local_writes).hand_over_slow_writes();
        tasks.spawn_critical("local writes", cancelled.clone().run_until_cancelled_owned(hand_over));
        Arc::new(Forwarder {
            numbers: RequestNumbers::new(),
            local_writes,
            sequencer,
            read_index,
            peers,
            read_index_batch,
            status,
            shared,
            timeout,
            tasks,
            cancelled,
        })
    }

    /// Rejects a write that is too large, or for which this member's disk is too full.
    pub fn check(&self, scope: Scope, write: &Write) -> Result<(), Error> {
        let size = write.size();
        if size > REQUEST_BYTES_MAX {
            return Err(Error::TooLarge { what: "the request", size, limit: REQUEST_BYTES_MAX });
        }
        // The cluster's own writes pass, so that an operator can remove this member.
        if let Some(shortage) = self.shared.shortage.borrow().as_ref().filter(|_| scope == Scope::User) {
            return Err(shortage.rejection());
        }
        if let Some(reason) = self.shared.disk.lost_file().filter(|_| scope == Scope::User) {
            return Err(Error::Damaged { message: reason });
        }
        // Whether the log has space is for the leader to say.
        if !self.shared.space.borrow().accepts_writes() && !may_use_reserve(scope, &write.body, DiskSpace::Reserve) {
            return Err(Error::NoRoom { message: NO_SPACE.to_owned() });
        }
        Ok(())
    }

    /// Waits for the write lock: until `deadline` for a leader with a quorum, and for `queue` in its queue.
    pub async fn lock(&self, waiting: Vec<Claimant>, deadline: Instant, queue: Duration) -> Result<Lock, Error> {
        let call = LockCall::Claim { origin: self.numbers.origin, waiting, queue };
        match self.ask_leader(&mut Locking { call, patience: queue }, deadline).await? {
            (leader, LockReply::Claimed(grant, shares)) => Ok(Lock { grant, shares, leader }),
            _ => Err(forward_to_leader::wrong_reply()),
        }
    }

    /// Tells the leader for whom this member is waiting by now. If that fails, their turn may come later.
    pub async fn amend(&self, waiting: Vec<Claimant>) {
        let leader = Leader::of(&self.status.borrow());
        if let Some(leader) = leader {
            self.tell(&leader, LockCall::Amend { origin: self.numbers.origin, waiting }).await;
        }
    }

    /// Tells the leader how long these claimants have held the lock.
    pub async fn charge(&self, lock: &Lock, usage: Vec<(Claimant, Duration)>) {
        if !usage.is_empty() {
            self.tell(&lock.leader, LockCall::Charge(usage)).await;
        }
    }

    /// Renews the lease, and returns how long another write has been waiting, if there is one. `None` unless the
    /// leader confirms that this member still holds the lock.
    pub async fn renew(&self, lock: &Lock) -> Option<Option<Duration>> {
        match self.tell(&lock.leader, LockCall::Renew { lease: lock.grant.lease }).await? {
            LockReply::Renewed { waited } => Some(waited),
            _ => None,
        }
    }

    /// The error of a write that has timed out waiting for the lock.
    pub fn busy(&self) -> Error {
        match self.consensus().awaits_long_write() {
            true => Error::Busy { detail: "other members are applying a long write" },
            false => BUSY,
        }
    }

    pub(super) fn metrics(&self) -> &LockMetrics {
        &self.sequencer.metrics
    }

    pub fn consensus(&self) -> &Consensus {
        &self.sequencer.consensus
    }

    /// Releases the lock without a write.
    pub async fn release(&self, lock: &Lock) {
        self.tell(&lock.leader, LockCall::Release { lease: lock.grant.lease }).await;
    }

    /// Logs the writes of the transactions that ran under `lock`. Returns the outcome of each, and their log index if
    /// this member has kept the lock. `patience` is how long they took, since the leader needs about as long to apply
    /// them.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the lease had expired.
    pub async fn commit(
        &self,
        lock: &Lock,
        writes: Vec<Recorded>,
        is_isolated: bool,
        patience: Duration,
        keeps_lock: bool,
    ) -> Result<(Vec<Outcome>, Option<u64>), Error> {
        let numbered = writes.into_iter().map(|writes| self.numbers.assign(writes));
        let (_tickets, requests): (Vec<_>, _) = match numbered.collect() {
            Ok(numbered) => numbered,
            Err(error) => {
                self.release(lock).await;
                return Err(error);
            }
        };
        let group = TransactionGroup { lease: lock.grant.lease, requests, is_isolated, resent: false };
        let call = if keeps_lock { LockCall::Flush(group) } else { LockCall::Commit(group) };
        let mut locking = Locking { call, patience };
        let (_, reply) = self.ask_leader(&mut locking, Instant::now() + self.timeout).await?;
        let LockReply::Committed(committed) = reply else { return Err(forward_to_leader::wrong_reply()) };
        self.numbers.note_completed(committed.index);
        Ok((committed.outcomes, matches!(locking.call, LockCall::Flush(_)).then_some(committed.index)))
    }

    /// The highest log index of a request that this member has acknowledged.
    pub fn completed_index(&self) -> u64 {
        self.numbers.completed_index()
    }

    /// The log index that a linearizable read must have seen, confirmed by a quorum after this call began.
    pub async fn read_index(&self) -> Result<u64, Error> {
        loop {
            self.compared().await?;
            let index = self.ask_leader(&mut ReadingIndex, Instant::now() + self.timeout).await?;
            // The response may come from a leader whose log has not been compared yet.
            if self.is_compared() {
                return Ok(index);
            }
        }
    }

    /// Waits until this member has compared its log with its leader's: before that, the same index can mean different
    /// entries. [`Error::NoQuorum`] after the request timeout.
    pub async fn compared(&self) -> Result<(), Error> {
        if self.is_compared() {
            return Ok(());
        }
        let mut status = self.status.clone();
        let compared = async {
            while !self.is_compared() {
                if status.borrow_and_update().is_shut_down() {
                    return Err(Error::ShuttingDown);
                }
                tokio::select! {
                    condemnation = self.read_index.compared() => if let Some(reason) = condemnation {
                        return Err(Error::NoQuorum { detail: format!("this member is being rebuilt: {reason}") });
                    },
                    changed = status.changed() => if changed.is_err() { return Err(Error::ShuttingDown) },
                }
            }
            Ok(())
        };
        let late = |_| Err(Error::NoQuorum { detail: "this member follows no leader".to_owned() });
        tokio::time::timeout(self.timeout, compared).await.unwrap_or_else(late)
    }

    /// How long a call waits for a leader with a quorum.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    pub fn lease_time(&self) -> Duration {
        self.sequencer.lease_time()
    }

    /// Extends a timeout for a LAN by the distance to the leader and its quorum.
    pub fn extend(&self, timeout: Duration) -> Duration {
        self.sequencer.extend(timeout)
    }

    pub fn is_compared(&self) -> bool {
        self.read_index.is_compared() || self.status.borrow().is_leader()
    }

    /// How many request numbers are in use.
    #[cfg(test)]
    pub fn in_flight(&self) -> usize {
        self.numbers.in_flight()
    }
}

struct RequestNumbers {
    pub origin: u64,
    last: AtomicU64,
    in_flight: Mutex<BTreeSet<u64>>,
    /// The highest log index of a request that this member has acknowledged.
    acknowledged_index: AtomicU64,
}

/// The number of a request in flight, until the ticket or any of its clones is dropped.
#[derive(Clone)]
struct Ticket {
    pub numbers: Arc<RequestNumbers>,
    sequence: u64,
}

impl RequestNumbers {
    /// Numbers with a new origin.
    pub fn new() -> Arc<RequestNumbers> {
        let (last, in_flight, acknowledged_index) = Default::default();
        Arc::new(RequestNumbers { origin: rand::random(), last, in_flight, acknowledged_index })
    }

    /// Gives a write the next request ID.
    pub fn assign(self: &Arc<Self>, writes: Recorded) -> Result<(Ticket, Request), Error> {
        let mut in_flight = self.in_flight.lock();
        let sequence = self.last.load(Ordering::Relaxed) + 1;
        let oldest = in_flight.first().copied().unwrap_or(sequence);
        if sequence - oldest >= IN_FLIGHT_MAX as u64 {
            return Err(Error::Busy { detail: "too many writes of this member wait for their answers" });
        }
        self.last.store(sequence, Ordering::Relaxed);
        in_flight.insert(sequence);
        let (Recorded { scope, time_ms, seed, write }, id) = (writes, RequestId { origin: self.origin, sequence });
        let request = Request { id, completed_below: oldest, time_ms, seed, only_in_term: None, scope, write };
        Ok((Ticket { numbers: Arc::clone(self), sequence }, request))
    }

    pub fn note_completed(&self, index: u64) {
        self.acknowledged_index.fetch_max(index, Ordering::AcqRel);
    }

    pub fn completed_index(&self) -> u64 {
        self.acknowledged_index.load(Ordering::Acquire)
    }

    #[cfg(test)]
    pub fn in_flight(&self) -> usize {
        self.in_flight.lock().len()
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.numbers.in_flight.lock().remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io;
    use std::pin::Pin;

    use futures_util::StreamExt;
    use tokio::io::AsyncWriteExt;
    use tokio_util::codec::FramedRead;

    use super::*;
    use crate::entry::{Body, Vote};
    use crate::harness::{Cluster, peer};
    use crate::raft::network::testing;
    use crate::raft::{Call, PeerConnector, PeerStream};
    use crate::tests::virtual_time;
    use crate::timeouts::WriteTimeouts;
    use crate::write::WriteContext;

    /// A leader that accepts a connection and then reads nothing.
    struct Stuck;

    impl PeerConnector for Stuck {
        fn connect(&self, _: String) -> Pin<Box<dyn Future<Output = io::Result<PeerStream>> + Send>> {
            let (ours, mut theirs) = tokio::io::duplex(64);
            tokio::spawn(async move {
                FramedRead::new(&mut theirs, testing::frames()).next().await.unwrap().unwrap();
                theirs.write_all(&testing::welcome()).await.unwrap();
                std::future::pending::<()>().await;
            });
            Box::pin(async move { Ok(Box::new(ours) as PeerStream) })
        }
    }

    #[test]
    fn a_full_queue_to_the_leader_is_an_error_before_anything_is_sent() {
        virtual_time::run(async || {
            let cluster = Cluster::new(1).await;
            let inner = &cluster.db(1).inner;
            let peers = Arc::new(Peers::new(Arc::new(Stuck), Arc::default()));
            let mut status = cluster.db(1).status();
            status.leader = Some(2);
            status.nodes.insert(2, peer(2));
            let (_sender, status) = watch::channel(status);
            let (sequencer, tasks) = (inner.service.sequencer.clone(), inner.own_tasks.clone());
            let (timeout, cancelled) = (Duration::from_millis(300), CancellationToken::new());
            let shared = Arc::clone(&inner.shared);
            let forwarder = Forwarder::new(sequencer, Arc::clone(&peers), status, shared, timeout, tasks, cancelled);
            inner.consensus.leadership.agreed.send_replace(Some(Vote::new_committed(1, 2)));
            // More than fits into the connection.
            let timeouts = WriteTimeouts::default().queue(Duration::ZERO).execution(Duration::ZERO);
            let caller = WriteContext::application(timeouts);
            let write = || forwarder.submit(&caller, Body::Script("SELECT 1 ".repeat(100)).into());
            let error = write().await.unwrap_err();
            assert_matches!(error, Error::OutcomeUnknown { .. }, "it was sent: {error:?}");
            let full = || peers.start(2, &peer(2).address, Call::Ping);
            let waiting: Vec<_> = std::iter::from_fn(|| full().ok()).collect();
            assert!(waiting.len() > 100, "{} calls wait", waiting.len());
            for error in [write().await.map(drop), forwarder.read_index().await.map(drop)].map(Result::unwrap_err) {
                assert_matches!(error, Error::Busy { .. });
            }
        });
    }
}
