//! An HTTP client for servers outside of the cluster: S3, and the issuers of OpenID Connect.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::USER_AGENT;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// How long a server may be silent, before its answer and within it.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The body of a request gets one more second for so many bytes.
const BYTES_A_SECOND_MIN: usize = 64 << 10;
/// Shorter than the time after which servers close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const AGENT: &str = concat!("microcluster/", env!("CARGO_PKG_VERSION"));

/// The client. Clones share their open connections.
#[derive(Clone, Debug)]
pub struct Web(Client<Connector, Full<Bytes>>);

/// Why a server has not answered. The texts have no path and no query, because these can hold secrets.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    /// The file with the authorities is missing or damaged.
    #[error("cannot read the certificates in {}: {reason}", .path.display())]
    #[allow(missing_docs)]
    Authorities { path: PathBuf, reason: String },
    /// The connection has failed.
    #[error("no answer from {server}: {reason}")]
    #[allow(missing_docs)]
    Connection { server: String, reason: String },
    /// The server is silent.
    #[error("no answer from {server} within {} s", .after.as_secs())]
    #[allow(missing_docs)]
    Timeout { server: String, after: Duration },
    /// The answer is larger than the caller allows.
    #[error("the answer of {server} has more than {bytes_max} bytes")]
    #[allow(missing_docs)]
    TooLarge { server: String, bytes_max: usize },
}

impl Web {
    /// A client that trusts the certificates in a PEM file, or else the authorities of the system. Blocks.
    ///
    /// # Errors
    /// When the file cannot be read, or has no certificate.
    pub fn new(authorities: Option<&Path>) -> Result<Web, WebError> {
        let failed = |reason| WebError::Authorities { path: authorities.unwrap_or(Path::new("")).to_owned(), reason };
        let mut roots = RootCertStore::empty();
        match authorities {
            Some(path) => roots.add_parsable_certificates(read_certificates(path).map_err(failed)?),
            None => roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
        };
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| failed(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_idle_timeout(IDLE_MAX).pool_timer(TokioTimer::new());
        Ok(Web(builder.build(Connector(Arc::new(config)))))
    }

    /// Sends a request, and reads an answer of any status. Follows no redirect.
    ///
    /// # Errors
    /// When the whole answer does not arrive, or has more than `bytes_max`.
    pub async fn send(&self, mut request: Request<Bytes>, bytes_max: usize) -> Result<Response<Bytes>, WebError> {
        let uri = request.uri();
        let server = format!("{}:{}", uri.host().unwrap_or_default(), port(uri));
        let late = |after| WebError::Timeout { server: server.clone(), after };
        let broken = |reason| WebError::Connection { server: server.clone(), reason };
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let head_timeout = time_for(request.body().len());
        let answer = timeout(head_timeout, self.0.request(request.map(Full::new))).await;
        let answer = answer.map_err(|_| late(head_timeout))?.map_err(|error| broken(reason(&error)))?;
        let (head, mut body) = answer.into_parts();
        let read = async {
            let mut bytes = Vec::new();
            while let Some(frame) = timeout(SILENCE_MAX, body.frame()).await.map_err(|_| late(SILENCE_MAX))? {
                let frame = frame.map_err(|error| broken(crate::error::chain(&error)))?;
                bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                if bytes.len() > bytes_max {
                    return Err(WebError::TooLarge { server: server.clone(), bytes_max });
                }
            }
            Ok(Response::from_parts(head, bytes.into()))
        };
        timeout(time_for(bytes_max), read).await.map_err(|_| late(time_for(bytes_max)))?
    }
}

/// How long the transfer of a body may take.
fn time_for(bytes: usize) -> Duration {
    SILENCE_MAX + Duration::from_secs((bytes / BYTES_A_SECOND_MIN) as u64)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err("the file must have certificates in PEM, which begin with -----BEGIN CERTIFICATE-----".to_owned()),
    }
}

/// The causes of an error, without the words of the HTTP library for its kind.
fn reason(error: &legacy::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), crate::error::chain)
}

fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 })
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Opens connections, with TLS unless the address begins with `http://`.
#[derive(Clone)]
struct Connector(Arc<ClientConfig>);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = TlsConnector::from(self.0.clone());
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let tcp = TcpStream::connect((host.as_str(), port(&uri))).await?;
            tcp.set_nodelay(true)?;
            let stream: Box<dyn Stream> = if uri.scheme_str() == Some("http") {
                Box::new(tcp)
            } else {
                let name = ServerName::try_from(host).map_err(io::Error::other)?;
                Box::new(tls.connect(name, tcp).await.map_err(with_advice)?)
            };
            Ok(TokioIo::new(stream))
        })
    }
}

/// Adds the next step to the error of a handshake.
fn with_advice(error: io::Error) -> io::Error {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            "add the authority of its certificate to those of the system, or name a file with it"
        }
        Some(rustls::Error::InvalidMessage(_)) => "if the server has no TLS, begin its address with http://",
        Some(rustls::Error::PeerIncompatible(_) | rustls::Error::AlertReceived(_)) => "the server must offer TLS 1.3",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}
