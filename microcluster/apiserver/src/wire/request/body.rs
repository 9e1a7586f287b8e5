//! Reads a request body, up to the size limit.

use microcluster::axum::body::{Body, Bytes, to_bytes};
use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};

use super::{Document, parse_json, parse_yaml};
use crate::wire::failure::{Failure, Result};
use crate::wire::{depth, protobuf, worker};

/// The body; 413 if it has more than `most` bytes.
pub(crate) async fn read_body(headers: &HeaderMap, body: Body, most: usize) -> Result<Bytes> {
    let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if length.is_some_and(|length| length > most) {
        return Err(too_large(most));
    }
    // A client that breaks off gets no answer, so every other error is the limit.
    let body = to_bytes(body, most).await.map_err(|_| too_large(most))?;
    worker::announce(body.len()).await;
    Ok(body)
}

/// The type of the body without its parameters. JSON, if the client names none.
pub(crate) fn media_type(headers: &HeaderMap) -> &str {
    let header = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match header.split(';').next().unwrap_or_default().trim() {
        "" => "application/json",
        given => given,
    }
}

/// Reads an object.
pub(crate) fn parse_object(media_type: &str, body: &[u8]) -> Result<Document> {
    match media_type {
        "application/json" => parse_json(body),
        "application/yaml" => parse_yaml(body),
        protobuf::MEDIA_TYPE => {
            let value = protobuf::decode(body);
            let value = value.map_err(|e| Failure::bad_request(format!("cannot parse the body as protobuf: {e}")))?;
            depth::check(&value)?;
            Ok(Document { value, repeated: Vec::new(), bytes: body.len() })
        }
        _ => Err(Failure::unsupported_media_type("application/json, application/yaml")),
    }
}

fn too_large(most: usize) -> Failure {
    Failure::too_large(format!("the body exceeds {most} bytes"))
}
