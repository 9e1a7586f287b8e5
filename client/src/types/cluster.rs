//! Cluster members, as they appear in API responses, heartbeats and joins.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::daemon::KeyPair;
use super::labels::Labels;
use super::lenient;
use super::timestamp::Timestamp;
use crate::{Address, HostAddress, Name, Secret};

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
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
    /// The number of internal schema migrations that the member has.
    #[serde(default)]
    pub schema_internal_version: u64,
    /// The number of application schema migrations that the member has.
    #[serde(default)]
    pub schema_external_version: u64,
    /// When the member last responded to a heartbeat from the leader. If that is unknown, as after an outage of the
    /// whole cluster, the latest time at which it may have.
    #[serde(default)]
    pub last_heartbeat: Timestamp,
    /// Its live status.
    #[serde(default)]
    pub status: MemberStatus,
    /// The API extensions that it supports.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub extensions: Vec<String>,
    /// Always empty in responses.
    #[serde(default)]
    pub secret: Secret,
    /// Its DNS name and port, from which its `address` is resolved. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostAddress>,
    /// Clock skew in milliseconds relative to most members: positive if ahead, negative if behind.
    /// Omitted if the clock is correct or its skew is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// Its failure domain. Omitted if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_domain: Option<u64>,
    /// Its labels.
    #[serde(default, skip_serializing_if = "Labels::is_empty")]
    pub labels: Labels,
    /// An operator has excluded the member from voting. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_votes: bool,
    /// The member leads and runs cluster-wide jobs only while no other member can. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub never_leads: bool,
    /// The member responds, but its disk is stalled and it persists nothing. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_hangs: bool,
    /// The member is unreachable, but has itself connected to the reporting member. Its address is
    /// wrong or a firewall blocks it. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reaches_others: bool,
    /// The member's daemon is running, but its database is missing or corrupt, and it waits for a majority to rebuild
    /// it. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_data: bool,
    /// The member is getting a new copy of the database, and is a spare until then. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rebuilding: bool,
    /// An upgrade has skipped the member, which cannot return until it runs the new version. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_left_behind: bool,
}

impl Member {
    /// Creates a member about which only its identity is known.
    #[must_use]
    pub fn new(MemberLocal { name, address, certificate }: MemberLocal) -> Self {
        Member {
            name,
            address,
            certificate,
            role: Role::Unset,
            schema_internal_version: 0,
            schema_external_version: 0,
            last_heartbeat: Timestamp::ZERO,
            status: MemberStatus::Unset,
            extensions: Vec::new(),
            secret: Secret::default(),
            host: None,
            clock_ahead_ms: None,
            failure_domain: None,
            labels: Labels::new(),
            never_votes: false,
            never_leads: false,
            disk_hangs: false,
            reaches_others: false,
            lacks_data: false,
            is_rebuilding: false,
            is_left_behind: false,
        }
    }
}

/// The details needed to reach and authenticate a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberLocal {
    /// Its name.
    pub name: Name,
    /// Its cluster address.
    pub address: Address,
    /// Its certificate, PEM.
    pub certificate: String,
}

impl MemberLocal {
    /// Creates a member's identity.
    #[must_use]
    pub fn new(name: Name, address: Address, certificate: String) -> Self {
        MemberLocal { name, address, certificate }
    }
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
            /// The wire representation.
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
        /// Unspecified, as in requests.
        #[default]
        Unset = "",
        /// Replicates the log and votes.
        Voter = "voter",
        /// Replicates the log but does not vote. Stand-bys are promoted first when a voter must be replaced.
        StandBy = "stand-by",
        /// Replicates the log but does not vote. Spares are promoted last when a voter must be replaced.
        Spare = "spare",
        /// Has started to join.
        Pending = "PENDING",
    }
}

text_enum! {
    /// The live status of a member.
    MemberStatus {
        /// Unspecified, as in requests.
        #[default]
        Unset = "",
        /// The member responds.
        Online = "ONLINE",
        /// The member does not respond.
        Unreachable = "UNREACHABLE",
        /// The member responds, but does not trust the caller.
        NotTrusted = "NOT TRUSTED",
        /// The daemon at this address responds, but is not a member.
        NotFound = "NOT FOUND",
        /// The member is waiting for other members to be upgraded.
        Upgrading = "UPGRADING",
        /// Other members are waiting for this member to be upgraded.
        NeedsUpgrade = "NEEDS UPGRADE",
    }
}

impl MemberStatus {
    /// Whether the daemon responds as a member. This includes the upgrade states, although no member is
    /// `ONLINE` then.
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
    /// Asks the leader to start a heartbeat round immediately.
    pub begin_round: bool,
    /// The highest number of internal schema migrations on any member.
    pub max_schema_internal: u64,
    /// The highest number of application schema migrations on any member.
    pub max_schema_external: u64,
    /// The members by address.
    #[serde(deserialize_with = "lenient::null_default")]
    pub cluster_members: BTreeMap<Address, Member>,
    /// The leader's address.
    #[serde(with = "lenient::empty_none")]
    #[cfg_attr(feature = "schema", schemars(schema_with = "crate::schema::empty_or::<Address>"))]
    pub leader_address: Option<Address>,
}

/// The request of a joining member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The name in the token.
    pub name: Name,
    /// The joiner's cluster address.
    pub address: Address,
    /// The joiner's certificate, PEM.
    pub certificate: String,
    /// The number of internal schema migrations that the joiner has.
    #[serde(default)]
    pub schema_internal_version: u64,
    /// The number of application schema migrations that the joiner has.
    #[serde(default)]
    pub schema_external_version: u64,
    /// The API extensions that the joiner supports.
    #[serde(default, deserialize_with = "lenient::null_default")]
    pub extensions: Vec<String>,
    /// The secret in the token.
    #[serde(default)]
    pub secret: Secret,
}

/// The keys and membership data that a joiner needs to become a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinResponse {
    /// The cluster's certificate, PEM.
    pub cluster_cert: String,
    /// The cluster's private key, PEM.
    pub cluster_key: Secret,
    /// The members to trust.
    #[serde(deserialize_with = "lenient::null_default")]
    pub cluster_members: Vec<MemberLocal>,
    /// Certificates of additional servers by name.
    #[serde(default, rename = "ClusterAdditionalCerts", deserialize_with = "lenient::null_default")]
    pub cluster_additional_certs: BTreeMap<String, KeyPair>,
    /// The member that responded.
    pub trusted_member: MemberLocal,
    /// The joiner's Raft node id, taken from the log and never reused.
    #[serde(default)]
    pub member_id: u64,
}
