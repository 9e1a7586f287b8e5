//! Decides where and when a read runs.
//!
//! A point read takes less time than a switch to another thread, so it runs on the calling thread. A longer read starts
//! again on a blocking thread. Each client has its own queue for those, so a burst delays only the client that sent it.

#[cfg(test)]
mod documented_limits;

use std::collections::HashMap;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::entry::Error;
use crate::state::activity::Listing;
use crate::state::work_unit::{CancelOnDrop, Quotas, Stopped, WorkUnit};
use crate::support::client_key::ClientKey;
use crate::support::own_tasks::OwnTasks;
use crate::support::tasks;

/// How long every read may run on the calling thread.
const INLINE_ALWAYS: Duration = Duration::from_micros(100);
/// How long a read may run there if few others have done so recently.
const INLINE_MAX: Duration = Duration::from_millis(2);
/// After a read longer than [`INLINE_ALWAYS`], the next one has to wait this many times as long. Such reads therefore
/// take at most a quarter of one thread.
const INLINE_PAUSE: u32 = 3;
/// One client can run as many reads as there are CPU cores, and at least this many.
const CLIENT_THREADS_MIN: usize = 4;
/// This many clients can use all their threads concurrently.
const BUSY_CLIENTS: usize = 4;
/// How many results one client can stream concurrently. They mostly wait for it, so this is not per core.
const CLIENT_STREAMS: usize = 32;
const BUSY: Error = Error::Busy { detail: "too many slow reads are waiting on this member" };

/// A place among the threads of one client, and one among those of all.
type ReadPermits = [OwnedSemaphorePermit; 2];

pub(crate) struct ReadScheduler {
    started: Instant,
    /// Microseconds after `started` from which on a read may use [`INLINE_MAX`].
    long_inline_from: AtomicU64,
    client_threads: usize,
    clients: Mutex<HashMap<ClientKey, Weak<Semaphore>>>,
    threads: Arc<Semaphore>,
}

impl Default for ReadScheduler {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        ReadScheduler::new(cores.max(CLIENT_THREADS_MIN))
    }
}

impl ReadScheduler {
    /// The queues of streamed results. They are separate, so that a slow client delays no other reads.
    pub fn of_streams() -> ReadScheduler {
        ReadScheduler::new(CLIENT_STREAMS)
    }

    fn new(client_threads: usize) -> ReadScheduler {
        ReadScheduler {
            started: Instant::now(),
            long_inline_from: AtomicU64::new(0),
            client_threads,
            clients: Mutex::default(),
            threads: Arc::new(Semaphore::new(client_threads * BUSY_CLIENTS)),
        }
    }

    /// Runs `read` on this thread. Returns `None` if it takes too long for that.
    pub fn inline<T>(
        &self,
        quotas: &Arc<Quotas>,
        client: Option<ClientKey>,
        read: impl FnOnce(&WorkUnit) -> Result<T, Error>,
    ) -> Option<Result<T, Error>> {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let now = self.started.elapsed();
        let may_be_long = micros(now) >= self.long_inline_from.load(Ordering::Relaxed);
        let work_unit = WorkUnit::new(if may_be_long { INLINE_MAX } else { INLINE_ALWAYS });
        let work_unit = work_unit.charged_to(quotas, client);
        let result = read(&work_unit);
        let took = work_unit.elapsed();
        if may_be_long && took > INLINE_ALWAYS {
            self.long_inline_from.store(micros(now + took.min(INLINE_MAX) * (1 + INLINE_PAUSE)), Ordering::Relaxed);
        }
        (work_unit.stopped() != Some(Stopped::Deadline)).then_some(result)
    }

    /// Runs `read` on a blocking thread, as the work unit that `start` lists. The read of a client first waits for its
    /// turn, for at most `timeout`. Reads outside of requests, such as the cluster's own, do not wait. Dropping the
    /// future cancels the read.
    pub async fn blocking<T: Send + 'static>(
        &self,
        own_tasks: &OwnTasks,
        client: Option<ClientKey>,
        timeout: Duration,
        start: impl FnOnce() -> Listing + Send + 'static,
        read: impl FnOnce(&WorkUnit) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let runtime = Handle::current();
        let run = move |permits: Option<ReadPermits>| async move {
            let listing = start();
            let _cancel = CancelOnDrop::new(&listing.work_unit);
            let read = move || {
                let (_permits, listing) = (permits, listing);
                read(&listing.work_unit)
            };
            tasks::caught_on(&runtime, read).await.unwrap_or_else(|panic| resume_unwind(panic))
        };
        let Some(client) = client else { return run(None).await };
        let queues = [self.queue_of(client), Arc::clone(&self.threads)];
        if let [Ok(of_client), Ok(of_all)] = queues.clone().map(Semaphore::try_acquire_owned) {
            return run(Some([of_client, of_all])).await;
        }
        // A waiting caller would be given its turn even while it does not poll.
        let queued = own_tasks.run(async move {
            run(tokio::time::timeout(timeout, acquire_permits(queues)).await.map_err(|_| BUSY)?).await
        });
        queued.await.unwrap_or(Err(Error::ShuttingDown))
    }

    /// Waits for the turn of `client`, for a read that starts its own thread.
    pub async fn permits(&self, client: Option<ClientKey>, timeout: Duration) -> Result<Option<ReadPermits>, Error> {
        let Some(client) = client else { return Ok(None) };
        let queues = [self.queue_of(client), Arc::clone(&self.threads)];
        tokio::time::timeout(timeout, acquire_permits(queues)).await.map_err(|_| BUSY)
    }

    fn queue_of(&self, client: ClientKey) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if let Some(queue) = clients.get(&client).and_then(Weak::upgrade) {
            return queue;
        }
        if clients.len() == clients.capacity() {
            clients.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::new(Semaphore::new(self.client_threads));
        clients.insert(client, Arc::downgrade(&queue));
        queue
    }
}

/// A client has only a few reads in the shared queue, so clients take turns there. The semaphores are never closed.
async fn acquire_permits([of_client, of_all]: [Arc<Semaphore>; 2]) -> Option<ReadPermits> {
    Some([of_client.acquire_owned().await.ok()?, of_all.acquire_owned().await.ok()?])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_busy_client_waits_and_a_quiet_one_does_not() {
        let (scheduler, busy) = (ReadScheduler::new(2), ClientKey::of("busy"));
        let running = scheduler.queue_of(busy).try_acquire_many_owned(2).unwrap();
        let tasks = OwnTasks::new(tokio_util::task::TaskTracker::new(), Handle::current(), Default::default());
        let start = || Listing::hidden(WorkUnit::unlimited());
        let read = |client, timeout| scheduler.blocking(&tasks, client, timeout, start, |_| Ok(7));
        assert_matches!(read(Some(busy), Duration::from_millis(1)).await, Err(Error::Busy { .. }));
        let mut parked = [(); 3].map(|()| Box::pin(read(Some(busy), Duration::from_mins(1))));
        assert!(parked.iter_mut().all(|read| read.now_or_never().is_none()));
        for client in [Some(ClientKey::of("quiet")), None] {
            assert_eq!(read(client, Duration::ZERO).await.unwrap(), 7);
        }
        drop(running);
        assert_eq!(read(Some(busy), Duration::from_mins(1)).await.unwrap(), 7, "parked reads keep no turn");
        for read in parked {
            assert_eq!(read.await.unwrap(), 7);
        }
    }

    #[test]
    fn forgets_idle_clients() {
        let scheduler = ReadScheduler::new(2);
        for client in 0..1000 {
            scheduler.queue_of(ClientKey::of(client));
        }
        assert!(scheduler.clients.lock().len() < 10);
    }

    #[test]
    fn a_long_inline_read_shortens_the_next_ones() {
        let scheduler = ReadScheduler::new(2);
        let quotas = Arc::new(Quotas::new(&Default::default(), "".as_ref()));
        let slow = scheduler.inline(&quotas, None, |work_unit| {
            while work_unit.check().is_none() {}
            Ok(())
        });
        assert!(slow.is_none());
        assert!(scheduler.long_inline_from.load(Ordering::Relaxed) >= 8_000);
        scheduler.long_inline_from.store(u64::MAX, Ordering::Relaxed);
        assert_eq!(
            scheduler.inline(&quotas, None, |work_unit| Ok(work_unit.timeout())).unwrap().unwrap(),
            INLINE_ALWAYS
        );
    }
}
