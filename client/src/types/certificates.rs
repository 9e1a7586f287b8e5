//! Bootstrap options, and certificate rotation.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CertificateExpiry, CredentialKind, CredentialRecord, Timestamp, UserRecord, lenient};
use crate::{CertificateName, Fingerprint, Name};

/// Bootstrap options in addition to those of `ControlRequest`. A join uses only the failure domain.
///
/// ```no_run
/// use microcluster_client::{BootstrapOptions, Client, ControlRequest};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::unix("/var/lib/myapp/control.socket");
/// let request = ControlRequest::bootstrap("c1".parse()?, "10.0.0.1:9000".parse()?);
/// let options = BootstrapOptions::default().certificate_names(["db.example".parse()?, "10.0.0.2".parse()?]);
/// client.bootstrap(&request, &options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct BootstrapOptions {
    /// Subject alternative names for the cluster certificate, in addition to the first member's
    /// address. Clients reach the members by these names.
    #[serde(deserialize_with = "lenient::null_default", skip_serializing_if = "Vec::is_empty")]
    pub certificate_names: Vec<CertificateName>,
    /// Selects the built-in CA's full mode instead of the partial one, so that the CA's certificate alone verifies
    /// every member. `certificate_names` then become its added names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub built_in_ca: bool,
    /// The first admin's certificate as PEM, or empty for none. It is registered as the user `owner`
    /// during bootstrap.
    #[serde(deserialize_with = "lenient::null_default", skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// The failure domain of the new member. Defaults to the one that the application sets.
    #[serde(rename = "failure-domain", skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
    /// Whether the new member may vote and lead. Overrides its join token. The first member of a cluster must vote.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<crate::RoleWish>,
    /// The DNS name and port of the new member, instead of `address`. The member follows the name whenever its IP
    /// address changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<crate::HostAddress>,
    /// The display name of the new cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<crate::ClusterName>,
}

impl BootstrapOptions {
    /// Sets the first admin's certificate, as PEM.
    #[must_use]
    pub fn owner(mut self, certificate: impl Into<String>) -> Self {
        self.owner = certificate.into();
        self
    }

    /// Sets the failure domain of the new member. Members in one domain are expected to fail together.
    #[must_use]
    pub fn failure_domain(mut self, domain: u64) -> Self {
        self.failure_domain = Some(domain);
        self
    }

    /// Selects the built-in CA's [full mode](crate::CaMode::Full) instead of the partial one.
    #[must_use]
    pub fn built_in_ca(mut self) -> Self {
        self.built_in_ca = true;
        self
    }

    /// Sets the subject alternative names of the cluster certificate.
    #[must_use]
    pub fn certificate_names(mut self, names: impl IntoIterator<Item = CertificateName>) -> Self {
        self.certificate_names = names.into_iter().collect();
        self
    }
}

/// A request to renew a generated certificate. The new one lists the current addresses of its listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct CertificateRenewal {
    /// Subject alternative names in addition to those addresses. If omitted, the current names are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub names: Option<Vec<CertificateName>>,
}

impl CertificateRenewal {
    /// Replaces the subject alternative names of the current certificate.
    #[must_use]
    pub fn names(mut self, names: impl IntoIterator<Item = CertificateName>) -> Self {
        self.names = Some(names.into_iter().collect());
        self
    }
}

/// The result of a certificate rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RenewedCertificate {
    /// The new certificate as PEM. Clients must trust it from now on.
    pub certificate: String,
    /// Its fingerprint.
    pub fingerprint: Fingerprint,
    /// The fingerprint of the old certificate. Clients that still pin it reject the cluster.
    pub replaced: Fingerprint,
    /// The names and addresses in the certificate.
    pub names: Vec<CertificateName>,
    /// The members that could not be asked for their additional servers, whose addresses the certificate may lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unchecked_members: Vec<Name>,
}

impl RenewedCertificate {
    /// Creates the response.
    #[must_use]
    pub fn new(
        certificate: String,
        fingerprint: Fingerprint,
        replaced: Fingerprint,
        names: Vec<CertificateName>,
    ) -> Self {
        RenewedCertificate { certificate, fingerprint, replaced, names, unchecked_members: Vec::new() }
    }
}

/// The CA that has issued the cluster certificate. A client that stores it can verify that certificate's successors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterAuthority {
    /// The CA certificates as PEM.
    pub certificate: String,
    /// The DNS name or IP address that distinguishes the cluster from the CA's other servers.
    pub name: String,
    /// The fingerprint of the current cluster certificate.
    pub issued: Fingerprint,
}

impl ClusterAuthority {
    /// Creates the description of a CA.
    #[must_use]
    pub fn new(certificate: String, name: String, issued: Fingerprint) -> Self {
        ClusterAuthority { certificate, name, issued }
    }
}

/// When a certificate or a user's credential is close enough to its expiry for a warning.
impl CertificateExpiry {
    /// Whether the certificate needs a replacement: it has expired, or has less than 30 days and less than a quarter of
    /// its lifetime left. If `valid_from` is unknown, only the 30 days count.
    #[must_use]
    pub fn is_due(&self, valid_from: Option<Timestamp>, now: Timestamp) -> bool {
        const NOTICE_MAX: Duration = Duration::from_hours(30 * 24);
        let lifetime = valid_from.and_then(|start| self.expires_at.since(start));
        let notice = lifetime.map_or(NOTICE_MAX, |lifetime| NOTICE_MAX.min(lifetime / 4));
        self.expires_at.since(now).is_none_or(|left| left < notice)
    }
}

impl UserRecord {
    /// Returns the certificates and tokens that expire soon or expired recently, and have no later
    /// replacement of the same kind. "Soon" means the last quarter of the lifetime, up to 30 days.
    /// Credentials with a lifetime under a week are short-lived by design and are not reported.
    #[must_use]
    #[doc(alias = "expiring")]
    pub fn ending(&self, now: Timestamp) -> Vec<&CredentialRecord> {
        const DAY: Duration = Duration::from_hours(24);
        let is_followed = |one: &CredentialRecord| {
            self.credentials.iter().any(|other| other.kind == one.kind && other.expires_at > one.expires_at)
        };
        let is_ending = |credential: &&CredentialRecord| {
            let time = credential.expires_at.since(credential.created_at).unwrap_or_default();
            let is_soon = match credential.expires_at.since(now) {
                Some(left) => left < (time / 4).min(30 * DAY),
                None => now.since(credential.expires_at).is_some_and(|ago| ago < 30 * DAY),
            };
            let gives_access = matches!(credential.kind, CredentialKind::Certificate | CredentialKind::Token);
            gives_access && time >= 7 * DAY && is_soon && !is_followed(credential)
        };
        self.credentials.iter().filter(is_ending).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_options_are_left_out() {
        assert_eq!(serde_json::to_string(&BootstrapOptions::default()).unwrap(), "{}");
        assert_eq!(serde_json::to_string(&CertificateRenewal::default()).unwrap(), "{}");
        let options = BootstrapOptions::default().certificate_names(["a.example".parse().unwrap()]);
        let text = r#"{"certificate_names":["a.example"]}"#;
        assert_eq!(serde_json::to_string(&options).unwrap(), text);
        assert_eq!(serde_json::from_str::<BootstrapOptions>(text).unwrap(), options);
        assert!(serde_json::from_str::<BootstrapOptions>(r#"{"certificate_names":["a b"]}"#).is_err());
    }
}
