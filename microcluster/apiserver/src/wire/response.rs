//! Encodes HTTP responses as JSON, YAML or protobuf, adds warnings, and compresses large bodies.

use std::io::{self, Read as _, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use microcluster::axum::body::{Body, Bytes};
use microcluster::axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, WARNING};
use microcluster::axum::http::{HeaderMap, HeaderValue, StatusCode};
use microcluster::axum::response::Response;
use serde_json::Value;

use crate::wire::api_error::{ApiError, Result};
use crate::wire::protobuf::{MEDIA_TYPE, encode};
use crate::wire::request::Encoding;

/// Smaller responses are not compressed.
const COMPRESSED_MIN: usize = 128 << 10;
/// The largest number of warnings in a response, because clients limit their headers.
const WARNINGS_MAX: usize = 32;
const WARNING_CHARACTERS_MAX: usize = 256;
/// The usual number of headers, including those that the daemon and hyper add.
const HEADERS: usize = 8;

/// A response that succeeded.
pub(crate) struct ApiResponse {
    pub status: StatusCode,
    pub content: Content,
    pub warnings: Vec<String>,
}

pub(crate) enum Content {
    Value(Value),
    /// An object that was just stored.
    Written(Written),
    /// The whole text in JSON.
    Json(Vec<u8>),
    /// Text in another type.
    Text(&'static str, String),
    /// Bytes of a type of their own, compressed with gzip.
    Compressed(&'static str, Bytes),
    /// JSON that is made while it is sent, compressed if the flag says so.
    Stream(Body, bool),
    /// A response that only lacks the warnings.
    Response(Response),
}

/// An object that a request has changed.
pub(crate) struct Written {
    pub object: Value,
    /// The same in JSON, if the stored text can be sent.
    pub text: Option<Vec<u8>>,
}

impl From<Value> for Written {
    fn from(object: Value) -> Written {
        Written { object, text: None }
    }
}

impl ApiResponse {
    pub fn new(content: Content) -> ApiResponse {
        ApiResponse { status: StatusCode::OK, content, warnings: Vec::new() }
    }

    pub fn ok(value: Value) -> ApiResponse {
        ApiResponse::new(Content::Value(value))
    }

    pub fn written(written: Written) -> ApiResponse {
        ApiResponse::new(Content::Written(written))
    }

    pub fn text(text: impl Into<String>) -> ApiResponse {
        ApiResponse::new(Content::Text("text/plain", text.into()))
    }
}

/// The HTTP response. `headers` are those of the request.
pub(crate) fn respond(reply: Result<ApiResponse>, encoding: Encoding, headers: &HeaderMap) -> Response {
    let ApiResponse { status, content, warnings } = match reply {
        Ok(reply) => reply,
        Err(failure) => return reject(&failure, encoding),
    };
    let (content_type, body) = match (content, encoding) {
        (Content::Json(text) | Content::Written(Written { text: Some(text), .. }), Encoding::Json) => {
            ("application/json", line(text))
        }
        (Content::Json(text), _) => serialize(&serde_json::from_slice(&text).unwrap_or_default(), encoding),
        (Content::Value(object) | Content::Written(Written { object, .. }), _) => serialize(&object, encoding),
        (Content::Text(content_type, text), _) => (content_type, text.into_bytes()),
        (Content::Compressed(content_type, bytes), _) if takes_gzip(headers) => {
            return as_gzip(with_headers(status, content_type, bytes.into(), &warnings));
        }
        (Content::Compressed(content_type, bytes), _) => {
            let mut plain = Vec::new();
            // The server has compressed it.
            GzDecoder::new(&*bytes).read_to_end(&mut plain).unwrap_or_default();
            (content_type, plain)
        }
        (Content::Response(mut response), _) => {
            add_warnings(response.headers_mut(), &warnings);
            return response;
        }
        (Content::Stream(body, is_compressed), _) => {
            let response = with_headers(status, "application/json", body, &warnings);
            return if is_compressed { as_gzip(response) } else { response };
        }
    };
    if body.len() < COMPRESSED_MIN || !takes_gzip(headers) {
        return with_headers(status, content_type, body.into(), &warnings);
    }
    as_gzip(with_headers(status, content_type, compressed(|out| out.write_all(&body)).into(), &warnings))
}

/// What `write` writes, compressed with gzip.
pub(crate) fn compressed(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    // Writes to memory do not fail.
    write(&mut encoder).and_then(|()| encoder.finish()).unwrap_or_default().into()
}

fn as_gzip(mut response: Response) -> Response {
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response
}

pub(crate) fn takes_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accepted.split(',').any(|encoding| {
        let (name, quality) = encoding.split_once(";q=").unwrap_or((encoding, "1"));
        name.trim() == "gzip" && quality.trim().parse::<f32>().is_ok_and(|quality| quality > 0.0)
    })
}

fn reject(failure: &ApiError, encoding: Encoding) -> Response {
    let (content_type, body) = serialize(&failure.to_status(), encoding);
    let mut response = with_headers(failure.code, content_type, body.into(), &failure.warnings);
    if let Some(seconds) = failure.retry_after {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

fn with_headers(status: StatusCode, content_type: &'static str, body: Body, warnings: &[String]) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.reserve(HEADERS);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    add_warnings(headers, warnings);
    response
}

pub(crate) fn add_warnings(headers: &mut HeaderMap, warnings: &[String]) {
    for warning in warnings.iter().take(WARNINGS_MAX) {
        if let Ok(value) = HeaderValue::from_bytes(quoted(warning).as_bytes()) {
            headers.append(WARNING, value);
        }
    }
}

/// A warning as the header has it: with a code, and as a text in quotes.
fn quoted(warning: &str) -> String {
    let is_plain = |character: &char| !character.is_control();
    let text: String = warning.chars().filter(is_plain).take(WARNING_CHARACTERS_MAX).collect();
    format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

fn line(mut text: Vec<u8>) -> Vec<u8> {
    text.push(b'\n');
    text
}

/// The content type and the body for a value. JSON replaces protobuf if the value is no object of a core kind.
fn serialize(value: &Value, encoding: Encoding) -> (&'static str, Vec<u8>) {
    // Quicker than its `Display`. A value is always JSON.
    let json = || ("application/json", line(serde_json::to_vec(value).unwrap_or_default()));
    match encoding {
        Encoding::Json => json(),
        Encoding::Yaml => ("application/yaml", microcluster::yaml::to_string(value).unwrap_or_default().into_bytes()),
        Encoding::Protobuf { .. } => encode(value).map_or_else(json, |bytes| (MEDIA_TYPE, bytes)),
    }
}

/// Compresses the chunks of a stream, or leaves them as they are.
pub(crate) struct ChunkEncoder(Option<GzEncoder<Vec<u8>>>);

impl ChunkEncoder {
    pub fn new(is_compressed: bool) -> ChunkEncoder {
        ChunkEncoder(is_compressed.then(|| GzEncoder::new(Vec::new(), Compression::fast())))
    }

    /// About how many bytes the compressor's tables have.
    pub fn size(&self) -> usize {
        if self.0.is_some() { 320 << 10 } else { 0 }
    }

    /// What to send for the next chunk.
    pub fn next(&mut self, chunk: Vec<u8>, is_last: bool) -> io::Result<Bytes> {
        let Some(mut encoder) = self.0.take() else { return Ok(chunk.into()) };
        encoder.write_all(&chunk)?;
        if is_last {
            return Ok(encoder.finish()?.into());
        }
        encoder.flush()?;
        let sent = std::mem::take(encoder.get_mut());
        self.0 = Some(encoder);
        Ok(sent.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_one_quoted_line() {
        assert_eq!(quoted("a \"b\"\nü \\"), "299 - \"a \\\"b\\\"ü \\\\\"");
    }
}
