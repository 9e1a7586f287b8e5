//! An HTTP client for external servers: S3, OpenID Connect issuers and webhooks.

mod certificate_verification;
mod proxy;
mod upload;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::BodyExt;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector};
use hyper_util::client::legacy::{self, Client, ResponseFuture};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use microcluster_client::pem;
use microcluster_db::internal::support::progress::unless_stalled;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::time::timeout;

use proxy::Connector;
use upload::Upload;

/// How long a server may be silent, before its response and within it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many sent bytes may still be in buffers, where their progress is invisible.
const BUFFERED_BYTES_MAX: usize = 1 << 20;
/// A body gets one more second for so many bytes.
const BYTES_A_SECOND_MIN: usize = 64 << 10;
/// Shorter than the time after which servers close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 16;
const AGENT: &str = concat!("microcluster/", env!("CARGO_PKG_VERSION"));

/// An HTTP client for servers outside the cluster. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Web {
    client: Client<HttpsConnector<Connector>, Upload>,
    connector: Connector,
}

/// The TLS settings of a [`Web`] client.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct WebTls {
    /// The trusted CA certificates. The system's CAs are trusted if there are none.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The client's certificate chain and private key.
    pub identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// The name to verify in place of the URL's host. With one, only HTTPS is allowed.
    pub server_name: Option<ServerName<'static>>,
}

/// Why a request failed. Messages omit the path and query, because these can contain secrets.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum WebError {
    /// The CA file is missing or invalid.
    #[error("cannot read the certificates in {}: {reason}", .path.display())]
    Authorities { path: PathBuf, reason: String },
    /// The connection failed.
    #[error("no response from {server}: {reason}")]
    Connection { server: String, reason: String },
    /// The request timed out.
    #[error("no response from {server} within {} s", .after.as_secs())]
    Timeout { server: String, after: Duration },
    /// The response exceeds the caller's size limit.
    #[error("the response from {server} has more than {bytes_max} bytes")]
    TooLarge { server: String, bytes_max: usize },
}

impl Web {
    /// Creates a client that trusts the CA certificates in a PEM file, or the system's CAs for `None`.
    /// This function blocks.
    ///
    /// # Errors
    /// Fails if the file is unreadable or contains no certificate.
    pub fn new(authorities: Option<&Path>) -> Result<Web, WebError> {
        Web::open(authorities, None)
    }

    /// Like [`Web::new`], and uses the proxies in `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, except for loopback
    /// addresses.
    ///
    /// # Errors
    /// Fails if the file is unreadable or contains no certificate.
    pub fn with_proxies(authorities: Option<&Path>) -> Result<Web, WebError> {
        Web::open(authorities, Some(Matcher::from_env()))
    }

    fn open(authorities: Option<&Path>, proxies: Option<Matcher>) -> Result<Web, WebError> {
        let failed = |reason| WebError::Authorities { path: authorities.unwrap_or(Path::new("")).to_owned(), reason };
        let certificates = authorities.map(read_certificates).transpose().map_err(failed)?.unwrap_or_default();
        Web::build(WebTls { authorities: certificates, ..WebTls::default() }, Connector::new(proxies)).map_err(failed)
    }

    /// Creates a client that trusts these CA certificates, or the system's CAs if there are none. This
    /// function blocks.
    ///
    /// # Errors
    /// Fails if the TLS library supports no usable protocol version.
    pub fn trusting(certificates: Vec<CertificateDer<'static>>) -> Result<Web, String> {
        Web::with_tls(WebTls { authorities: certificates, ..WebTls::default() })
    }

    /// Like [`Web::trusting`], with a client certificate or another server name.
    ///
    /// # Errors
    /// Fails if the private key is unusable, or does not belong to the certificate.
    pub fn with_tls(tls: WebTls) -> Result<Web, String> {
        Web::build(tls, Connector::new(None))
    }

    fn build(tls: WebTls, connector: Connector) -> Result<Web, String> {
        let config = certificate_verification::client_config(tls.authorities, tls.identity)
            .map_err(|error| error.to_string())?;
        let https = match tls.server_name {
            Some(name) => {
                HttpsConnector::new(connector.clone(), config, true, Arc::new(FixedServerNameResolver::new(name)))
            }
            None => HttpsConnector::from((connector.clone(), config)),
        };
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_idle_timeout(IDLE_MAX).pool_timer(TokioTimer::new()).pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        Ok(Web { client: builder.build(https), connector })
    }

    /// Sends a request without a timeout or size limit, for callers that enforce their own.
    pub fn start(&self, request: Request<Bytes>) -> ResponseFuture {
        self.start_counting(request, Arc::default())
    }

    fn start_counting(&self, mut request: Request<Bytes>, sent: Arc<AtomicU64>) -> ResponseFuture {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        if let Some(authorization) = self.connector.authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization);
        }
        self.client.request(request.map(|rest| Upload { rest, sent }))
    }

    /// Sends a request and reads the response regardless of its status. Redirects are not followed.
    ///
    /// # Errors
    /// Fails if the complete response does not arrive, or is larger than `bytes_max`.
    pub async fn send(&self, request: Request<Bytes>, bytes_max: usize) -> Result<Response<Bytes>, WebError> {
        self.send_patiently(request, bytes_max, Duration::ZERO).await
    }

    /// Like [`Web::send`], for a request on which the server may work for `extra` time.
    pub(crate) async fn send_patiently(
        &self,
        request: Request<Bytes>,
        bytes_max: usize,
        extra: Duration,
    ) -> Result<Response<Bytes>, WebError> {
        let uri = request.uri();
        let server = format!("{}:{}", uri.host().unwrap_or_default(), port(uri));
        let late = |after| WebError::Timeout { server: server.clone(), after };
        let broken = |reason| WebError::Connection { server: server.clone(), reason };
        let (head_timeout, sent) = (stall_max(request.body().len()) + extra, Arc::default());
        let response = self.start_counting(request, Arc::clone(&sent));
        let response =
            unless_stalled(head_timeout, || std::future::ready(sent.load(Ordering::Relaxed)), response).await;
        let response = response.ok_or_else(|| late(head_timeout))?.map_err(|error| broken(reason(&error)))?;
        let (head, mut body) = response.into_parts();
        let (idle_timeout, body_timeout) = (IDLE_TIMEOUT + extra, time_for(bytes_max) + extra);
        let read = async {
            let mut bytes = Vec::new();
            while let Some(frame) = timeout(idle_timeout, body.frame()).await.map_err(|_| late(idle_timeout))? {
                let frame = frame.map_err(|error| broken(crate::error::chain(&error)))?;
                bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                if bytes.len() > bytes_max {
                    return Err(WebError::TooLarge { server: server.clone(), bytes_max });
                }
            }
            Ok(Response::from_parts(head, bytes.into()))
        };
        timeout(body_timeout, read).await.map_err(|_| late(body_timeout))?
    }
}

/// How long a request with a body of this size may show no progress.
pub(crate) fn stall_max(bytes: usize) -> Duration {
    time_for(bytes.min(BUFFERED_BYTES_MAX))
}

/// How long the transfer of a body may take.
fn time_for(bytes: usize) -> Duration {
    IDLE_TIMEOUT + Duration::from_secs((bytes / BYTES_A_SECOND_MIN) as u64)
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = pem::read_file(path).map_err(|error| error.to_string())?;
    pem::stored_certificates(&text).map_err(|error| error.to_string())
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
        // `BadSignature` if a trusted CA has the same name as the certificate's issuer.
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            Some("add the CA of its certificate to the system's trust store, or specify a CA file")
        }
        rustls::Error::InvalidMessage(_) => Some("if the server has no TLS, begin its address with http://"),
        rustls::Error::PeerIncompatible(_) => Some("the server must offer TLS 1.2 or 1.3"),
        _ => None,
    }
}

fn port(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("http") { 80 } else { 443 })
}
