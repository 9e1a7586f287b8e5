//! Response bodies and their encoding.

mod streamed_cursor;

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use microcluster::axum::http::HeaderValue;
use microcluster::axum::http::header::CONTENT_TYPE;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::db::{Column, Description, StatementResult, Value};
use serde::ser::{Error as _, SerializeStruct};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::error::{Code, Error, Failure};

pub(crate) use streamed_cursor::{CursorRows, streamed_cursor};

/// About how many bytes of JSON surround a value, column or parameter.
const FRAME_BYTES: usize = 32;
const CURSOR_TYPE: &str = "application/x-ndjson";

/// The response to one request of a pipeline.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Reply {
    Close,
    Execute { result: StmtResult },
    Batch { result: BatchResult },
    Sequence,
    Describe { result: DescribeResult },
    StoreSql,
    CloseSql,
    GetAutocommit { is_autocommit: bool },
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct StmtResult {
    cols: Vec<Col>,
    rows: Vec<Row>,
    affected_row_count: u64,
    last_insert_rowid: Option<String>,
    /// The returned rows. SQLite does not count those that it scans.
    rows_read: usize,
    rows_written: u64,
    query_duration_ms: f64,
}

/// One entry for each step in both lists. A skipped step has `None` in both.
#[derive(Debug, Default, Serialize)]
pub(crate) struct BatchResult {
    step_results: Vec<Option<StmtResult>>,
    step_errors: Vec<Option<Error>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct DescribeResult {
    params: Vec<Param>,
    cols: Vec<Col>,
    is_explain: bool,
    is_readonly: bool,
}

#[derive(Debug, Serialize)]
struct Col {
    name: String,
    decltype: Option<String>,
}

#[derive(Debug, Serialize)]
struct Param {
    name: Option<String>,
}

#[derive(Debug)]
struct Row {
    values: Vec<Value>,
    /// Blobs also have the field `value`, without which Django's backend reads them as NULL.
    repeats_blobs: bool,
}

/// The first line of a cursor. Members forward requests to each other, so there is never a `base_url`.
#[derive(Serialize)]
struct Head {
    baton: Option<String>,
    base_url: (),
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum CursorEntry {
    StepBegin { step: usize, cols: Vec<Col> },
    Row { row: Row },
    StepEnd { affected_row_count: u64, last_insert_rowid: Option<String> },
    StepError { step: usize, error: Error },
    Error { error: Error },
}

pub(crate) fn pipeline(baton: Option<String>, replies: Vec<Result<Reply, Error>>) -> Response {
    #[derive(Serialize)]
    #[serde(tag = "type", rename_all = "snake_case")]
    enum Outcome {
        Ok { response: Reply },
        Error { error: Error },
    }
    #[derive(Serialize)]
    struct Body {
        baton: Option<String>,
        base_url: (),
        results: Vec<Outcome>,
    }
    let outcome = |reply| match reply {
        Ok(response) => Outcome::Ok { response },
        Err(error) => Outcome::Error { error },
    };
    json(&Body { baton, base_url: (), results: replies.into_iter().map(outcome).collect() })
}

/// Encodes the reply to a batch as a cursor. The batch has finished, so a slow reader cannot hold the write lock.
pub(crate) fn cursor(baton: Option<String>, replies: Vec<Result<Reply, Error>>) -> Response {
    let entries = replies.into_iter().flat_map(|reply| match reply {
        Ok(Reply::Batch { result }) => result.into_entries(),
        Ok(_) => Vec::new(),
        Err(error) => vec![CursorEntry::Error { error }],
    });
    let lines = serde_json::to_vec(&Head { baton, base_url: () }).and_then(|mut lines| {
        for entry in entries {
            lines.push(b'\n');
            serde_json::to_writer(&mut lines, &entry)?;
        }
        lines.push(b'\n');
        Ok(lines)
    });
    encoded(CURSOR_TYPE, lines)
}

/// Encodes the reply to the only request of version 1.
pub(crate) fn single(_baton: Option<String>, replies: Vec<Result<Reply, Error>>) -> Response {
    match replies.into_iter().next().transpose() {
        Ok(mut reply) => {
            if let Some(Reply::Execute { result }) = &mut reply {
                result.rows.iter_mut().for_each(|row| row.repeats_blobs = true);
            }
            json(&reply)
        }
        Err(error) => Failure::Protocol(error).into_response(),
    }
}

pub(crate) fn json(body: &impl Serialize) -> Response {
    // Without a charset, because `@libsql/client` compares the whole header.
    encoded("application/json", serde_json::to_vec(body))
}

fn encoded(content_type: &'static str, body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(body) => ([(CONTENT_TYPE, HeaderValue::from_static(content_type))], body).into_response(),
        Err(error) => microcluster::Error::internal("cannot encode the response").caused_by(error).into_response(),
    }
}

impl StmtResult {
    pub fn new(result: StatementResult, want_rows: bool, duration: Duration) -> StmtResult {
        let row = |values| Row { values, repeats_blobs: false };
        let StatementResult { columns, rows, rows_affected, last_insert_rowid, .. } = result;
        StmtResult {
            cols: cols(columns),
            rows_read: rows.len(),
            rows_written: rows_affected,
            query_duration_ms: duration.as_micros() as f64 / 1e3,
            rows: if want_rows { rows.into_iter().map(row).collect() } else { Vec::new() },
            affected_row_count: rows_affected,
            last_insert_rowid: (rows_affected > 0 || last_insert_rowid != 0).then(|| last_insert_rowid.to_string()),
        }
    }

    pub fn has_changed_rows(&self) -> bool {
        self.affected_row_count > 0
    }

    /// About how many bytes the columns and rows have in JSON.
    pub fn size(&self) -> usize {
        let size = |value: &Value| match value {
            Value::Null | Value::Integer(_) | Value::Real(_) => FRAME_BYTES,
            // JSON needs six bytes for a control character.
            Value::Text(text) => FRAME_BYTES + text.len() + 5 * text.bytes().filter(|byte| *byte < b' ').count(),
            Value::Blob(bytes) => FRAME_BYTES + bytes.len() / 3 * 4,
        };
        cols_size(&self.cols) + self.rows.iter().flat_map(|row| &row.values).map(size).sum::<usize>()
    }
}

impl BatchResult {
    /// The number of steps so far.
    pub fn len(&self) -> usize {
        self.step_results.len()
    }

    /// Adds the outcome of the next step, or `None` if it was skipped.
    pub fn push(&mut self, outcome: Option<Result<StmtResult, Error>>) {
        let (result, error) = match outcome {
            Some(Ok(result)) => (Some(result), None),
            Some(Err(error)) => (None, Some(error)),
            None => (None, None),
        };
        self.step_results.push(result);
        self.step_errors.push(error);
    }

    pub fn has_succeeded(&self, step: usize) -> bool {
        self.step_results.get(step).is_some_and(Option::is_some)
    }

    pub fn has_failed(&self, step: usize) -> bool {
        self.step_errors.get(step).is_some_and(Option::is_some)
    }

    /// Whether the only step has failed because its rows do not fit into the response.
    pub fn is_too_large(&self) -> bool {
        matches!(&self.step_errors[..], [Some(error)] if error.code == Code::ResponseTooLarge)
    }

    fn into_entries(self) -> Vec<CursorEntry> {
        let mut entries = Vec::new();
        for (step, (result, error)) in self.step_results.into_iter().zip(self.step_errors).enumerate() {
            if let Some(StmtResult { cols, rows, affected_row_count, last_insert_rowid, .. }) = result {
                entries.push(CursorEntry::StepBegin { step, cols });
                entries.extend(rows.into_iter().map(|row| CursorEntry::Row { row }));
                entries.push(CursorEntry::StepEnd { affected_row_count, last_insert_rowid });
            }
            entries.extend(error.map(|error| CursorEntry::StepError { step, error }));
        }
        entries
    }
}

impl DescribeResult {
    pub fn new(Description { parameters, columns, is_read_only, is_explain, .. }: Description) -> DescribeResult {
        let params = parameters.into_iter().map(|name| Param { name }).collect();
        DescribeResult { params, cols: cols(columns), is_explain, is_readonly: is_read_only }
    }

    /// About how many bytes the columns and parameters have in JSON.
    pub fn size(&self) -> usize {
        let size = |param: &Param| FRAME_BYTES + param.name.as_ref().map_or(0, String::len);
        cols_size(&self.cols) + self.params.iter().map(size).sum::<usize>()
    }
}

fn cols(columns: Vec<Column>) -> Vec<Col> {
    columns.into_iter().map(|column| Col { name: column.name, decltype: column.declared_type }).collect()
}

fn cols_size(cols: &[Col]) -> usize {
    cols.iter().map(|col| FRAME_BYTES + col.name.len() + col.decltype.as_ref().map_or(0, String::len)).sum()
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.values.iter().map(|value| Tagged { value, repeats_blob: self.repeats_blobs }))
    }
}

struct Tagged<'a> {
    value: &'a Value,
    repeats_blob: bool,
}

impl Serialize for Tagged<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Value", 2)?;
        match self.value {
            Value::Null => fields.serialize_field("type", "null")?,
            Value::Integer(number) => {
                fields.serialize_field("type", "integer")?;
                fields.serialize_field("value", &format_args!("{number}"))?;
            }
            // JSON has no infinity, and serde_json would write null. JavaScript reads this number as infinity.
            Value::Real(number) if number.is_infinite() => {
                let text = if *number > 0.0 { "1e999" } else { "-1e999" };
                fields.serialize_field("type", "float")?;
                fields.serialize_field("value", &RawValue::from_string(text.into()).map_err(S::Error::custom)?)?;
            }
            Value::Real(number) => {
                fields.serialize_field("type", "float")?;
                fields.serialize_field("value", number)?;
            }
            Value::Text(text) => {
                fields.serialize_field("type", "text")?;
                fields.serialize_field("value", text)?;
            }
            // Go's driver reads a padded blob as NULL.
            Value::Blob(bytes) => {
                fields.serialize_field("type", "blob")?;
                fields.serialize_field("base64", &STANDARD_NO_PAD.encode(bytes))?;
                if self.repeats_blob {
                    fields.serialize_field("value", &STANDARD.encode(bytes))?;
                }
            }
        }
        fields.end()
    }
}
