//! Preserves the chunk boundaries of an endless response between two members, so that the forwarding member can close
//! the stream between two chunks. Each chunk follows its length, in eight bytes.
//!
//! Without the lengths, as in a compressed response, the forwarding member aborts the stream instead.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use bytes::Buf;
use http::header::CONTENT_LENGTH;
use http::{HeaderName, HeaderValue};
use hyper::body::Frame;

use crate::api::streams::stream_shutdown::{Boundaries, is_encoded};

/// Marks a response whose chunks are framed.
const FRAMED: HeaderName = HeaderName::from_static("microcluster-framed");
/// A chunk up to this size is copied, to share a frame with its length.
const COPIED_BYTES_MAX: usize = 4 << 10;

type Polled = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

struct Framing {
    body: Body,
    /// The chunk whose length was sent last.
    announced: Option<Bytes>,
}

#[derive(Default)]
struct Unframing {
    body: Body,
    received: Bytes,
    /// What has arrived of the next length.
    length: Vec<u8>,
    bytes_left: u64,
    is_incomplete: Arc<AtomicBool>,
}

/// For the member that runs the handler.
pub(in crate::api) fn frame(mut response: Response) -> Response {
    if is_encoded(&response) || response.headers().contains_key(CONTENT_LENGTH) {
        return response;
    }
    response.headers_mut().insert(FRAMED, HeaderValue::from_static("true"));
    response.map(|body| Body::new(Framing { body, announced: None }))
}

/// For the forwarding member.
pub(super) fn unframe(mut response: Response) -> Response {
    if response.headers_mut().remove(FRAMED).is_none() {
        response.extensions_mut().insert(Boundaries::Unknown);
        return response;
    }
    let unframing = Unframing::default();
    response.extensions_mut().insert(Boundaries::Relayed(Arc::clone(&unframing.is_incomplete)));
    response.map(|body| Body::new(Unframing { body, ..unframing }))
}

impl HttpBody for Framing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let Framing { body, announced } = self.get_mut();
        if let Some(chunk) = announced.take() {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        let announce = |chunk: Bytes| {
            let mut start = (chunk.len() as u64).to_be_bytes().to_vec();
            match chunk.len() {
                ..=COPIED_BYTES_MAX => start.extend_from_slice(&chunk),
                _ => *announced = Some(chunk),
            }
            Bytes::from(start)
        };
        Pin::new(body).poll_frame(context).map_ok(|frame| frame.map_data(announce))
    }
}

impl HttpBody for Unframing {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let Unframing { body, received, length, bytes_left, is_incomplete } = self.get_mut();
        loop {
            if received.is_empty() {
                match ready!(Pin::new(&mut *body).poll_frame(context)?).map(Frame::into_data) {
                    Some(Ok(data)) => *received = data,
                    _ if *bytes_left > 0 || !length.is_empty() => {
                        return Poll::Ready(Some(Err(axum::Error::new("the stream has ended within a chunk"))));
                    }
                    Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                    None => return Poll::Ready(None),
                }
            } else if *bytes_left == 0 {
                length.push(received.get_u8());
                if let Ok(complete) = length[..].try_into() {
                    *bytes_left = u64::from_be_bytes(complete);
                    length.clear();
                }
            } else {
                let part = received.split_to(received.len().min(usize::try_from(*bytes_left).unwrap_or(usize::MAX)));
                *bytes_left -= part.len() as u64;
                is_incomplete.store(*bytes_left > 0, Ordering::Relaxed);
                return Poll::Ready(Some(Ok(Frame::data(part))));
            }
        }
    }
}
