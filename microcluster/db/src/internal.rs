//! For the other crates of this project. Nothing here is public API, and `microcluster` exports none of it.

use std::sync::Arc;

use parking_lot::RwLock;

use crate::database::Database;

pub use crate::database::{
    Chunks, ComparedReplica, Comparison, CopyError, DatabaseCopy, DeclaredTypes, Digests, Disk, Journal, JournalReport,
    LogChunk, ModuleSchemas, ReplicaCheck, RestoreError, Restored, RowEncoder, SchemaCheck, SentKey, StateSize,
    Upgrade, WriteForm, WriteOptions, has_only_queries, is_one_query, level_in, written_rows,
};
pub use crate::entry::{InPlaceOrder, KeyReused, Permissions, Premise, REQUEST_BYTES_MAX, RestoreParameters, Undone};
pub use crate::point_in_time_replay::{Replay, ReplayError};
pub use crate::pooled_session::{PooledSession, SessionPool};
pub use crate::raft::{
    Attempt, ClockDifference, ClockOffset, Heartbeat, Lag, LeaderCall, LogHold, NoResponse, NotTrusted, Options,
    PROTOCOL, PeerConnector, PeerStream, PeerVerdict, ProbeError, RecoveryGeneration, Report, Response,
    ResponseTimeout, Unfit, VersionSurvey, call_leader,
};
pub use crate::sql::{MIGRATION_MARKER, Pragma, Verb, check_query, created_tables, identifier, tokens};
pub use crate::state::disk::condemnation::{LOG_DIVERGENCE_NOTE, condemn_for_corruption, condemned, condemned_node};
pub use crate::state::disk::free_space::free_bytes;
pub use crate::state::dump::{DUMP_BYTES_MAX, DumpOrigin};
pub use crate::state::execution::authorizer::is_reserved;
pub use crate::state::execution::determinism::{
    Arities, Declaration, Declarations, SchemaObject, declared_names, rounds_as_released,
};
pub use crate::state::hook_check::check_hooks;
pub use crate::state::restore::{
    ApplicationFileError, Autoincrement, Definition, HeldTable, KeyedWrites, PreparedFile, SqlFileError,
    adopt_definitions, go_member_table, keep_application_tables, keep_application_tables_after, load_sql,
};
pub use crate::state::work_unit::without_depth_limit;
pub use crate::state::{
    Budgets, Condition, Contents, Corruption, DiskSpace, Divergence, DivergenceWatch, Duty, Fact, Findings, Impairment,
    KEY_PROBE_TABLE, Level, ModuleVersions, Need, RestoreEpoch, Shortage, SnapshotError, TablesRead, activity,
    check_space, level,
};
pub use crate::support::disk_health::DiskHealth;
pub use crate::support::internal_handle::{AsInternal, Internal};
pub use crate::support::progress;
pub use crate::support::revocable_writes::RevocableWrites;
pub use crate::timeouts::{Timings, migration_timeouts};
pub use crate::write::{
    AccessCheck, Authorization, Denial, Fence, LockMetrics, RepeatedCheck, Requester, Requirement, Review, Revocable,
    SystemTables, periodic,
};

#[cfg(feature = "bench")]
pub mod bench {
    pub use crate::bench::*;
}

#[cfg(any(test, feature = "harness"))]
pub mod harness {
    pub use crate::harness::*;
}

pub mod offline_recovery {
    pub use crate::offline_recovery::*;
}

pub mod support {
    pub use crate::support::*;
}

// The owner of whatever a daemon derives from its database and keeps in memory.
//
// A daemon opens another database when its member moves, is rebuilt or joins another cluster. Log indexes and versions
// can repeat there with other data, so a cache cannot tell by them that it is outdated.

/// A cache that starts empty for each database.
#[derive(Debug, Default)]
pub struct PerDatabase<T>(RwLock<(u64, Arc<T>)>);

impl<T: Default> PerDatabase<T> {
    /// The cache of this database. Store only what was read from the same one.
    pub fn of(&self, database: &Database) -> Arc<T> {
        self.of_serial(database.internal().serial())
    }

    fn of_serial(&self, serial: u64) -> Arc<T> {
        if let (owner, cache) = &*self.0.read()
            && *owner == serial
        {
            return Arc::clone(cache);
        }
        let mut newest = self.0.write();
        if newest.0 < serial {
            *newest = (serial, Arc::default());
        }
        // Work that still has a closed database gets a cache of its own.
        if newest.0 == serial { Arc::clone(&newest.1) } else { Arc::default() }
    }
}

impl Internal<Database> {
    /// Identifies this database within the process. One that is opened later has a higher number, and none has 0.
    pub fn serial(&self) -> u64 {
        self.inner.shared.access_index.database
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn a_database_never_sees_the_values_of_another() {
        let cache = PerDatabase::<Mutex<&str>>::default();
        *cache.of_serial(1).lock() = "first";
        assert_eq!(*cache.of_serial(1).lock(), "first");
        assert_eq!(std::mem::replace(&mut *cache.of_serial(2).lock(), "second"), "");
        assert_eq!(std::mem::replace(&mut *cache.of_serial(1).lock(), "late"), "");
        assert_eq!(*cache.of_serial(2).lock(), "second");
    }
}
