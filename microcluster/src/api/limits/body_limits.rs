//! The size and time limits of request bodies.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{DefaultBodyLimit, Request};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use http::StatusCode;
use http_body_util::{BodyExt, BodyStream, LengthLimitError, Limited, StreamBody};
use hyper::body::Frame;

use super::body_pace::{Paced, TooSlow};
use super::unread_body::{DRAIN_BYTES_MAX, is_short};
use crate::api::context::{BodySizeLimit, RequestContext};
use crate::api::route::{BODY_MAX, Route};
use crate::error::Error;
use crate::support::memory_budget::OverBudget;

/// Enough for names, addresses and a token.
pub(crate) const CONTROL_BODY_MAX: usize = 64 << 10;
/// Enough for chains of certificates and a key.
pub(crate) const CERTIFICATE_BODY_MAX: usize = 256 << 10;
/// Enough for the largest write, because JSON writes a quote or a line end in two bytes.
pub(crate) const SQL_BODY_MAX: usize = 2 * crate::db::REQUEST_BYTES_MAX + BODY_MAX;
const _: () = assert!(SQL_BODY_MAX < DRAIN_BYTES_MAX);
/// The divisor of the memory budget that gives the largest body which, once collected, fits into one client's share.
const COLLECTED_PART: usize = 6;

impl Default for BodySizeLimit {
    fn default() -> BodySizeLimit {
        BodySizeLimit { bytes: BODY_MAX, is_adjustable: false }
    }
}

/// Whether a handler's body has timed out.
pub(crate) struct Expiry(Option<Arc<OnceLock<TooSlow>>>);

/// Applies the route's limits to a body, on the member that runs the handler.
pub(crate) fn bound(route: &Route, request: &mut Request) -> Expiry {
    if request.body().is_end_stream() {
        return Expiry(None);
    }
    if !route.is_core() || !is_short(request.body()) {
        limit_axum_extractors(request);
    }
    let body = limited(std::mem::take(request.body_mut()), route.body.bytes_max);
    let context = route.body.may_be_collected.then(|| RequestContext::of(request.extensions()).ok()).flatten();
    // A mounted service may read its body slowly on purpose, and the daemon cannot see that. So the default timeout
    // applies only to its unauthenticated clients.
    let may_set_pace = route.method.is_none() && route.body.timeout.is_none();
    let context = context.filter(|context| !(may_set_pace && context.is_authenticated()));
    let pace = context.map(|context| (context.body_timeout, Arc::default()));
    *request.body_mut() = match &pace {
        Some((timeout, expiry)) => rewrapped(Paced::new(body, *timeout).if_collected(Arc::clone(expiry))),
        None => body,
    };
    Expiry(pace.map(|(_, expiry)| expiry))
}

/// Replaces the default limit of axum's extractors, which is lower than that of some routes. The new one matters only
/// for a body that a layer inside a service has enlarged.
pub(crate) fn limit_axum_extractors(request: &mut Request) {
    if let Ok(context) = RequestContext::of(request.extensions()) {
        let bytes_max = context.body_max.bytes.max(context.state.budgets().memory.limit() / COLLECTED_PART);
        DefaultBodyLimit::max(bytes_max).apply(request);
    }
}

/// Boxes a wrapper without nesting its errors, because axum's extractors look only two levels deep for a size limit.
pub(super) fn rewrapped(body: impl HttpBody<Data = Bytes, Error = axum::Error> + Send + 'static) -> Body {
    Body::new(body.map_err(axum::Error::into_inner))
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
    read_within(bounds(context), limited(body, context.body_max.bytes)).await
}

/// The body's timeout and maximum size.
fn bounds(context: &RequestContext) -> (Duration, BodySizeLimit) {
    (context.body_timeout, context.body_max)
}

async fn read_within((timeout, limit): (Duration, BodySizeLimit), body: Body) -> Result<Bytes, Error> {
    collect(Paced::new(body, timeout)).await.map_err(|error| rejection(error, limit))
}

/// The response to a body that has failed.
pub(crate) fn rejection(error: axum::Error, limit: BodySizeLimit) -> Error {
    match (cause::<LengthLimitError>(&error), cause::<TooSlow>(&error), cause::<OverBudget>(&error)) {
        (Some(_), _, _) => too_large(limit),
        (_, Some(late), _) => Error::from(*late),
        (_, _, Some(over)) => Error::from(*over),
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
pub(crate) fn too_large(BodySizeLimit { bytes, is_adjustable }: BodySizeLimit) -> Error {
    let advice = if is_adjustable { ", the limit that the application sets with `body_limit`" } else { "" };
    Error::too_large(format!("the request body is larger than {bytes} bytes{advice}"))
}

/// Searches the whole chain of causes, because intermediate layers may have wrapped the error.
fn cause<T: std::error::Error + 'static>(error: &axum::Error) -> Option<&T> {
    let first: &(dyn std::error::Error + 'static) = error;
    std::iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref())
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
    async fn a_body_over_its_bound_is_an_error() {
        let large = request("one two three").into_body();
        assert_eq!(rejection(limited(large, 5).collect().await.unwrap_err(), BodySizeLimit::default()).status(), 413);
    }
}
