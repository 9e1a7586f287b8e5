//! Encodes a cursor whose only step streams its rows.

use microcluster::axum::body::Body;
use microcluster::axum::http::header::CONTENT_TYPE;
use microcluster::axum::response::{IntoResponse, Response};
use microcluster::db::{self, Column, Value};
use microcluster_db::internal::{Chunks, RowEncoder};
use serde::Serialize;

use super::{CURSOR_TYPE, CursorEntry, Head, Tagged, cols};
use crate::error::Error;

/// Writes the entries of the step.
pub(crate) struct CursorRows {
    /// That of the stream.
    pub last_insert_rowid: i64,
}

/// After a failure, the last entry is the step's error, and the response is aborted.
pub(crate) fn streamed_cursor(baton: Option<String>, mut entries: Chunks) -> Response {
    entries.prepend(line(&Head { baton, base_url: () }).into());
    let describe = |error: db::Error| {
        line(&CursorEntry::StepError { step: 0, error: Error::of_session(error.into(), usize::MAX) })
    };
    ([(CONTENT_TYPE, CURSOR_TYPE)], Body::from_stream(entries.into_body(describe))).into_response()
}

impl RowEncoder for CursorRows {
    fn begin(&mut self, columns: Vec<Column>, out: &mut Vec<u8>) {
        out.extend(line(&CursorEntry::StepBegin { step: 0, cols: cols(columns) }));
    }

    fn row(&mut self, values: &[Value], out: &mut Vec<u8>) {
        out.extend_from_slice(br#"{"type":"row","row":["#);
        for (index, value) in values.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write(out, &Tagged { value, repeats_blob: false });
        }
        out.extend_from_slice(b"]}\n");
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        let last_insert_rowid = (self.last_insert_rowid != 0).then(|| self.last_insert_rowid.to_string());
        out.extend(line(&CursorEntry::StepEnd { affected_row_count: 0, last_insert_rowid }));
    }
}

fn line(entry: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out, entry);
    out.push(b'\n');
    out
}

fn write(out: &mut Vec<u8>, value: &impl Serialize) {
    // These types have no maps, and writing to a vector cannot fail.
    serde_json::to_writer(out, value).unwrap_or(());
}
