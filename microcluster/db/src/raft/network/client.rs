//! The RPC client for other members. Large calls use a separate connection, so that on a slow network they do not delay
//! heartbeats, votes or other calls.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::WriteHalf;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::call_error::{AtAddress, CallError};
use super::connection::{self, Connection, Frames, Pending, ROUND_TRIPS};
use super::link::Link;
use super::message::{Call, Reply};
use super::peer_timeout::{PeerTimeout, ResponseTimeout};
use super::recovery_generation::RecoveryGeneration;
use super::{PeerConnector, PeerStream};
use crate::entry::NodeId;

/// How long a peer that sends other messages may take to respond to a call.
const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// How often [`Peers::gone`] pings a peer.
const PING_INTERVAL: Duration = Duration::from_millis(100);
/// How many calls may wait for one connection.
const CALLS_MAX: usize = 1_024;
/// How long the connections to a node that is no member stay without a call. Joiners get calls too.
const UNUSED_MAX: Duration = Duration::from_mins(1);
/// The same for a former member, to which only the last calls of its removal go.
const FORMER_UNUSED_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(RESPONSE_MAX.as_millis() < FORMER_UNUSED_MAX.as_millis());
/// Calls of more bytes are large.
const PROMPT_BYTES_MAX: usize = 256 << 10;

/// The connections to all other members.
pub(crate) struct Peers {
    connector: Arc<dyn PeerConnector>,
    generation: Arc<RecoveryGeneration>,
    peers: Mutex<HashMap<NodeId, Peer>>,
    links: Mutex<HashMap<NodeId, Arc<Link>>>,
    /// Runs the connections, whichever task makes the first call.
    runtime: Handle,
}

struct Peer {
    address: String,
    silence: Arc<PeerTimeout>,
    prompt: Calls,
    bulk: Calls,
    /// Since when it has been no member, and has had no call.
    unused_since: Option<Instant>,
    has_been_member: bool,
}

/// The queue of one connection.
struct Calls {
    queue: mpsc::Sender<Pending>,
    /// Closes the connection when the peer's entry is dropped.
    _task: AbortOnDropHandle<()>,
}

/// The connection that a call takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// The connection for small calls.
    Prompt,
    /// The connection for large calls. It opens with the first of them, and closes after a while without any.
    Bulk,
}

impl Route {
    /// The connection for a call of `bytes`.
    pub fn of(bytes: usize) -> Route {
        if bytes > PROMPT_BYTES_MAX { Route::Bulk } else { Route::Prompt }
    }
}

/// Receives the reply to a call.
pub(crate) type ReplyReceiver = oneshot::Receiver<Result<Reply, CallError>>;

/// A slot for one more call to a peer.
pub(crate) struct CallSlot {
    permit: mpsc::OwnedPermit<Pending>,
    silence: Arc<PeerTimeout>,
    address: String,
}

impl Peers {
    pub fn new(connector: Arc<dyn PeerConnector>, generation: Arc<RecoveryGeneration>) -> Peers {
        Peers { connector, generation, peers: Mutex::default(), links: Mutex::default(), runtime: Handle::current() }
    }

    /// What is known from the responses of node `id`.
    pub fn link(&self, id: NodeId) -> Arc<Link> {
        Arc::clone(self.links.lock().entry(id).or_default())
    }

    /// Extends the LAN timeout of a call to node `id` by its distance. A node that has never responded is assumed to be
    /// as far away as the most distant one.
    pub fn extend(&self, id: NodeId, timeout: Duration) -> Duration {
        let most_distant = || self.links.lock().values().filter_map(|link| link.round_trip()).max();
        timeout + self.link(id).round_trip().or_else(most_distant).unwrap_or_default() * ROUND_TRIPS
    }

    /// Sends `call` to node `id` at `address` and waits for its reply. Bound it with a timeout.
    pub async fn call(&self, id: NodeId, address: &str, call: Call) -> Result<Reply, CallError> {
        let receiver = self.start(id, address, call)?;
        receiver
            .await
            .unwrap_or_else(|_| Err(CallError::Broken { address: address.to_owned(), reason: "closed".into() }))
    }

    /// Sends `call` and waits for its reply until the peer counts as unresponsive.
    pub async fn ask(
        &self,
        id: NodeId,
        address: &str,
        call: Call,
        timeout: ResponseTimeout,
    ) -> Result<Reply, CallError> {
        let begun = Instant::now();
        let mut receiver = self.start(id, address, call)?;
        let (_, silence) = self.peer(id, address, Route::Prompt);
        // Moves while the peer sends other messages.
        let deadline =
            |now| silence.deadline(timeout, begun, now).min(begun + RESPONSE_MAX) + self.extend(id, Duration::ZERO);
        loop {
            match tokio::time::timeout_at(deadline(Instant::now()), &mut receiver).await {
                Ok(Ok(reply)) => return reply,
                Ok(Err(_)) => return Err(CallError::Broken { address: address.to_owned(), reason: "closed".into() }),
                Err(_) => {}
            }
            let now = Instant::now();
            if deadline(now) <= now {
                silence.note_timeout(now);
                return Err(CallError::Unresponsive { address: address.to_owned() });
            }
        }
    }

    /// Pings the peer, and returns when it no longer responds.
    pub async fn gone(&self, id: NodeId, address: &str, timeout: ResponseTimeout) {
        loop {
            match self.ask(id, address, Call::Ping, timeout).await {
                Err(CallError::Unresponsive { .. }) => return,
                // The member is alive, and only refuses connections for Raft.
                Err(CallError::Unreachable { found: AtAddress::OtherRecovery, .. }) => {
                    tokio::time::sleep(PING_INTERVAL).await
                }
                // The member may be about to start.
                Err(_) if self.is_unresponsive(id, address, timeout.silence) => return,
                _ => tokio::time::sleep(PING_INTERVAL).await,
            }
        }
    }

    /// Whether the peer has had an unanswered call for `limit`, extended by its distance.
    pub fn is_unresponsive(&self, id: NodeId, address: &str, limit: Duration) -> bool {
        self.peer(id, address, Route::Prompt).1.is_unresponsive(self.extend(id, limit), Instant::now())
    }

    /// How long each peer that has ever responded has had an unanswered call.
    pub fn silences(&self) -> BTreeMap<NodeId, Duration> {
        let now = Instant::now();
        self.peers.lock().iter().filter_map(|(id, peer)| Some((*id, peer.silence.duration(now)?))).collect()
    }

    /// Waits for a slot for a call by `route` to node `id` at `address`. Bound it with a timeout.
    pub async fn slot(&self, id: NodeId, address: &str, route: Route) -> Result<CallSlot, CallError> {
        let (calls, silence) = self.peer(id, address, route);
        let address = address.to_owned();
        match calls.reserve_owned().await {
            Ok(permit) => Ok(CallSlot { permit, silence, address }),
            // The member has a new address, or its connections are closed.
            Err(_) => Err(CallError::Broken { address, reason: "closed".into() }),
        }
    }

    /// Sends `call` without waiting for the reply.
    pub fn start(&self, id: NodeId, address: &str, call: Call) -> Result<ReplyReceiver, CallError> {
        let (calls, silence) = self.peer(id, address, Route::of(call.size()));
        let (reply, receiver) = oneshot::channel();
        silence.note_call(Instant::now());
        calls.try_send(Pending { call, reply }).map_err(|_| CallError::Full { address: address.to_owned() })?;
        Ok(receiver)
    }

    /// Opens a connection of its own to node `id`, for a snapshot.
    pub async fn dedicated(&self, id: NodeId, address: &str) -> io::Result<(Frames, WriteHalf<PeerStream>)> {
        connection::dedicated(&*self.connector, &self.generation, id, address).await
    }

    /// Notes a member, which may be removed again before the next [`Peers::forget_former_members`].
    pub fn note_member(&self, id: NodeId, address: &str) {
        self.peers.lock().entry(id).or_insert_with(|| self.new_peer(id, address)).has_been_member = true;
    }

    /// Drops the connections and observations of nodes that are no members, once nothing calls them any more.
    pub fn forget_former_members(&self, is_member: impl Fn(NodeId) -> bool) {
        let now = Instant::now();
        let mut peers = self.peers.lock();
        peers.retain(|id, peer| {
            peer.has_been_member |= is_member(*id);
            let unused_max = if peer.has_been_member { FORMER_UNUSED_MAX } else { UNUSED_MAX };
            is_member(*id) || now - *peer.unused_since.get_or_insert(now) < unused_max
        });
        self.links.lock().retain(|id, _| is_member(*id) || peers.contains_key(id));
    }

    /// Closes all connections.
    pub fn close(&self) {
        self.peers.lock().clear();
    }

    fn peer(&self, id: NodeId, address: &str, route: Route) -> (mpsc::Sender<Pending>, Arc<PeerTimeout>) {
        let mut peers = self.peers.lock();
        let is_current = |peer: &Peer| peer.address == address && !peer.calls(route).is_closed();
        let peer = match peers.entry(id) {
            Entry::Occupied(known) if is_current(known.get()) => known.into_mut(),
            entry => entry.insert_entry(self.new_peer(id, address)).into_mut(),
        };
        peer.unused_since = None;
        (peer.calls(route).clone(), Arc::clone(&peer.silence))
    }

    fn new_peer(&self, id: NodeId, address: &str) -> Peer {
        let silence = Arc::new(PeerTimeout::default());
        let calls = |prompt: Option<&Calls>| {
            let (queue, receiver) = mpsc::channel(CALLS_MAX);
            let (connector, generation, silence) =
                (Arc::clone(&self.connector), Arc::clone(&self.generation), Arc::clone(&silence));
            let (is_bulk, prompt) = (prompt.is_some(), prompt.map_or(&queue, |prompt| &prompt.queue).downgrade());
            let connection = Connection {
                connector,
                generation,
                id,
                address: address.to_owned(),
                silence,
                link: self.link(id),
                prompt,
                is_bulk,
            };
            Calls { queue, _task: AbortOnDropHandle::new(self.runtime.spawn(connection.run(receiver))) }
        };
        let prompt = calls(None);
        let bulk = calls(Some(&prompt));
        Peer { address: address.to_owned(), silence, prompt, bulk, unused_since: None, has_been_member: false }
    }
}

impl Peer {
    fn calls(&self, route: Route) -> &mpsc::Sender<Pending> {
        match route {
            Route::Prompt => &self.prompt.queue,
            Route::Bulk => &self.bulk.queue,
        }
    }
}

impl CallSlot {
    /// Sends `call` and waits for its reply. Bound it with a timeout.
    pub async fn call(self, call: Call) -> Result<Reply, CallError> {
        let (reply, receiver) = oneshot::channel();
        self.silence.note_call(Instant::now());
        self.permit.send(Pending { call, reply });
        receiver.await.unwrap_or_else(|_| Err(CallError::Broken { address: self.address, reason: "closed".into() }))
    }
}
