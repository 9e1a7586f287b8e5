//! The connection slots of a listener. Members, users and unauthenticated clients have separate pools. When its pool is
//! full, a client gets a reserve slot, in which it can check health and status; other requests get a 429.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::connection_drain::ConnectionActivity;
use super::idle_eviction::{EvictingPool, Lease};
use super::limits::Limits;
use crate::api::warning_limit::WarningLimit;
use crate::api::{Admission, ConnectionSlot, Peer};
use crate::support::fair_share::{ClientKey, FairShare, Share};

/// What the listener knows about a client when it connects.
#[derive(Clone, Copy, Debug)]
pub(super) enum Class {
    Member(ClientKey),
    /// A user, or any client of an additional server.
    Client(ClientKey),
    /// A client of the control socket.
    Local,
    /// An unauthenticated client of the cluster or pre-init address.
    Anonymous,
}

#[derive(Debug)]
pub(super) struct ConnectionSlots {
    limits: Limits,
    members: FairShare,
    /// A member's connection for an application's forwarded requests needs one of these too. The other half of the
    /// members' slots therefore stays free for Raft and the cluster's own calls.
    forwarded: FairShare,
    clients: FairShare,
    local: EvictingPool,
    anonymous: EvictingPool,
    reserve: EvictingPool,
    full_warning: WarningLimit,
    closed_warning: WarningLimit,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Slot {
    slots: Arc<ConnectionSlots>,
    pub class: Class,
    held: Mutex<SlotLease>,
    forwarded: Mutex<Option<Share>>,
    /// Whether the limits of unauthenticated clients no longer apply.
    is_permanent: AtomicBool,
    on_permanent: AtomicWaker,
    pub running: ConnectionActivity,
    /// Cancelled when the connection has to close to make space.
    pub evicted: CancellationToken,
}

#[derive(Debug)]
enum SlotLease {
    Fair { _share: Share },
    Local { _lease: Lease },
    Anonymous { _lease: Lease, requests: Arc<Semaphore> },
    Reserve { _lease: Lease },
}

impl ConnectionSlots {
    pub fn new(limits: Limits) -> Arc<ConnectionSlots> {
        Arc::new(ConnectionSlots {
            limits,
            members: FairShare::new(limits.connections),
            forwarded: FairShare::new(limits.connections.div_ceil(2)),
            clients: FairShare::new(limits.connections),
            local: EvictingPool::new(limits.connections),
            anonymous: EvictingPool::new(limits.unauthenticated_clients),
            reserve: EvictingPool::new(limits.reserve),
            full_warning: WarningLimit::default(),
            closed_warning: WarningLimit::default(),
        })
    }

    /// Takes a slot of the client's class, or a reserve slot.
    pub fn take(self: &Arc<Self>, class: Class, running: ConnectionActivity) -> Option<Arc<Slot>> {
        let evicted = CancellationToken::new();
        let held = self.hold(class, &running, &evicted)?;
        let (is_permanent, held, forwarded) = (held.is_permanent().into(), Mutex::new(held), Mutex::default());
        Some(Arc::new(Slot {
            slots: Arc::clone(self),
            class,
            held,
            forwarded,
            is_permanent,
            on_permanent: AtomicWaker::new(),
            running,
            evicted,
        }))
    }

    fn hold(&self, class: Class, running: &ConnectionActivity, evicted: &CancellationToken) -> Option<SlotLease> {
        let held = match class {
            Class::Member(member) => self.members.take(member).map(|_share| SlotLease::Fair { _share }),
            Class::Client(client) => self.clients.take(client).map(|_share| SlotLease::Fair { _share }),
            Class::Local => self.local.take(running, evicted).map(|_lease| SlotLease::Local { _lease }),
            Class::Anonymous => self.anonymous.take(running, evicted).map(|_lease| SlotLease::Anonymous {
                _lease,
                requests: Arc::new(Semaphore::new(self.limits.unauthenticated_streams)),
            }),
        };
        held.or_else(|| {
            self.warn_of_full_pool();
            self.reserve.take(running, evicted).map(|_lease| SlotLease::Reserve { _lease })
        })
    }

    fn warn_of_full_pool(&self) {
        if self.full_warning.allows() {
            tracing::warn!(
                limit = self.limits.connections,
                "rejecting requests because a client has too many connections; the limit depends on LimitNOFILE"
            );
        }
    }
}

impl SlotLease {
    fn is_permanent(&self) -> bool {
        matches!(self, SlotLease::Fair { .. } | SlotLease::Local { .. })
    }
}

impl Slot {
    /// Returns a connection whose credentials have ended to the limits of unauthenticated clients.
    pub fn make_anonymous(&self) {
        let mut held = self.held.lock();
        if matches!(self.class, Class::Anonymous) && held.is_permanent() {
            self.is_permanent.store(false, Ordering::Relaxed);
            match self.slots.hold(self.class, &self.running, &self.evicted) {
                Some(anonymous) => *held = anonymous,
                None => self.evicted.cancel(),
            }
        }
    }

    fn reject(&self) -> Admission {
        self.slots.warn_of_full_pool();
        self.evicted.cancel();
        Admission::Full
    }

    pub fn is_permanent(&self) -> bool {
        self.is_permanent.load(Ordering::Relaxed)
    }

    pub fn poll_permanent(&self, context: &Context<'_>) -> Poll<()> {
        if !self.is_permanent() {
            self.on_permanent.register(context.waker());
        }
        if self.is_permanent() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Logs the limit that has closed the connection during a request, if any. Anonymous clients cannot flood the log.
    pub fn log_limit(&self, peer: Peer, is_authenticated: bool, error: Option<&str>) {
        const MESSAGE: &str = "closed a connection during a request";
        let Some(reason) = self.running.limit() else { return };
        if is_authenticated
            || matches!(self.class, Class::Member(_) | Class::Local)
            || self.slots.closed_warning.allows()
        {
            tracing::warn!(%peer, reason, error, "{MESSAGE}");
        } else {
            tracing::debug!(%peer, reason, error, "{MESSAGE}");
        }
    }

    /// Completes when a connection that is still unauthenticated has been idle or open for too long.
    pub async fn expired(&self) {
        if !self.is_permanent() {
            let Limits { unauthenticated_age, unauthenticated_head, .. } = self.slots.limits;
            tokio::time::timeout(unauthenticated_age, self.running.idle_for(unauthenticated_head)).await.ok();
        }
        if self.is_permanent() {
            std::future::pending::<()>().await;
        }
    }
}

impl ConnectionSlot for Slot {
    fn admit(&self, user: Option<ClientKey>) -> Admission {
        if self.is_permanent() {
            return Admission::Granted;
        }
        let mut held = self.held.lock();
        match (&*held, user) {
            (SlotLease::Fair { .. } | SlotLease::Local { .. }, _) => return Admission::Granted,
            (SlotLease::Anonymous { requests, .. }, None) => return Admission::Limited(Arc::clone(requests)),
            (SlotLease::Reserve { .. }, None) => {}
            (_, Some(user)) => {
                if let Some(_share) = self.slots.clients.take(user) {
                    *held = SlotLease::Fair { _share };
                    self.is_permanent.store(true, Ordering::Relaxed);
                    self.on_permanent.wake();
                    return Admission::Granted;
                }
            }
        }
        self.reject()
    }

    fn admit_forwarded(&self, client: ClientKey) -> Admission {
        let mut share = self.forwarded.lock();
        *share = share.take().or_else(|| self.slots.forwarded.take(client));
        // A new member may have connected before this one knew it.
        if share.is_some() { self.admit(Some(client)) } else { self.reject() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_user_takes_no_slots_from_members_or_other_users() {
        let slots = ConnectionSlots::new(Limits { connections: 18, ..Limits::default() });
        let connect = |class| slots.take(class, ConnectionActivity::default()).unwrap();
        let sign_in = |name: &str| {
            let slot = connect(Class::Anonymous);
            assert!(matches!(slot.admit(None), Admission::Limited(_)));
            matches!(slot.admit(Some(ClientKey::of(name))), Admission::Granted).then_some(slot)
        };
        let busy: Vec<_> = std::iter::from_fn(|| sign_in("busy")).collect();
        assert_eq!(busy.len(), 16);
        assert!(matches!(connect(Class::Client(ClientKey::of("busy"))).admit(None), Admission::Full));
        assert!(sign_in("quiet").unwrap().is_permanent());
        assert!(connect(Class::Member(ClientKey::of("c2"))).is_permanent());
    }

    #[test]
    fn forwarded_requests_leave_half_of_the_slots_to_their_member() {
        let slots = ConnectionSlots::new(Limits { connections: 18, ..Limits::default() });
        let connect = || slots.take(Class::Member(ClientKey::of("c2")), ConnectionActivity::default()).unwrap();
        let forward = |client| {
            Some(connect()).filter(|it| matches!(it.admit_forwarded(ClientKey::of(client)), Admission::Granted))
        };
        let forwarded: Vec<_> = (0..100).map_while(forward).collect();
        assert_eq!(forwarded.len(), 9);
        assert!(connect().is_permanent());
    }

    #[test]
    fn a_connection_without_valid_tokens_has_the_anonymous_limits_again() {
        let slot =
            ConnectionSlots::new(Limits::default()).take(Class::Anonymous, ConnectionActivity::default()).unwrap();
        for user in ["first", "second"] {
            assert!(matches!(slot.admit(Some(ClientKey::of(user))), Admission::Granted));
            slot.make_anonymous();
            assert!(matches!(slot.admit(None), Admission::Limited(_)) && !slot.evicted.is_cancelled());
        }
    }

    #[test]
    fn a_user_can_sign_in_while_busy_anonymous_clients_hold_their_pool() {
        let slots = ConnectionSlots::new(Limits { unauthenticated_clients: 1, ..Limits::default() });
        let connect = || slots.take(Class::Anonymous, ConnectionActivity::default()).unwrap();
        let first = connect();
        let _request = first.running.begin();
        assert!(matches!(connect().admit(None), Admission::Full));
        assert!(matches!(connect().admit(Some(ClientKey::of("alice"))), Admission::Granted));
    }
}
