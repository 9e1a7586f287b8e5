//! Verifies a server's certificate chain against CAs.
//!
//! webpki rejects a server certificate with `CA:TRUE`, and has no option for it. Go and OpenSSL accept one, and
//! `openssl req -x509` sets the flag by default. So webpki validates a copy in which the flag is cleared, while the
//! issuer's signature is verified on the original. All other checks, such as name constraints, remain webpki's.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};

use super::crypto_provider;

/// The DER encoding of the object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x06, 0x03, 0x55, 0x1d, 0x13];
/// The DER encoding of the boolean `TRUE`.
const TRUE: &[u8] = &[0x01, 0x01, 0xff];

/// Verifies that one of `roots` has issued a server's certificate for `name`, possibly through `intermediates`. Unlike
/// the verifiers of rustls, this accepts a server certificate with `CA:TRUE`.
///
/// # Errors
/// Fails if there is no valid chain at the time `now`, or if the certificate is for another name or purpose.
pub fn verify_server_certificate(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(certificate)?;
    match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms) {
        Err(error) if is_ca_flag(&error) => {
            let copy = CertificateDer::from(without_ca_flag(certificate).ok_or(error)?);
            let wrap = |inner: &&'static dyn SignatureVerificationAlgorithm| OnOriginal {
                inner: *inner,
                original: certificate,
                copy: &copy,
            };
            let wrapped: Vec<_> = algorithms.iter().map(wrap).collect();
            let wrapped: Vec<&dyn SignatureVerificationAlgorithm> = wrapped.iter().map(|one| one as _).collect();
            let copy = ParsedCertificate::try_from(&copy)?;
            verify_server_cert_signed_by_trust_anchor(&copy, roots, intermediates, now, &wrapped)?;
        }
        verified => verified?,
    }
    verify_server_name(&parsed, name)
}

fn is_ca_flag(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

/// Changes exactly one byte. If the pattern matches anything but the real flag, webpki therefore rejects the copy too.
fn without_ca_flag(certificate: &[u8]) -> Option<Vec<u8>> {
    let after_flag = (0..certificate.len()).find_map(|start| {
        let extension = certificate[start..].strip_prefix(BASIC_CONSTRAINTS)?;
        // The optional `critical`, then an octet string that holds a sequence.
        let [0x04, _, 0x30, _, fields @ ..] = extension.strip_prefix(TRUE).unwrap_or(extension) else { return None };
        fields.strip_prefix(TRUE)
    })?;
    let mut copy = certificate.to_vec();
    copy[certificate.len() - after_flag.len() - 1] = 0;
    Some(copy)
}

/// Verifies a signature on the original certificate when it is asked about the copy.
#[derive(Debug)]
struct OnOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    original: &'a [u8],
    copy: &'a [u8],
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // The signed part follows the certificate's tag and length.
        let start = match self.copy.get(1) {
            Some(length @ 0x80..) => 2 + usize::from(length & 0x7f),
            _ => 2,
        };
        let signed = start..start + message.len();
        let message = if self.copy.get(signed.clone()) == Some(message) { &self.original[signed] } else { message };
        self.inner.verify_signature(public_key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
        KeyPair, NameConstraints,
    };
    use rustls::pki_types::pem::PemObject;

    use super::*;

    fn verify(chain: &[CertificateDer<'_>], root: &CertificateDer<'_>, name: &str) -> Result<(), Error> {
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_900_000_000));
        verify_server_certificate(&chain[0], &chain[1..], &roots, &name.try_into().unwrap(), now)
    }

    fn ca(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    #[test]
    fn a_server_certificate_with_the_ca_flag_passes_all_other_checks() {
        let key = || KeyPair::generate().unwrap();
        let mut root = ca("root.example");
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example".to_owned())];
        root.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        let root = CertifiedIssuer::self_signed(root, key()).unwrap();
        let middle = CertifiedIssuer::signed_by(ca("middle.example"), key(), &root).unwrap();
        let chain = |params: &CertificateParams| {
            [params.signed_by(&key(), &middle).unwrap().der().clone(), middle.der().clone()]
        };
        let mut server = ca("a.example");
        let valid = chain(&server);
        verify(&valid, root.der(), "a.example").unwrap();
        server.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        verify(&chain(&server), root.der(), "a.example").unwrap();

        assert!(verify(&valid, root.der(), "b.example").is_err(), "another name");
        assert!(verify(&valid[..1], root.der(), "a.example").is_err(), "no intermediate");
        assert!(verify(&chain(&ca("a.test")), root.der(), "a.test").is_err(), "outside the name constraints");
        let impostor = CertifiedIssuer::self_signed(ca("root.example"), key()).unwrap();
        let forged = server.signed_by(&key(), &impostor).unwrap().der().clone();
        assert!(verify(&[forged], root.der(), "a.example").is_err(), "signed with another key");
        let cleared = [without_ca_flag(&valid[0]).unwrap().into(), valid[1].clone()];
        assert!(verify(&cleared, root.der(), "a.example").is_err(), "the copy itself");
        let mut expired = server.clone();
        expired.not_after = rcgen::date_time_ymd(2001, 1, 1);
        assert!(verify(&chain(&expired), root.der(), "a.example").is_err(), "expired");
        server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        assert!(verify(&chain(&server), root.der(), "a.example").is_err(), "not for servers");
    }

    /// The file has one self-signed certificate for each algorithm that ring lacks.
    #[test]
    fn certificates_from_openssl_with_p521_or_sha512_are_verified() {
        let certificates = CertificateDer::pem_slice_iter(include_bytes!("ecdsa-samples.pem"));
        let certificates: Vec<_> = certificates.map(Result::unwrap).collect();
        assert_eq!(certificates.len(), 5);
        for certificate in &certificates {
            verify(std::slice::from_ref(certificate), certificate, "a.example").unwrap();
            let mut forged = certificate.to_vec();
            *forged.last_mut().unwrap() ^= 1;
            let error = verify(&[forged.into()], certificate, "a.example").unwrap_err();
            assert_eq!(error, CertificateError::BadSignature.into());
        }
    }
}
