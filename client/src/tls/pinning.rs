//! Certificate pinning: accepts a server by the fingerprint of its certificate.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, PeerMisbehaved, SignatureScheme};

use super::{TlsError, crypto_provider};
use crate::Fingerprint;

/// Verifies a server by its certificate fingerprint, and checks that it holds the private key.
pub struct PinnedVerifier {
    check: Box<dyn Fn(Fingerprint) -> Result<(), OtherError> + Send + Sync>,
    provider: Arc<CryptoProvider>,
    /// Whether the pinned certificate may follow another one with the same key.
    accepts_second: bool,
}

impl PinnedVerifier {
    /// Pins this certificate. The server may send it after another certificate with the same key, as members do when
    /// they present one from the cluster's built-in CA.
    #[must_use]
    pub fn new(pinned: Fingerprint) -> Self {
        let verifier = PinnedVerifier::with_check(move |presented| {
            if presented == pinned { Ok(()) } else { Err(TlsError::WrongCertificate { presented, pinned }) }
        });
        PinnedVerifier { accepts_second: true, ..verifier }
    }

    /// Calls `check` on each handshake. Use this when the set of trusted certificates changes.
    pub fn with_check<E>(check: impl Fn(Fingerprint) -> Result<(), E> + Send + Sync + 'static) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let check = Box::new(move |presented| check(presented).map_err(|e| OtherError(Arc::new(e))));
        PinnedVerifier { check, provider: crypto_provider(), accepts_second: false }
    }
}

impl fmt::Debug for PinnedVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PinnedVerifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for PinnedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let check = |certificate: &CertificateDer<'_>| (self.check)(Fingerprint::of_der(certificate));
        // The handshake proves that the server has the key of the first certificate, and of no other.
        let checked = check(end_entity).or_else(|error| match intermediates {
            [second] if self.accepts_second && have_same_key(end_entity, second) => check(second),
            _ => Err(error),
        });
        checked.map_err(CertificateError::Other)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // Never reached: TLS 1.2 is not offered.
        Err(PeerMisbehaved::SelectedUnofferedCipherSuite.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn have_same_key(one: &CertificateDer<'_>, other: &CertificateDer<'_>) -> bool {
    match (ParsedCertificate::try_from(one), ParsedCertificate::try_from(other)) {
        (Ok(one), Ok(other)) => one.subject_public_key_info() == other.subject_public_key_info(),
        _ => false,
    }
}
