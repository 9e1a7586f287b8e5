//! Client-side TLS 1.3, with certificate pinning or CA verification.

mod ca_verification;
mod certificate_forms;
mod ecdsa;
mod pinning;
mod provider;

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::{ClusterAuthority, Fingerprint, FingerprintError, Secret, pem};

pub use ca_verification::{verify_client_certificate, verify_server_certificate};
pub use certificate_forms::as_version_3;
pub use pinning::PinnedVerifier;
pub use provider::{crypto_provider, install_crypto_provider};

/// The common name of every cluster's built-in CA.
pub const BUILT_IN_CA_NAME: &str = "microcluster built-in CA";

/// An error in the TLS handshake or configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The server's certificate is not the pinned one.
    #[error("the server has the certificate {presented}, but the client accepts only {pinned}")]
    WrongCertificate {
        /// The fingerprint of the certificate that the server presented.
        presented: Fingerprint,
        /// The pinned fingerprint.
        pinned: Fingerprint,
    },
    /// The client cannot read a certificate or key.
    #[error("the client's {what} is not valid PEM: {reason}")]
    Pem {
        /// `certificate`, `private key` or `authority`.
        what: &'static str,
        /// The PEM parser's error.
        reason: String,
    },
    /// The name in [`ServerTrust::Authority`] is invalid.
    #[error("the server name {name:?} is neither a DNS name nor an IP address")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// Any other error from rustls.
    #[error("TLS: {}{}", .0, handshake_advice(.0))]
    Rustls(rustls::Error),
    /// [`install_crypto_provider`] was called too late, or twice.
    #[error("a TLS crypto provider is already in use; install yours once, before creating any client or daemon")]
    ProviderInUse,
}

/// The likely cause of a failed handshake, where the message of rustls does not show it.
fn handshake_advice(error: &rustls::Error) -> &'static str {
    match error {
        rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            "; the server does not use TLS on this port, so check the address"
        }
        rustls::Error::AlertReceived(rustls::AlertDescription::ProtocolVersion) => {
            "; the server, or a proxy in front of it, does not support TLS 1.3"
        }
        _ => "",
    }
}

/// The certificate and key that a client presents for mTLS.
///
/// ```no_run
/// use microcluster_client::Identity;
///
/// # fn main() -> std::io::Result<()> {
/// let file = |name: &str| std::fs::read_to_string(format!("/var/lib/myapp/{name}"));
/// let identity = Identity::new(file("server.crt")?, file("server.key")?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Identity {
    /// The certificate, PEM.
    pub cert_pem: String,
    /// The private key, PEM.
    pub key_pem: Secret,
}

impl Identity {
    /// Creates an identity from a PEM certificate and its PEM private key.
    pub fn new(cert_pem: impl Into<String>, key_pem: impl Into<Secret>) -> Self {
        Identity { cert_pem: cert_pem.into(), key_pem: key_pem.into() }
    }
}

/// How a client verifies the server.
///
/// ```no_run
/// use microcluster_client::{Client, ServerTrust};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let certificate = std::fs::read_to_string("/var/lib/myapp/cluster.crt")?;
/// let anonymous = Client::tls("10.0.0.1:9000".parse()?, None, &ServerTrust::pinned_pem(&certificate)?)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerTrust {
    /// Accepts a server whose certificate has this fingerprint. The name, address and validity period
    /// are not checked.
    Pinned(Fingerprint),
    /// Accepts a server with a valid certificate that this CA issued for this name. The server may
    /// change its address, or rotate to another certificate from the same CA.
    #[doc(alias = "CA")]
    Authority {
        /// The CA certificates as PEM, such as `cluster.ca` in a state directory.
        certificate: String,
        /// A DNS name or an IP address that the server's certificate must carry.
        name: String,
    },
    /// Accepts the current cluster certificate like [`ServerTrust::Pinned`], even after it has expired, and its
    /// successors like [`ServerTrust::Authority`]. [`Client::who_am_i`](crate::Client::who_am_i) returns the value.
    PinnedOrAuthority(ClusterAuthority),
}

impl ServerTrust {
    /// Pins the first certificate in a PEM string, such as `cluster.crt`. It skips the built-in CA in `trust.pem`,
    /// because no server presents that.
    ///
    /// # Errors
    /// Fails if the string contains no certificate.
    pub fn pinned_pem(certificate: &str) -> Result<Self, FingerprintError> {
        let mut all = pem::stored_certificates(certificate).unwrap_or_default().into_iter();
        let is_built_in_ca = |der: CertificateDer<'_>| {
            webpki::anchor_from_trusted_cert(&der).is_ok_and(|ca| ca.subject.ends_with(BUILT_IN_CA_NAME.as_bytes()))
        };
        match (all.next().is_some_and(is_built_in_ca), all.next()) {
            (true, Some(cluster)) => Ok(ServerTrust::Pinned(Fingerprint::of_der(&cluster))),
            _ => Fingerprint::of_pem(certificate).map(ServerTrust::Pinned),
        }
    }
}

/// Builds a rustls client configuration for TLS 1.3 only, with the given identity and trust. ALPN is left empty.
///
/// # Errors
/// Fails if the certificate or key is unreadable, if they do not match, or if `trust` is invalid.
pub fn client_config(identity: Option<&Identity>, trust: &ServerTrust) -> Result<ClientConfig, TlsError> {
    let verifier: Arc<dyn ServerCertVerifier> = match trust {
        ServerTrust::Pinned(fingerprint) => Arc::new(PinnedVerifier::new(*fingerprint)),
        ServerTrust::Authority { certificate, name } => Arc::new(AuthorityVerifier::new(certificate, name)?),
        ServerTrust::PinnedOrAuthority(ClusterAuthority { certificate, name, issued }) => {
            let pinned = Some(PinnedVerifier::new(*issued));
            Arc::new(AuthorityVerifier { pinned, ..AuthorityVerifier::new(certificate, name)? })
        }
    };
    client_config_with_verifier(identity, verifier)
}

/// Like [`client_config`], with a custom server certificate verifier.
///
/// # Errors
/// Fails if the certificate or key is unreadable, or if they do not match.
pub fn client_config_with_verifier(
    identity: Option<&Identity>,
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(TlsError::Rustls)?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let Some(identity) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let chain = pem::stored_certificates(&identity.cert_pem).map_err(unreadable("certificate"))?;
    let key = pem::private_key(identity.key_pem.expose()).map_err(unreadable("private key"))?;
    builder.with_client_auth_cert(chain, key).map_err(TlsError::Rustls)
}

fn unreadable(what: &'static str) -> impl Fn(pem::PemError) -> TlsError {
    move |error| TlsError::Pem { what, reason: error.to_string() }
}

/// Accepts certificates that a CA signed for one name, at any address.
#[derive(Debug)]
struct AuthorityVerifier {
    roots: RootCertStore,
    name: ServerName<'static>,
    /// Decides about the certificates that the CA has not signed.
    pinned: Option<PinnedVerifier>,
}

impl AuthorityVerifier {
    fn new(certificate: &str, name: &str) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in pem::stored_certificates(certificate).map_err(unreadable("authority"))? {
            roots.add(certificate).map_err(TlsError::Rustls)?;
        }
        let name = ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name { name: name.into() })?;
        Ok(AuthorityVerifier { roots, name, pinned: None })
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match (verify_server_certificate(end_entity, intermediates, &self.roots, &self.name, now), &self.pinned) {
            (Err(_), Some(pinned)) => {
                pinned.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
            }
            (verified, _) => verified.map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &crypto_provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &crypto_provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}

impl From<rustls::Error> for TlsError {
    /// Unwraps the [`TlsError::WrongCertificate`] of [`PinnedVerifier`], which rustls wraps.
    fn from(error: rustls::Error) -> Self {
        if let rustls::Error::InvalidCertificate(CertificateError::Other(other)) = &error
            && let Some(TlsError::WrongCertificate { presented, pinned }) = other.0.downcast_ref()
        {
            return TlsError::WrongCertificate { presented: *presented, pinned: *pinned };
        }
        TlsError::Rustls(error)
    }
}
