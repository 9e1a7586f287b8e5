//! Opens connections: a unix socket, or TCP with TLS.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{Address, Error, Server, TlsError};

/// The timeout for a new connection, TLS handshake included.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections to one daemon, and ignores the address in a request.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    endpoint: Arc<Endpoint>,
    /// How long the server may take to accept a connection.
    timeout: Duration,
}

#[derive(Debug)]
enum Endpoint {
    Unix(PathBuf),
    Tls(Address, ServerName<'static>, Arc<ClientConfig>),
}

impl Connector {
    pub(super) fn unix(path: PathBuf) -> Self {
        Connector { endpoint: Arc::new(Endpoint::Unix(path)), timeout: CONNECT_TIMEOUT }
    }

    pub(super) fn tls(address: Address, name: ServerName<'static>, config: ClientConfig, timeout: Duration) -> Self {
        Connector { endpoint: Arc::new(Endpoint::Tls(address, name, Arc::new(config))), timeout }
    }

    async fn connect(&self) -> Result<Stream, ConnectError> {
        let connecting = async {
            match &*self.endpoint {
                Endpoint::Unix(path) => connect_unix(path).await,
                Endpoint::Tls(address, name, config) => connect_tls(*address, name.clone(), config).await,
            }
        };
        let late = |_| ConnectError::Io(io::ErrorKind::TimedOut.into());
        tokio::time::timeout(self.timeout, connecting).await.map_err(late)?
    }

    /// A connection for HTTP/1.1, because an HTTP/2 connection cannot be upgraded.
    #[cfg(feature = "websocket")]
    pub(super) async fn connect_http1(&self) -> Result<Stream, ConnectError> {
        match &*self.endpoint {
            Endpoint::Unix(_) => self.connect().await,
            Endpoint::Tls(address, name, config) => {
                let mut config = ClientConfig::clone(config);
                config.alpn_protocols = vec![b"http/1.1".to_vec()];
                Connector::tls(*address, name.clone(), config, self.timeout).connect().await
            }
        }
    }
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
        Box::pin(async move { connector.connect().await.map(TokioIo::new) })
    }
}

async fn connect_unix(path: &Path) -> Result<Stream, ConnectError> {
    Ok(Box::new(UnixStream::connect(path).await?))
}

async fn connect_tls(
    address: Address,
    name: ServerName<'static>,
    config: &Arc<ClientConfig>,
) -> Result<Stream, ConnectError> {
    let tcp = TcpStream::connect(address.socket_addr()).await?;
    tcp.set_nodelay(true)?;
    match TlsConnector::from(Arc::clone(config)).connect(name, tcp).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(e) => Err(match e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>()) {
            Some(tls) => ConnectError::Tls(tls.clone()),
            None => ConnectError::Io(e),
        }),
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

impl Socket for TlsStream<TcpStream> {
    fn is_http2(&self) -> bool {
        self.get_ref().1.alpn_protocol() == Some(b"h2")
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        if self.is_http2() { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}
