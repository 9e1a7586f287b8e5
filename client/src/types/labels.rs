//! Member settings that operators control: labels and voter eligibility.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::LabelText;

/// The labels of a member or a machine, by key.
pub type Labels = BTreeMap<LabelText, LabelText>;

/// An update to a member's labels. Omitted labels are unchanged.
///
/// ```
/// use microcluster_client::MemberUpdate;
///
/// let update = MemberUpdate::default().label("rack".parse()?, "a1".parse()?).without_label("old".parse()?);
/// assert_eq!(serde_json::to_string(&update).unwrap(), r#"{"labels":{"old":null,"rack":"a1"}}"#);
/// # Ok::<(), microcluster_client::LabelError>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberUpdate {
    /// New values by key; `null` removes a label.
    pub labels: BTreeMap<LabelText, Option<LabelText>>,
}

/// Whether a member may become a voter, and the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
#[doc(alias = "VoterEligibility")]
pub struct RoleWish {
    /// The member never becomes a voter or a stand-by.
    pub never_votes: bool,
    /// The member votes, but leads and runs cluster-wide jobs only while no other member can. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_leads: bool,
}

impl MemberUpdate {
    /// Sets a label.
    #[must_use]
    pub fn label(mut self, key: LabelText, value: LabelText) -> Self {
        self.labels.insert(key, Some(value));
        self
    }

    /// Removes the label with this key.
    #[must_use]
    pub fn without_label(mut self, key: LabelText) -> Self {
        self.labels.insert(key, None);
        self
    }
}

impl RoleWish {
    /// The member never votes.
    pub const NEVER_VOTE: RoleWish = RoleWish { never_votes: true, never_leads: false };
    /// The member may vote, but leaves leadership and cluster-wide jobs to the others.
    pub const NEVER_LEAD: RoleWish = RoleWish { never_votes: false, never_leads: true };
    /// The cluster chooses the role of the member.
    pub const MAY_VOTE: RoleWish = RoleWish { never_votes: false, never_leads: false };
}
