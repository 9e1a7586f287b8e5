//! Generates the test server's TLS certificate and its admin's client certificate.

use std::net::IpAddr;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};

/// Certificates and keys in PEM.
pub(super) struct Credentials {
    pub authority: String,
    pub server: (String, String),
    pub admin: (String, String),
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// `address` is where the server listens.
    pub fn new(address: IpAddr) -> Result<Credentials, rcgen::Error> {
        let named = |name: &str, hosts: &[String]| {
            let mut params = CertificateParams::new(hosts)?;
            params.distinguished_name.push(DnType::CommonName, name);
            // Python rejects a certificate without it.
            params.use_authority_key_identifier_extension = true;
            Ok::<_, rcgen::Error>(params)
        };
        let mut authority = named("test authority", &[])?;
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let authority = CertifiedIssuer::self_signed(authority, new_key()?)?;
        let sign = |params: CertificateParams| {
            let key = new_key()?;
            Ok::<_, rcgen::Error>((params.signed_by(&key, &authority)?.pem(), key.serialize_pem()))
        };
        let server = sign(named("test server", &["localhost".into(), address.to_canonical().to_string()])?)?;
        let mut admin = named("admin", &[])?;
        admin.distinguished_name.push(DnType::OrganizationName, "system:masters");
        Ok(Credentials { authority: authority.pem(), server, admin: sign(admin)? })
    }
}
