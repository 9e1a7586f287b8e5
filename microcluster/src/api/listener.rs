//! Listeners: accept loops with limits, and connections that drain their requests when the listener closes.

mod accept;
mod busy_poll;
mod connection_drain;
mod connection_slots;
mod control_socket;
mod handshake_failures;
mod http2;
mod idle_eviction;
mod limits;
mod movable_socket;
#[cfg(feature = "test-util")]
pub(crate) mod partition;
mod proxy_protocol;
mod reserved_descriptors;
mod serve;
mod stall_timeout;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::CancellationToken;

pub(crate) use self::control_socket::group_id;
use self::limits::Limits;
pub(crate) use self::proxy_protocol::Proxies;
use self::serve::Server;
use crate::api::{Api, ListenerKind};
use crate::certificates::tls::Acceptor;
use crate::tasks::Tasks;

/// How long the response to a cancelled request may take to reach the client.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// How many connections may wait to be accepted. The kernel drops or resets further ones, and tokio's default is 128.
const BACKLOG: i32 = 4096;

/// An open listener. Close it with [`Listener::close`].
pub(crate) struct Listener {
    tasks: Tasks,
    /// The file of a control socket, removed on close.
    socket: Option<PathBuf>,
    /// Cancelled when the accept loop has ended and closed its socket.
    released: CancellationToken,
}

impl Listener {
    /// Opens the control socket for the owner and, if given, a group.
    pub fn unix(path: PathBuf, group: Option<u32>, api: Api) -> io::Result<Listener> {
        Listener::unix_within(Limits::within(files_max()), path, group, api)
    }

    /// Serves the cluster address or the pre-init address.
    pub fn tls(tcp: TcpListener, config: Acceptor, kind: ListenerKind, api: Api) -> Listener {
        Listener::tls_within(Limits::of_members(files_max()), tcp, config, kind, api)
    }

    /// Serves an additional server, with TLS if it has a configuration. `streams` overrides the HTTP/2 stream limit.
    pub fn additional(tcp: TcpListener, config: Option<Acceptor>, streams: Option<u32>, api: Api) -> Self {
        let limits = Limits::within(files_max());
        let limits = Limits { streams: streams.unwrap_or(limits.streams), ..limits };
        match config {
            Some(config) => Listener::tls_within(limits, tcp, config, ListenerKind::Additional, api),
            None => Listener::plain_within(limits, tcp, Arc::default(), api),
        }
    }

    /// Serves health checks without TLS. It skips the PROXY header of these proxies.
    pub fn health(tcp: TcpListener, proxies: Arc<Proxies>, api: Api) -> Listener {
        // `nc` and `socat` close their sending side after the request.
        let limits = Limits { allows_half_close: true, ..Limits::within(files_max()) };
        Listener::plain_within(limits, tcp, proxies, api)
    }

    /// Accepts no more connections, and waits for running requests up to `drain`. Then it cancels them, and their
    /// clients get an error.
    pub async fn close(&self, drain: Duration) {
        if let Some(socket) = &self.socket {
            // Removed first, so that new clients see immediately that the daemon is not running.
            if let Err(e) = std::fs::remove_file(socket) {
                tracing::debug!(error = %e, "the control socket was already removed");
            }
        }
        self.tasks.shutdown(drain.saturating_add(RESPONSE_TIMEOUT)).await;
    }

    /// Frees the address, and tells the connections and `requests` to end. Running requests have no deadline until
    /// [`Listener::close`].
    pub async fn stop_accepting(&self, requests: &Tasks) {
        tokio::select! {
            biased;
            _ = async { tokio::join!(self.tasks.shutdown(Duration::MAX), requests.shutdown(Duration::MAX)) } => {}
            () = self.released.cancelled() => {}
        }
    }

    fn unix_within(limits: Limits, path: PathBuf, group: Option<u32>, api: Api) -> io::Result<Listener> {
        let listener = control_socket::bind(&path, group)?;
        let listener = Listener::start("control connections", limits, api, async |server| {
            accept::unix_loop(UnixListener::from_std(listener.into_std()?)?, server).await;
            Ok(())
        });
        Ok(Listener { socket: Some(path), ..listener })
    }

    fn plain_within(limits: Limits, tcp: TcpListener, proxies: Arc<Proxies>, api: Api) -> Listener {
        Listener::start("plain connections", limits, api, async |server| {
            accept::plain_loop(TcpListener::from_std(tcp.into_std()?)?, proxies, server).await;
            Ok(())
        })
    }

    fn tls_within(limits: Limits, tcp: TcpListener, acceptor: Acceptor, kind: ListenerKind, api: Api) -> Listener {
        Listener::start("TLS connections", limits, api, async move |server| {
            accept::tls_loop(TcpListener::from_std(tcp.into_std()?)?, acceptor, kind, server).await;
            Ok(())
        })
    }

    /// Runs an accept loop on the control runtime. The loop has to register its socket with that runtime.
    fn start<F>(purpose: &'static str, limits: Limits, api: Api, accept: impl FnOnce(Server) -> F) -> Listener
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (tasks, control) = (Tasks::new(purpose), api.runtimes().control);
        let limits = limits.for_memory(api.memory_budget().limit());
        let supervisor = api.components().supervisor.clone();
        let accepting = accept(Server { api, limits, tasks: tasks.clone() });
        let released = CancellationToken::new();
        let release = released.clone().drop_guard();
        let listen = async move {
            let _release = release;
            if let Err(e) = accepting.await {
                tracing::error!(error = %e, purpose, "cannot start a listener");
            }
        };
        // Critical, because a panic closes the socket.
        tasks.spawn_on(&control, "listener", supervisor.critical(purpose, Box::pin(listen)));
        Listener { tasks, socket: None, released }
    }
}

/// Separate from [`Listener::tls`], so that the caller learns early whether the address is free.
pub(crate) async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    // Tokio sets SO_REUSEADDR, so closing connections of an earlier listener do not block the address.
    let tcp = TcpListener::bind(address).await?;
    rustix::net::listen(&tcp, BACKLOG)?;
    Ok(tcp)
}

/// Another handle to a socket that the application has bound, so that its server can close and reopen.
pub(crate) fn adopt(socket: &std::net::TcpListener) -> io::Result<TcpListener> {
    socket.set_nonblocking(true)?;
    rustix::net::listen(socket, BACKLOG)?;
    TcpListener::from_std(socket.try_clone()?)
}

/// Raises the limit of open files to the maximum, because every connection is a file and the default limit is low.
pub(crate) fn raise_files_max() {
    let limits = getrlimit(Resource::Nofile);
    if limits.current == limits.maximum {
        return;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: limits.maximum, ..limits }) {
        Ok(()) => tracing::debug!(files = limits.maximum, "raised the open file limit"),
        Err(e) => tracing::warn!(error = %e, files = limits.current, "cannot raise the open file limit"),
    }
}

/// The limit of open files, if there is one.
fn files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}
