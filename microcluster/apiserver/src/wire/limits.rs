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
            request_time: Duration::from_secs(60),
            body_bytes: 3 << 20,
            watch_time: Duration::from_secs(30 * 60),
            history: Kept { age: Duration::from_secs(5 * 60), changes: 100_000, bytes: 256 << 20 },
        }
    }
}

/// The places for requests that are answered at the same time.
#[derive(Debug)]
pub(crate) struct Slots {
    limits: Limits,
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
    /// Keep one user from taking all places.
    read_shares: FairShare,
    write_shares: FairShare,
}

tokio::task_local! {
    /// The place of the request that this task answers.
    static PLACE: Cell<Option<(OwnedSemaphorePermit, Option<Share>)>>;
}

impl Slots {
    pub fn new(limits: &Limits) -> Slots {
        let most = |count: usize| count.min(Semaphore::MAX_PERMITS);
        let limits = Limits { reads: most(limits.reads), writes: most(limits.writes), ..*limits };
        Slots {
            limits,
            reads: Semaphore::new(limits.reads).into(),
            writes: Semaphore::new(limits.writes).into(),
            read_shares: FairShare::new(limits.reads),
            write_shares: FairShare::new(limits.writes),
        }
    }

    /// How many requests read, and how many write.
    pub fn taken(&self) -> (usize, usize) {
        let Slots { limits, reads, writes, .. } = self;
        (limits.reads - reads.available_permits(), limits.writes - writes.available_permits())
    }

    /// Takes a place for as long as the work on a request takes.
    pub async fn hold<T>(&self, method: &Method, user: impl Hash, work: impl Future<Output = T>) -> Result<T> {
        let (places, shares, what) = match method.is_safe() {
            true => (&self.reads, &self.read_shares, "read"),
            false => (&self.writes, &self.write_shares, "write"),
        };
        let full = || ApiError::too_many(format!("too many concurrent {what} requests; try again"));
        let share = shares.try_take(user).ok_or_else(full)?;
        let place = places.clone().try_acquire_owned().map_err(|_| full())?;
        Ok(PLACE.scope(Cell::new(Some((place, Some(share)))), work).await)
    }
}

/// Frees the place of the request while it waits for another program, so that a slow webhook blocks no other requests.
pub(crate) async fn without_place<T>(wait: impl Future<Output = T>) -> T {
    let places = PLACE.try_with(Cell::take).ok().flatten().map(|(place, _)| place.semaphore().clone());
    let result = wait.await;
    if let Some(places) = places {
        let place = places.acquire_owned().await.ok().map(|place| (place, None));
        // A watch outside of a request can finish a conversion that another one has started.
        PLACE.try_with(|slot| slot.set(place)).unwrap_or_default();
    }
    result
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_busy_user_leaves_places_for_others() {
        let places = Slots::new(&Limits { writes: 18, ..Limits::default() });
        let request = || Box::pin(places.hold(&Method::POST, "busy", std::future::pending::<()>()));
        let mut requests: Vec<_> = std::iter::repeat_with(request).take(18).collect();
        requests.retain_mut(|request| request.now_or_never().is_none());
        assert_eq!(places.taken(), (0, 16));
        assert!(matches!(places.hold(&Method::POST, "quiet", async {}).now_or_never(), Some(Ok(()))));
    }
}
