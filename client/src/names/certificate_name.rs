//! A subject alternative name (SAN) of a certificate.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use rustls::pki_types::DnsName;

use crate::names::serde_as_text;

/// A subject alternative name (SAN) in a server certificate: a DNS name, a wildcard such as
/// `*.db.example` that matches one level of subdomains, or an IP address. It has no port.
///
/// ```
/// use microcluster_client::CertificateName;
///
/// let name: CertificateName = "*.db.example".parse()?;
/// assert_eq!(name.ip(), None);
/// assert!("10.0.0.1:9000".parse::<CertificateName>().is_err());
/// # Ok::<(), microcluster_client::CertificateNameError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias("SAN", "SubjectAltName"))]
pub struct CertificateName(SubjectName);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum SubjectName {
    /// In lower case, because DNS ignores the case.
    Dns(String),
    Ip(IpAddr),
}

/// An error from parsing a [`CertificateName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a certificate cannot have the name {text:?}; give a DNS name such as db.example or *.db.example, or an IP address, without a port"
)]
pub struct CertificateNameError {
    text: String,
}

impl CertificateName {
    /// The IP address, or `None` for a DNS name.
    #[must_use]
    pub fn ip(&self) -> Option<IpAddr> {
        match self.0 {
            SubjectName::Ip(ip) => Some(ip),
            SubjectName::Dns(_) => None,
        }
    }
}

impl From<IpAddr> for CertificateName {
    /// An IPv4-mapped address such as `::ffff:10.0.0.1` becomes IPv4, because clients do not match the mapped form.
    fn from(ip: IpAddr) -> Self {
        CertificateName(SubjectName::Ip(ip.to_canonical()))
    }
}

impl FromStr for CertificateName {
    type Err = CertificateNameError;

    fn from_str(text: &str) -> Result<Self, CertificateNameError> {
        if let Ok(ip) = text.parse::<IpAddr>() {
            return Ok(ip.into());
        }
        let name = text.strip_suffix('.').unwrap_or(text);
        let domain = match name.strip_prefix("*.") {
            // Clients reject a wildcard directly below a top-level domain.
            Some(domain) => Some(domain).filter(|domain| domain.contains('.')),
            None => Some(name),
        };
        // `DnsName` accepts a final dot, but the only valid one was removed above.
        match domain.filter(|domain| !domain.ends_with('.')).map(DnsName::try_from) {
            Some(Ok(_)) => Ok(CertificateName(SubjectName::Dns(name.to_ascii_lowercase()))),
            _ => Err(CertificateNameError { text: text.to_owned() }),
        }
    }
}

serde_as_text!(CertificateName);

impl fmt::Display for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            SubjectName::Dns(name) => name.fmt(f),
            SubjectName::Ip(ip) => ip.fmt(f),
        }
    }
}

impl fmt::Debug for CertificateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_dns_names_and_ip_addresses() {
        for (text, written) in [
            ("db.example", "db.example"),
            ("DB.example.", "db.example"),
            ("*.db.example", "*.db.example"),
            ("localhost", "localhost"),
            ("10.0.0.1", "10.0.0.1"),
            ("FD00::1", "fd00::1"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
        ] {
            assert_eq!(text.parse::<CertificateName>().unwrap().to_string(), written);
        }
        assert_eq!("::1".parse::<CertificateName>().unwrap().ip(), Some("::1".parse().unwrap()));
    }

    #[test]
    fn rejects_invalid_names() {
        for text in [
            "",
            ".",
            "*",
            "*.",
            "*.example",
            "a.*.example",
            "10.0.0.1:9000",
            "[::1]:9",
            "https://db",
            "a b",
            "-a",
            "é.example",
        ] {
            let rejected = text.parse::<CertificateName>().unwrap_err();
            assert!(rejected.to_string().contains(&format!("{text:?}")), "{rejected}");
        }
    }
}
