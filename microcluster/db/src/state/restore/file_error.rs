//! Why a file cannot be restored.

use crate::state::error::SnapshotError;
use crate::state::execution::determinism::allow_list::TABLE_MODULES;

/// Why the tables of a file cannot replace the application's.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum ApplicationFileError {
    #[error("its database is corrupt: {reason}")]
    Corrupt { reason: String },
    #[error("its database is encoded in {encoding}: convert it with `sqlite3 FILE .dump`, and restore the result")]
    Encoding { encoding: String },
    #[error(
        "the virtual table {table} uses the module {module}, and members can replicate only {}: drop it from the file",
        TABLE_MODULES.join(" and ")
    )]
    Virtual { table: String, module: String },
    #[error("{}", largest_rowid(table))]
    LargestRowid { table: String },
    #[error("the name of its {kind} {name} is reserved for the cluster: rename it")]
    ReservedName { kind: String, name: String },
    #[error("{reason}")]
    ForeignKey { reason: String },
    #[error("{reason}; correct the file, or keep its own definitions with --accept-definitions")]
    Definitions { reason: String },
    #[error(transparent)]
    Space(#[from] SnapshotError),
    #[error("its database has no tables")]
    Empty,
    #[error("its users and certificates exceed {KEPT_BYTES_MAX} bytes; restore it without them")]
    TooManyRows,
    #[error("cannot read its database")]
    Sqlite(#[from] rusqlite::Error),
    #[error("cannot repair its indexes")]
    Reindex(#[from] std::io::Error),
}

/// The size limit of the rows that a restore takes from the cluster's own tables, because they go through the log.
pub(super) const KEPT_BYTES_MAX: usize = 8 << 20;

pub(super) fn largest_rowid(table: &str) -> String {
    format!(
        "table {table} has a row with the rowid {}, after which SQLite picks rowids at random and members could \
         diverge: delete or renumber that row",
        i64::MAX
    )
}
