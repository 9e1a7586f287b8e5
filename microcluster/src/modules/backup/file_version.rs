//! How an application reads the schema version of an SQLite file that does not come from a cluster.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use rusqlite::Connection;

type ReadError = Box<dyn Error + Send + Sync>;
type Reader = dyn Fn(&Connection) -> Result<Option<u64>, ReadError> + Send + Sync;

/// The number of the application's [migrations](crate::Builder::schema) that an SQLite file already has, or a way to
/// read that number from the file. A `u64` converts to a fixed version. See
/// [`Builder::import`](crate::Builder::import).
#[derive(Clone)]
pub struct FileVersion(Arc<Reader>);

impl FileVersion {
    /// Reads `PRAGMA user_version`. If that is 0, SQLite's default, the version is inferred.
    #[must_use]
    pub fn user_version() -> Self {
        FileVersion::query("SELECT nullif(user_version, 0) FROM pragma_user_version")
    }

    /// Runs a query that returns the version. If it returns NULL, the version is inferred.
    pub fn query(sql: impl Into<String>) -> Self {
        let sql = sql.into();
        FileVersion::function(move |file| {
            let version = file.query_row(&sql, (), |row| row.get::<_, Option<u32>>(0))?;
            Ok(version.map(u64::from))
        })
    }

    /// Calls a function with a read-only connection to a copy of the file. If it returns `None`, the daemon infers the
    /// version from the file's tables. An error is shown to the operator, and nothing is changed.
    pub fn function(
        read: impl Fn(&Connection) -> Result<Option<u64>, Box<dyn Error + Send + Sync>> + Send + Sync + 'static,
    ) -> Self {
        FileVersion(Arc::new(read))
    }

    pub(super) fn read(&self, file: &Connection) -> Result<Option<u64>, ReadError> {
        (self.0)(file)
    }
}

impl From<u64> for FileVersion {
    fn from(version: u64) -> Self {
        FileVersion::function(move |_| Ok(Some(version)))
    }
}

impl fmt::Debug for FileVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileVersion").finish_non_exhaustive()
    }
}
