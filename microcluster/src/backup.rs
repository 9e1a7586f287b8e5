//! Backups of the whole cluster, and restores from them.
//!
//! A backup is one file with the database as it was at one log entry. A restore replaces the product's tables on all
//! members with one log entry; the members, their certificates and Raft's membership stay. A bucket in S3 also
//! gets the log, so that a backup of any moment can be made from it.

mod archive;
mod bucket;
mod check;
mod kept_files;
mod new_file;
mod product_schema;
mod restore;
mod room;
mod schedule;
mod shipping;
mod source;
mod take;
mod turns;

pub use bucket::{BackupBucket, Restorable};
pub use check::{BackupError, ValidatedBackup, check_backup, describe_backup, validate_backup};
pub use new_file::NewFile;
pub(crate) use restore::{Credentials, Restores, restore, restore_replaced};
pub(crate) use schedule::{Backups, keep_backups};
pub(crate) use shipping::Shipping;
pub(crate) use take::take;
pub(crate) use turns::Phase as BackupPhase;
