//! Cluster-wide settings.

use serde::{Deserialize, Serialize};

use crate::ClusterName;

/// The cluster-wide settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The cluster's display name. Omitted if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<ClusterName>,
    /// The target number of voters, which is odd. A smaller cluster has fewer voters.
    pub voters: u64,
    /// The target number of stand-bys, which are ready to replace a voter.
    pub stand_bys: u64,
    /// The number of seconds after which an upgrade proceeds without an unresponsive member. 0, and
    /// omitted, if upgrades wait indefinitely.
    #[serde(skip_serializing_if = "is_zero")]
    pub upgrade_without_after_seconds: u64,
    /// The failure domain whose voters lead whenever one of them can. 0, and omitted, if there is no preference.
    #[serde(skip_serializing_if = "is_zero")]
    pub leader_domain: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// An update to the cluster-wide settings. Omitted settings are unchanged.
///
/// ```
/// use microcluster_client::ClusterSettingsUpdate;
///
/// let update = ClusterSettingsUpdate::default().voters(5);
/// assert_eq!((update.voters, update.stand_bys), (Some(5), None));
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettingsUpdate {
    /// The cluster's display name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<ClusterName>,
    /// The target number of voters. Must be odd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<u64>,
    /// The target number of stand-bys, which are ready to replace a voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stand_bys: Option<u64>,
    /// The number of seconds after which an upgrade proceeds without an unresponsive member; 0 to wait
    /// indefinitely.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade_without_after_seconds: Option<u64>,
    /// The failure domain whose voters lead whenever one of them can; 0 for no preference.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_domain: Option<u64>,
}

impl ClusterSettingsUpdate {
    /// Sets the cluster's display name.
    #[must_use]
    pub fn name(mut self, name: ClusterName) -> Self {
        self.name = Some(name);
        self
    }

    /// Sets the target number of voters.
    #[must_use]
    pub fn voters(mut self, count: u64) -> Self {
        self.voters = Some(count);
        self
    }

    /// Sets the target number of stand-bys.
    #[must_use]
    pub fn stand_bys(mut self, count: u64) -> Self {
        self.stand_bys = Some(count);
        self
    }

    /// Sets the number of seconds after which an upgrade proceeds without an unresponsive member; 0
    /// waits indefinitely.
    #[must_use]
    pub fn upgrade_without_after_seconds(mut self, seconds: u64) -> Self {
        self.upgrade_without_after_seconds = Some(seconds);
        self
    }

    /// Sets the failure domain whose voters lead whenever one of them can; 0 for no preference.
    #[must_use]
    pub fn leader_domain(mut self, domain: u64) -> Self {
        self.leader_domain = Some(domain);
        self
    }
}
