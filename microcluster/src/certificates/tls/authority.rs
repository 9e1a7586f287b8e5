//! The key and the certificates of the built-in CA.
//!
//! The CA is a function of the generated cluster certificate and its key, so it is stored nowhere. Exactly those who
//! can read the cluster key have it, and it follows that key through joins, backups, recoveries and renewals. Its
//! signatures are deterministic (RFC 6979), so all members compute the same certificate.
//!
//! Clients keep that certificate for years: no release may change the derivation, the subject or the key identifier.
//! None of them may rest on a default of rcgen, because an application resolves its own version of that crate.
//!
//! In the full mode, each issued certificate is backdated by 90 days or more, in case the member's clock is ahead, but
//! never to before the CA's own start. That is one day before the cluster certificate was generated, and the CA expires
//! with that certificate. Members also send the cluster certificate, for the clients that pin it. `trust.pem` and
//! kubeconfigs contain the CA even while it is disabled, so that their clients need no change when it is enabled.

use microcluster_client::{BUILT_IN_CA_NAME, CertificateName, Fingerprint, Timestamp, pem};
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, DnValue, ExtendedKeyUsagePurpose,
    IsCa, KeyIdMethod, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo,
};
use ring::{digest, hmac};
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;

use super::key_pair::{Certificate, KeyPair, KeyPairError, ORGANIZATION, alternative_name};

const ISSUED_NAME: &str = "microcluster listener";
/// Separates the CA's key from any other use of the cluster key.
const DERIVATION_LABEL: &[u8] = b"microcluster built-in CA key 1";

const DAY_S: i64 = 86_400;
/// Browsers accept 398 days, counting both ends.
const SHORT_LIFETIME_S: i64 = 397 * DAY_S;
const RENEWAL_INTERVAL_S: i64 = 30 * DAY_S;
/// How far a member's clock may be ahead of a client's. The rest of the lifetime covers a clock that is behind.
const BACKDATING_S: i64 = 90 * DAY_S;

/// The validity period of a certificate, in seconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Lifetime {
    from_s: i64,
    until_s: i64,
}

pub(super) struct Authority {
    pub cluster: KeyPair,
    issuer: CertifiedIssuer<'static, DerivedKey>,
}

struct DerivedKey {
    secret: SigningKey,
    /// An uncompressed point.
    public: Vec<u8>,
}

impl Lifetime {
    pub fn of(certificate: &Certificate) -> Lifetime {
        Lifetime { from_s: certificate.valid_from.unix_seconds(), until_s: certificate.expires_at.unix_seconds() }
    }

    /// The period of a short-lived certificate that is issued at `now`. It lies within that of the CA, and moves in
    /// steps, so that a restart changes no certificate.
    pub fn short(cluster: &Certificate, now: Timestamp) -> Lifetime {
        let ca = Lifetime::of(cluster);
        let now_s = now.unix_seconds().min(ca.until_s);
        let from_s = (now_s - now_s.rem_euclid(RENEWAL_INTERVAL_S) - BACKDATING_S).max(ca.from_s);
        Lifetime { from_s, until_s: (from_s + SHORT_LIFETIME_S).min(ca.until_s) }
    }
}

impl Authority {
    pub fn derive(cluster: KeyPair) -> Result<Authority, KeyPairError> {
        let key = pem::private_key(cluster.key_pem().expose()).map_err(|_| KeyPairError::Key)?;
        let mut params = parameters(&cluster, BUILT_IN_CA_NAME, &[], Lifetime::of(&cluster.certificate))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = CertifiedIssuer::self_signed(params, DerivedKey::of(key.secret_der()))?;
        Ok(Authority { cluster, issuer })
    }

    /// The CA's certificate.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a server certificate for these names, and for those of the cluster certificate.
    ///
    /// It has the cluster's key, and the cluster certificate follows it in the chain. A client that pins the cluster
    /// certificate therefore still gets proof that the server has its key.
    pub fn issue(&self, added: &[CertificateName], lifetime: Lifetime) -> Result<KeyPair, KeyPairError> {
        let cluster = &self.cluster.certificate;
        let mut names = cluster.all_names();
        for name in added {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        let mut params = parameters(&self.cluster, ISSUED_NAME, &names, lifetime)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let parsed = ParsedCertificate::try_from(&self.cluster.chain()[0]).map_err(KeyPairError::Mismatch)?;
        let issued =
            params.signed_by(&SubjectPublicKeyInfo::from_der(&parsed.subject_public_key_info())?, &self.issuer)?;
        KeyPair::parse(&(issued.pem() + &cluster.pem), self.cluster.key_pem())
    }
}

/// A certificate that is only for servers.
fn parameters(
    cluster: &KeyPair,
    common_name: &str,
    names: &[CertificateName],
    lifetime: Lifetime,
) -> Result<CertificateParams, rcgen::Error> {
    let date = |seconds: i64| OffsetDateTime::from_unix_timestamp(seconds).map_err(|_| rcgen::Error::Time);
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(cluster.fingerprint(), common_name);
    params.subject_alt_names = names.iter().map(alternative_name).collect::<Result<_, _>>()?;
    params.not_before = date(lifetime.from_s)?;
    params.not_after = date(lifetime.until_s)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    params.key_identifier_method = KeyIdMethod::Sha256;
    // rcgen would derive it from the key, and Firefox rejects two certificates with the same issuer and number.
    let mut content = names.iter().fold(cluster.fingerprint().to_string(), |text, name| format!("{text} {name}"));
    if lifetime != Lifetime::of(&cluster.certificate) {
        content += &format!(" @{}", lifetime.from_s);
    }
    params.serial_number = Some(digest::digest(&digest::SHA256, content.as_bytes()).as_ref()[..16].to_vec().into());
    Ok(params)
}

/// Differs between clusters, so that one file can hold the CAs of several.
fn subject(cluster: Fingerprint, common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, DnValue::Utf8String(ORGANIZATION.into()));
    subject.push(DnType::OrganizationalUnitName, DnValue::Utf8String(format!("{:.16}", cluster.to_string())));
    subject.push(DnType::CommonName, DnValue::Utf8String(common_name.into()));
    subject
}

impl DerivedKey {
    /// HKDF-Extract (RFC 5869) with the label as the salt. It repeats for the one value in 2^32 that is no P-256 key.
    fn of(material: &[u8]) -> DerivedKey {
        let extracted = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, DERIVATION_LABEL), material);
        let Ok(secret) = SigningKey::from_slice(extracted.as_ref()) else { return DerivedKey::of(extracted.as_ref()) };
        DerivedKey { public: secret.verifying_key().to_sec1_point(false).as_bytes().to_vec(), secret }
    }
}

impl PublicKeyData for DerivedKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for DerivedKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Signature = self.secret.try_sign(message).map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.to_der().as_bytes().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::Secret;

    use super::*;

    /// Each directory has a throwaway cluster key on that curve, and the `trust.pem` that 0.1.17 has computed from it.
    #[test]
    fn every_byte_of_the_ca_is_as_released() {
        for curve in ["p256", "p384"] {
            let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released-ca").join(curve);
            let read = |name| std::fs::read_to_string(dir.join(name)).unwrap();
            let trust = read("trust.pem");
            let (cluster, ca) = trust.split_at(trust.rfind("-----BEGIN").unwrap());
            let cluster = KeyPair::parse(cluster, &Secret::new(read("cluster.key"))).unwrap();
            assert_eq!(Authority::derive(cluster).unwrap().pem(), ca, "{curve}");
        }
    }
}
