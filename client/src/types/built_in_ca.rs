//! What clients have to trust, and the settings of the built-in CA.

use serde::{Deserialize, Serialize};

use crate::CertificateName;

/// Which connections get a certificate from the built-in CA while it is enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CaMode {
    /// Those to a name that the cluster certificate lacks. Clients need both certificates of `trust.pem`.
    #[default]
    Partial,
    /// All, except those that ask for `cluster.microcluster`. The CA's certificate alone verifies every member.
    Full,
}

/// What clients need to verify the members, and the state of the built-in CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClusterTrust {
    /// The content of `trust.pem`: the generated cluster certificate and the built-in CA, which comes first in the full
    /// mode. With an operator's certificate, its CA if that is known, or else the certificate itself.
    pub certificates: String,
    /// Whether an operator has enabled the built-in CA.
    pub is_ca_enabled: bool,
    /// Whether it issues certificates: it is enabled, and the cluster certificate is a generated one.
    pub is_ca_active: bool,
    /// Whether an operator has supplied the cluster certificate.
    #[serde(default)]
    pub has_custom_certificate: bool,
    /// The built-in CA's certificate alone, as PEM. Omitted with an operator's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_certificate: Option<String>,
    /// Which connections get a certificate from the built-in CA.
    #[serde(default)]
    pub ca_mode: CaMode,
    /// The names that it certifies on every member, besides the member's own and those of the cluster certificate.
    #[serde(default)]
    pub added_names: Vec<CertificateName>,
    /// Whether it certifies the machine's host name and interface addresses for listeners on `0.0.0.0` or `[::]`.
    #[serde(default)]
    pub has_machine_names: bool,
    /// The names in the cluster certificate at which all members present an issued certificate instead. A client that
    /// verifies them with `cluster.crt` alone fails.
    #[serde(default)]
    pub overridden_names: Vec<CertificateName>,
}

impl ClusterTrust {
    /// Creates the response.
    #[must_use]
    pub fn new(certificates: String, is_ca_enabled: bool, is_ca_active: bool) -> Self {
        ClusterTrust {
            certificates,
            is_ca_enabled,
            is_ca_active,
            has_custom_certificate: false,
            ca_certificate: None,
            ca_mode: CaMode::default(),
            added_names: Vec::new(),
            has_machine_names: false,
            overridden_names: Vec::new(),
        }
    }
}

/// A change of the built-in CA's settings. Omitted fields stay as they are, and so does the CA itself.
///
/// ```no_run
/// use microcluster_client::{CaUpdate, Client};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// client.change_built_in_ca(&CaUpdate::default().add_names(["lb.example".parse()?])).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct CaUpdate {
    /// Enables or disables the CA. Its other settings are kept while it is disabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_enabled: Option<bool>,
    /// Which connections get a certificate from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<CaMode>,
    /// DNS names, wildcards and IP addresses to certify on every member, such as those of a load balancer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub add_names: Vec<CertificateName>,
    /// Added names to stop certifying.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remove_names: Vec<CertificateName>,
    /// Whether to certify the machine's host name and interface addresses for listeners on `0.0.0.0` or `[::]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_machine_names: Option<bool>,
    /// Only validates the change, and returns the state that it would produce.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_dry_run: bool,
}

impl CaUpdate {
    /// Enables or disables the CA.
    #[must_use]
    pub fn enabled(mut self, is_enabled: bool) -> Self {
        self.is_enabled = Some(is_enabled);
        self
    }

    /// Sets the names to add.
    #[must_use]
    pub fn add_names(mut self, names: impl IntoIterator<Item = CertificateName>) -> Self {
        self.add_names = names.into_iter().collect();
        self
    }

    /// Sets the names to remove.
    #[must_use]
    pub fn remove_names(mut self, names: impl IntoIterator<Item = CertificateName>) -> Self {
        self.remove_names = names.into_iter().collect();
        self
    }
}
