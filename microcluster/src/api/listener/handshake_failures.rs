//! Explains failed TLS handshakes. The client sees only a TLS alert, so the log names the cause and the remedy.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustls::{AlertDescription, Error, PeerIncompatible};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::api::warning_limit::WarningLimit;

/// How HTTP/1 requests start. A TLS record starts with a control character.
const METHODS: [&[u8; 4]; 7] = [b"GET ", b"HEAD", b"POST", b"PUT ", b"PATC", b"DELE", b"OPTI"];
const USE_HTTPS: &[u8] = b"HTTP/1.0 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
                           This port requires TLS. Use https:// instead of http://.\n";
/// The limits for discarding a plain request.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
const DISCARD_BYTES_MAX: u64 = 64 << 10;

/// Logs the failed handshakes of one listener. Each cause has its own rate limit, so that none hides another.
#[derive(Default)]
pub(super) struct FailureLog {
    listener: Option<SocketAddr>,
    version: WarningLimit,
    algorithms: WarningLimit,
    client_certificate: WarningLimit,
    server_certificate: WarningLimit,
}

impl FailureLog {
    pub fn new(listener: Option<SocketAddr>) -> FailureLog {
        FailureLog { listener, ..FailureLog::default() }
    }

    pub fn log(&self, peer: SocketAddr, error: &io::Error) {
        let listener = self.listener.map(tracing::field::display);
        match error.get_ref().and_then(|cause| self.explain(cause.downcast_ref()?)) {
            Some((limit, explanation)) if limit.allows() => tracing::warn!(%peer, listener, %error, "{explanation}"),
            _ => tracing::debug!(%peer, listener, %error, "a TLS handshake failed"),
        }
    }

    fn explain(&self, error: &Error) -> Option<(&WarningLimit, &'static str)> {
        Some(match error {
            Error::PeerIncompatible(
                PeerIncompatible::SupportedVersionsExtensionRequired
                | PeerIncompatible::SignatureAlgorithmsExtensionRequired
                | PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled,
            ) => (
                &self.version,
                "rejected a client whose TLS version is too old; enable TLS 1.3 there, in nginx with \
                 `proxy_ssl_protocols TLSv1.3`",
            ),
            Error::PeerIncompatible(_) | Error::NoApplicationProtocol => (
                &self.algorithms,
                "rejected a client with incompatible TLS settings; it must offer AES-GCM or ChaCha20, X25519, P-256 \
                 or P-384, a signature algorithm for this certificate's key, and HTTP/1.1 or HTTP/2",
            ),
            Error::InvalidCertificate(_) => (
                &self.client_certificate,
                "rejected a client certificate; it needs an ECDSA, Ed25519 or RSA key (2,048 to 8,192 bits), and no \
                 custom critical extensions",
            ),
            // Not `CertificateUnknown`: members and `microctl` send it routinely while they probe with a pin.
            Error::AlertReceived(
                AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::CertificateExpired,
            ) => (
                &self.server_certificate,
                "a client rejected this listener's TLS certificate; give it the current certificate or its CA, and \
                 check the names and the expiry with `microctl status`",
            ),
            _ => return None,
        })
    }
}

/// Responds with a 400 and fails if the client has sent an HTTP request instead of a TLS handshake.
pub(super) async fn reject_plain_http(tcp: &mut TcpStream) -> io::Result<()> {
    let mut start = [0; 4];
    tcp.peek(&mut start).await?;
    if !METHODS.contains(&&start) {
        return Ok(());
    }
    tcp.write_all(USE_HTTPS).await?;
    tcp.shutdown().await?;
    // Closing a socket with unread bytes resets the connection, and the client could lose the response.
    let (mut request, mut sink) = (tcp.take(DISCARD_BYTES_MAX), tokio::io::sink());
    tokio::time::timeout(DISCARD_TIMEOUT, tokio::io::copy(&mut request, &mut sink)).await.ok();
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client sent plain HTTP"))
}
