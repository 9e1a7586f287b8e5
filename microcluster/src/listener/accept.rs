//! Accept loops and connections: HTTP/1.1 and HTTP/2 over a socket or TLS, with connection limits and timeouts.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use microcluster_client::Fingerprint;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::busy_poll::BusyPoll;
use super::connection_slots::{ConnectionSlots, Handshake, Handshakes};
use super::limits::Limits;
use super::open_connections::OpenConnections;
use super::place::{Place, Stranger};
use super::running::Running;
use super::spare_files::SpareFiles;
use super::stall_timeout::StallTimeout;
use crate::api::{Api, ByteStream, Connection, ConnectionUser, ListenerKind, OwnedStream, Peer, StreamOwner};
use crate::tasks::Tasks;

/// Most bytes of a request's head, and of one read.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How often the daemon sends a ping over an idle HTTP/2 connection.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(20);
/// Pause after a failed accept, usually because the process has no free files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn unix_loop(listener: UnixListener, limits: Limits, api: Api, tasks: Tasks) {
    let slots = ConnectionSlots::new(&limits);
    let busy_poll = BusyPoll::default();
    let (polling, owner) = (busy_poll.clone().run(), tasks.clone());
    tasks.spawn("busy polling", async move {
        tokio::select! {
            () = owner.stopping() => {}
            () = polling => {}
        }
    });
    let (open, mut spare, mut is_failing) = (OpenConnections::default(), SpareFiles::default(), false);
    while !tasks.is_stopping() {
        let accepted = accept_with_spare(&listener, &mut spare);
        let Some(stream) = accept(accepted, &mut is_failing, &tasks).await else {
            continue;
        };
        let free = slots.take(false);
        if free.is_none() {
            open.end_oldest_idle();
        }
        let slot = match free {
            Some(slot) => Some(slot),
            None => free_slot(&slots, &tasks).await,
        };
        let Some(slot) = slot else { return };
        let peer = match stream.peer_cred() {
            Ok(peer) => Peer::Process { user: peer.uid(), process: peer.pid() },
            Err(e) => {
                tracing::debug!(error = %e, "cannot read the peer credentials of a control connection");
                Peer::Unknown
            }
        };
        let (api, owner, running) = (api.clone(), tasks.clone(), Running::polled(busy_poll.clone()));
        let (open, crowded_out) = (open.clone(), open.add(running.clone()));
        tasks.spawn("control connection", async move {
            tracing::debug!(%peer, "control connection opened");
            let connection = Connection {
                listener: ListenerKind::Unix,
                certificate: None,
                peer,
                body_timeout: limits.body,
                stream_owner: StreamOwner::default(),
                user: ConnectionUser::default(),
            };
            let place = Place::new(slot, connection.user.clone(), None).until(crowded_out);
            let limits = ClientLimits::of_known(&limits, place);
            serve(Box::new(stream), connection, limits, running.clone(), api, &owner).await;
            open.remove(&running);
        });
    }
}

pub(super) async fn tls_loop(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    kind: ListenerKind,
    limits: Limits,
    api: Api,
    tasks: Tasks,
) {
    let (slots, handshakes) = (Arc::new(ConnectionSlots::new(&limits)), Handshakes::new(&limits));
    let mut is_failing = false;
    while !tasks.is_stopping() {
        let Some((tcp, address)) = accept(listener.accept(), &mut is_failing, &tasks).await else {
            continue;
        };
        let (acceptor, api, owner, slots) = (acceptor.clone(), api.clone(), tasks.clone(), slots.clone());
        let running = handshakes.begin();
        tasks.spawn("TLS connection", async move {
            let stream = match handshake(acceptor, tcp, &running, &limits, &owner).await {
                Ok(stream) => stream,
                Err(e) => return tracing::debug!(peer = %address, error = %e, "a TLS handshake failed"),
            };
            drop(running);
            let certificate = certificate(&stream);
            // Unknown clients have few slots on the cluster address, so that members can always connect. Additional
            // servers are for all clients.
            let user = certificate.and_then(|certificate| api.user(&certificate));
            let is_stranger = matches!(kind, ListenerKind::Tls | ListenerKind::PreInit)
                && user.is_none()
                && !certificate.is_some_and(|certificate| api.is_member(&certificate));
            let Some(slot) = slots.take(is_stranger) else {
                return tracing::debug!(peer = %address, is_stranger, "rejected a connection: too many are open");
            };
            let connection_user = ConnectionUser::default();
            if let Some(user) = user {
                connection_user.note(&user);
            }
            let stranger = is_stranger.then_some(Stranger { slots, age: limits.stranger_age });
            let place = Place::new(slot, connection_user.clone(), stranger);
            let peer = Peer::Network(address);
            let stream_owner = StreamOwner::default();
            let (body_timeout, user) = (limits.body, connection_user);
            let connection = Connection { listener: kind, certificate, peer, body_timeout, stream_owner, user };
            let client_limits = if is_stranger {
                ClientLimits::of_strangers(&limits, place)
            } else {
                ClientLimits::of_known(&limits, place)
            };
            #[cfg(feature = "test-util")]
            let stream = {
                let listening = stream.get_ref().0.local_addr().ok();
                super::partition::Divisible::new(stream, certificate, listening)
            };
            serve(Box::new(stream), connection, client_limits, Running::default(), api, &owner).await;
        });
    }
}

/// Serves plain HTTP, so no client has a certificate.
pub(super) async fn plain_loop(listener: TcpListener, limits: Limits, api: Api, tasks: Tasks) {
    let (slots, mut is_failing) = (ConnectionSlots::new(&limits), false);
    while let Some(slot) = free_slot(&slots, &tasks).await {
        let Some((tcp, address)) = accept(listener.accept(), &mut is_failing, &tasks).await else {
            continue;
        };
        let (api, owner) = (api.clone(), tasks.clone());
        tasks.spawn("plain connection", async move {
            if let Err(e) = tcp.set_nodelay(true) {
                return tracing::debug!(peer = %address, error = %e, "connection closed immediately");
            }
            let connection = Connection {
                listener: ListenerKind::Additional,
                certificate: None,
                peer: Peer::Network(address),
                body_timeout: limits.body,
                stream_owner: StreamOwner::default(),
                user: ConnectionUser::default(),
            };
            let place = Place::new(slot, connection.user.clone(), None);
            let (client_limits, running) = (ClientLimits::of_known(&limits, place), Running::default());
            serve(Box::new(tcp), connection, client_limits, running, api, &owner).await;
        });
    }
}

/// Waits for a free slot. `None` when the listener is closed.
async fn free_slot(slots: &ConnectionSlots, tasks: &Tasks) -> Option<OwnedSemaphorePermit> {
    tokio::select! {
        biased;
        () = tasks.stopping() => None,
        slot = slots.wait() => slot,
    }
}

/// The next connection. `None` after an error, or when the listener is closed. Logs the first of several errors in a
/// row.
async fn accept<T>(accept: impl Future<Output = io::Result<T>>, is_failing: &mut bool, tasks: &Tasks) -> Option<T> {
    let accepted = tokio::select! {
        biased;
        () = tasks.stopping() => return None,
        accepted = accept => accepted,
    };
    let was_failing = std::mem::replace(is_failing, accepted.is_err());
    match accepted {
        Ok(connection) => Some(connection),
        Err(e) => {
            if !was_failing {
                tracing::warn!(error = %e, "clients cannot connect; after \"too many open files\" raise LimitNOFILE");
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

/// Accepts a connection also when the process may open no more files, as long as there are spare ones.
async fn accept_with_spare(listener: &UnixListener, spare: &mut SpareFiles) -> io::Result<UnixStream> {
    spare.refill();
    let accepted = match listener.accept().await {
        Err(e) if spare.release() => {
            tracing::warn!(error = %e, "the control socket is using its reserved file descriptors; raise LimitNOFILE");
            listener.accept().await
        }
        accepted => accepted,
    };
    Ok(accepted?.0)
}

async fn handshake(
    acceptor: TlsAcceptor,
    tcp: TcpStream,
    running: &Handshake,
    limits: &Limits,
    tasks: &Tasks,
) -> io::Result<TlsStream<TcpStream>> {
    tcp.set_nodelay(true)?;
    tokio::select! {
        () = tasks.stopping() => Err(io::ErrorKind::ConnectionAborted.into()),
        () = running.crowded_out() => Err(io::Error::other("a newer connection needs the slot")),
        done = tokio::time::timeout(limits.handshake, acceptor.accept(tcp)) => {
            done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }
    }
}

/// The certificate of the client, whose key the client has proven to own.
fn certificate(stream: &TlsStream<TcpStream>) -> Option<Fingerprint> {
    let chain = stream.get_ref().1.peer_certificates()?;
    chain.first().map(|certificate| Fingerprint::of_der(certificate))
}

/// The limits for one client.
struct ClientLimits {
    head: Duration,
    stall: Duration,
    streams: u32,
    /// Whether the client was unknown when it connected.
    is_stranger: bool,
    place: Place,
}

impl ClientLimits {
    fn of_known(limits: &Limits, place: Place) -> ClientLimits {
        ClientLimits { head: limits.head, stall: limits.stall, streams: limits.streams, is_stranger: false, place }
    }

    fn of_strangers(limits: &Limits, place: Place) -> ClientLimits {
        ClientLimits {
            head: limits.stranger_head,
            stall: limits.stall,
            streams: limits.stranger_streams,
            is_stranger: true,
            place,
        }
    }
}

/// Serves one connection until it ends, or until its running requests are done after the listener was closed. The
/// stream is boxed, so that the HTTP code is compiled only once for all kinds of connections.
async fn serve(
    stream: Box<dyn ByteStream>,
    connection: Connection,
    mut limits: ClientLimits,
    running: Running,
    api: Api,
    tasks: &Tasks,
) {
    let _open = api.connected(connection.listener);
    let (api, connection) = (Arc::new(api), Arc::new(connection));
    let peer = connection.peer;
    let stream = OwnedStream::new(stream, connection.stream_owner.clone());
    let counting = running.clone();
    let service = service_fn(move |request| {
        let counted = counting.begin();
        api.clone().call(request, connection.clone()).map_ok(|response| counted.answered(response))
    });
    let mut builder = Builder::new(Spawn(tasks.clone()));
    builder.http1().timer(TokioTimer::new()).header_read_timeout(limits.head).max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .keep_alive_interval(HTTP2_PING_INTERVAL);
    let stream = TokioIo::new(StallTimeout::new(stream, limits.head, limits.stall, running.clone()));
    let mut serving = std::pin::pin!(builder.serve_connection_with_upgrades(stream, service));
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = async { tokio::select! { () = tasks.stopping() => {} () = limits.place.over() => {} } } => {
            serving.as_mut().graceful_shutdown();
            match limits.is_stranger || !tasks.is_stopping() {
                false => tokio::select! {
                    ended = serving => ended,
                    () = running.quiet() => Ok(()),
                },
                // A timeout, so that an unknown client cannot keep its slot by not reading its answers.
                true => tokio::time::timeout(limits.stall, serving).await.unwrap_or(Ok(())),
            }
        }
    };
    if let Err(e) = ended {
        tracing::debug!(%peer, error = e, "connection closed unexpectedly");
    }
}

/// Runs the streams of HTTP/2 as tasks of the listener.
#[derive(Clone)]
struct Spawn(Tasks);

impl<F> Executor<F> for Spawn
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn("HTTP/2 stream", future);
    }
}
