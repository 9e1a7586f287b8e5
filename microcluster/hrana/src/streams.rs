//! The streams that a member holds between requests, and the batons that it has already accepted.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use microcluster::axum::http::StatusCode;
use microcluster::{FairShare, Revocation, Share, State};
use microcluster_db::internal::SessionPool;
use microcluster_db::internal::support::expiring_map::ExpiringMap;
use parking_lot::Mutex;

use crate::Hrana;
use crate::baton::{Baton, Nonce, Owner};
use crate::error::{Code, Error};
use crate::stream::Stream;

/// A member remembers a used baton for one to two generations. A generation lasts this long, or until it has
/// this many batons.
const GENERATION: Duration = Duration::from_secs(30);
const GENERATION_BATONS_MAX: usize = 50_000;
/// The minimum time for which a member remembers the pragmas of a user without requests, who may be removed.
const POOL_RETENTION: Duration = Duration::from_hours(1);
const ADVICE: &str = "A driver forgets a pragma outside a transaction, so run the pragma after BEGIN";

pub(crate) struct Streams {
    pub settings: Hrana,
    slots: FairShare,
    held: ExpiringMap<Nonce, OpenStream>,
    used: Mutex<UsedBatons>,
    /// Go's driver closes a stream in a later request, when its pragma has already succeeded. With each pool's last use.
    pools: Mutex<HashMap<Owner, (Arc<SessionPool>, Instant)>>,
}

/// A stream with what admitted it. Dropping it rolls its transaction back.
pub(crate) struct OpenStream {
    pub stream: Stream,
    pub owner: Owner,
    /// That of the request whose permissions the stream has.
    pub revocation: Revocation,
    /// `None` for a stream that closes within its request.
    pub _slot: Option<Share>,
}

struct UsedBatons {
    current: HashSet<Nonce>,
    previous: HashSet<Nonce>,
    started_at: Instant,
}

impl Streams {
    pub fn new(settings: Hrana) -> Streams {
        let used = UsedBatons { current: HashSet::new(), previous: HashSet::new(), started_at: Instant::now() };
        let slots = FairShare::new(settings.streams_max);
        Streams { slots, held: ExpiringMap::default(), used: used.into(), pools: Mutex::default(), settings }
    }

    /// The pool of all streams that `owner` opens on this member.
    pub fn pool(&self, owner: &Owner, now: Instant) -> Arc<SessionPool> {
        let mut pools = self.pools.lock();
        if let Some((pool, used_at)) = pools.get_mut(owner) {
            *used_at = now;
            return Arc::clone(pool);
        }
        if pools.len() >= self.settings.streams_max {
            pools.retain(|_, (pool, used_at)| {
                let is_recent = now.saturating_duration_since(*used_at) < POOL_RETENTION;
                Arc::strong_count(pool) > 1 || is_recent && !pool.is_unchanged()
            });
        }
        let pool = Arc::new(SessionPool::remote(ADVICE));
        pools.insert(owner.clone(), (Arc::clone(&pool), now));
        pool
    }

    pub fn slot(&self, owner: &Owner) -> Result<Share, microcluster::Error> {
        self.slots.try_take(owner).ok_or_else(|| {
            let message = "this member has too many open streams; finish open transactions, or use another member";
            microcluster::Error::new(StatusCode::TOO_MANY_REQUESTS, message).retry_after(1)
        })
    }

    /// Keeps the stream until its next request, its timeout, its revocation or the daemon's shutdown.
    pub fn hold(&self, nonce: Nonce, open: OpenStream, state: &State) {
        let (timeout, revocation, stopping) =
            (self.settings.stream_timeout, open.revocation.clone(), state.cancellation());
        tokio::spawn(self.held.hold(nonce, open, async move {
            tokio::select! {
                () = tokio::time::sleep(timeout) => {}
                () = revocation.revoked() => {}
                () = stopping.cancelled() => {}
            }
        }));
    }

    /// Removes a held stream, so that its baton works only once. `None` if this member does not have it.
    pub fn take(&self, nonce: &Nonce, owner: &Owner) -> Result<Option<OpenStream>, Error> {
        if self.held.has(nonce, |open| open.owner != *owner) {
            return Err(Baton::invalid());
        }
        self.held.take(nonce).map(|open| self.accept(*nonce).map(|()| open)).transpose()
    }

    /// Accepts a baton, unless this member has recently accepted it.
    pub fn accept(&self, nonce: Nonce) -> Result<(), Error> {
        let is_new = self.used.lock().insert(nonce, Instant::now());
        let message = "the baton was already used; send the baton of the last response, or open a new stream";
        is_new.then_some(()).ok_or_else(|| Error::new(Code::StreamExpired, message))
    }
}

impl UsedBatons {
    /// Returns whether the nonce is new.
    fn insert(&mut self, nonce: Nonce, now: Instant) -> bool {
        let age = now.saturating_duration_since(self.started_at);
        if age >= GENERATION || self.current.len() >= GENERATION_BATONS_MAX {
            let last = std::mem::take(&mut self.current);
            self.previous = if age < 2 * GENERATION { last } else { HashSet::new() };
            self.started_at = now;
        }
        !self.previous.contains(&nonce) && self.current.insert(nonce)
    }
}

#[cfg(test)]
mod tests {
    use microcluster::Caller;
    use microcluster::testing::Cluster;
    use microcluster_db::internal::PooledSession;

    use super::*;

    #[tokio::test]
    async fn the_pragma_of_an_absent_user_is_kept_for_an_hour() {
        let cluster = Cluster::start(1, |builder| builder).await;
        let (streams, start) = (Streams::new(Hrana::new().streams_max(1)), Instant::now());
        let owner = |name: &str| Owner::of(&Caller::Member(name.parse().unwrap()));
        let session = cluster.member(0).state().database().unwrap().session();
        let mut session = PooledSession::new(session, Some(streams.pool(&owner("gone"), start)));
        session.execute("PRAGMA legacy_alter_table = ON", Vec::new()).await.unwrap();
        drop(session);

        streams.pool(&owner("early"), start + POOL_RETENTION / 2);
        assert!(streams.pools.lock().contains_key(&owner("gone")));
        streams.pool(&owner("late"), start + POOL_RETENTION);
        assert_eq!(streams.pools.lock().keys().collect::<Vec<_>>(), [&owner("late")]);
    }

    #[test]
    fn used_batons_are_remembered_for_a_generation_in_bounded_memory() {
        let start = Instant::now();
        let mut used = UsedBatons { current: HashSet::new(), previous: HashSet::new(), started_at: start };
        assert!(used.insert([0xff; 16], start + GENERATION / 2));
        assert!(!used.insert([0xff; 16], start + GENERATION));
        assert!(used.insert([0xff; 16], start + 2 * GENERATION));
        for number in 0..2 * GENERATION_BATONS_MAX as u128 {
            assert!(used.insert(number.to_be_bytes(), start + 2 * GENERATION));
        }
        assert_eq!((used.previous.len(), used.current.len()), (GENERATION_BATONS_MAX, 1));
    }
}
