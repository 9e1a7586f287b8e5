//! Why a restore fails, and the status of each cause.

use std::io;

use http::StatusCode;

use crate::db::{self, ApplicationFileError, Level, SnapshotError, SqlFileError};
use crate::error::{Chain, Error};
use crate::modules::backup::checksummed_archive::ArchiveError;
use crate::modules::backup::restore_source::SourceError;
use crate::tasks::TaskLost;

/// Why the tables were not restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("another restore is running on this member; wait for it to finish")]
    Running,
    #[error("another member has run a restore meanwhile, so this one has changed nothing; check the tables first")]
    Overlap,
    #[error("the file cannot be restored")]
    Source(#[from] SourceError),
    #[error("the file cannot be restored")]
    Application(#[from] ApplicationFileError),
    #[error("this member cannot store the restore file: {0}; repair its disk or free space on it, and try again")]
    Storage(io::Error),
    #[error("{0}")]
    Schema(String),
    #[error("cannot read the file: {0}")]
    Copy(rusqlite::Error),
    #[error(
        "the file's missing migrations fail: {reason}; correct its rows or its schema version. For a backup, bootstrap \
         with the release that made it, correct the rows with `microctl sql`, and then upgrade"
    )]
    Migration { reason: String },
    #[error("the file does not fit this release: {conflict}. Nothing was changed. {way_out}")]
    Record { conflict: String, way_out: String },
    #[error(
        "the file has tables of the module {modules}, which the daemons of this cluster lack; start all of them with \
         it (microclusterd: --apiserver), and try again"
    )]
    Module { modules: String },
    #[error("{0}")]
    Access(String),
    #[error(
        "{problem}, so it would issue numbers again. Nothing was changed. Repeat the command with \
         --accept-repeated-numbers, and then {remedy}"
    )]
    Numbers { problem: String, remedy: String },
    #[error("the file has {found}, and the cluster has {cluster}: upgrade the cluster first")]
    TooNew { found: Level, cluster: Level },
    #[error("this member keeps no tables that the last restore has replaced{hint}")]
    NothingReplaced { hint: String },
    #[error("cannot read the tables that the last restore replaced")]
    Replaced(#[from] SnapshotError),
    #[error(transparent)]
    Cluster(#[from] db::RestoreError),
    #[error(transparent)]
    Database(#[from] db::Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl From<RestoreError> for Error {
    fn from(error: RestoreError) -> Error {
        let message = Chain(&error).to_string();
        match error {
            RestoreError::Running | RestoreError::Overlap | RestoreError::Access(_) | RestoreError::Numbers { .. } => {
                Error::conflict(message)
            }
            RestoreError::Source(error) if is_disk_full(&error) => {
                Error::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            RestoreError::Application(ApplicationFileError::Space(SnapshotError::DiskFull { .. })) => {
                Error::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            RestoreError::Storage(error) if error.kind() == io::ErrorKind::StorageFull => {
                Error::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            RestoreError::Storage(_) => Error::internal(message),
            RestoreError::Source(_)
            | RestoreError::Application(_)
            | RestoreError::Schema(_)
            | RestoreError::Migration { .. } => Error::bad_request(message),
            RestoreError::TooNew { .. } | RestoreError::Module { .. } | RestoreError::Record { .. } => {
                Error::conflict(message)
            }
            RestoreError::NothingReplaced { .. } => Error::not_found(message),
            RestoreError::Replaced(SnapshotError::Damaged { reason }) => Error::conflict(format!(
                "the database that the last restore replaced is corrupt ({reason}); nothing was changed, restore a \
                 backup instead"
            )),
            RestoreError::Replaced(SnapshotError::DiskFull { .. }) => {
                Error::new(StatusCode::INSUFFICIENT_STORAGE, message)
            }
            RestoreError::Cluster(db::RestoreError::Members { .. }) => Error::unavailable(message),
            RestoreError::Cluster(db::RestoreError::Database(error)) | RestoreError::Database(error) => error.into(),
            other => Error::internal("the restore failed; see the daemon's log").caused_by(other),
        }
    }
}

pub(crate) fn is_disk_full(error: &SourceError) -> bool {
    match error {
        SourceError::Space(SnapshotError::DiskFull { .. }) | SourceError::Sql(SqlFileError::Space(_)) => true,
        SourceError::Copy(error) | SourceError::Archive(ArchiveError::Write(error)) => {
            error.kind() == io::ErrorKind::StorageFull
        }
        _ => false,
    }
}
