//! One HTTP/1.1 connection. It needs less CPU time than the SDK's client, which leaves more to the members.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cluster_tests::Daemon;
use http::{HeaderMap, Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use microcluster_client::{Address, Secret};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Connects on its first request, and again after a request that was interrupted.
pub struct Connection {
    server: Server,
    headers: HeaderMap,
    sender: Option<SendRequest<Full<Bytes>>>,
}

enum Server {
    Socket(PathBuf),
    Tls(Address, Arc<ClientConfig>),
}

impl Connection {
    pub fn control_socket(member: &Daemon) -> Connection {
        Connection::new(Server::Socket(member.dir().join("control.socket")), "localhost")
    }

    pub fn tls(address: Address, config: ClientConfig) -> Connection {
        Connection::new(Server::Tls(address, Arc::new(config)), &address.to_string())
    }

    fn new(server: Server, host: &str) -> Connection {
        let headers = [(header::HOST, host), (header::CONTENT_TYPE, "application/json")];
        let headers = headers.into_iter().map(|(name, value)| (name, value.parse().unwrap())).collect();
        Connection { server, headers, sender: None }
    }

    pub fn bearer(mut self, token: &Secret) -> Connection {
        self.headers.insert(header::AUTHORIZATION, format!("Bearer {}", token.expose()).parse().unwrap());
        self
    }

    pub async fn sql(&mut self, body: impl Into<Bytes>) -> Result<Bytes> {
        self.send(Method::POST, "/core/internal/sql", body).await
    }

    /// Returns the body of a successful response.
    pub async fn send(&mut self, method: Method, path: &str, body: impl Into<Bytes>) -> Result<Bytes> {
        let mut sender = match (self.sender.take(), &self.server) {
            (Some(sender), _) => sender,
            (None, Server::Socket(path)) => open(UnixStream::connect(path).await?).await?,
            (None, Server::Tls(address, config)) => open(connect_tls(*address, config).await?).await?,
        };
        let mut request = Request::builder().method(method).uri(path).body(Full::new(body.into()))?;
        request.headers_mut().clone_from(&self.headers);
        sender.ready().await?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.sender = Some(sender);
        if head.status.is_success() { Ok(body) } else { Err(format!("{}: {body:?}", head.status).into()) }
    }
}

pub async fn connect_tls(address: Address, config: &Arc<ClientConfig>) -> Result<TlsStream<TcpStream>> {
    let tcp = TcpStream::connect(address.socket_addr()).await?;
    tcp.set_nodelay(true)?;
    Ok(TlsConnector::from(Arc::clone(config)).connect(address.ip().into(), tcp).await?)
}

async fn open(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<SendRequest<Full<Bytes>>> {
    let (sender, connection) = handshake(TokioIo::new(stream)).await?;
    // Completes when the sender is dropped.
    tokio::spawn(connection);
    Ok(sender)
}
