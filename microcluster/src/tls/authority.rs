//! The key and the certificates of the built-in CA.
//!
//! The CA is a function of the generated cluster certificate and its key, so it is stored nowhere. Exactly those who
//! can read the cluster key have it, and it follows that key through joins, backups, recoveries and renewals. Its
//! signatures are deterministic (RFC 6979), so all members compute the same certificate.
//!
//! Clients keep that certificate for years: no release may change the derivation, the subject or the key identifier.

use microcluster_client::{CertificateName, Fingerprint, Timestamp};
use p256::ecdsa::signature::Signer;
use p256::ecdsa::{Signature, SigningKey};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo,
};
use ring::{digest, hmac};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;

use super::key_pair::{KeyPair, KeyPairError, ORGANIZATION, alternative_name};

/// The common name of every cluster's built-in CA.
pub const BUILT_IN_CA_NAME: &str = "microcluster built-in CA";
const ISSUED_NAME: &str = "microcluster listener";
/// Separates the CA's key from any other use of the cluster key.
const DERIVATION_LABEL: &[u8] = b"microcluster built-in CA key 1";

pub(super) struct Authority {
    pub cluster: KeyPair,
    issuer: CertifiedIssuer<'static, DerivedKey>,
}

struct DerivedKey {
    secret: SigningKey,
    /// An uncompressed point.
    public: Vec<u8>,
}

impl Authority {
    pub fn derive(cluster: KeyPair) -> Result<Authority, KeyPairError> {
        let key =
            PrivateKeyDer::from_pem_slice(cluster.key_pem().expose().as_bytes()).map_err(|_| KeyPairError::Key)?;
        let mut params = parameters(&cluster, BUILT_IN_CA_NAME, &[])?;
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
    pub fn issue(&self, added: &[CertificateName]) -> Result<KeyPair, KeyPairError> {
        let cluster = &self.cluster.certificate;
        let mut names = cluster.all_names();
        for name in added {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        let mut params = parameters(&self.cluster, ISSUED_NAME, &names)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let parsed = ParsedCertificate::try_from(&self.cluster.chain()[0]).map_err(KeyPairError::Mismatch)?;
        let issued =
            params.signed_by(&SubjectPublicKeyInfo::from_der(&parsed.subject_public_key_info())?, &self.issuer)?;
        KeyPair::parse(&(issued.pem() + &cluster.pem), self.cluster.key_pem())
    }
}

/// A certificate that is only for servers, and valid as long as the cluster certificate.
fn parameters(
    cluster: &KeyPair,
    common_name: &str,
    names: &[CertificateName],
) -> Result<CertificateParams, rcgen::Error> {
    let date = |at: Timestamp| OffsetDateTime::from_unix_timestamp(at.unix_seconds()).map_err(|_| rcgen::Error::Time);
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(cluster.fingerprint(), common_name);
    params.subject_alt_names = names.iter().map(alternative_name).collect::<Result<_, _>>()?;
    params.not_before = date(cluster.certificate.valid_from)?;
    params.not_after = date(cluster.certificate.expires_at)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    // rcgen would derive it from the key, and Firefox rejects two certificates with the same issuer and number.
    let content = names.iter().fold(cluster.fingerprint().to_string(), |text, name| format!("{text} {name}"));
    params.serial_number = Some(digest::digest(&digest::SHA256, content.as_bytes()).as_ref()[..16].to_vec().into());
    Ok(params)
}

/// Differs between clusters, so that one file can hold the CAs of several.
fn subject(cluster: Fingerprint, common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, ORGANIZATION);
    subject.push(DnType::OrganizationalUnitName, format!("{:.16}", cluster.to_string()));
    subject.push(DnType::CommonName, common_name);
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
