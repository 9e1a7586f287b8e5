//! Certificate pinning: accepts a server by the fingerprint of its certificate.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, OtherError, PeerMisbehaved, SignatureScheme};

use super::{TlsError, crypto_provider};
use crate::Fingerprint;

/// Verifies a server by its certificate fingerprint, and checks that it holds the private key.
pub struct PinnedVerifier {
    check: Box<dyn Fn(Fingerprint) -> Result<(), OtherError> + Send + Sync>,
    provider: Arc<CryptoProvider>,
}

impl PinnedVerifier {
    /// Pins this certificate.
    #[must_use]
    pub fn new(pinned: Fingerprint) -> Self {
        PinnedVerifier::with_check(move |presented| {
            if presented == pinned { Ok(()) } else { Err(TlsError::WrongCertificate { presented, pinned }) }
        })
    }

    /// Calls `check` on each handshake. Use this when the set of trusted certificates changes.
    pub fn with_check<E>(check: impl Fn(Fingerprint) -> Result<(), E> + Send + Sync + 'static) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let check = Box::new(move |presented| check(presented).map_err(|e| OtherError(Arc::new(e))));
        PinnedVerifier { check, provider: crypto_provider() }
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
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        (self.check)(Fingerprint::of_der(end_entity)).map_err(CertificateError::Other)?;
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
