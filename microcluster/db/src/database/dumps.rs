//! SQL dumps. They are listed as reads, so that operators and the limit of the write-ahead log can stop them.

use std::sync::Arc;

use super::Database;
use super::chunk_stream::{Chunks, STREAM_LIMIT};
use crate::entry::Error;
use crate::state::{Contents, Holder, dump};
use crate::support::internal_handle::Internal;

/// What the list of running statements shows.
const STATEMENT: &str = ".dump";

impl Database {
    /// Dumps the application's tables as an SQL script that recreates them, or with `schema_only` the schema of all
    /// tables. The read is linearizable. A dump has no secrets of the cluster, no feeds, and no rows of credential
    /// tables.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the dump exceeds 256 MiB; otherwise the same as [`Database::read`].
    pub async fn dump(&self, schema_only: bool) -> Result<String, Error> {
        self.dump_contents(self.without_secrets(Contents { schema_only, ..Contents::default() })).await
    }

    fn without_secrets(&self, contents: Contents) -> Contents {
        let without_rows = self.inner.credential_tables.clone();
        Contents { application_only: contents.application_only || !contents.schema_only, without_rows, ..contents }
    }

    pub(crate) async fn dump_contents(&self, contents: Contents) -> Result<String, Error> {
        self.linearize().await?;
        let permissions = self.caller.permissions.clone();
        let shared = Arc::clone(&self.inner.shared);
        self.read_sql_blocking(STATEMENT, move |readers, work_unit| {
            let _hold = shared.wal.hold(Holder::Stream);
            readers.with_work_unit(work_unit, |reader| {
                reader.in_transaction(|connection| {
                    dump::dump(connection, contents.permitted(connection, permissions.as_deref())?)
                })
            })
        })
        .await
    }
}

/// Writes the database as SQL.
impl Internal<Database> {
    /// [`Database::dump`] in chunks, for databases of any size.
    ///
    /// # Errors
    /// As [`Database::linearize`].
    pub async fn dump_stream(&self, contents: Contents) -> Result<Chunks, Error> {
        let (contents, permissions) = (self.without_secrets(contents), self.caller.permissions.clone());
        self.inner.shared.wal.admit_slow_read().await;
        self.linearize().await?;
        Ok(self.start_stream(STATEMENT, STREAM_LIMIT, move |reader, sink| {
            reader.in_transaction(|connection| {
                let contents = contents.permitted(connection, permissions.as_deref())?;
                dump::write_dump(connection, contents, &mut |text| sink.send(std::mem::take(text)))
            })
        }))
    }
}
