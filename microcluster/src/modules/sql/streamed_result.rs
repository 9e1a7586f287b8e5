//! Streams a result that is too large for a response in one piece.
//!
//! The JSON is that of a smaller result, but each row has a line of its own, so that a client needs no incremental
//! parser. After a failure, the last line is an error envelope, which also makes the document invalid.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;

use super::json::{HEAD, TAIL, TextTags, write_row, write_rows_start};
use crate::db::{self, AsInternal, Column, Consistency, Database, RowEncoder, Statement, Value};
use crate::error::{Result, of_given_sql};

struct JsonLines {
    is_tagged: bool,
    has_rows: bool,
}

/// Runs `query` from its start, on the latest state.
pub(super) async fn stream(
    database: &Database,
    query: Statement,
    consistency: Consistency,
    TextTags(is_tagged): TextTags,
) -> Result<Response> {
    let encoder = JsonLines { is_tagged, has_rows: false };
    let chunks = database.internal().stream_query(query, consistency, encoder).await.map_err(of_given_sql)?;
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(chunks.into_body(error_line))).into_response())
}

fn error_line(error: db::Error) -> Vec<u8> {
    let error = of_given_sql(error);
    let envelope =
        serde_json::json!({"type": "error", "error_code": error.status().as_u16(), "error": error.message()});
    format!("{envelope}\n").into_bytes()
}

impl RowEncoder for JsonLines {
    fn begin(&mut self, columns: Vec<Column>, out: &mut Vec<u8>) {
        let names: Vec<String> = columns.into_iter().map(|column| column.name).collect();
        out.extend_from_slice(HEAD);
        out.push(b'[');
        write_rows_start(out, &names);
        out.extend_from_slice(b"[\n");
    }

    fn row(&mut self, values: &[Value], out: &mut Vec<u8>) {
        if std::mem::replace(&mut self.has_rows, true) {
            out.push(b',');
        }
        write_row(out, values, self.is_tagged);
        out.push(b'\n');
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(br#"],"rows_affected":0}]"#);
        out.extend_from_slice(TAIL);
        out.push(b'\n');
    }
}
