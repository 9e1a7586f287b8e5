//! Accept loops for the control socket, TLS and plain HTTP. They run on the control runtime.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Fingerprint;
use microcluster_client::internal::configure_tcp;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::busy_poll::BusyPoll;
use super::connection_drain::ConnectionActivity;
use super::connection_slots::{Class, ConnectionSlots, Slot};
use super::handshake_failures::{FailureLog, reject_plain_http};
use super::idle_eviction::EvictingPool;
use super::movable_socket::Movable;
use super::proxy_protocol::Proxies;
use super::reserved_descriptors::SpareFiles;
use super::serve::Server;
use crate::api::{ClientCertificates, Connection, ConnectionUser, ListenerKind, Peer, StreamOwner, user_key};
use crate::certificates::tls::Acceptor;
use crate::support::fair_share::ClientKey;
use crate::tasks::Tasks;

/// Pause after a failed accept, usually because the process has no free files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn unix_loop(listener: UnixListener, server: Server) {
    let (slots, tasks) = (ConnectionSlots::new(server.limits), &server.tasks);
    let busy_poll = BusyPoll::default();
    let (supervisor, owner) = (server.api.components().supervisor.clone(), tasks.clone());
    let polling = supervisor.restarting("busy polling", &busy_poll, |busy_poll, _| busy_poll.run());
    tasks.spawn_on(&server.api.runtimes().app, "busy polling", async move {
        tokio::select! {
            () = owner.stopping() => {}
            () = polling => {}
        }
    });
    let (mut spare, mut is_failing) = (SpareFiles::default(), false);
    while !tasks.is_stopping() {
        let accepted = accept_with_spare(&listener, &mut spare);
        let Some(stream) = accept(accepted, &mut is_failing, tasks).await else { continue };
        let Some(slot) = slots.take(Class::Local, ConnectionActivity::polled(busy_poll.clone())) else { continue };
        let peer = match stream.peer_cred() {
            Ok(peer) => Peer::Process { user: peer.uid(), process: peer.pid() },
            Err(e) => {
                tracing::debug!(error = %e, "cannot read the peer credentials of a control connection");
                Peer::Unknown
            }
        };
        tracing::debug!(%peer, "control connection opened");
        let connection = connection(&server, ListenerKind::Unix, peer, &slot);
        tasks.spawn(
            "control connection",
            server.clone().serve(Box::new(Movable::new(stream, slot.running.clone())), connection, slot),
        );
    }
}

pub(super) async fn tls_loop(listener: TcpListener, acceptor: Acceptor, kind: ListenerKind, server: Server) {
    let (slots, handshakes) = (ConnectionSlots::new(server.limits), EvictingPool::new(server.limits.handshakes));
    let (tasks, mut is_failing) = (&server.tasks, false);
    let failures = Arc::new(FailureLog::new(listener.local_addr().ok()));
    while !tasks.is_stopping() {
        let Some((tcp, address)) = accept(listener.accept(), &mut is_failing, tasks).await else { continue };
        let (acceptor, server, slots, failures) = (acceptor.clone(), server.clone(), slots.clone(), failures.clone());
        let (running, evicted) = (ConnectionActivity::default(), CancellationToken::new());
        let lease = handshakes.take(&running, &evicted);
        tasks.spawn("TLS connection", async move {
            #[cfg(feature = "test-util")]
            let listening = tcp.local_addr().ok();
            let (stream, address) = match handshake(acceptor, tcp, address, running.clone(), &evicted, &server).await {
                Ok(accepted) => accepted,
                Err(e) => return failures.log(address, &e),
            };
            drop(lease);
            let certificate = certificate(&stream);
            let user = certificate.and_then(|certificate| server.api.user(&certificate));
            let class = match (certificate, &user) {
                (Some(certificate), _) if server.api.is_member(&certificate) => {
                    Class::Member(ClientKey::of(certificate))
                }
                (_, Some(credential)) => Class::Client(user_key(&credential.user)),
                // An additional server may authenticate its clients itself.
                _ if kind == ListenerKind::Additional => Class::Client(ClientKey::of_address(address.ip())),
                _ => Class::Anonymous,
            };
            let Some(slot) = slots.take(class, running) else {
                return tracing::debug!(peer = %address, ?class, "rejected a connection: too many are open");
            };
            let presented = stream.get_ref().1.peer_certificates().unwrap_or_default();
            let chain = ClientCertificates::new(presented.iter().map(|certificate| certificate.to_vec()));
            let connection =
                Connection { certificate, chain, ..connection(&server, kind, Peer::Network(address), &slot) };
            if let Some(user) = user {
                connection.user.note(&user);
            }
            #[cfg(feature = "test-util")]
            let stream = super::partition::Divisible::new(stream, certificate, listening);
            server.serve(Box::new(stream), connection, slot).await;
        });
    }
}

/// Serves plain HTTP, so no client has a certificate.
pub(super) async fn plain_loop(listener: TcpListener, proxies: Arc<Proxies>, server: Server) {
    let (slots, tasks, mut is_failing) = (ConnectionSlots::new(server.limits), &server.tasks, false);
    while !tasks.is_stopping() {
        let Some((mut tcp, address)) = accept(listener.accept(), &mut is_failing, tasks).await else { continue };
        let class = Class::Client(ClientKey::of_address(address.ip()));
        let Some(slot) = slots.take(class, ConnectionActivity::default()) else { continue };
        if let Err(e) = configure_tcp(&tcp) {
            tracing::debug!(peer = %address, error = %e, "connection closed immediately");
            continue;
        }
        let connection = connection(&server, ListenerKind::Additional, Peer::Network(address), &slot);
        let (server, proxies) = (server.clone(), proxies.clone());
        tasks.spawn("plain connection", async move {
            if proxies.trusts(address) {
                let header = tokio::time::timeout(server.limits.handshake, proxies.client_of(&mut tcp, address));
                let Ok(Ok(_)) = header.await else { return };
            }
            server.serve(Box::new(Movable::new(tcp, slot.running.clone())), connection, slot).await;
        });
    }
}

/// A connection without a certificate.
fn connection(server: &Server, listener: ListenerKind, peer: Peer, slot: &Arc<Slot>) -> Connection {
    Connection {
        listener,
        certificate: None,
        chain: ClientCertificates::default(),
        peer,
        peer_key: peer.key(),
        peer_name: peer.to_string().into(),
        forwarded_over: None,
        body_timeout: server.limits.body,
        stream_owner: StreamOwner::default(),
        user: ConnectionUser::default(),
        slot: Some(slot.clone()),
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

/// Also returns the address of the client, which differs from `peer` behind a proxy.
async fn handshake(
    acceptor: Acceptor,
    mut tcp: TcpStream,
    peer: SocketAddr,
    running: ConnectionActivity,
    evicted: &CancellationToken,
    server: &Server,
) -> io::Result<(TlsStream<Movable<TcpStream>>, SocketAddr)> {
    configure_tcp(&tcp)?;
    let accepted = async move {
        let client = server.api.components().proxies.client_of(&mut tcp, peer).await?;
        reject_plain_http(&mut tcp).await?;
        let local = tcp.local_addr()?.ip();
        io::Result::Ok((acceptor.accept(Movable::new(tcp, running), local).await?, client))
    };
    tokio::select! {
        () = server.tasks.stopping() => Err(io::ErrorKind::ConnectionAborted.into()),
        () = evicted.cancelled() => Err(io::Error::other("a newer connection needs the slot")),
        done = tokio::time::timeout(server.limits.handshake, accepted) => {
            done.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }
    }
}

/// The certificate of the client, whose key the client has proven to own.
fn certificate<S>(stream: &TlsStream<S>) -> Option<Fingerprint> {
    let chain = stream.get_ref().1.peer_certificates()?;
    chain.first().map(|certificate| Fingerprint::of_der(certificate))
}
