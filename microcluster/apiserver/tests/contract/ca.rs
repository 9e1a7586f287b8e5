//! A CA for client and server certificates.

use microcluster::client::Identity;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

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

    /// A certificate, followed by this CA's, and its key.
    pub fn sign(&self, params: &CertificateParams) -> Identity {
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.0).expect("a certificate");
        Identity::new(certificate.pem() + &self.pem(), key.serialize_pem())
    }
}
