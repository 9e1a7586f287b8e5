//! Streams the rows of one query, for a result that is too large for a response in one piece.

use rusqlite::params_from_iter;

use super::chunk_stream::{Chunks, Sink};
use super::scripts::without_end;
use super::{Consistency, Database};
use crate::entry::{Column, Error, Permissions, Scope, Statement, Value};
use crate::sql::prepare_one;
use crate::state::dump::{CHUNK_BYTES, CHUNKS_MAX};
use crate::state::work_unit;
use crate::support::internal_handle::Internal;
use crate::write::Requester;

/// Writes a result in the format of a protocol. It runs on the thread of the read.
pub trait RowEncoder: Send + 'static {
    /// Writes what precedes the rows.
    fn begin(&mut self, columns: Vec<Column>, out: &mut Vec<u8>);
    /// Writes one row.
    fn row(&mut self, values: &[Value], out: &mut Vec<u8>);
    /// Writes what follows the rows of a complete result.
    fn end(&mut self, out: &mut Vec<u8>);
}

/// Streams results.
impl Internal<Database> {
    /// Starts a query, and returns once its first chunk is ready and the caller's access is confirmed on its state.
    ///
    /// # Errors
    /// As [`Database::query`].
    pub async fn stream_query(
        &self,
        query: Statement,
        consistency: Consistency,
        mut encoder: impl RowEncoder,
    ) -> Result<Chunks, Error> {
        let (sql, permissions) = (without_end(&query.sql)?.to_owned(), self.caller.permissions.clone());
        let permits = self.inner.streams.permits(Requester::current_key(), self.inner.timings.read).await?;
        self.inner.shared.wal.admit_slow_read().await;
        self.reach(consistency).await?;
        let epoch = self.inner.forwarder.await_migrations(&self.caller).await?;
        let parameters = query.parameters;
        let mut chunks = self.start_stream(&query.sql, self.inner.timings.read, move |reader, sink| {
            let _permits = permits;
            reader.as_writer(Scope::User);
            reader.restricted(permissions.as_ref(), &sql, |sql| {
                let mut prepared = prepare_one(reader.connection(), sql)?;
                if !prepared.readonly() {
                    return Err(Permissions::read_only());
                }
                reader.check_mistakes(&prepared, sql)?;
                write_rows(&mut prepared, &parameters, &mut encoder, sink)
            })
        });
        let first = chunks.recv().await;
        self.inner.forwarder.check_epoch(epoch).await?;
        if let Some(check) = self.check_read() {
            check.await?;
        }
        chunks.prepend(first.transpose()?.unwrap_or_default());
        Ok(chunks)
    }
}

/// Each chunk has whole rows.
fn write_rows(
    prepared: &mut rusqlite::Statement<'_>,
    parameters: &[Value],
    encoder: &mut dyn RowEncoder,
    sink: &Sink,
) -> Result<(), Error> {
    let (mut out, mut values, mut has_begun, mut reserved) = (Vec::new(), Vec::new(), false, 0);
    // Several chunks with the largest row may wait for a slow client.
    let mut reserve = |encoded_bytes: usize| {
        let more = (encoded_bytes * CHUNKS_MAX).saturating_sub(reserved);
        reserved += more;
        work_unit::reserve(more)
    };
    let mut rows = prepared.query(params_from_iter(parameters))?;
    while let Some(row) = rows.next()? {
        // Only now, because the first step compiles the statement again if the schema has changed.
        if !std::mem::replace(&mut has_begun, true) {
            encoder.begin(Column::all_of(row.as_ref()), &mut out);
        }
        let stored = || (0..row.as_ref().column_count()).map(|index| row.get_ref(index));
        // Before any copy, because one row can repeat a large value in thousands of columns.
        reserve(2 * stored().map(|value| value.map(Value::size_of)).sum::<Result<usize, _>>()?)?;
        values.clear();
        for value in stored() {
            values.push(Value::from(value?));
        }
        encoder.row(&values, &mut out);
        if out.len() >= CHUNK_BYTES {
            reserve(out.len())?;
            sink.send(std::mem::replace(&mut out, Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8)))?;
        }
    }
    drop(rows);
    // After a failed allocation, SQLite may end a statement early without an error.
    work_unit::check_running()?;
    if !has_begun {
        encoder.begin(Column::all_of(prepared), &mut out);
    }
    encoder.end(&mut out);
    sink.send(out)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::{FutureExt, StreamExt};

    use super::*;
    use crate::harness::Cluster;
    use crate::support::client_key::ClientKey;
    use crate::support::internal_handle::AsInternal;

    const NUMBERS: &str = "WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n)";

    /// Each row fills a chunk.
    struct Padded;

    impl RowEncoder for Padded {
        fn begin(&mut self, _: Vec<Column>, _: &mut Vec<u8>) {}

        fn row(&mut self, _: &[Value], out: &mut Vec<u8>) {
            out.resize(CHUNK_BYTES, b' ');
        }

        fn end(&mut self, out: &mut Vec<u8>) {
            out.extend_from_slice(b"end");
        }
    }

    async fn stream(db: &Database, query: &str) -> Result<Chunks, Error> {
        db.internal().stream_query(Statement::new(format!("{NUMBERS} {query}")), Consistency::Local, Padded).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_failure_is_the_result_before_the_first_chunk_and_aborts_the_body_after_it() {
        let cluster = Cluster::new(1).await;
        let (db, failing_at) = (cluster.db(1), |row| format!("SELECT abs(-9223372036854775807 - (i = {row})) FROM n"));
        assert!(matches!(stream(&db, &failing_at(1)).await, Err(Error::Sql { .. })));
        let chunks = stream(&db, &failing_at(2)).await.unwrap();
        let body: Vec<_> = chunks.into_body(|error| error.to_string().into_bytes()).collect().await;
        assert_matches!(&body[..], [Ok(_), Ok(text), Err(_)] if text.ends_with(b"integer overflow"));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn unread_streams_delay_only_further_streams_of_their_client() {
        let cluster = Cluster::new(1).await;
        let (db, endless) = (cluster.db(1), "SELECT i FROM n");
        let client = |name: &str| Requester::with_key(Some(ClientKey::of(name)));
        let mut unread = Vec::new();
        for _ in 0..32 {
            unread.push(client("slow").scope(stream(&db, endless)).await.unwrap());
        }
        let mut waiting = Box::pin(client("slow").scope(stream(&db, endless)));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(db.inner.shared.activity.list().iter().filter(|it| it.statement.contains("FROM n")).count(), 32);
        client("slow").scope(db.read(Consistency::Local, |_| Ok(()))).await.unwrap();
        client("other").scope(stream(&db, endless)).await.unwrap();
        unread.pop();
        waiting.await.unwrap();
    }
}
