//! An HTTP client for servers outside of the cluster: S3, the issuers of OpenID Connect, and webhooks.

mod trust;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self, Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::timeout;

/// How long a server may be silent, before its answer and within it.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The body of a request gets one more second for so many bytes.
const BYTES_A_SECOND_MIN: usize = 64 << 10;
/// Shorter than the time after which servers close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 16;
const AGENT: &str = concat!("microcluster/", env!("CARGO_PKG_VERSION"));

/// The client. Clones share their open connections.
#[derive(Clone, Debug)]
pub struct Web(Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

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
        Web::trusting(authorities.map(read_certificates).transpose().map_err(failed)?.unwrap_or_default())
            .map_err(failed)
    }

    /// A client that trusts these certificates, or the authorities of the system if there are none. Blocks.
    ///
    /// # Errors
    /// When the library for TLS has no usable version.
    pub fn trusting(certificates: Vec<CertificateDer<'static>>) -> Result<Web, String> {
        let config = trust::client_config(certificates).map_err(|error| error.to_string())?;
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_idle_timeout(IDLE_MAX).pool_timer(TokioTimer::new()).pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Ok(Web(builder.build(HttpsConnector::from((tcp, config)))))
    }

    /// Sends a request for a caller with limits of its own for time and size.
    pub fn start(&self, mut request: Request<Bytes>) -> ResponseFuture {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        self.0.request(request.map(Full::new))
    }

    /// Sends a request, and reads an answer of any status. Follows no redirect.
    ///
    /// # Errors
    /// When the whole answer does not arrive, or has more than `bytes_max`.
    pub async fn send(&self, request: Request<Bytes>, bytes_max: usize) -> Result<Response<Bytes>, WebError> {
        let uri = request.uri();
        let server = format!("{}:{}", uri.host().unwrap_or_default(), port(uri));
        let late = |after| WebError::Timeout { server: server.clone(), after };
        let broken = |reason| WebError::Connection { server: server.clone(), reason };
        let head_timeout = time_for(request.body().len());
        let answer = timeout(head_timeout, self.start(request)).await;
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
    let Some(cause) = error.source() else { return error.to_string() };
    let causes = crate::error::chain(cause);
    advice(cause).map_or(causes.clone(), |advice| format!("{causes}; {advice}"))
}

/// The next step after the error of a handshake.
fn advice(error: &(dyn Error + 'static)) -> Option<&'static str> {
    if let Some(wrapper) = error.downcast_ref::<io::Error>() {
        return advice(wrapper.get_ref()?);
    }
    match error.downcast_ref::<rustls::Error>()? {
        // `Other` for an unknown certificate that is its own authority.
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)) => {
            Some("add the authority of its certificate to those of the system, or name a file with it")
        }
        rustls::Error::InvalidMessage(_) => Some("if the server has no TLS, begin its address with http://"),
        rustls::Error::PeerIncompatible(_) => Some("the server must offer TLS 1.2 or 1.3"),
        _ => None,
    }
}

fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 })
}
