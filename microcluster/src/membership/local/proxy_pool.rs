//! The connections that carry forwarded requests. Clients pace this traffic, so it shares nothing with the cluster's
//! own calls.
//!
//! Requests share a few HTTP/2 connections, so that a burst needs few handshakes and descriptors. They cannot block
//! each other: only streams have windows, and no connection gets more streams than its server accepts.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, WeakShared};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use microcluster_client::internal::{Activity, PING_INTERVAL, PING_TIMEOUT, WINDOW_MAX};
use microcluster_client::{Address, Name};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::client::TlsStream;

use crate::db::{AsInternal, Database, NodeId, ResponseTimeout};
use crate::support::fair_share::FairShare;

/// A stream's window limits both its throughput and the memory of an unread response. So the first connection to a
/// member has a few large windows, and further ones have many small windows.
const FIRST: Shape = Shape { streams: 16, window: 1 << 20 };
const FURTHER: Shape = Shape { streams: 200, window: 64 << 10 };
const STREAMS_MIN: usize = 512;
const HANDSHAKES_MAX: usize = 16;
const RESPONSE_HEAD_BYTES_MAX: u32 = 1 << 20;
const SEND_BUFFER_BYTES: usize = 256 << 10;
/// The delay before the first ping. Most requests get their response sooner, and need no ping.
const FIRST_PING_DELAY: Duration = Duration::from_millis(20);

type Silence = BoxFuture<'static, ()>;

#[derive(Debug, Default)]
pub(crate) struct ProxyPool {
    connections: Mutex<HashMap<Destination, Vec<Arc<SharedConnection>>>>,
    shares: OnceLock<ProxyShares>,
    silences: Mutex<HashMap<(NodeId, Address, Duration), WeakShared<Silence>>>,
}

/// The key of the pool: requests with the same destination may share connections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Destination {
    pub member: Name,
    pub address: Address,
    /// Joins and removals are forwarded too, and must not depend on the application's traffic.
    pub is_core: bool,
}

/// The limits on this member's concurrent forwarded requests.
#[derive(Debug)]
pub(crate) struct ProxyShares {
    /// Core requests for the leader, such as joins.
    pub core_for_leader: FairShare,
    /// Core requests for a target.
    pub core_streams: FairShare,
    pub streams: FairShare,
    /// The connections that carry one request each.
    pub dedicated: FairShare,
    /// The handshakes of those connections.
    pub handshakes: FairShare,
}

/// An HTTP/2 connection. Each of its streams holds a reference.
#[derive(Debug)]
pub(crate) struct SharedConnection {
    /// The member's address, for the URI of each request.
    pub authority: Bytes,
    shape: Shape,
    sender: OnceCell<io::Result<SendRequest<Body>>>,
    is_retired: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shape {
    streams: usize,
    window: u32,
}

impl ProxyPool {
    /// The small windows add up to a quarter of the memory budget. The dedicated connections are half of those that a
    /// listener with the same limits accepts from members.
    pub fn shares(&self, memory_budget: usize) -> &ProxyShares {
        self.shares.get_or_init(|| {
            let files = getrlimit(Resource::Nofile).current.and_then(|files| usize::try_from(files).ok());
            let connections = (files.unwrap_or(usize::MAX) / 8).min(memory_budget / (128 << 10)).min(8192);
            ProxyShares {
                core_for_leader: FairShare::new(STREAMS_MIN),
                core_streams: FairShare::new(STREAMS_MIN),
                streams: FairShare::new((memory_budget / 4 / FURTHER.window as usize).max(STREAMS_MIN)),
                dedicated: FairShare::new(connections),
                handshakes: FairShare::new(HANDSHAKES_MAX),
            }
        })
    }

    /// A connection with a free stream. Its server closes it once it is idle.
    pub fn connection(&self, destination: &Destination) -> Arc<SharedConnection> {
        let mut all = self.connections.lock();
        let connections = all.entry(destination.clone()).or_default();
        connections.retain(|connection| connection.is_usable());
        if connections.first().is_none_or(|first| first.shape != FIRST) {
            connections.insert(0, SharedConnection::new(destination.address, FIRST));
        }
        let free = connections.iter().find(|connection| Arc::strong_count(connection) <= connection.shape.streams);
        free.cloned().unwrap_or_else(|| {
            let added = SharedConnection::new(destination.address, FURTHER);
            connections.push(Arc::clone(&added));
            added
        })
    }

    /// Closes the connections to unused addresses once their running requests have finished.
    pub fn retain(&self, is_used: impl Fn(&Address) -> bool) {
        self.connections.lock().retain(|destination, _| is_used(&destination.address));
        self.silences.lock().retain(|_, silence| silence.upgrade().is_some());
    }

    /// Completes when the member stops responding. All requests that wait for it share one series of pings.
    pub async fn unresponsive(&self, db: &Database, member: &Name, timeout: ResponseTimeout) {
        tokio::time::sleep(FIRST_PING_DELAY).await;
        let peer = db.status().nodes.into_iter().find(|(_, peer)| peer.name == member.as_str());
        match peer.and_then(|(id, peer)| Some((id, peer.address.parse().ok()?))) {
            Some((id, address)) => self.silence(db.clone(), id, address, timeout).await,
            // The member is not in Raft yet, or not any more.
            None => std::future::pending().await,
        }
    }

    fn silence(&self, db: Database, id: NodeId, address: Address, timeout: ResponseTimeout) -> Shared<Silence> {
        let (mut silences, key) = (self.silences.lock(), (id, address, timeout.silence));
        let running = silences.get(&key).and_then(WeakShared::upgrade).filter(|silence| silence.peek().is_none());
        running.unwrap_or_else(|| {
            // The pings run in their own task, because each reply would otherwise wake all waiting requests.
            let pings = async move { db.internal().gone(id, &address.to_string(), timeout).await };
            let silence = async { crate::tasks::run_on(&tokio::runtime::Handle::current(), pings).await };
            let silence = silence.map(drop).boxed().shared();
            silences.extend(silence.downgrade().map(|weak| (key, weak)));
            silence
        })
    }
}

impl SharedConnection {
    fn new(address: Address, shape: Shape) -> Arc<SharedConnection> {
        Arc::new(SharedConnection {
            authority: address.to_string().into(),
            shape,
            sender: OnceCell::new(),
            is_retired: AtomicBool::new(false),
        })
    }

    /// The first request opens the connection with `dial`. The others wait for it, and share its error.
    pub async fn sender<'a>(
        &self,
        dial: impl FnOnce() -> BoxFuture<'a, io::Result<TlsStream<TcpStream>>>,
    ) -> io::Result<SendRequest<Body>> {
        let opened = self.sender.get_or_init(|| Box::pin(async { self.handshake(dial().await?).await })).await;
        opened.as_ref().cloned().map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }

    /// Keeps new requests off a connection that is closing.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    fn is_usable(&self) -> bool {
        !self.is_retired.load(Ordering::Relaxed)
            && self.sender.get().is_none_or(|opened| opened.as_ref().is_ok_and(|sender| !sender.is_closed()))
    }

    async fn handshake(&self, stream: TlsStream<TcpStream>) -> io::Result<SendRequest<Body>> {
        let (activity, mut builder) = (Activity::default(), Builder::new(TokioExecutor::new()));
        builder
            .timer(activity.clone())
            .initial_stream_window_size(self.shape.window)
            .initial_connection_window_size(WINDOW_MAX)
            .max_header_list_size(RESPONSE_HEAD_BYTES_MAX)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            // Clients may cancel any number of requests, which must not close the connection.
            .max_local_error_reset_streams(None)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        let opened = builder.handshake(TokioIo::new(activity.watch(stream))).await;
        let (sender, connection) = opened.map_err(io::Error::other)?;
        // The task exits with the last sender, and its requests report its error.
        tokio::spawn(connection);
        Ok(sender)
    }
}
