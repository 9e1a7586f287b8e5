//! The versions that all members must share: schema migrations, API extensions and SQLite.

use microcluster_client::MemberStatus;

use crate::db::{Level, ModuleVersions};

/// The versions of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    /// How many schema updates of the daemon it has.
    pub schema_internal: u64,
    /// How many schema updates of the application it has.
    pub schema_external: u64,
    /// Its API extensions.
    pub extensions: Vec<String>,
    /// The version of its SQLite, as SQLite numbers it.
    pub sqlite: u64,
    /// How many schema updates of each module it has.
    pub modules: ModuleVersions,
}

impl Versions {
    /// The same versions as a level, in which each is a number.
    pub fn level(&self) -> Level {
        Level {
            internal: self.schema_internal,
            external: self.schema_external,
            extensions: self.extensions.len() as u64,
            sqlite: self.sqlite,
            modules: self.modules.clone(),
        }
    }
}

/// The status of a member that responds. `highest` has the newest versions of any member.
pub fn shown(row: &Level, highest: &Level, cluster: &Level) -> MemberStatus {
    if row.delays(highest, cluster) {
        MemberStatus::NeedsUpgrade
    } else if cluster.is_behind(row) {
        MemberStatus::Upgrading
    } else {
        MemberStatus::Online
    }
}
