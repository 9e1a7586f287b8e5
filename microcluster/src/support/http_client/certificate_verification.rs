//! Verifies the certificates of external servers.

use std::sync::Arc;

use microcluster_client::{crypto_provider, verify_server_certificate};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// Accepts what the certificates have signed, and these certificates themselves.
#[derive(Debug)]
struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

/// TLS that trusts these certificates, or the authorities of the system if there are none. Blocks.
pub(super) fn client_config(
    certificates: Vec<CertificateDer<'static>>,
    identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match certificates.is_empty() {
        true => rustls_native_certs::load_native_certs().certs,
        false => certificates.clone(),
    });
    let provider = crypto_provider();
    let trusted = Trusted { certificates, roots, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trusted));
    match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key),
        None => Ok(builder.with_no_client_auth()),
    }
}

impl ServerCertVerifier for Trusted {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.certificates.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) {
            verify_server_certificate(certificate, intermediates, &self.roots, name, now)?;
        } else if x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, x509)| x509.validity().is_valid()) {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        } else {
            return Err(CertificateError::Expired.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

    use super::*;

    fn accepts(trusted: &CertificateDer<'static>, shown: &CertificateDer<'_>, name: &str) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(trusted.clone()).unwrap();
        let algorithms = crypto_provider().signature_verification_algorithms;
        let verifier = Trusted { certificates: vec![trusted.clone()], roots, algorithms };
        verifier.verify_server_cert(shown, &[], &name.try_into().unwrap(), &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn a_server_shows_a_trusted_certificate_or_one_that_it_has_signed() {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = params.self_signed(&key).unwrap();
        assert!(accepts(authority.der(), authority.der(), "a.example"));
        assert!(!accepts(authority.der(), authority.der(), "b.example"));

        let (server, server_key) = (CertificateParams::new(["b.example".to_owned()]).unwrap(), KeyPair::generate());
        let server_key = server_key.unwrap();
        let signed = server.signed_by(&server_key, &Issuer::from_params(&params, &key)).unwrap();
        assert!(accepts(authority.der(), signed.der(), "b.example"));
        assert!(!accepts(authority.der(), signed.der(), "a.example"));
        assert!(!accepts(authority.der(), server.self_signed(&server_key).unwrap().der(), "b.example"));

        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        let expired = params.self_signed(&key).unwrap();
        assert!(!accepts(expired.der(), expired.der(), "a.example"));
    }
}
