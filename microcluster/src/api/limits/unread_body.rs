//! Drains what a rejection or a handler leaves unread of a request body.
//!
//! Many HTTP/1.1 clients send the whole request before they read the response. The daemon therefore reads and discards
//! the rest of a body, which keeps the connection usable. If that would cost too much, it responds immediately, and the
//! listener closes the connection in stages.
//!
//! hyper notices an HTTP/1 client's disconnect only after the body. A short body is therefore discarded as soon as its
//! handler drops it, without waiting for the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

use crate::api::context::RequestContext;

/// The limits on draining a body: the most bytes, the total time, and the longest pause between two chunks.
pub(super) const DRAIN_BYTES_MAX: usize = 64 << 20;
const DRAIN_TIMEOUT: Duration = Duration::from_mins(1);
const DRAIN_PAUSE_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(DRAIN_PAUSE_MAX.as_millis() < DRAIN_TIMEOUT.as_millis());
/// The maximum number of bytes that are drained for an unknown client, or for a request that succeeded.
const SHORT_BODY_BYTES: u64 = 64 << 10;

/// Follows the body of one request.
pub(crate) struct Unread {
    /// Set for an authorized request.
    lent: Option<Arc<Returned>>,
    may_drain: bool,
    bytes_max: usize,
    version: Version,
}

/// A body that returns to its owner if it is dropped before it is fully read.
struct Lent {
    body: Body,
    owner: Option<Arc<Returned>>,
}

/// Receives a [`Lent`] body. Unlike a channel, it does not wake the connection after a body that was fully read.
#[derive(Default)]
pub(crate) struct Returned(Mutex<Rest>);

#[derive(Default)]
struct Rest {
    body: Option<Body>,
    discarded_bytes: u64,
    waiting: Option<Waker>,
}

impl Unread {
    pub fn of(request: &Request) -> Unread {
        let may_drain = !request.body().is_end_stream() && !is_withheld(request);
        Unread { lent: None, may_drain, bytes_max: DRAIN_BYTES_MAX, version: request.version() }
    }

    /// Wraps the body, so that whatever a handler or the proxy leaves unread can be recovered.
    pub fn lend(&mut self, request: &mut Request, body_max: usize) {
        if self.may_drain {
            let lent = Arc::<Returned>::default();
            let owner = Some(Arc::clone(&lent));
            *request.body_mut() = Body::new(Lent { body: std::mem::take(request.body_mut()), owner });
            self.lent = Some(lent);
            self.bytes_max = self.bytes_max.max(body_max);
        }
    }

    /// Where the body returns to, if it would hide its client's disconnect.
    pub fn hiding_disconnect(&self) -> Option<&Returned> {
        self.lent.as_deref().filter(|_| self.version < Version::HTTP_2)
    }

    /// Gives the body no more time.
    pub fn abandon(&mut self) {
        self.may_drain = false;
    }

    /// Discards the rest of the body before `response` is sent, or tells an HTTP/1 client that the connection closes.
    pub async fn drain(&mut self, request: &mut Request, context: &RequestContext, response: &mut Response) {
        let Some(mut rest) = self.take(request) else { return };
        let status = response.status();
        let is_known = self.lent.is_some() || context.is_authenticated();
        let is_worthwhile = is_short(&rest) || is_known && !status.is_success();
        if self.may_drain && is_worthwhile && status != StatusCode::REQUEST_TIMEOUT {
            Box::pin(discard(&mut rest, self.bytes_max)).await;
        }
        if !rest.is_end_stream() && self.version < Version::HTTP_2 {
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
    }

    /// `None` when the handler read everything, or is still reading because its response streams the body.
    fn take(&mut self, request: &mut Request) -> Option<Body> {
        if self.lent.is_none() && request.body().is_end_stream() {
            return None;
        }
        let mut rest = std::mem::take(request.body_mut());
        if let Some(lent) = &self.lent {
            drop(rest);
            rest = lent.0.lock().body.take()?;
        }
        (!rest.is_end_stream()).then_some(rest)
    }
}

impl Returned {
    /// Discards a short body once its handler has dropped it. Ready only if the client has disconnected in the middle
    /// of that body.
    pub fn poll_discard(&self, context: &mut Context<'_>) -> Poll<()> {
        let rest = &mut *self.0.lock();
        let Some(body) = &mut rest.body else {
            rest.waiting.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            return Poll::Pending;
        };
        while rest.discarded_bytes.saturating_add(body.size_hint().lower()) <= SHORT_BODY_BYTES {
            match std::task::ready!(Pin::new(&mut *body).poll_frame(context)) {
                Some(Ok(frame)) => rest.discarded_bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
                end => {
                    rest.body = None;
                    return if end.is_some() { Poll::Ready(()) } else { Poll::Pending };
                }
            }
        }
        Poll::Pending
    }
}

/// Whether the daemon may respond while the client is still sending this request.
pub(crate) fn may_stay_unread(request: &Request) -> bool {
    !request.body().is_end_stream() && (!is_short(request.body()) || is_withheld(request))
}

async fn discard(body: &mut Body, bytes_max: usize) {
    // Unknown clients send only short bodies, and get no more time by sending them slowly.
    let (mut left, timeout) = (bytes_max, if is_short(body) { DRAIN_PAUSE_MAX } else { DRAIN_TIMEOUT });
    let read = async {
        while let Ok(frame) = tokio::time::timeout(DRAIN_PAUSE_MAX, body.frame()).await {
            let Some(Ok(frame)) = frame else {
                *body = Body::empty();
                break;
            };
            let Some(less) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else { break };
            left = less;
        }
    };
    // After the timeout the response is sent anyway.
    let _ = tokio::time::timeout(timeout, read).await;
}

/// Whether the client sends the body only after `100 Continue`.
fn is_withheld(request: &Request) -> bool {
    request.headers().contains_key(EXPECT)
}

pub(super) fn is_short(body: &Body) -> bool {
    body.size_hint().upper().is_some_and(|bytes| bytes <= SHORT_BODY_BYTES)
}

impl HttpBody for Lent {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(None | Some(Err(_))) = frame {
            self.owner = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(owner) = self.owner.take().filter(|_| !self.body.is_end_stream()) {
            let mut rest = owner.0.lock();
            rest.body = Some(std::mem::take(&mut self.body));
            rest.waiting.take().into_iter().for_each(Waker::wake);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    fn lent(request: http::request::Builder) -> (Body, Unread) {
        let body = Body::from_stream(stream::iter(["one", "two"].map(std::io::Result::Ok)));
        let mut request = request.body(body).unwrap();
        let mut unread = Unread::of(&request);
        unread.lend(&mut request, 0);
        (request.into_body(), unread)
    }

    async fn rest(unread: &mut Unread) -> Option<Bytes> {
        Some(unread.take(&mut Request::default())?.collect().await.unwrap().to_bytes())
    }

    #[tokio::test]
    async fn the_unread_part_of_a_dropped_body_is_returned() {
        for (reads, expected) in [(0, Some("onetwo")), (1, Some("two")), (3, None)] {
            let (mut body, mut unread) = lent(Request::builder());
            for _ in 0..reads {
                body.frame().await;
            }
            assert_eq!(rest(&mut unread).await, None, "the body is in use");
            drop(body);
            assert_eq!(rest(&mut unread).await, expected.map(Bytes::from));
        }
        let (_, mut withheld) = lent(Request::builder().header(EXPECT, "100-continue"));
        assert_eq!(rest(&mut withheld).await, None);
    }
}
