//! Backup and restore of the whole cluster.
//!
//! A backup is one file with the database as of one log entry. A restore replaces the application's tables on all
//! members with one log entry; the members, their certificates and the Raft membership stay. An S3 bucket also
//! receives the log, which allows point-in-time recovery.

mod archive;
#[cfg(feature = "s3")]
mod bucket;
mod check;
mod file_version;
mod identity;
mod import;
mod kept_files;
mod new_file;
mod product_schema;
mod restore;
mod room;
mod schedule;
#[cfg(feature = "s3")]
mod shipping;
#[cfg(not(feature = "s3"))]
mod shipping_disabled;
mod source;
mod take;
mod turns;

#[cfg(feature = "s3")]
pub use bucket::{BackupBucket, Restorable};
pub use check::{BackupError, ValidatedBackup, check_backup, describe_backup, validate_backup};
pub use file_version::FileVersion;
pub(crate) use file_version::RestoredFileVersion;
pub(crate) use import::Import;
pub use import::copy_sqlite_file;
pub use new_file::NewFile;
pub(crate) use restore::{Credentials, Restores, restore, restore_replaced};
pub(crate) use schedule::{Backups, keep_backups};
#[cfg(feature = "s3")]
pub(crate) use shipping::Shipping;
#[cfg(not(feature = "s3"))]
pub(crate) use shipping_disabled::Shipping;
pub(crate) use take::take;
pub(crate) use turns::Phase as BackupPhase;
