//! The leader's side of a join, and the data that it shares with the joiner. `joiner/resume_or_undo.rs` describes
//! the steps of the protocol.
//!
//! A joiner always starts from a snapshot. Its binary may execute old entries differently, so a replay of the log from
//! its start could leave its replica without some rows.

pub mod admission;
mod applicants;
pub(crate) mod eligibility;
mod joiner;
mod reachability;
pub(crate) mod routes;
pub(crate) mod token_encoding;
pub mod tokens;

use std::collections::BTreeSet;

use microcluster_client::{Address, InitConfig, MemberLocal, Name, RoleWish, Secret};
use serde::{Deserialize, Serialize};

pub(crate) use self::admission::{ConfirmError, JoinerState};
use crate::db::{self, Arities, Declarations, Level, ModuleVersions, NodeId};

/// What a joiner needs to continue after a crash. It stores this before it does anything else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinRecord {
    pub id: NodeId,
    pub name: Name,
    pub address: Address,
    /// The DNS name that `address` was resolved from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<microcluster_client::HostAddress>,
    /// For the application's hooks.
    pub config: InitConfig,
    /// The secret of the token, which authenticates the joiner to the leader.
    pub secret: Secret,
    pub cluster_cert: String,
    pub cluster_key: Secret,
    /// The members to ask for the confirmation. The first one is the member that responded last.
    pub members: Vec<MemberLocal>,
    /// This is a member with corrupt files that joins again. Its application's hooks do not run.
    #[serde(default)]
    pub is_rebuild: bool,
    /// The hook `post_join` does not run again: it has succeeded, or the join cannot be undone any more.
    #[serde(default)]
    pub is_agreed: bool,
    #[serde(default)]
    pub failure_domain: u64,
    /// Overrides the role that the leader has taken from the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<RoleWish>,
}

/// Sent in one JSON object with the `JoinRequest`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JoinerVersions {
    /// How many schema updates of each module the joiner has.
    #[serde(default, skip_serializing_if = "ModuleVersions::is_empty")]
    pub modules: ModuleVersions,
    /// The lowest level of a cluster in which the joiner serves. Earlier releases serve at their own level alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves_since: Option<Level>,
    #[serde(flatten)]
    pub declared: SentDeclarations,
}

/// The SQL functions and collations that a joining or rebuilt member declares.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SentDeclarations {
    /// Their names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    declarations: Option<BTreeSet<String>>,
    /// The numbers of arguments of the functions.
    #[serde(default, skip_serializing_if = "Arities::is_empty")]
    arities: Arities,
}

impl SentDeclarations {
    pub fn of_process() -> Result<SentDeclarations, db::Error> {
        let Declarations { names, arities } = Declarations::of_process()?;
        Ok(SentDeclarations { declarations: Some(names), arities })
    }

    pub fn received(self) -> Option<Declarations> {
        Some(Declarations { names: self.declarations?, arities: self.arities })
    }
}

/// What an admitted joiner sends with the request to confirm it or to drop it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub member_id: NodeId,
    pub secret: Secret,
    /// The joiner asks only for the log, to run `on_joining`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub as_learner: bool,
}
