//! Members of the cluster, as the API lists them and as heartbeats carry them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::labels::Labels;
use super::lenient;
use super::timestamp::Timestamp;
use crate::{Address, Name, Secret};

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// Its certificate, PEM.
    pub certificate: String,
    /// Its role in Raft.
    #[serde(default)]
    pub role: Role,
    /// Count of internal schema updates it has.
    #[serde(default)]
    pub schema_internal_version: u64,
    /// Count of the product's schema updates it has.
    #[serde(default)]
    pub schema_external_version: u64,
    /// When the member last answered a heartbeat of the leader.
    #[serde(default)]
    pub last_heartbeat: Timestamp,
    /// Whether it answers now.
    #[serde(default)]
    pub status: MemberStatus,
    /// API extensions it has.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub extensions: Vec<String>,
    /// Always empty in answers.
    #[serde(default)]
    pub secret: Secret,
}

/// One member of the cluster with further findings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberReport {
    /// The member.
    #[serde(flatten)]
    pub member: Member,
    /// The milliseconds by which its clock is ahead of the clocks of most members, negative when it is behind. Left out
    /// for a correct clock and for an unknown clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// Its labels.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// An operator has decided that it never votes. Left out for other members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
    /// It answers, but stores nothing: its disk hangs. Left out for other members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_hangs: bool,
    /// It does not answer, but has connected to the member that was asked: its address is wrong, or a firewall is in
    /// the way. Left out for other members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reaches_others: bool,
}

impl From<Member> for MemberReport {
    fn from(member: Member) -> Self {
        MemberReport {
            member,
            clock_ahead_ms: None,
            labels: Labels::new(),
            never_votes: false,
            disk_hangs: false,
            reaches_others: false,
        }
    }
}

/// What is needed to find and trust a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberLocal {
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// Its certificate, PEM.
    pub certificate: String,
}

/// Makes an enum of texts: serde names, `as_str`, `Display`.
macro_rules! text_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $text)] $variant,)*
        }

        impl $name {
            /// The text on the wire.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($text => Ok($name::$variant),)*
                    _ => Err(format!("unknown value {text:?}; give one of {:?}", [$($text),*])),
                }
            }
        }
    };
}

text_enum! {
    /// The role of a member in Raft.
    Role {
        /// Not given, as in requests.
        #[default]
        Unset = "",
        /// Has the log and votes.
        Voter = "voter",
        /// Has the log but no vote. Stand-bys are the first to replace a voter.
        StandBy = "stand-by",
        /// Has the log but no vote. Spares are the last to replace a voter.
        Spare = "spare",
        /// Has begun to join.
        Pending = "PENDING",
    }
}

text_enum! {
    /// Whether a member answers.
    MemberStatus {
        /// Not given, as in requests.
        #[default]
        Unset = "",
        /// The member answers.
        Online = "ONLINE",
        /// The member does not answer.
        Unreachable = "UNREACHABLE",
        /// The member answers, but does not trust the caller.
        NotTrusted = "NOT TRUSTED",
        /// The daemon at this address answers, but is not a member.
        NotFound = "NOT FOUND",
        /// The member waits for the upgrade of other members.
        Upgrading = "UPGRADING",
        /// Other members wait for the upgrade of this member.
        NeedsUpgrade = "NEEDS UPGRADE",
    }
}

impl MemberStatus {
    /// Whether the member answers as a member. During an upgrade it does, although no member is `ONLINE`.
    #[must_use]
    pub fn is_online(self) -> bool {
        matches!(self, MemberStatus::Online | MemberStatus::Upgrading | MemberStatus::NeedsUpgrade)
    }
}

/// A heartbeat: the leader's view of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HeartbeatInfo {
    /// Asks the leader for a round of heartbeats at once.
    pub begin_round: bool,
    /// Highest count of internal schema updates among the members.
    pub max_schema_internal: u64,
    /// Highest count of the product's schema updates among the members.
    pub max_schema_external: u64,
    /// The members by address.
    #[serde(deserialize_with = "lenient::null_default")]
    pub cluster_members: BTreeMap<Address, Member>,
    /// The leader's address.
    #[serde(with = "lenient::empty_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Address>"))]
    pub leader_address: Option<Address>,
}
