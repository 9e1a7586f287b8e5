//! Opens connections: a unix socket, or TCP with TLS.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::sync::Mutex;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::activity::{Activity, Watched, configure_tcp};
use crate::{Error, HostAddress, Server, TlsError};

/// The timeout for a new connection, TLS handshake included.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to one daemon, and ignores the address in a request.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    endpoint: Arc<Endpoint>,
    server: Arc<Server>,
    /// The first address at which the server was reached.
    resolved: Arc<OnceLock<Server>>,
    /// How long the server may take to accept a connection.
    timeout: Duration,
    activity: Activity,
    /// Locked during a handshake that concurrent calls share. True if the last one has negotiated HTTP/2.
    handshake: Option<Arc<Mutex<bool>>>,
}

#[derive(Debug)]
enum Endpoint {
    Unix(PathBuf),
    Tls(HostAddress, ServerName<'static>, Arc<ClientConfig>),
}

impl Connector {
    pub(super) fn unix(path: PathBuf) -> Self {
        let (server, endpoint) = (Arc::new(Server::Unix(path.clone())), Arc::new(Endpoint::Unix(path)));
        Connector {
            endpoint,
            server,
            timeout: CONNECT_TIMEOUT,
            resolved: Arc::default(),
            activity: Activity::default(),
            handshake: None,
        }
    }

    pub(super) fn tls(host: HostAddress, name: ServerName<'static>, config: ClientConfig, timeout: Duration) -> Self {
        let (server, endpoint) = (Arc::new(server_of(&host)), Arc::new(Endpoint::Tls(host, name, Arc::new(config))));
        Connector {
            endpoint,
            server,
            timeout,
            resolved: Arc::default(),
            activity: Activity::default(),
            handshake: None,
        }
    }

    /// The same connector, whose connections record their progress in `activity`.
    pub(super) fn for_channel(&self, activity: Activity, shares_handshakes: bool) -> Self {
        Connector { activity, handshake: shares_handshakes.then(Arc::default), ..self.clone() }
    }

    pub(super) fn server(&self) -> &Server {
        self.resolved.get().unwrap_or(&self.server)
    }

    /// A connection for HTTP/1.1, because an HTTP/2 connection cannot be upgraded.
    #[cfg(feature = "websocket")]
    pub(super) async fn connect_http1(&self) -> Result<Stream, ConnectError> {
        self.connect(&["http/1.1"]).await
    }

    /// hyper's pool asks for a connection for each waiting call, and gives them all the first one with HTTP/2.
    async fn connect_for_pool(&self) -> Result<Stream, ConnectError> {
        let own = self.handshake.as_ref().and_then(|handshake| handshake.try_lock().ok());
        let is_served = match (&own, &self.handshake) {
            (None, Some(running)) => *running.lock().await,
            _ => false,
        };
        if is_served {
            return Ok(self.in_time(std::future::pending()).await?);
        }
        let own = own.map(|mut is_http2| {
            // This attempt may be cancelled.
            *is_http2 = false;
            is_http2
        });
        let stream = self.connect(&["h2", "http/1.1"]).await?;
        own.into_iter().for_each(|mut is_http2| *is_http2 = stream.is_http2());
        Ok(stream)
    }

    async fn connect(&self, protocols: &[&str]) -> Result<Stream, ConnectError> {
        let (host, name, config) = match &*self.endpoint {
            Endpoint::Unix(path) => return Ok(Box::new(self.in_time(UnixStream::connect(path)).await?)),
            Endpoint::Tls(host, name, config) => (host, name, config),
        };
        let mut config = ClientConfig::clone(config);
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let tls = TlsConnector::from(Arc::new(config));
        let connected = match host.address() {
            Some(address) => self.connect_tls(address.socket_addr(), name, &tls).await,
            None => self.connect_by_name(host, name, &tls).await,
        };
        connected.map_err(|e| match e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>()) {
            Some(tls) => ConnectError::Tls(tls.clone()),
            None if host.address().is_none() => io::Error::new(e.kind(), format!("{host}: {e}")).into(),
            None => e.into(),
        })
    }

    async fn connect_by_name(
        &self,
        host: &HostAddress,
        name: &ServerName<'static>,
        tls: &TlsConnector,
    ) -> io::Result<Stream> {
        let mut connected = Err(io::ErrorKind::NotFound.into());
        for address in self.in_time(lookup_host(host.to_string())).await? {
            connected = self.connect_tls(address, name, tls).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    async fn connect_tls(
        &self,
        address: SocketAddr,
        name: &ServerName<'static>,
        tls: &TlsConnector,
    ) -> io::Result<Stream> {
        let connecting = async {
            let tcp = TcpStream::connect(address).await?;
            configure_tcp(&tcp)?;
            self.resolved.get_or_init(|| Server::Tls(address.into()));
            tls.connect(name.clone(), self.activity.watch(tcp)).await
        };
        Ok(Box::new(self.in_time(connecting).await?))
    }

    async fn in_time<T>(&self, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        tokio::time::timeout(self.timeout, step).await.map_err(|_| io::ErrorKind::TimedOut)?
    }
}

/// A [`Server`] cannot hold a DNS name, so the unspecified address stands for one that has not been reached yet.
pub(super) fn server_of(host: &HostAddress) -> Server {
    Server::Tls(host.address().unwrap_or_else(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into()))
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, ConnectError>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect_for_pool().await.map(TokioIo::new) })
    }
}

/// Why there is no connection; the request was not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("cannot connect")]
    Io(#[from] io::Error),
    #[error("cannot connect")]
    Tls(#[source] rustls::Error),
}

impl ConnectError {
    /// The matching error of a call. It is a copy, because the HTTP library lends only a reference.
    pub(super) fn to_error(&self, server: Server) -> Error {
        match self {
            ConnectError::Tls(e) => Error::Tls { server, source: TlsError::from(e.clone()) },
            ConnectError::Io(e) => {
                let source = match e.raw_os_error() {
                    Some(code) => io::Error::from_raw_os_error(code),
                    None => io::Error::new(e.kind(), e.to_string()),
                };
                Error::Unreachable { server, source }
            }
        }
    }
}

/// An open connection.
pub(super) type Stream = Box<dyn Socket>;

/// A Unix socket or a TLS connection.
pub(super) trait Socket: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    /// Whether both sides have agreed on HTTP/2.
    fn is_http2(&self) -> bool {
        false
    }
}

impl Socket for UnixStream {}

impl Socket for TlsStream<Watched<TcpStream>> {
    fn is_http2(&self) -> bool {
        self.get_ref().1.alpn_protocol() == Some(b"h2")
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        if self.is_http2() { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}
