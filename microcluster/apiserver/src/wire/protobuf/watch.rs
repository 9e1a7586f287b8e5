//! Protobuf watch streams. Each event has a four-byte length prefix.

use futures_util::StreamExt as _;
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::http::HeaderValue;
use microcluster::axum::http::header::CONTENT_TYPE;
use microcluster::axum::response::Response;
use serde_json::Value;

use super::wire::write_bytes;
use super::{WATCH_TYPE, encode};

/// Translates a watch whose events are lines of JSON.
pub(crate) fn translate(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(WATCH_TYPE));
    let mut line = Vec::new();
    let frames = body.into_data_stream().map(move |chunk| chunk.map(|chunk| frames(&mut line, &chunk)));
    Response::from_parts(head, Body::from_stream(frames))
}

/// The events of the lines that end in the chunk. `line` keeps the begun one.
fn frames(line: &mut Vec<u8>, chunk: &[u8]) -> Bytes {
    let mut frames = Vec::new();
    for part in chunk.split_inclusive(|byte| *byte == b'\n') {
        line.extend_from_slice(part);
        if part.ends_with(b"\n") {
            frames.extend(frame(line).unwrap_or_default());
            line.clear();
        }
    }
    frames.into()
}

fn frame(line: &[u8]) -> Option<Vec<u8>> {
    let event: Value = serde_json::from_slice(line).ok()?;
    let (mut object, mut bytes) = (Vec::new(), Vec::new());
    write_bytes(1, &encode(&event["object"])?, &mut object);
    write_bytes(1, event["type"].as_str()?.as_bytes(), &mut bytes);
    write_bytes(2, &object, &mut bytes);
    let length = u32::try_from(bytes.len()).ok()?;
    Some([&length.to_be_bytes(), &bytes[..]].concat())
}
