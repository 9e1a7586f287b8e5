//! The API server's limits, including the number of concurrent requests.

use std::cell::Cell;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::changes::Kept;
use microcluster::{FairShare, Share};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::wire::api_error::{ApiError, Result};
use crate::wire::fair_queue::ClientId;

/// How often a request that has freed its place tries to get one again, while its user has no share left.
const RETURN_INTERVAL: Duration = Duration::from_millis(20);

/// Concurrency, size and time limits. See [`ApiServer::limits`](crate::ApiServer::limits).
///
/// ```
/// use microcluster_apiserver::{ApiServer, Limits};
///
/// let api = ApiServer::new().listen("127.0.0.1:6443").limits(Limits { writes: 50, ..Limits::default() });
/// # let _ = api;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of concurrent reads, excluding watches. Further requests get a 429. Default: 400.
    pub reads: usize,
    /// The maximum number of concurrent writes. Default: 200.
    pub writes: usize,
    /// The timeout for requests other than watches. The body must arrive within half of it, and within 30 seconds.
    /// Default: 1 minute.
    pub request_time: Duration,
    /// The maximum size of a request body in bytes. Default: 3 MiB.
    pub body_bytes: usize,
    /// The minimum duration of a watch for which the client sets no timeout. The server closes the watch after one to
    /// two times this duration. Default: 30 minutes.
    pub watch_time: Duration,
    /// How much history is retained for resuming watches and lists from an older resource version. Default: 5 minutes,
    /// 100,000 changes and 256 MiB.
    pub history: Kept,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            reads: 400,
            writes: 200,
            request_time: Duration::from_mins(1),
            body_bytes: 3 << 20,
            watch_time: Duration::from_mins(30),
            history: Kept { age: Duration::from_mins(5), changes: 100_000, bytes: 256 << 20 },
        }
    }
}

/// The slots for concurrent requests.
#[derive(Debug)]
pub(crate) struct Slots {
    limits: Limits,
    reads: Pool,
    writes: Pool,
}

#[derive(Clone, Debug)]
struct Pool {
    /// Counts the places. The shares keep one user from taking all of them.
    places: Arc<Semaphore>,
    shares: FairShare,
}

/// The request that a task handles.
struct Holder {
    user: ClientId,
    pool: Pool,
    place: Cell<Option<(OwnedSemaphorePermit, Share)>>,
}

tokio::task_local! {
    static HOLDER: Holder;
}

impl Slots {
    pub fn new(limits: &Limits) -> Slots {
        let most = |count: usize| count.min(Semaphore::MAX_PERMITS);
        let limits = Limits { reads: most(limits.reads), writes: most(limits.writes), ..*limits };
        let pool = |count| Pool { places: Semaphore::new(count).into(), shares: FairShare::new(count) };
        Slots { limits, reads: pool(limits.reads), writes: pool(limits.writes) }
    }

    /// How many requests read, and how many write.
    pub fn taken(&self) -> (usize, usize) {
        let Slots { limits, reads, writes } = self;
        (limits.reads - reads.places.available_permits(), limits.writes - writes.places.available_permits())
    }

    /// Takes a place for as long as the work on a request takes.
    pub async fn hold<T>(&self, method: &Method, user: impl Hash, work: impl Future<Output = T>) -> Result<T> {
        let (pool, what) = if method.is_safe() { (&self.reads, "read") } else { (&self.writes, "write") };
        let full = || ApiError::too_many(format!("too many concurrent {what} requests; try again"));
        let user = ClientId::of(user);
        let place = pool.try_take(user).ok_or_else(full)?;
        Ok(HOLDER.scope(Holder { user, pool: pool.clone(), place: Cell::new(Some(place)) }, work).await)
    }
}

impl Pool {
    fn try_take(&self, user: ClientId) -> Option<(OwnedSemaphorePermit, Share)> {
        let share = self.shares.try_take(user)?;
        Some((self.places.clone().try_acquire_owned().ok()?, share))
    }
}

/// The user of the request that this task handles. Watches share their work, so it counts as the server's.
pub(crate) fn current_user() -> ClientId {
    HOLDER.try_with(|holder| holder.user).unwrap_or_default()
}

/// Frees the place of the request while it waits for another program, so that a slow webhook blocks no other requests.
/// The request then returns within its user's share.
pub(crate) async fn without_place<T>(wait: impl Future<Output = T>) -> T {
    let had_place = HOLDER.try_with(|holder| holder.place.take().is_some()).unwrap_or(false);
    let result = wait.await;
    let try_return = |holder: &Holder| {
        let place = holder.place.take().or_else(|| holder.pool.try_take(holder.user));
        place.map(|place| holder.place.set(Some(place))).is_some()
    };
    // A watch outside of a request can finish a conversion that another one has started.
    while had_place && !HOLDER.try_with(try_return).unwrap_or(true) {
        Box::pin(tokio::time::sleep(RETURN_INTERVAL)).await;
    }
    result
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn requests_return_from_a_wait_within_their_share() {
        let (places, webhook) = (Slots::new(&Limits { writes: 18, ..Limits::default() }), Semaphore::new(0));
        let work = || without_place(webhook.acquire()).then(|_| std::future::pending::<()>());
        let mut requests: Vec<_> = (0..30).map(|_| Box::pin(places.hold(&Method::POST, "busy", work()))).collect();
        for taken in [0, 16] {
            assert!(requests.iter_mut().all(|request| request.now_or_never().is_none()));
            assert_eq!(places.taken(), (0, taken));
            webhook.close();
        }
    }

    #[test]
    fn a_busy_user_leaves_places_for_others() {
        let places = Slots::new(&Limits { writes: 18, ..Limits::default() });
        let request = || Box::pin(places.hold(&Method::POST, "busy", std::future::pending::<()>()));
        let mut requests: Vec<_> = std::iter::repeat_with(request).take(18).collect();
        requests.retain_mut(|request| request.now_or_never().is_none());
        assert_eq!(places.taken(), (0, 16));
        assert_matches!(places.hold(&Method::POST, "quiet", async {}).now_or_never(), Some(Ok(())));
    }
}
