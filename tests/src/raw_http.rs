//! Sends raw HTTP requests, including malformed ones, to a daemon as any kind of caller.

use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use microcluster_client::{Address, Identity, ServerTrust, client_config};
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::{DEADLINE, Daemon, Fixtures, untrusted};

/// The caller of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// Connects to the control socket.
    Socket,
    /// TLS with the certificate of a member.
    Member,
    /// TLS with the certificate of the cluster.
    Cluster,
    /// TLS with a certificate that no member trusts.
    Untrusted,
    /// TLS without a certificate.
    Nobody,
}

/// The version of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1
    Http1,
    /// HTTP/2
    Http2,
}

/// The address and the identity for requests.
#[derive(Clone, Debug)]
pub struct Target {
    place: Place,
    protocol: Protocol,
}

#[derive(Clone, Debug)]
enum Place {
    Unix(PathBuf),
    Tls(Address, Arc<rustls::ClientConfig>),
    /// An open HTTP/2 connection.
    Shared(Address, http2::SendRequest<Payload>),
}

/// The body of a request.
#[derive(Clone, Debug)]
pub struct Payload {
    bytes: Option<Bytes>,
    /// Whether the client announces the length of the body.
    sized: bool,
    stalls: bool,
    frame_bytes: usize,
    /// Shared with the clones.
    sent_bytes: Arc<AtomicUsize>,
}

/// The response to a request.
#[derive(Debug)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Target {
    /// A daemon as this caller reaches it, over HTTP/1.1.
    #[must_use]
    pub fn new(daemon: &Daemon, caller: Caller) -> Self {
        let identity = match caller {
            Caller::Socket => return Target::unix(daemon.dir().join("control.socket")),
            Caller::Member => Some(daemon.identity()),
            Caller::Cluster => Some(daemon.cluster_identity()),
            Caller::Untrusted => Some(untrusted(daemon.name().as_str())),
            Caller::Nobody => None,
        };
        Target::tls(daemon.address(), identity.as_ref(), &daemon.trust())
    }

    /// A control socket, over HTTP/1.1.
    #[must_use]
    pub fn unix(path: PathBuf) -> Self {
        Target { place: Place::Unix(path), protocol: Protocol::Http1 }
    }

    /// An address with TLS, over HTTP/1.1.
    #[must_use]
    pub fn tls(address: Address, identity: Option<&Identity>, trust: &ServerTrust) -> Self {
        let config = client_config(identity, trust).expect("a TLS configuration");
        Target { place: Place::Tls(address, Arc::new(config)), protocol: Protocol::Http1 }
    }

    /// Sets the version of HTTP.
    #[must_use]
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// Opens one HTTP/2 connection to this TLS address for all further requests.
    pub async fn shared(self) -> Self {
        let target = self.protocol(Protocol::Http2);
        let Place::Tls(address, config) = &target.place else { panic!("not a TLS address") };
        let io = TokioIo::new(target.connect(*address, config).await);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.expect("a connection");
        tokio::spawn(connection);
        Target { place: Place::Shared(*address, sender), ..target }
    }

    /// Starts a request on a [shared](Target::shared) connection. Dropping the future cancels it.
    pub fn begin(
        &self,
        request: &str,
        payload: Payload,
        headers: &[(&str, &str)],
    ) -> impl Future<Output = hyper::Result<Response<Incoming>>> + use<> {
        let Place::Shared(address, sender) = &self.place else { panic!("not a shared connection") };
        sender.clone().send_request(self.message(&format!("https://{address}"), request, payload, headers))
    }

    /// Sends a request, written as `GET /core/1.0`, over a new or the shared connection.
    pub async fn send(&self, request: &str, payload: Payload) -> Answer {
        self.send_with(request, payload, &[]).await
    }

    /// Like [`Target::send`], with headers.
    pub async fn send_with(&self, request: &str, payload: Payload, headers: &[(&str, &str)]) -> Answer {
        let exchange = async {
            match &self.place {
                Place::Shared(..) => Answer::read(request, self.begin(request, payload, headers).await).await,
                Place::Unix(path) => {
                    let stream = UnixStream::connect(path).await.expect("the control socket");
                    self.exchange(stream, "http://localhost", request, payload, headers).await
                }
                Place::Tls(address, config) => {
                    let stream = self.connect(*address, config).await;
                    self.exchange(stream, &format!("https://{address}"), request, payload, headers).await
                }
            }
        };
        let responded = tokio::time::timeout(DEADLINE, exchange).await;
        responded.unwrap_or_else(|_| panic!("no answer to {request}"))
    }

    async fn connect(&self, address: Address, config: &rustls::ClientConfig) -> TlsStream<TcpStream> {
        let mut config = rustls::ClientConfig::clone(config);
        let protocol: &[u8] = match self.protocol {
            Protocol::Http1 => b"http/1.1",
            Protocol::Http2 => b"h2",
        };
        config.alpn_protocols = vec![protocol.to_vec()];
        let tcp = TcpStream::connect(address.socket_addr()).await.expect("the cluster address");
        let name = ServerName::from(address.ip());
        let stream = TlsConnector::from(Arc::new(config)).connect(name, tcp).await.expect("TLS");
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(protocol));
        stream
    }

    fn message(&self, origin: &str, request: &str, payload: Payload, headers: &[(&str, &str)]) -> Request<Payload> {
        let (method, path) = request.split_once(' ').expect("METHOD PATH");
        let uri = match self.protocol {
            Protocol::Http1 => path.to_owned(),
            Protocol::Http2 => format!("{origin}{path}"),
        };
        let mut builder = Request::builder().method(method).uri(uri);
        if self.protocol == Protocol::Http1 {
            builder = builder.header("host", "localhost");
        }
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        builder.body(payload).expect("a request")
    }

    async fn exchange(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        origin: &str,
        request: &str,
        payload: Payload,
        headers: &[(&str, &str)],
    ) -> Answer {
        let message = self.message(origin, request, payload, headers);
        let io = TokioIo::new(stream);
        let (response, connection) = match self.protocol {
            Protocol::Http1 => {
                let (mut sender, connection) = http1::handshake(io).await.expect("a connection");
                let connection = tokio::spawn(async move { drop(connection.await) });
                (sender.send_request(message).await, connection)
            }
            Protocol::Http2 => {
                let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.expect("a connection");
                let connection = tokio::spawn(async move { drop(connection.await) });
                (sender.send_request(message).await, connection)
            }
        };
        let answer = Answer::read(request, response).await;
        connection.abort();
        answer
    }
}

impl Payload {
    /// No body.
    #[must_use]
    pub fn none() -> Self {
        Payload { bytes: None, sized: true, stalls: false, frame_bytes: 64 << 10, sent_bytes: Arc::default() }
    }

    /// A body with its length announced.
    #[must_use]
    pub fn bytes(bytes: impl Into<Bytes>) -> Self {
        Payload { bytes: Some(bytes.into()), ..Payload::none() }
    }

    /// A body without its length announced.
    #[must_use]
    pub fn chunked(bytes: impl Into<Bytes>) -> Self {
        Payload { sized: false, ..Payload::bytes(bytes) }
    }

    /// A body that starts with these bytes, and never continues.
    #[must_use]
    pub fn stalled(bytes: impl Into<Bytes>) -> Self {
        Payload { stalls: true, ..Payload::chunked(bytes) }
    }

    /// Sends the body in frames of this size.
    #[must_use]
    pub fn in_frames_of(self, frame_bytes: usize) -> Self {
        Payload { frame_bytes, ..self }
    }

    /// Waits until a connection has accepted this much of a clone.
    pub async fn wait_until_sent(&self, bytes: usize) {
        let is_sent = async || match self.sent_bytes.load(Ordering::Relaxed) {
            sent if sent >= bytes => Ok(()),
            sent => Err(format!("{sent} of {bytes} bytes")),
        };
        microcluster::testing::eventually("the body is sent", is_sent).await;
    }

    /// A JSON body.
    #[must_use]
    pub fn json(value: &Value) -> Self {
        Payload::bytes(value.to_string())
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame_bytes = self.frame_bytes;
        let Some(bytes) = self.bytes.as_mut().filter(|bytes| !bytes.is_empty()) else {
            return if self.stalls { Poll::Pending } else { Poll::Ready(None) };
        };
        let frame = bytes.split_to(bytes.len().min(frame_bytes));
        self.sent_bytes.fetch_add(frame.len(), Ordering::Relaxed);
        Poll::Ready(Some(Ok(Frame::data(frame))))
    }

    fn is_end_stream(&self) -> bool {
        !self.stalls && self.bytes.as_ref().is_none_or(Bytes::is_empty)
    }

    fn size_hint(&self) -> SizeHint {
        match (&self.bytes, self.sized) {
            (Some(_), false) => SizeHint::default(),
            (bytes, _) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
        }
    }
}

impl Answer {
    async fn read(request: &str, response: hyper::Result<Response<Incoming>>) -> Answer {
        let (head, body) = response.unwrap_or_else(|e| panic!("no answer to {request}: {e:?}")).into_parts();
        let body = body.collect().await.unwrap_or_else(|e| panic!("{request}: {e:?}")).to_bytes();
        Answer { status: head.status.as_u16(), headers: head.headers, body }
    }

    /// The body as JSON.
    ///
    /// # Panics
    /// When the body is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e} in {self:?}"))
    }

    /// The result of a successful request.
    ///
    /// # Panics
    /// When the request failed, or its envelope is not as specified.
    #[must_use]
    pub fn metadata(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        let mut json = self.json();
        let metadata = json["metadata"].take();
        let envelope = serde_json::json!({
            "type": "sync", "status": "Success", "status_code": 200, "operation": "", "error_code": 0, "error": "",
            "metadata": null,
        });
        assert_eq!(json, envelope);
        metadata
    }

    /// The message of an error.
    ///
    /// # Panics
    /// When the response has another status, or its envelope is not as specified.
    #[must_use]
    pub fn error(&self, status: u16) -> String {
        assert_eq!(self.status, status, "{self:?}");
        let mut json = self.json();
        let error = json["error"].take();
        let envelope = serde_json::json!({
            "type": "error", "status": "", "status_code": 0, "operation": "", "error_code": status, "error": null,
            "metadata": null,
        });
        assert_eq!(json, envelope);
        let message = error.as_str().expect("a text").to_owned();
        assert!(!message.is_empty(), "{self:?}");
        message
    }
}
