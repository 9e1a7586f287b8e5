//! A CA for client and server certificates.

use microcluster::client::{Identity, crypto_provider};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey as _};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use x509_parser::asn1_rs::{Any, BitString, FromDer as _, Sequence, ToDer as _};

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// The parameters of a certificate for a user in a group.
pub fn subject(user: &str, group: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, user);
    params.distinguished_name.push(DnType::OrganizationName, group);
    params
}

fn of_authority(name: &str) -> (CertificateParams, KeyPair) {
    let mut params = subject(name, "authorities");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params, KeyPair::generate().expect("a key"))
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        let (params, key) = of_authority(name);
        Authority(CertifiedIssuer::self_signed(params, key).expect("a CA"))
    }

    pub fn intermediate(&self, name: &str) -> Authority {
        let (params, key) = of_authority(name);
        Authority(CertifiedIssuer::signed_by(params, key, &self.0).expect("a CA"))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// An X.509 version 1 certificate, which rcgen cannot write, and its key. `params` must need no extensions.
    pub fn sign_version_1(&self, params: &CertificateParams) -> CertifiedKey {
        fn split(bytes: &[u8]) -> (&[u8], &[u8]) {
            Any::from_der(bytes).map(|(rest, first)| (first.data, rest)).expect("DER")
        }
        let sequence = |contents: &[u8]| Sequence::new(contents.into()).to_der_vec().expect("DER");
        let key = KeyPair::generate().expect("a key");
        let template = params.signed_by(&key, &self.0).expect("a certificate");
        let (fields, rest) = split(split(template.der()).0);
        let (without_version, algorithm) = (sequence(split(fields).1), sequence(split(rest).0));
        let signature = self.0.key().sign(&without_version).expect("a signature");
        let signature = BitString::new(0, &signature).to_der_vec().expect("DER");
        let certificate = sequence(&[without_version, algorithm, signature].concat());
        let key = crypto_provider().key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        CertifiedKey::new(vec![certificate.into()], key.expect("a key"))
    }

    /// A certificate, followed by this CA's, and its key.
    pub fn sign(&self, params: &CertificateParams) -> Identity {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        Identity::new(certificate.pem() + &self.pem(), key.serialize_pem())
    }
}
