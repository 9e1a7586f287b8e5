//! Finds the CA whose certificate expires before a certificate that depends on it.

use microcluster_client::{Timestamp, pem};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::key_pair::Certificate;

/// The certificate of an intermediate or root CA.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LimitingCa {
    pub subject: String,
    pub valid_from: Timestamp,
    pub expires_at: Timestamp,
}

/// The CA above `certificate` that expires first, if that is before the certificate itself. The candidates are the rest
/// of its PEM text, and `authority`, which is empty if the CA is unknown.
pub(crate) fn limiting_ca(certificate: &Certificate, authority: &str) -> Option<LimitingCa> {
    let read = |text: &str| pem::stored_certificates(text).unwrap_or_default();
    let all = [read(&certificate.pem), read(authority)].concat();
    let parsed: Vec<_> = all.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect();
    let (leaf, candidates) = parsed.split_first()?;
    let end = |it: &X509Certificate<'_>| it.validity().not_after.timestamp();
    let (mut current, mut first) = (leaf, leaf);
    for _ in 0..candidates.len() {
        // If a CA has several certificates, such as a root and its cross-signed version, take the one that expires
        // last, because clients can use any of them. Ignore those that had expired before the leaf was issued.
        let issuers = candidates.iter().filter(|it| it.subject() == current.issuer());
        let issuer = issuers.filter(|it| end(it) > certificate.valid_from.unix_seconds()).max_by_key(|it| end(it));
        let Some(issuer) = issuer.filter(|_| current.subject() != current.issuer()) else { break };
        current = issuer;
        if end(issuer) < end(first) {
            first = issuer;
        }
    }
    let ca = LimitingCa {
        subject: first.subject().to_string(),
        valid_from: Timestamp::from_unix_seconds(first.validity().not_before.timestamp())?,
        expires_at: Timestamp::from_unix_seconds(end(first))?,
    };
    (ca.expires_at < certificate.expires_at).then_some(ca)
}
