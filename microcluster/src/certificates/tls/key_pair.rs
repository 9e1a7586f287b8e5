//! A certificate with its private key, either generated or parsed from PEM and validated.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use microcluster_client::pem::{self, PemError};
use microcluster_client::{CertificateName, Fingerprint, Identity, Secret, Timestamp};
use rcgen::{CertificateParams, CustomExtension, DnType, DnValue, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The organisation in generated certificates. It distinguishes them from an operator's.
pub(super) const ORGANIZATION: &str = "microcluster";
/// The name in every generated certificate of a cluster. Tools that need a name can use it for any member.
pub(crate) const CLUSTER_NAME: &str = "cluster.microcluster";
/// Validity of generated certificates: ten years.
const VALIDITY_DAYS: i64 = 3652;
/// Longest common name that X.509 allows. A longer name is only in the subject alternative name.
const COMMON_NAME_MAX: usize = 64;

/// A certificate and its private key that belong together.
#[derive(Clone, Debug)]
pub(crate) struct KeyPair {
    pub certificate: Certificate,
    key_pem: Secret,
    certified: Arc<CertifiedKey>,
}

/// A key pair with the authority that signed it.
#[derive(Clone, Debug)]
pub(crate) struct SharedPair {
    pub pair: KeyPair,
    /// PEM, empty without an authority.
    pub authority: String,
}

/// The parts of a certificate that the daemon needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    /// The PEM text it was read from.
    pub pem: String,
    pub fingerprint: Fingerprint,
    pub valid_from: Timestamp,
    pub expires_at: Timestamp,
    /// DNS names of the subject alternative name, else the common name.
    names: Vec<String>,
    /// IP addresses of the subject alternative name.
    addresses: Vec<IpAddr>,
    /// Whether a microcluster daemon generated it.
    pub is_generated: bool,
    is_self_issued: bool,
}

/// The names in a generated certificate.
pub(crate) struct Generate<'a> {
    pub name: &'a str,
    pub addresses: &'a [IpAddr],
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("the PEM text of the certificate cannot be read: {0}")]
    Pem(PemError),
    #[error("the certificate is not a valid X.509 certificate: {0}")]
    X509(String),
    /// Says what else the text contains, and does not quote it: it may be a private key.
    #[error(
        "the PEM text of the certificate also contains {0}; give only the certificate and its chain there, and the \
         private key separately"
    )]
    NotAlone(&'static str),
    #[error("there is no certificate in the PEM text, but {0}")]
    Format(&'static str),
    #[error(transparent)]
    Dates(#[from] DateError),
}

/// Why a certificate is not valid now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DateError {
    #[error("the certificate expired at {at}, and it is now {now}")]
    Expired { at: Timestamp, now: Timestamp },
    #[error("the certificate is not valid before {from}, and it is now {now}")]
    NotYetValid { from: Timestamp, now: Timestamp },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyPairError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// Without the parser's message, because it may quote the key.
    #[error("there is no private key in the PEM text that can be read without a password")]
    Key,
    #[error("the private key cannot be read: {0}")]
    KeyFormat(&'static str),
    #[error(
        "the private key cannot be used with the certificate: {0}; it must match, and by default be RSA, Ed25519, or \
         ECDSA with P-256 or P-384"
    )]
    Mismatch(rustls::Error),
    #[error("cannot generate a key pair: {0}")]
    Generate(#[from] rcgen::Error),
}

impl KeyPair {
    /// Makes an ECDSA P-256 key and a self-signed certificate.
    pub fn generate(request: &Generate<'_>) -> Result<KeyPair, KeyPairError> {
        let addresses: Vec<_> = request.addresses.iter().copied().map(CertificateName::from).collect();
        KeyPair::generate_for(request.name, &addresses)
    }

    /// The same with additional names of any kind, not only addresses. Repeated names are listed once.
    pub fn generate_for(name: &str, others: &[CertificateName]) -> Result<KeyPair, KeyPairError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, ORGANIZATION);
        if name.len() <= COMMON_NAME_MAX {
            params.distinguished_name.push(DnType::CommonName, DnValue::Utf8String(name.into()));
        }
        params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
        let mut seen = BTreeSet::from([name.to_ascii_lowercase()]);
        for other in others.iter().filter(|other| seen.insert(other.to_string())) {
            params.subject_alt_names.push(alternative_name(other)?);
        }
        let now = time::OffsetDateTime::now_utc();
        // Valid since yesterday, because the clocks of the members differ.
        params.not_before = now - time::Duration::days(1);
        params.not_after = now + time::Duration::days(VALIDITY_DAYS);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // An application resolves its own version of rcgen, whose defaults can differ.
        params.key_identifier_method = rcgen::KeyIdMethod::Sha256;
        params.is_ca = rcgen::IsCa::NoCa;
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        identify_key(&mut params, &key);
        let certificate = params.self_signed(&key)?;
        KeyPair::parse(&certificate.pem(), &Secret::new(key.serialize_pem()))
    }

    /// Reads a key pair and checks that the two belong together.
    pub fn parse(cert_pem: &str, key_pem: &Secret) -> Result<KeyPair, KeyPairError> {
        let certificate = Certificate::parse(cert_pem)?;
        let chain = pem::stored_certificates(cert_pem).map_err(CertificateError::Pem)?;
        let key = pem::private_key(key_pem.expose()).map_err(|error| match error {
            PemError::KeyFormat(advice) => KeyPairError::KeyFormat(advice),
            _ => KeyPairError::Key,
        })?;
        let provider = microcluster_client::crypto_provider();
        let certified = CertifiedKey::from_der(chain, key, &provider).map_err(KeyPairError::Mismatch)?;
        Ok(KeyPair { certificate, key_pem: key_pem.clone(), certified: Arc::new(certified) })
    }

    pub fn key_pem(&self) -> &Secret {
        &self.key_pem
    }

    pub fn fingerprint(&self) -> Fingerprint {
        self.certificate.fingerprint
    }

    /// The key pair as the identity of a client.
    pub fn identity(&self) -> Identity {
        Identity::new(self.certificate.pem.clone(), self.key_pem.expose())
    }

    /// The certificate, and the others in the same PEM text.
    pub(super) fn chain(&self) -> &[CertificateDer<'static>] {
        &self.certified.cert
    }

    pub fn certified(&self) -> Arc<CertifiedKey> {
        self.certified.clone()
    }
}

impl SharedPair {
    /// A pair that no authority signed.
    pub fn own(pair: KeyPair) -> Self {
        SharedPair { pair, authority: String::new() }
    }
}

impl Certificate {
    /// Reads the first certificate of a PEM text. The text may contain only certificates, because the API shows all of
    /// it to members and clients.
    pub fn parse(pem: &str) -> Result<Certificate, CertificateError> {
        only_certificates(pem)?;
        let der = pem::first_certificate(pem).map_err(CertificateError::Pem)?;
        let x509 = |e: &dyn std::fmt::Display| CertificateError::X509(e.to_string());
        let (rest, parsed) = X509Certificate::from_der(&der).map_err(|e| x509(&e))?;
        if !rest.is_empty() {
            return Err(CertificateError::X509("it has trailing bytes".into()));
        }
        let date = |date: x509_parser::time::ASN1Time| {
            let date = Timestamp::from_unix_seconds(date.timestamp());
            date.ok_or_else(|| CertificateError::X509("its dates cannot be represented".into()))
        };
        let (valid_from, expires_at) = (date(parsed.validity().not_before)?, date(parsed.validity().not_after)?);
        let alternative = parsed.subject_alternative_name().map_err(|e| x509(&e))?;
        let (names, addresses) = match alternative {
            Some(alternative) => {
                let all = &alternative.value.general_names;
                (all.iter().filter_map(dns_name).collect(), all.iter().filter_map(address).collect())
            }
            None => {
                let common = parsed.subject().iter_common_name();
                (common.filter_map(|name| name.as_str().ok()).map(str::to_owned).collect(), Vec::new())
            }
        };
        let is_generated = parsed.subject().iter_organization().any(|name| name.as_str() == Ok(ORGANIZATION));
        let fingerprint = Fingerprint::of_der(&der);
        let (pem, is_self_issued) = (pem.to_owned(), parsed.subject() == parsed.issuer());
        Ok(Certificate { pem, fingerprint, valid_from, expires_at, names, addresses, is_generated, is_self_issued })
    }

    /// Whether a cluster with this certificate has a built-in CA. An operator's certificate may have the organisation
    /// of a generated one.
    pub fn has_built_in_ca(&self) -> bool {
        self.is_generated && self.is_self_issued && self.carries(CLUSTER_NAME)
    }

    /// Rejects a certificate that has expired, or is not valid yet.
    pub fn check_dates(&self, now: Timestamp) -> Result<(), DateError> {
        if self.expires_at <= now {
            return Err(DateError::Expired { at: self.expires_at, now });
        }
        if now < self.valid_from {
            return Err(DateError::NotYetValid { from: self.valid_from, now });
        }
        Ok(())
    }

    /// Whether the certificate was issued for that name.
    pub fn carries(&self, name: &str) -> bool {
        self.names.iter().any(|carried| carried.eq_ignore_ascii_case(name))
    }

    /// Whether a client that connects to this name or address accepts the certificate.
    pub fn covers(&self, name: &CertificateName) -> bool {
        if let Some(ip) = name.ip() {
            return self.addresses.contains(&ip);
        }
        let name = name.to_string();
        self.carries(&name) || name.split_once('.').is_some_and(|(_, domain)| self.carries(&format!("*.{domain}")))
    }

    /// The DNS names that the certificate was issued for.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// The DNS names and the addresses that the certificate was issued for.
    pub fn all_names(&self) -> Vec<CertificateName> {
        let names = self.names.iter().filter_map(|name| name.parse().ok());
        names.chain(self.addresses.iter().copied().map(CertificateName::from)).collect()
    }

    /// Names by which clients can verify the certificate. A wildcard becomes one name that it covers.
    pub fn server_names(&self) -> impl Iterator<Item = ServerName<'static>> {
        let names = self.names.iter().map(|name| match name.strip_prefix("*.") {
            Some(domain) => format!("any.{domain}"),
            None => name.clone(),
        });
        let names = names.filter_map(|name| ServerName::try_from(name).ok());
        names.chain(self.addresses.iter().copied().map(ServerName::from))
    }
}

pub(super) fn alternative_name(name: &CertificateName) -> Result<SanType, rcgen::Error> {
    Ok(match name.ip() {
        Some(ip) => SanType::IpAddress(ip),
        None => SanType::DnsName(name.to_string().try_into()?),
    })
}

/// Lets clients tell generated certificates apart in one CA file. OpenSSL tries only the first whose subject and key
/// identifier fit. A certificate without an identifier fits every key, so the subject has to be unique too.
fn identify_key(params: &mut CertificateParams, key: &rcgen::KeyPair) {
    const SUBJECT_KEY_IDENTIFIER: &[u64] = &[2, 5, 29, 14];
    /// The DER header of an octet string of 20 bytes, the length of rcgen's identifiers.
    const OCTET_STRING: &[u8] = &[0x04, 20];
    let identifier = params.key_identifier(key);
    let unit: String = Fingerprint::of_der(&identifier).to_string().chars().take(16).collect();
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    params.use_authority_key_identifier_extension = true;
    // rcgen adds this extension only together with basic constraints, and these certificates are their own trust
    // anchors without being CAs.
    let content = [OCTET_STRING, &identifier].concat();
    params.custom_extensions.push(CustomExtension::from_oid_content(SUBJECT_KEY_IDENTIFIER, content));
}

/// Rejects a PEM text with sections other than certificates, above all with a private key. It searches the whole text,
/// because a parser skips broken sections, and these may hold a key, too.
pub(super) fn only_certificates(pem: &str) -> Result<(), CertificateError> {
    const BEGIN: &str = "-----BEGIN ";
    const OTHER_FORMATS: [(&str, &str); 2] = [
        ("PRIVATE KEY-----", "a private key; check whether the certificate and the key are swapped"),
        ("CERTIFICATE REQUEST-----", "a signing request (CSR); give the certificate that your CA has issued for it"),
    ];
    if !pem.contains("BEGIN CERTIFICATE-----") {
        if let Some((_, advice)) = OTHER_FORMATS.into_iter().find(|(marker, _)| pem.contains(marker)) {
            return Err(CertificateError::Format(advice));
        }
        if let Err(PemError::CertificateFormat(advice)) = pem::certificates(pem) {
            return Err(CertificateError::Format(advice));
        }
    }
    if pem.to_ascii_uppercase().contains("PRIVATE KEY") {
        return Err(CertificateError::NotAlone("a private key"));
    }
    if pem.split(BEGIN).skip(1).any(|section| !section.starts_with("CERTIFICATE-----")) {
        return Err(CertificateError::NotAlone("a section that is not labelled CERTIFICATE"));
    }
    Ok(())
}

fn address(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else { return None };
    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()
}

fn dns_name(name: &GeneralName<'_>) -> Option<String> {
    let GeneralName::DNSName(name) = name else { return None };
    Some((*name).to_owned())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn generate(name: &str) -> KeyPair {
        KeyPair::generate(&Generate { name, addresses: &["127.0.0.1".parse().unwrap()] }).unwrap()
    }

    #[test]
    fn a_generated_pair_carries_its_name() {
        let longest = vec!["a".repeat(63); 4].join(".");
        for name in ["c1", "UPPER", "10.0.0.1", "node-1.rack-7", &longest] {
            let pair = generate(name);
            assert!(pair.certificate.carries(name), "{name}: {:?}", pair.certificate.names());
            assert!(!pair.certificate.carries("other"));
            assert!(pair.certificate.is_generated);
            let days = pair.certificate.expires_at.since(Timestamp::now()).unwrap().as_secs() / 86_400;
            assert!((3650..3654).contains(&days), "{days}");
        }
    }

    #[test]
    fn a_generated_pair_has_a_p256_key_and_is_no_ca() {
        use x509_parser::oid_registry::{OID_EC_P256, OID_SIG_ECDSA_WITH_SHA256};
        let pair = generate("c1");
        let (_, parsed) = X509Certificate::from_der(&pair.chain()[0]).unwrap();
        assert_eq!(parsed.public_key().algorithm.parameters.as_ref().unwrap().as_oid().unwrap(), OID_EC_P256);
        assert_eq!(parsed.signature_algorithm.algorithm, OID_SIG_ECDSA_WITH_SHA256);
        assert!(parsed.basic_constraints().unwrap().is_none());
    }

    #[test]
    fn a_mapped_address_enters_a_certificate_as_ipv4() {
        let addresses = ["::ffff:10.0.0.2", "10.0.0.2"].map(|address| address.parse().unwrap());
        let pair = KeyPair::generate(&Generate { name: "c1", addresses: &addresses }).unwrap();
        assert_eq!(pair.certificate.addresses, [addresses[1]]);
    }

    #[test]
    fn a_generated_pair_carries_names_and_addresses() {
        let names = ["db.example", "*.db.example", "10.0.0.2", "fd00::1"].map(|name| name.parse().unwrap());
        let pair = KeyPair::generate_for("cluster", &names).unwrap();
        let mut expected = vec!["cluster".parse().unwrap()];
        expected.extend(names);
        assert_eq!(pair.certificate.all_names(), expected);
        let server_names: Vec<_> = pair.certificate.server_names().map(|name| name.to_str().into_owned()).collect();
        assert_eq!(server_names, ["cluster", "db.example", "any.db.example", "10.0.0.2", "fd00::1"]);
    }

    #[test]
    fn a_generated_certificate_has_key_identifiers_and_a_unique_subject() {
        use x509_parser::extensions::ParsedExtension::{AuthorityKeyIdentifier, SubjectKeyIdentifier};
        let [one, two] = [generate("c1"), generate("c1")].map(|pair| {
            let (_, parsed) = X509Certificate::from_der(&pair.chain()[0]).unwrap();
            let identifiers = parsed.extensions().iter().filter_map(|extension| match extension.parsed_extension() {
                SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
                AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0.to_vec()),
                _ => None,
            });
            let [authority, subject] = <[Vec<u8>; 2]>::try_from(identifiers.collect::<Vec<_>>()).unwrap();
            assert_eq!(authority, subject);
            (parsed.subject().to_string(), subject)
        });
        assert!(one.0 != two.0 && one.1 != two.1, "{one:?} {two:?}");
    }

    #[test]
    fn pem_round_trips() {
        let pair = generate("c1");
        let again = KeyPair::parse(&pair.certificate.pem, pair.key_pem()).unwrap();
        assert_eq!(again.certificate, pair.certificate);
        assert_eq!(again.fingerprint(), Fingerprint::of_pem(&pair.certificate.pem).unwrap());
    }

    #[test]
    fn bad_pairs_are_rejected() {
        let (one, two) = (generate("one"), generate("two"));
        let parse = |cert: &str, key: &str| KeyPair::parse(cert, &key.into()).unwrap_err();
        let (cert, key) = (&one.certificate.pem, one.key_pem().expose());
        assert_matches!(parse(cert, two.key_pem().expose()), KeyPairError::Mismatch(_));
        assert_matches!(parse("garbage", key), KeyPairError::Certificate(_));
        assert_matches!(parse(cert, "garbage"), KeyPairError::Key);
        assert_matches!(parse(cert, ""), KeyPairError::Key);
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        assert_matches!(parse(broken, key), KeyPairError::Certificate(CertificateError::X509(_)));
        // Certificate and key in one file, as some servers want them.
        let other = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
        let short = key.replace("-----BEGIN PRIVATE", "---BEGIN PRIVATE");
        for both in [format!("{cert}{key}"), format!("{key}{cert}"), format!("{cert}{short}"), format!("{cert}{other}")]
        {
            let rejected = parse(&both, key);
            assert_matches!(rejected, KeyPairError::Certificate(CertificateError::NotAlone(_)), "{rejected}");
            assert!(!rejected.to_string().contains(key.lines().nth(1).unwrap()), "{rejected}");
        }
        let chain = format!("one:\n{cert}\ntwo:\n{}", two.certificate.pem);
        assert_eq!(KeyPair::parse(&chain, one.key_pem()).unwrap().chain().len(), 2);
    }

    #[test]
    fn debug_shows_no_key() {
        let pair = generate("c1");
        let shown = format!("{pair:?}");
        assert!(!shown.contains("PRIVATE"), "{shown}");
    }
}
