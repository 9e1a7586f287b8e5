//! Reads a request body, within the limits for its size and time.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::http::HeaderMap;
use microcluster::axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use tokio::time::timeout;

use super::{Document, parse_json, parse_yaml};
use crate::wire::api_error::{ApiError, Result};
use crate::wire::limits::{Limits, without_place};
use crate::wire::protobuf::MessageError;
use crate::wire::{memory, nesting_limit, offload, protobuf};

/// How long a body may take, as on the Core API.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// After this time, a request frees its place while it waits for the rest of its body.
const SLOW_BODY_THRESHOLD: Duration = Duration::from_millis(500);

/// The body; 413 if it is too large, and 408 if it is too slow.
pub(crate) async fn read_body(headers: &HeaderMap, body: Body, limits: &Limits) -> Result<Bytes> {
    let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if length.is_some_and(|length| length > limits.body_bytes) {
        return Err(too_large(limits.body_bytes));
    }
    // Shorter than the request's own timeout, which cannot tell the client that nothing was changed.
    let time = BODY_TIME_MAX.min(limits.request_time / 2);
    let mut read = pin!(timeout(time, collect(body, limits.body_bytes)));
    let body = match timeout(SLOW_BODY_THRESHOLD, &mut read).await {
        Ok(body) => body,
        Err(_) => without_place(read).await,
    };
    let late = |_| ApiError::request_timeout(format!("the request body did not arrive within {time:?}"));
    let body = body.map_err(late)??;
    offload::announce(body.len()).await;
    // The reader of protobuf reserves memory as it finds the fields.
    if media_type(headers) != protobuf::MEDIA_TYPE {
        memory::reserve_for_body(media_type(headers), &body)?;
    }
    Ok(body)
}

async fn collect(body: Body, bytes_max: usize) -> Result<Bytes> {
    // The chunks are kept until the end, because the daemon counts those that exist against the memory budget.
    let (mut stream, mut chunks, mut bytes) = (body.into_data_stream(), Vec::new(), 0);
    while let Some(chunk) = stream.next().await {
        let chunk = chunk.map_err(|_| ApiError::bad_request("the request body is truncated"))?;
        bytes += chunk.len();
        if bytes > bytes_max {
            return Err(too_large(bytes_max));
        }
        chunks.push(chunk);
    }
    Ok(chunks.concat().into())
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
            let value = protobuf::decode(body).map_err(|error| match error {
                MessageError::Memory(status, message) => microcluster::Error::new(status, message).into(),
                error => ApiError::bad_request(format!("cannot parse the body as protobuf: {error}")),
            })?;
            nesting_limit::check(&value)?;
            Ok(Document { value, repeated: Vec::new(), bytes: body.len() })
        }
        _ => Err(ApiError::unsupported_media_type("application/json, application/yaml")),
    }
}

fn too_large(most: usize) -> ApiError {
    ApiError::too_large(format!("the body exceeds {most} bytes"))
}
