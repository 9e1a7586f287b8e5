//! Test certificates for unknown clients and for operators.

use microcluster_client::{Identity, KeyPair, Secret};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyUsagePurpose};
use time::{Duration, OffsetDateTime};

/// A new certificate that no member trusts, for any comma-separated names, also that of a member.
#[must_use]
pub fn untrusted(names: &str) -> Identity {
    let made = rcgen::generate_simple_self_signed(split(names)).expect("a certificate");
    Identity::new(made.cert.pem(), made.signing_key.serialize_pem())
}

/// A self-signed key pair, as an operator may install it.
#[must_use]
pub fn self_signed(names: &str) -> KeyPair {
    let Identity { cert_pem, key_pem } = untrusted(names);
    KeyPair { cert: cert_pem, key: key_pem, ca: String::new() }
}

/// A certificate authority.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, rcgen::KeyPair>,
    /// The root certificate.
    pem: String,
    /// The intermediate certificates, which follow each one that this authority signs.
    chain: String,
}

impl Authority {
    /// A new authority with a certificate of its own.
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        let params = authority_params("Test root");
        let key = rcgen::KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Authority { issuer: Issuer::new(params, key), pem, chain: String::new() }
    }

    /// A new intermediate authority below this one.
    #[must_use]
    pub fn intermediate(&self) -> Self {
        let (params, key) = (authority_params("Test intermediate"), rcgen::KeyPair::generate().expect("a key"));
        let chain = params.signed_by(&key, &self.issuer).expect("a certificate").pem() + &self.chain;
        Authority { issuer: Issuer::new(params, key), pem: self.pem.clone(), chain }
    }

    /// The root certificate as PEM.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Signs a key pair for comma-separated names, valid from one day to another, counted from today.
    #[must_use]
    pub fn sign(&self, names: &str, from_day: i64, to_day: i64) -> KeyPair {
        let mut params = CertificateParams::new(split(names)).expect("a name");
        params.use_authority_key_identifier_extension = true;
        params.not_before = OffsetDateTime::now_utc() + Duration::days(from_day);
        params.not_after = OffsetDateTime::now_utc() + Duration::days(to_day);
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        KeyPair { cert: certificate.pem() + &self.chain, key: Secret::new(key.serialize_pem()), ca: self.pem.clone() }
    }
}

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.use_authority_key_identifier_extension = true;
    params
}

fn split(names: &str) -> Vec<String> {
    names.split(',').map(str::to_owned).collect()
}
