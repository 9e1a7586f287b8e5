//! The Raft state machine: a member's SQLite replica, which applies committed entries and serves reads.
//!
//! `apply` applies entries on the writer thread (`writer`). The other main modules are:
//!
//! | module | responsibility |
//! |---|---|
//! | `execution` | running SQL with the same checks and the same result on every member |
//! | `work_unit` | the time, memory and disk limits of a running statement, and the VFS |
//! | `outcomes` | storing outcomes for retries, and delivering them to their callers |
//! | `reads` | read connections, local queries and table watches |
//! | `replica` | the data that the writer thread shares with readers and background tasks |
//! | `snapshot` | pinning and copying a consistent view of the state |
//! | `disk`, `integrity`, `verification` | free space, page checksums, integrity checks and digests |
//! | `wal` | checkpoints, and the size and recovery of SQLite's write-ahead log |

pub mod activity;
mod apply;
mod budgets;
mod condition;
mod copy_replay;
pub(crate) mod disk;
mod divergence;
pub(crate) mod dump;
mod error;
pub(crate) mod execution;
mod file_lock;
pub(crate) mod hook_check;
mod inherited_entries;
pub(crate) mod integrity;
mod journal_mode;
mod layout;
mod outcomes;
mod position;
pub(crate) mod reads;
pub(crate) mod recovery_history;
mod replica;
pub(crate) mod restore;
mod snapshot;
pub(crate) mod state_file;
mod state_machine;
pub(crate) mod term_starts;
mod unrepeatable_writes;
pub(crate) mod vacuum;
pub(crate) mod verification;
pub(crate) mod versions;
mod wal;
pub(crate) mod work_unit;
mod writer;

pub use apply::KEY_PROBE_TABLE;
pub(crate) use apply::{Applier, BATCH_TIME_MAX, Candidate, DeferredKeys, Skipping};
pub use budgets::Budgets;
pub use condition::{Condition, Duty, Fact, Impairment};
pub(crate) use copy_replay::apply_to_copy;
pub(crate) use disk::condemnation::Standing;
pub use disk::corruption::Corruption;
pub(crate) use disk::corruption::means_corruption;
pub use disk::free_space::DiskSpace;
pub(crate) use disk::free_space::free_bytes;
pub use disk::shortage::Need;
pub use disk::shortage::Shortage;
pub(crate) use divergence::Substitute;
pub use divergence::{Divergence, DivergenceWatch};
pub use dump::Contents;
pub use error::SnapshotError;
pub(crate) use error::{ApplyError, WriterError};
pub(crate) use execution::executor::{
    APPLICATION_MARKERS, Analysis, ConnectionState, Effects, Footprint, KnownTables, Queried, Step,
    TransactionExecutor, query as run_query, rebuild_marker, reserve_row,
};
pub(crate) use execution::replay::Rules;
pub(crate) use execution::schema_copy::SchemaCopy;
pub(crate) use file_lock::{Entered, Preemptible};
pub use integrity::Findings;
pub(crate) use outcomes::deduplication::Deduplication;
pub(crate) use outcomes::waiters::{Recipient, ResponseSender};
pub(crate) use position::{Position, put_position, read_applied_index, read_position};
pub(crate) use reads::local_queries::Read;
pub(crate) use reads::read_scheduler::ReadScheduler;
pub(crate) use reads::reader_pool::{ReadTransaction, Reader, Readers, open_read_only};
pub use reads::restore_epoch::RestoreEpoch;
pub(crate) use reads::table_sources::TableSources;
pub use reads::table_watch::Watch;
pub(crate) use reads::table_watch::WatchedSchema;
pub use reads::tables_read::TablesRead;
pub(crate) use reads::wake_loop::WriteTarget;
pub(crate) use replica::Replica;
pub(crate) use replica::digests::{Digest, TableSums};
pub(crate) use replica::wal_status::Holder;
pub use snapshot::check_space;
pub(crate) use snapshot::{
    OwnState, PageReader, PageSource, PinnedPages, PinnedSnapshot, check_space_for_vacuum, watch_space,
};
pub(crate) use state_machine::StateMachine;
pub use versions::feature_level::Level;
pub use versions::feature_level::level;
pub use versions::module_versions::ModuleVersions;
pub(crate) use wal::checkpoint::CHECKPOINT;
pub(crate) use wal::limit::BRIEF_READ;
pub(crate) use writer::{Executed, ReservedExecution, Writer};
