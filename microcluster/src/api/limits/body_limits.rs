//! Request bodies: size and time limits, and draining what a handler leaves unread.
//!
//! Many HTTP/1.1 clients send the whole request before they read the response. The daemon therefore reads and discards
//! the rest of a body, which keeps the connection usable. If that would cost too much, it responds immediately, and the
//! listener closes the connection in stages.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{DefaultBodyLimit, Request};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, StatusCode, Version};
use http_body_util::{BodyExt, BodyStream, LengthLimitError, Limited, StreamBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;

use super::body_pace::{Paced, TooSlow};
use crate::api::context::RequestContext;
use crate::api::route::Route;
use crate::error::Error;

/// The maximum body size in bytes, unless a route overrides it.
pub(crate) const BODY_MAX: usize = 1 << 20;
/// Enough for names, addresses and a token.
pub(crate) const CONTROL_BODY_MAX: usize = 64 << 10;
/// Enough for chains of certificates and a key.
pub(crate) const CERTIFICATE_BODY_MAX: usize = 256 << 10;
/// Enough for 16 MiB of SQL, because JSON writes a quote or a line end in two bytes.
pub(crate) const SQL_BODY_MAX: usize = 33 << 20;
/// The limits on draining a body: the most bytes, the total time, and the longest pause between two chunks.
const DRAIN_BYTES_MAX: usize = 64 << 20;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const DRAIN_PAUSE_MAX: Duration = Duration::from_secs(5);
/// The maximum number of bytes that are drained for an unknown client, or for a request that succeeded.
const SHORT_BODY_BYTES: u64 = 64 << 10;

/// What a handler leaves unread of a body.
pub(crate) struct Unread(Option<oneshot::Receiver<Body>>);

/// A body that returns to its owner if it is dropped before it is fully read.
struct Lent {
    body: Body,
    owner: Option<oneshot::Sender<Body>>,
}

/// Whether a handler's body has timed out.
pub(crate) struct Expiry(Option<Arc<OnceLock<TooSlow>>>);

/// Wraps the body, so that whatever a handler or the proxy leaves unread can be recovered.
pub(crate) fn lend(request: &mut Request) -> Unread {
    if request.body().is_end_stream() || is_withheld(request) {
        return Unread(None);
    }
    let ((owner, unread), body) = (oneshot::channel(), std::mem::take(request.body_mut()));
    *request.body_mut() = Body::new(Lent { body, owner: Some(owner) });
    Unread(Some(unread))
}

/// Applies the route's limits to a body, on the member that runs the handler.
pub(crate) fn bound(route: &Route, request: &mut Request) -> Expiry {
    if request.body().is_end_stream() {
        return Expiry(None);
    }
    // The default bound of axum's extractors is lower than that of some routes. A middleware may enlarge a short body.
    if !route.is_core() || !is_short(request.body()) {
        DefaultBodyLimit::disable().apply(request);
    }
    let body = limited(std::mem::take(request.body_mut()), route.body_max);
    let context = route.may_collect_body.then(|| RequestContext::of(request.extensions()).ok()).flatten();
    let pace = context.map(|context| (context.body_timeout, Arc::default()));
    *request.body_mut() = match &pace {
        Some((timeout, expiry)) => Body::new(Paced::new(body, *timeout).if_collected(Arc::clone(expiry))),
        None => body,
    };
    Expiry(pace.map(|(_, expiry)| expiry))
}

fn limited(body: Body, bytes_max: usize) -> Body {
    let fits = body.size_hint().upper().is_some_and(|bytes| bytes <= bytes_max as u64);
    if fits { body } else { Body::new(Limited::new(body, bytes_max)) }
}

impl Expiry {
    /// Replaces an extractor's 400 with the timeout that has caused it.
    pub fn explain(self, response: Response) -> Response {
        let late = self.0.and_then(|expiry| expiry.get().copied());
        match late.filter(|_| response.status() == StatusCode::BAD_REQUEST) {
            Some(late) => Error::from(late).into_response(),
            None => response,
        }
    }
}

/// Reads the whole body, up to its route's limit. The future does not hold the request head, which keeps it small.
pub(crate) fn read_body(request: Request) -> impl Future<Output = Result<Bytes, Error>> + Send {
    let bounds = RequestContext::of(request.extensions()).map(bounds);
    let body = request.into_body();
    async { read_within(bounds?, body).await }
}

pub(crate) async fn read(context: &RequestContext, body: Body) -> Result<Bytes, Error> {
    read_within(bounds(context), limited(body, context.body_max)).await
}

/// The body's timeout and maximum size.
fn bounds(context: &RequestContext) -> (Duration, usize) {
    (context.body_timeout, context.body_max)
}

async fn read_within((timeout, bytes_max): (Duration, usize), body: Body) -> Result<Bytes, Error> {
    collect(Paced::new(body, timeout)).await.map_err(|error| rejection(error, bytes_max))
}

/// The response to a body that has failed.
pub(crate) fn rejection(error: axum::Error, bytes_max: usize) -> Error {
    match (cause::<LengthLimitError>(&error), cause::<TooSlow>(&error)) {
        (Some(_), _) => too_large(bytes_max),
        (_, Some(late)) => Error::from(*late),
        _ => Error::bad_request("the request body is truncated").caused_by(error),
    }
}

/// Collects a body. One that arrives in a single chunk needs no list of chunks.
async fn collect(mut body: Paced) -> Result<Bytes, axum::Error> {
    let Some(first) = body.frame().await.transpose()? else { return Ok(Bytes::new()) };
    let first = first.into_data().unwrap_or_default();
    let Some(second) = body.frame().await.transpose()? else { return Ok(first) };
    let all = Box::pin(BodyExt::collect(StreamBody::new(
        stream::iter([Ok(Frame::data(first)), Ok(second)]).chain(BodyStream::new(body)),
    )));
    Ok(all.await?.to_bytes())
}

/// The response to a body that exceeds its size limit.
pub(crate) fn too_large(max: usize) -> Error {
    Error::too_large(format!("the request body is larger than {max} bytes"))
}

/// Throws away the body of a request that is rejected before its handler runs.
pub(crate) async fn drain_rejected(request: &mut Request, is_known: bool) {
    if (is_known || is_short(request.body())) && !is_withheld(request) {
        Box::pin(drain(request.body_mut(), DRAIN_BYTES_MAX)).await;
    }
}

/// Whether the daemon may respond while the client is still sending this request.
pub(crate) fn may_stay_unread(request: &Request) -> bool {
    !request.body().is_end_stream() && (!is_short(request.body()) || is_withheld(request))
}

/// Tells an HTTP/1 client that it cannot reuse a connection whose request still has unread data.
pub(crate) fn close_if_unread(request: &Request, response: &mut Response) {
    if !request.body().is_end_stream() && request.version() < Version::HTTP_2 {
        response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
    }
}

impl Unread {
    /// Throws the rest of the body away before a response with this status is sent. Returns what is still unread.
    pub async fn drain(self, status: StatusCode, bytes_max: usize) -> Body {
        let Some(mut rest) = self.take() else { return Body::empty() };
        // A body that has already timed out gets no more time.
        if status != StatusCode::REQUEST_TIMEOUT && (is_short(&rest) || !status.is_success()) {
            Box::pin(drain(&mut rest, bytes_max.max(DRAIN_BYTES_MAX))).await;
        }
        rest
    }

    /// `None` when the handler read everything, or is still reading because its response streams the body.
    fn take(self) -> Option<Body> {
        self.0?.try_recv().ok().filter(|body| !body.is_end_stream())
    }
}

async fn drain(body: &mut Body, bytes_max: usize) {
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

fn is_short(body: &Body) -> bool {
    body.size_hint().upper().is_some_and(|bytes| bytes <= SHORT_BODY_BYTES)
}

/// Searches the whole chain of causes, because intermediate layers may have wrapped the error.
fn cause<T: std::error::Error + 'static>(error: &axum::Error) -> Option<&T> {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref())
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
        if let Some(owner) = self.owner.take() {
            // The owner is gone if the client hung up.
            drop(owner.send(std::mem::take(&mut self.body)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(body: &'static str) -> Request {
        Request::new(Body::from_stream(stream::iter(
            body.split(' ').map(|part| Ok::<_, std::io::Error>(Bytes::from(part))),
        )))
    }

    #[tokio::test]
    async fn a_body_is_read_whole_from_any_number_of_chunks() {
        for (body, text) in [(Body::empty(), ""), (Body::from("a"), "a"), (request("a b c").into_body(), "abc")] {
            assert_eq!(collect(Paced::new(body, Duration::MAX)).await.unwrap(), text);
        }
    }

    #[tokio::test]
    async fn unread_part_of_a_body_is_returned() {
        let mut dropped = request("one two");
        let unread = lend(&mut dropped);
        drop(dropped);
        assert_eq!(unread.take().unwrap().collect().await.unwrap().to_bytes(), "onetwo");

        let mut begun = request("one two");
        let unread = lend(&mut begun);
        let first = begun.body_mut().frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(first, "one");
        drop(begun);
        assert_eq!(unread.take().unwrap().collect().await.unwrap().to_bytes(), "two");
    }

    #[tokio::test]
    async fn nothing_is_returned_of_a_body_that_was_read_or_is_in_use() {
        let mut read = request("one two");
        let unread = lend(&mut read);
        assert_eq!(read.into_body().collect().await.unwrap().to_bytes(), "onetwo");
        assert!(unread.take().is_none());

        let mut kept = request("one two");
        let unread = lend(&mut kept);
        assert!(unread.take().is_none());
        drop(kept);

        assert!(lend(&mut Request::new(Body::empty())).take().is_none());
        let mut withheld = request("one");
        withheld.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
        let unread = lend(&mut withheld);
        drop(withheld);
        assert!(unread.take().is_none());
    }

    #[tokio::test]
    async fn a_body_over_its_bound_is_an_error_and_its_rest_is_returned() {
        let mut large = request("one two three");
        let unread = lend(&mut large);
        assert_eq!(rejection(limited(large.into_body(), 5).collect().await.unwrap_err(), 5).status(), 413);
        assert_eq!(unread.take().unwrap().collect().await.unwrap().to_bytes(), "three");
    }
}
