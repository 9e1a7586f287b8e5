//! For the other crates of this project. Nothing here is public API, and `microcluster` exports none of it.

mod per_database;

pub use self::per_database::PerDatabase;
pub use crate::database::{
    ClockOffset, ComparedReplica, Comparison, CopyError, DatabaseCopy, DeclaredTypes, Journal, JournalReport, LogChunk,
    ModuleSchemas, PingError, ReplicaCheck, RestoreError, Restored, SchemaCheck, SentKey, StateSize, Upgrade,
    WriteForm, WriteOptions, level_in, written_rows,
};
pub use crate::entry::{InPlaceOrder, KeyReused, Permissions, Premise, REQUEST_BYTES_MAX, RestoreParameters, Undone};
pub use crate::point_in_time_replay::{Replay, ReplayError};
pub use crate::pooled_session::{PooledSession, SessionPool};
pub use crate::raft::{
    Attempt, Lag, LeaderCall, LogHold, NoResponse, NotTrusted, Options, PROTOCOL, PeerConnector, PeerStream,
    RecoveryGeneration, ResponseTimeout, Unfit, VersionSurvey, call_leader,
};
pub use crate::sql::{MIGRATION_MARKER, Pragma, Verb, created_tables, identifier, tokens};
pub use crate::state::activity;
pub use crate::state::disk::condemnation::{LOG_DIVERGENCE_NOTE, condemn_for_corruption, condemned, condemned_node};
pub use crate::state::disk::free_space::free_bytes;
pub use crate::state::dump::DUMP_BYTES_MAX;
pub use crate::state::execution::authorizer::is_reserved;
pub use crate::state::execution::determinism::{
    Arities, Declaration, Declarations, SchemaObject, declared_names, rounds_as_released,
};
pub use crate::state::hook_check::check_hooks;
pub use crate::state::restore::{
    ApplicationFileError, HeldTable, KeyedWrites, PreparedFile, SqlFileError, keep_application_tables,
    keep_application_tables_after, load_sql,
};
pub use crate::state::work_unit::without_depth_limit;
pub use crate::state::{
    Budgets, Condition, Contents, Corruption, DiskSpace, Divergence, DivergenceWatch, Duty, Fact, Findings, Impairment,
    KEY_PROBE_TABLE, Level, ModuleVersions, Need, RestoreEpoch, Shortage, SnapshotError, TablesRead, check_space,
    level,
};
pub use crate::support::disk_health::DiskHealth;
pub use crate::support::internal_handle::{AsInternal, Internal};
pub use crate::support::progress;
pub use crate::support::requester::{Requester, RevocableWrites};
pub use crate::timeouts::{Timings, migration_timeouts};
pub use crate::write::{
    AccessCheck, Authorization, Denial, Fence, LockMetrics, RepeatedCheck, Requirement, Review, Revocable,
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
