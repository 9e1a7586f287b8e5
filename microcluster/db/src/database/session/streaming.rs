//! Results that need not fit into memory.

use std::sync::Arc;

use super::counters::{Counters, Substitutions};
use super::{Session, SessionError};
use crate::database::{Chunks, RowEncoder, blocking};
use crate::entry::{Column, Failure, Parameters, Shortage, Spool, Statement, StatementResult, Value};
use crate::sql::Verb;
use crate::state::reads::local_queries::Limits;
use crate::support::internal_handle::AsInternal;

/// The size of the values that a streamed result keeps in memory.
const MEMORY_BYTES: usize = 8 << 20;

/// The rows that follow those in the result of [`Session::stream`].
#[derive(Debug)]
pub struct RemainingRows {
    spool: Option<Arc<Spool>>,
    next: usize,
}

/// Gives the columns the names that they have in the original statement.
struct Renaming<E>(E, Substitutions);

impl Session {
    /// Like [`Session::execute`], but the result of a read has only the first 8 MiB of rows. The others wait in a
    /// temporary file, so the caller may take any time, and may use the session meanwhile.
    ///
    /// # Errors
    /// As [`Session::execute`]. The file counts against the member's limit of temporary files.
    pub async fn stream(
        &mut self,
        sql: &str,
        parameters: impl Parameters,
    ) -> Result<(StatementResult, RemainingRows), SessionError> {
        let statement = Statement::with(sql, parameters)?;
        self.state.fail_unfinished_batch();
        let mut result = self.run(statement, Limits { memory_bytes: MEMORY_BYTES, ..self.limits }).await?;
        let spool = result.spool.take();
        Ok((result, RemainingRows { spool, next: 0 }))
    }

    /// Streams a query to a remote client. The session must be outside a transaction.
    pub(crate) async fn stream_query(
        &mut self,
        mut query: Statement,
        encoder: impl RowEncoder,
    ) -> Result<Chunks, SessionError> {
        let encoder = Renaming(encoder, self.counters.substitute(&mut query, Verb::Other, Counters::FUNCTIONS));
        Ok(self.database.internal().stream_query(query, self.consistency, encoder).await?)
    }
}

impl<E: RowEncoder> RowEncoder for Renaming<E> {
    fn begin(&mut self, columns: Vec<Column>, out: &mut Vec<u8>) {
        self.0.begin(self.1.undo(StatementResult { columns, ..StatementResult::default() }).columns, out);
    }

    fn row(&mut self, values: &[Value], out: &mut Vec<u8>) {
        self.0.row(values, out);
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.0.end(out);
    }
}

impl RemainingRows {
    pub(crate) fn none() -> RemainingRows {
        RemainingRows { spool: None, next: 0 }
    }

    /// Returns about 1 MiB of rows, or `None` after the last. Cancel safe.
    ///
    /// # Errors
    /// If the temporary file cannot be read.
    pub async fn next_chunk(&mut self) -> Result<Option<Vec<Vec<Value>>>, SessionError> {
        let (Some(spool), index) = (self.spool.clone(), self.next) else { return Ok(None) };
        let rows = blocking(move || {
            spool.read(index).map_err(|error| {
                tracing::warn!(%error, "cannot read the temporary file of a result");
                Failure::from(Shortage::Io).into()
            })
        });
        let rows = rows.await?;
        self.next += 1;
        Ok(rows)
    }
}
