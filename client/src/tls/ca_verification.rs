//! Verifies the certificate chain of a server or a client against CAs.

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};

use super::certificate_forms::verify_adjusted;

/// The object identifier 2.5.29.37.0, `anyExtendedKeyUsage`.
const ANY_USAGE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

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
    let parsed = ParsedCertificate::try_from(certificate)?;
    verify_adjusted(certificate, is_ca_flag, |copy, algorithms| {
        verify_server_cert_signed_by_trust_anchor(&copy.try_into()?, roots, intermediates, now, algorithms)
    })?;
    verify_server_name(&parsed, name)
}

/// Verifies that one of `roots` has issued a client's certificate, possibly through `intermediates`. Like Go, this
/// accepts X.509 version 1, `CA:TRUE` and `anyExtendedKeyUsage`.
///
/// # Errors
/// Says why there is no valid chain at the time `now`, and what to change.
pub fn verify_client_certificate(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
) -> Result<(), String> {
    use webpki::Error::*;
    let is_ca_flag = |error: &webpki::Error| matches!(error, CaUsedAsEndEntity);
    let verified = verify_adjusted(certificate, is_ca_flag, |copy, algorithms| {
        let parsed = EndEntityCert::try_from(copy)?;
        let verify = |usage: KeyUsage| {
            parsed.verify_for_usage(algorithms, &roots.roots, intermediates, now, usage, None, None).map(drop)
        };
        match verify(KeyUsage::client_auth()) {
            Err(RequiredEkuNotFoundContext(_)) => verify(KeyUsage::required_if_present(ANY_USAGE)),
            verified => verified,
        }
    });
    verified.map_err(|error| match error {
        CertExpired { .. } | CertNotValidYet { .. } => "it has expired or is not valid yet; renew it".into(),
        UnknownIssuer | InvalidSignatureForPublicKey => {
            "no trusted CA has signed it; check the CA (an RSA key needs 2,048 bits), and send any intermediates".into()
        }
        RequiredEkuNotFoundContext(_) => "it is not for clients; issue it with extendedKeyUsage=clientAuth".into(),
        other => format!("{:.80}; issue it with SHA-256 and without custom critical extensions", other.to_string()),
    })
}

fn is_ca_flag(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
        KeyPair, NameConstraints,
    };
    use rustls::pki_types::pem::PemObject;

    use super::*;
    use crate::tls::certificate_forms::{as_version_3, without_ca_flag};

    fn verify_client(certificate: &[u8], root: &CertificateDer<'_>, now_s: u64) -> Result<(), String> {
        let mut roots = RootCertStore::empty();
        roots.add(root.clone()).unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(now_s));
        verify_client_certificate(&certificate.into(), &[], &roots, now)
    }

    /// The file has a CA, and its certificates for a P-256, an RSA and an Ed25519 key.
    #[test]
    fn client_certificates_of_version_1_pass_all_other_checks() {
        let certificates = CertificateDer::pem_slice_iter(include_bytes!("version-1-samples.pem"));
        let certificates: Vec<_> = certificates.map(Result::unwrap).collect();
        let (root, now) = (&certificates[0], 1_900_000_000);
        assert_eq!(certificates.len(), 4);
        for certificate in &certificates[1..] {
            verify_client(certificate, root, now).unwrap();
            assert!(verify_client(certificate, root, now * 2).unwrap_err().contains("expired"));
            assert!(verify_client(&as_version_3(certificate), root, now).is_err(), "the copy itself");
        }
        for position in 0..certificates[1].len() {
            let mut changed = certificates[1].to_vec();
            assert!(verify_client(&changed[..position], root, now).is_err(), "cut at {position}");
            changed[position] ^= 1;
            assert!(verify_client(&changed, root, now).is_err(), "changed at {position}");
        }
    }

    #[test]
    fn a_client_certificate_may_have_the_ca_flag_and_any_usage() {
        use ExtendedKeyUsagePurpose::{Any, ClientAuth, ServerAuth};
        let root = CertifiedIssuer::self_signed(ca("root.example"), KeyPair::generate().unwrap()).unwrap();
        verify_client(root.der(), root.der(), 1_900_000_000).unwrap();
        for (usage, is_accepted) in [(ClientAuth, true), (Any, true), (ServerAuth, false)] {
            let mut client = ca("a.example");
            client.extended_key_usages = vec![usage];
            let client = client.signed_by(&KeyPair::generate().unwrap(), &root).unwrap();
            assert_eq!(verify_client(client.der(), root.der(), 1_900_000_000).is_ok(), is_accepted);
        }
    }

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
