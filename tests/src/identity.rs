//! Test certificates for unknown clients and for operators.

use microcluster_client::{Identity, KeyPair, Secret};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer};
use time::{Duration, OffsetDateTime};

/// A new certificate that no member trusts, for any name, also that of a member.
#[must_use]
pub fn stranger(name: &str) -> Identity {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
    Identity::new(made.cert.pem(), made.signing_key.serialize_pem())
}

/// A self-signed key pair, as an operator may install it.
#[must_use]
pub fn self_signed(name: &str) -> KeyPair {
    let Identity { cert_pem, key_pem } = stranger(name);
    KeyPair { cert: cert_pem, key: key_pem, ca: String::new() }
}

/// A certificate authority.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, rcgen::KeyPair>,
    pem: String,
}

impl Authority {
    /// A new authority with a certificate of its own.
    #[must_use]
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    /// The authority's own certificate as PEM.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// A key pair for a name, signed by this authority, valid from one day to another, counted from today.
    #[must_use]
    pub fn sign(&self, name: &str, from_day: i64, to_day: i64) -> KeyPair {
        let mut params = CertificateParams::new([name.to_owned()]).expect("a name");
        params.not_before = OffsetDateTime::now_utc() + Duration::days(from_day);
        params.not_after = OffsetDateTime::now_utc() + Duration::days(to_day);
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        KeyPair { cert: certificate.pem(), key: Secret::new(key.serialize_pem()), ca: self.pem.clone() }
    }
}
