//! SQL calls for batches, and for scripts, results and dumps that are too large for one request or response.

pub(super) mod row_stream;

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use http::header::CONTENT_TYPE;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::Client;
use crate::{Error, RunningStatement, SqlBatch, SqlResults, SqlStatement, path_segment};

const ACTIVITY: &str = "/core/1.0/database/activity";

impl Client {
    /// Runs statements that each have their own parameters, as one atomic transaction.
    ///
    /// # Errors
    /// As [`Client::sql`].
    pub async fn sql_batch(&self, batch: &SqlBatch) -> Result<SqlResults, Error> {
        self.query(Method::POST, &self.sql_path(), batch).await
    }

    /// Sets how long each SQL write may execute, instead of the member's default of 5 s. All other writes of the
    /// cluster wait meanwhile. Raise [`Client::timeout`] to match.
    #[must_use]
    pub fn write_timeout(&self, timeout: Duration) -> Self {
        Client { write_timeout: Some(timeout), ..self.clone() }
    }

    pub(super) fn sql_path(&self) -> Cow<'static, str> {
        // Only for 0.2.0: its members tag strings only on request.
        const PATH: &str = "/core/internal/sql?tagged=1";
        self.write_timeout.map_or(PATH.into(), |timeout| format!("{PATH}&timeout_ms={}", timeout.as_millis()).into())
    }

    /// Lists the statements and transactions that are running on all reachable members, longest first.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn running_statements(&self) -> Result<Vec<RunningStatement>, Error> {
        self.query(Method::GET, ACTIVITY, ()).await
    }

    /// Cancels the statement or transaction with this [`RunningStatement::id`], on any member.
    ///
    /// # Errors
    /// See [`Error`]; 404 if it has finished or is already committed.
    pub async fn cancel_statement(&self, id: &str) -> Result<(), Error> {
        self.empty(Method::DELETE, &format!("{ACTIVITY}/{}", path_segment(id)), ()).await
    }

    /// Runs the next chunk of a long SQL script as one atomic transaction. Use
    /// [`sql::statements`](crate::sql::statements) to split the script.
    ///
    /// Unlike [`Client::sql`], this call accepts a `BEGIN` whose `COMMIT` is in a later chunk. After
    /// `PRAGMA foreign_keys=OFF` the chunk may violate foreign keys, so run `PRAGMA foreign_key_check`
    /// after the last chunk.
    ///
    /// # Errors
    /// As for [`Client::sql`].
    #[doc(alias = "sql_chunk")]
    pub async fn sql_piece(&self, text: &str) -> Result<SqlResults, Error> {
        let mut chunk = SqlBatch::new(vec![SqlStatement::new(text)]);
        chunk.piece = true;
        self.sql_batch(&chunk).await
    }

    /// Streams a database of any size as an SQL script for `sqlite3` or another cluster. The cluster's
    /// internal tables are omitted.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn sql_dump_stream(&self) -> Result<SqlDumpStream, Error> {
        const PATH: &str = "/core/internal/sql?stream=1&product=1";
        let response = self.query_raw(Method::GET, PATH, Bytes::new()).await?;
        if response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == "application/sql") {
            return Ok(SqlDumpStream { client: self.clone(), body: response.into_body() });
        }
        self.within_timeout(self.content(response)).await?;
        let source = serde::de::Error::custom("the response is no SQL script");
        Err(Error::Body { server: self.server().clone(), path: PATH.into(), source })
    }
}

/// An SQL dump as a stream of chunks. See [`Client::sql_dump_stream`].
#[derive(Debug)]
pub struct SqlDumpStream {
    client: Client,
    body: Incoming,
}

impl SqlDumpStream {
    /// Returns the next chunk, or `None` at the end of the dump. The client's timeout applies to each chunk.
    ///
    /// # Errors
    /// Fails if the connection is lost. The dump received so far is then incomplete.
    pub async fn next(&mut self) -> Option<Result<Bytes, Error>> {
        next_chunk(&self.client, &mut self.body).await
    }
}

/// The next chunk of a streamed response; `None` after the last one.
pub(super) async fn next_chunk(client: &Client, body: &mut Incoming) -> Option<Result<Bytes, Error>> {
    let chunk = async {
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| Error::Interrupted { server: client.server().clone(), source: e.into() })?;
            // Frames without data are trailers.
            if let Ok(data) = frame.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    };
    client.within_timeout(chunk).await.transpose()
}
