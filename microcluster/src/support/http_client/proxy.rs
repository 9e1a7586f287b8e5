//! Opens TCP connections, through the proxies in `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` if a client uses them.

use std::error::Error;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::uri::Scheme;
use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::{Service, ServiceExt};

#[derive(Clone, Debug)]
pub(super) struct Connector {
    tcp: HttpConnector,
    proxies: Option<Arc<Matcher>>,
}

/// A connection to a server, or to a proxy.
pub(super) struct Stream {
    tcp: TokioIo<TcpStream>,
    /// Whether a proxy reads the requests, which then need an absolute URI.
    is_forwarded: bool,
}

impl Connector {
    pub fn new(proxies: Option<Matcher>) -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Connector { tcp, proxies: proxies.map(Arc::new) }
    }

    /// The `Proxy-Authorization` for a request that a proxy forwards. A tunnel sends it only to the proxy.
    pub fn authorization(&self, server: &Uri) -> Option<HeaderValue> {
        self.proxy(server).filter(|_| server.scheme() == Some(&Scheme::HTTP))?.basic_auth().cloned()
    }

    /// A proxy cannot reach the loopback addresses of this machine.
    fn proxy(&self, server: &Uri) -> Option<Intercept> {
        let host = server.host()?.trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.proxies.as_ref().filter(|_| !is_loopback)?.intercept(server)
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Stream, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let (tcp, proxy) = (self.tcp.clone(), self.proxy(&server));
        Box::pin(async move {
            let Some(proxy) = proxy else { return Ok(Stream { tcp: tcp.oneshot(server).await?, is_forwarded: false }) };
            let address = proxy.uri().clone();
            if address.scheme() != Some(&Scheme::HTTP) {
                return Err(format!("the proxy {address} is not supported; its URL must start with http://").into());
            }
            let failed = |error: &(dyn Error + 'static)| format!("proxy {address}: {}", crate::error::chain(error));
            if server.scheme() == Some(&Scheme::HTTP) {
                let tcp = tcp.oneshot(address.clone()).await.map_err(|error| failed(&error))?;
                return Ok(Stream { tcp, is_forwarded: true });
            }
            let mut tunnel = Tunnel::new(address.clone(), tcp);
            if let Some(authorization) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            Ok(Stream { tcp: tunnel.oneshot(server).await.map_err(|error| failed(&error))?, is_forwarded: false })
        })
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.tcp.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, to: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_read(context, to)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(context, slices)
    }

    /// Otherwise hyper copies each body into its own buffer.
    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}
