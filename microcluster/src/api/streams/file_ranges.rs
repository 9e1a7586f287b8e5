//! Responses from files, with their length and with byte ranges (RFC 9110, 14).

use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use http::header::{ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, ETAG, IF_MATCH, IF_RANGE, LAST_MODIFIED, RANGE};
use http::{HeaderValue, Method, StatusCode};

use crate::error::Error;
use crate::tasks::blocking;

const CHUNK_BYTES: u64 = 64 << 10;

/// A response extension that holds the file from which the body is read.
#[derive(Clone)]
pub(crate) struct ServedFile {
    file: Arc<File>,
    length: u64,
}

/// The range that a request asks for.
pub(crate) struct RangeRequest {
    range: HeaderValue,
    condition: Option<HeaderValue>,
    /// The values of `If-Match`.
    required: Vec<HeaderValue>,
}

impl ServedFile {
    /// False for pipes, and for the files in `/proc` and `/sys`, which report the size 0 or that of a page.
    pub fn has_length(metadata: &Metadata) -> bool {
        metadata.is_file() && (metadata.blocks() > 0 || ![0, metadata.blksize()].contains(&metadata.len()))
    }

    pub fn respond(file: File, metadata: &Metadata) -> Response {
        let served = ServedFile { file: Arc::new(file), length: metadata.len() };
        let version = format!("\"{:x}.{:x}-{:x}\"", metadata.mtime(), metadata.mtime_nsec(), served.length);
        let headers = [(ACCEPT_RANGES, "bytes".into()), (CONTENT_LENGTH, served.length.to_string()), (ETAG, version)];
        let mut response = (headers, served.body(0..served.length)).into_response();
        response.extensions_mut().insert(served);
        response
    }

    /// Fails if the file shrinks meanwhile.
    fn body(&self, range: Range<u64>) -> Body {
        Body::from_stream(stream::try_unfold(
            (Arc::clone(&self.file), range),
            |(file, Range { start, end })| async move {
                if start == end {
                    return Ok(None);
                }
                let read = move || {
                    let length = CHUNK_BYTES.min(end - start);
                    let mut chunk = vec![0; length as usize];
                    file.read_exact_at(&mut chunk, start)
                        .map(|()| Some((Bytes::from(chunk), (file, start + length..end))))
                };
                blocking("file response", read).await.map_err(io::Error::other)?
            },
        ))
    }
}

impl RangeRequest {
    pub fn of(request: &Request) -> Option<Box<RangeRequest>> {
        let range = (request.method() == Method::GET).then(|| request.headers().get(RANGE))??.clone();
        let required = request.headers().get_all(IF_MATCH).iter().cloned().collect();
        Some(Box::new(RangeRequest { range, condition: request.headers().get(IF_RANGE).cloned(), required }))
    }

    /// Narrows a file's response to the range. Other responses stay whole, as does one that a middleware has encoded.
    pub fn apply(&self, mut response: Response) -> Response {
        let Some(served) = response.extensions_mut().remove::<ServedFile>() else { return response };
        let has = |name, value: &HeaderValue| response.headers().get(name) == Some(value);
        let applies = response.status() == StatusCode::OK
            && has(CONTENT_LENGTH, &served.length.into())
            && self.condition.as_ref().is_none_or(|version| has(ETAG, version) || has(LAST_MODIFIED, version));
        let length = served.length;
        let Some(range) = parse(&self.range, length).filter(|_| applies) else { return response };
        if !self.admits(response.headers().get(ETAG)) {
            let message = "the file does not have the ETag in If-Match; download it from the start";
            return Error::new(StatusCode::PRECONDITION_FAILED, message).into_response();
        }
        if range.is_empty() {
            let error = Error::new(StatusCode::RANGE_NOT_SATISFIABLE, format!("the file has only {length} bytes"));
            return ([(CONTENT_RANGE, format!("bytes */{length}"))], error).into_response();
        }
        let headers = [
            (CONTENT_RANGE, format!("bytes {}-{}/{length}", range.start, range.end - 1)),
            (CONTENT_LENGTH, (range.end - range.start).to_string()),
        ];
        (StatusCode::PARTIAL_CONTENT, headers, response.map(|_| served.body(range))).into_response()
    }

    fn admits(&self, version: Option<&HeaderValue>) -> bool {
        let tags = self.required.iter().flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
        let matches = |tag: &[u8]| tag == b"*" || version.is_some_and(|version| version.as_bytes() == tag);
        self.required.is_empty() || tags.map(<[u8]>::trim_ascii).any(matches)
    }
}

/// `None` for several ranges or an invalid one, which a server may ignore.
fn parse(header: &HeaderValue, length: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().ok();
    match header.to_str().ok()?.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", suffix) => Some(length.saturating_sub(number(suffix)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then(|| first..last.saturating_add(1).min(length))
        }
    }
}
