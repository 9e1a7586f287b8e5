//! The settings that all members of a cluster share.

use serde::{Deserialize, Serialize};

use crate::ClusterName;

/// The settings that all members of the cluster share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The name that people have given to the cluster. Left out if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<ClusterName>,
    /// How many members vote, an odd number. In a smaller cluster fewer members vote.
    pub voters: u64,
    /// How many members stand by to replace a voter.
    pub stand_bys: u64,
    /// An upgrade goes on without a member that has been silent for so many seconds. 0, and left out, if it waits.
    #[serde(skip_serializing_if = "is_zero")]
    pub upgrade_without_after_seconds: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A change of the cluster's settings. A setting that is left out stays.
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
    /// The name of the cluster, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<ClusterName>,
    /// How many members vote, an odd number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<u64>,
    /// How many members stand by to replace a voter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stand_bys: Option<u64>,
    /// An upgrade goes on without a member that has been silent for so many seconds; 0 if it is to wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade_without_after_seconds: Option<u64>,
}

impl ClusterSettingsUpdate {
    /// The same with this name for the cluster.
    #[must_use]
    pub fn name(mut self, name: ClusterName) -> Self {
        self.name = Some(name);
        self
    }

    /// The same with this number of voters.
    #[must_use]
    pub fn voters(mut self, count: u64) -> Self {
        self.voters = Some(count);
        self
    }

    /// The same with this number of stand-bys.
    #[must_use]
    pub fn stand_bys(mut self, count: u64) -> Self {
        self.stand_bys = Some(count);
        self
    }

    /// The same with the silence after which an upgrade goes on without a member; 0 if it is to wait.
    #[must_use]
    pub fn upgrade_without_after_seconds(mut self, seconds: u64) -> Self {
        self.upgrade_without_after_seconds = Some(seconds);
        self
    }
}
