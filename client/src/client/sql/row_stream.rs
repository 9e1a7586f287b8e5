//! Reads a result that the member streams. Its first line ends with the start of the rows, and each further line is a
//! row, the end of the document, or an error.

use bytes::Bytes;
use http::Method;
use hyper::body::{Body, Incoming};
use serde::Deserialize;
use serde_json::Value;

use super::next_chunk;
use crate::client::query::json_body;
use crate::client::{Call, Client};
use crate::{Error, SqlRequest, SqlResults};

const ROWS_START: &[u8] = b"\"rows\":[\n";
const ROWS_END: &str = r#"],"rows_affected":0}]}}"#;

/// The response to [`Client::sql_stream`].
#[derive(Debug)]
pub enum SqlResponse {
    /// The results of all statements.
    Whole(SqlResults),
    /// The result of the only query, which is too large to be returned in one piece.
    Streamed(Box<SqlRowStream>),
}

/// The rows of a query, all from one state of the database. Dropping it cancels the query.
#[derive(Debug)]
pub struct SqlRowStream {
    client: Client,
    path: String,
    /// `None` after the last row or an error.
    body: Option<Incoming>,
    columns: Vec<String>,
    /// What has arrived and is not parsed yet.
    pending: Vec<u8>,
    /// How many bytes of that are whole lines.
    line_bytes: usize,
}

#[derive(Deserialize)]
struct Failure {
    error_code: u16,
    error: String,
}

impl Client {
    /// Like [`Client::sql`], but a request that is one `SELECT` may return any number of rows.
    ///
    /// ```no_run
    /// use microcluster_client::{Client, Error, SqlRequest, SqlResponse};
    ///
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// match client.sql_stream(&SqlRequest::new("SELECT * FROM orders")).await? {
    ///     SqlResponse::Whole(results) => println!("{results:?}"),
    ///     SqlResponse::Streamed(mut stream) => {
    ///         while let Some(rows) = stream.next().await {
    ///             println!("{:?}", rows?);
    ///         }
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::sql`].
    pub async fn sql_stream(&self, request: &SqlRequest) -> Result<SqlResponse, Error> {
        let path = self.sql_path();
        self.within_timeout(self.sql_response(&path, json_body(&path, request)?)).await
    }

    fn sql_response<'a>(&'a self, path: &'a str, body: Bytes) -> Call<'a, SqlResponse> {
        Box::pin(async move {
            let response = self.send(Method::POST, path, body).await?;
            if !response.status().is_success() || response.body().size_hint().exact().is_some() {
                return self.metadata(path, &self.content(response).await?).map(SqlResponse::Whole);
            }
            let (client, path, body) = (self.clone(), path.to_owned(), Some(response.into_body()));
            let stream = SqlRowStream { client, path, body, columns: Vec::new(), pending: Vec::new(), line_bytes: 0 };
            Box::pin(stream.begin()).await
        })
    }
}

impl SqlRowStream {
    /// The names of the columns.
    #[must_use]
    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Returns one or more further rows, in the form of [`SqlResult::rows`](crate::SqlResult::rows), or `None` after
    /// the last. The client's timeout applies to each chunk, and its response limit to each row.
    ///
    /// # Errors
    /// Fails if the query fails or is stopped, or the connection is lost. The rows so far are then incomplete.
    pub async fn next(&mut self) -> Option<Result<Vec<Vec<Value>>, Error>> {
        let rows = self.next_rows().await.inspect_err(|_| self.body = None);
        rows.map(|rows| (!rows.is_empty()).then_some(rows)).transpose()
    }

    /// Reads the first line. A proxy may also remove the length of a whole response.
    async fn begin(mut self) -> Result<SqlResponse, Error> {
        while self.line_bytes == 0 && self.receive().await? {}
        let length = self.pending.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        if !self.pending[..length].ends_with(ROWS_START) {
            while self.receive().await? {}
            return self.client.metadata(&self.path, &self.pending).map(SqlResponse::Whole);
        }
        let without_rows: Vec<u8> = self.pending.drain(..length).chain(ROWS_END.bytes()).collect();
        self.line_bytes -= length;
        let results: SqlResults = self.client.metadata(&self.path, &without_rows)?;
        self.columns = results.into_iter().find_map(|result| result.columns).unwrap_or_default();
        Ok(SqlResponse::Streamed(Box::new(self)))
    }

    /// Empty after the last row.
    async fn next_rows(&mut self) -> Result<Vec<Vec<Value>>, Error> {
        if self.body.is_none() {
            return Ok(Vec::new());
        }
        while self.line_bytes == 0 {
            if !self.receive().await? {
                let source = "the response has ended before its last row".into();
                return Err(Error::Interrupted { server: self.client.server().clone(), source });
            }
        }
        let invalid = |source| Error::Body { server: self.client.server().clone(), path: self.path.clone(), source };
        let lines = str::from_utf8(&self.pending[..self.line_bytes]);
        let mut rows = Vec::new();
        for line in lines.map_err(|error| invalid(serde::de::Error::custom(error)))?.split_terminator('\n') {
            if line == ROWS_END {
                self.body = None;
            } else if line.starts_with('{') {
                let Failure { error_code, error } = serde_json::from_str(line).map_err(invalid)?;
                return Err(Error::status(error_code, error));
            } else {
                rows.push(serde_json::from_str(line.strip_prefix(',').unwrap_or(line)).map_err(invalid)?);
            }
        }
        self.pending.drain(..std::mem::take(&mut self.line_bytes));
        Ok(rows)
    }

    /// Appends the next chunk to `pending`. Returns `false` at the end of the body.
    async fn receive(&mut self) -> Result<bool, Error> {
        let Some(body) = &mut self.body else { return Ok(false) };
        let Some(chunk) = next_chunk(&self.client, body).await.transpose()? else { return Ok(false) };
        if self.pending.len() > self.client.response_limit {
            return Err(Error::TooLarge { server: self.client.server().clone(), limit: self.client.response_limit });
        }
        if let Some(at) = chunk.iter().rposition(|byte| *byte == b'\n') {
            self.line_bytes = self.pending.len() + at + 1;
        }
        self.pending.extend_from_slice(&chunk);
        Ok(true)
    }
}
