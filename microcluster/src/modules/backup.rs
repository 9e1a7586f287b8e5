//! Backup and restore of the whole cluster.
//!
//! A backup is one file with the database as of one log entry. A restore replaces the application's tables on all
//! members with one log entry; the members, their certificates and the Raft membership stay. An S3 bucket also
//! receives the log, which allows point-in-time recovery.
//!
//! - **A restore** sends a validated SQLite file to all members. Once the leader and a majority have synced it, one log
//!   entry names the file, and each member installs it like a snapshot. A member that lacks it fetches a peer's state.
//! - **Log shipping** (`backup/shipping`) uploads committed entries to S3, off the write path. A new leader continues
//!   the run if the last uploaded digest matches its own log. Point-in-time recovery replays the entries onto a full
//!   backup, and restores the result.
//! - **Corruption** is any inconsistency other than a torn log tail or a database that lags the log. A corrupt member
//!   rejoins under a new Raft ID. With its old ID, it could vote twice and elect a leader that lacks an acknowledged
//!   write.
//! - **A recovery** has a random ID. Members with different IDs reject each other, so the old majority cannot reach the
//!   recovered cluster.
//! - **Long steps**, which read or write the whole database, report progress instead of having a deadline
//!   (`db/support/progress.rs`). They register a `Hold`, so that the limit of the write-ahead log does not stop them.
//!
//! A restore keeps the system tables, so they carry what must outlast it. `core_cluster_pending_jumps` has the least
//! number that each counter may issue, `core_cluster_definitions` the application's CRDs that were in force, and
//! `core_cluster_granted_kinds` those that the built-in roles cover.
//!
//! A backup is one gzip member with SHA-256 checksums. Released versions stop reading after the first member, so it is
//! not compressed in parallel. They could not read zstd either, and `sha256sum` could not check BLAKE3. A backup
//! compresses on one thread and hashes on another. Scheduled backups, S3 backups and those of a busy member with two
//! cores use only one thread, because the second would delay writes.
//!
//! Use these terms in names and comments:
//!
//! | term | meaning |
//! |---|---|
//! | restore | replacing the application's tables from a backup or an SQL file |
//! | recovery | forcing a new quorum after the old one is permanently lost |
//! | rebuild | replacing one member's corrupt or diverged replica from the other members |
//! | repair | rebuilding diverged replicas, automatically or from a member that the operator names |
//! | salvage | accepting a corrupt replica as it is, if no member has an intact one |
//! | startup scan | reading the Raft log at startup, and truncating a torn tail |
//! | regenerate | writing a lost `daemon.yaml` or certificate from the database |

mod archive_end;
mod atomic_file;
#[cfg(feature = "s3")]
mod bucket;
mod checksummed_archive;
mod cluster_identity;
mod create;
mod directory_check;
mod directory_thread;
mod disk_space;
mod early_unpack;
mod file_retention;
mod file_version;
mod hashing;
mod import;
mod import_watch;
mod last_restore;
mod mounts;
mod offline_check;
mod restore;
mod restore_source;
mod routes;
#[cfg(feature = "s3")]
mod s3;
mod schedule;
mod schedule_lock;
mod schema_inference;
#[cfg(feature = "s3")]
mod shipping;
#[cfg(not(feature = "s3"))]
mod shipping_disabled;

use std::sync::Arc;

use crate::application::Application;
use crate::config::BackupSchedule;
use crate::membership::upgrade::Replica;
use crate::module::Module;
use crate::modules::feeds::Feeds;
use crate::state::{Need, State, StopStep};
use crate::support::metrics::Metrics;

pub use atomic_file::NewFile;
#[cfg(feature = "s3")]
pub use bucket::{BackupBucket, Restorable};
pub(crate) use create::take;
pub(crate) use early_unpack::Source;
pub use file_version::FileVersion;
pub(crate) use hashing::HashOn;
pub use import::copy_sqlite_file;
pub(crate) use import::{Import, PendingRestore};
pub(crate) use last_restore::record_restore;
pub use offline_check::{BackupError, ValidatedBackup, check_backup, describe_backup, validate_backup};
pub(crate) use restore::{Restores, restore, restore_replaced};
use schedule::LocalBackups;
pub(crate) use schedule_lock::BackupPhase;
#[cfg(feature = "s3")]
pub(crate) use shipping::Shipping;
#[cfg(not(feature = "s3"))]
pub(crate) use shipping_disabled::Shipping;

/// The backups and restores of this member.
pub(crate) struct Backups {
    pub local: LocalBackups,
    /// `None` without a bucket.
    pub shipping: Option<Shipping>,
    restores: Arc<Restores>,
}

/// The arguments of `Builder::backups_to`.
#[cfg(feature = "s3")]
pub(crate) struct BucketSetting {
    pub bucket: BackupBucket,
    pub schedule: BackupSchedule,
}

/// The argument of `Builder::schema_version_of_file`.
pub(crate) struct FileVersionSetting(pub FileVersion);

pub(super) fn module(backups: Arc<Backups>) -> Module {
    let (restores, import) = (backups.restores.clone(), backups.restores.import.clone());
    let member = Need::Member(Replica::Converted);
    Module::built_in()
        .core_routes_with(backups.clone(), routes::routes)
        .core_routes(routes::initial_restore::routes)
        .daemon_task("imported file", move |state, task| import_watch::watch_imported_file(import.clone(), state, task))
        // Not earlier, because a bootstrap that is rolled back must not have claimed an S3 prefix.
        .node_task_with(backups.clone(), "backups", member, schedule::run_backup_schedule)
        .node_task("replaced tables", member, |it, task| schedule::release_replaced_tables(it.node, task))
        .node_task_with(restores.clone(), "declarations", member, |restores, it, task| {
            restores.check_declarations(it.node, task)
        })
        .before_stop(backups.clone(), Backups::finish_before)
        .core_metrics(move |state, into| backups.measure(state, into))
        .shared(restores)
}

impl Backups {
    /// Judges only the final settings, because an operator's flag may have corrected the application's.
    pub fn new(application: &mut Application, feeds: Arc<Feeds>) -> Backups {
        let settings = &mut application.settings;
        settings.rejected.extend(settings.backups.as_ref().and_then(BackupSchedule::rejection));
        #[cfg(feature = "s3")]
        let shipping = application.root.values.find::<BucketSetting>().map(|setting| {
            let BucketSetting { bucket, schedule } = &*setting;
            settings.rejected.extend(bucket.missing_choice().into_iter().chain(schedule.rejection()));
            settings.ships_log = true;
            application.root.pem_files.extend(std::env::var_os("AWS_CA_BUNDLE").map(Into::into));
            Shipping::new(bucket.clone(), schedule.clone())
        });
        #[cfg(not(feature = "s3"))]
        let shipping = None;
        Backups { local: LocalBackups::default(), shipping, restores: Arc::new(Restores::new(application, feeds)) }
    }

    async fn finish_before(self: Arc<Self>, step: StopStep) {
        match (step, &self.shipping) {
            (StopStep::StepDown(node), Some(shipping)) => shipping.flush_before_stop(&node).await,
            (StopStep::CloseDatabase { node, has_led }, Some(shipping)) => {
                shipping.flush_after_stop(&node, has_led).await;
            }
            (StopStep::Exit, _) => self.local.stop().await,
            _ => {}
        }
    }

    fn measure(&self, state: &State, into: &Metrics) {
        if let (Some(shipping), Ok(node)) = (&self.shipping, state.joined_node()) {
            shipping.measure(node.now(), into);
        }
        self.local.measure(state, into);
    }
}
