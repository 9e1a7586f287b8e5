//! Streams a history as server-sent events, resuming after the last sequence number that the client has seen.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{Error, Result};
use crate::modules::feeds::{FollowError, Follower};

/// How often an idle stream sends a comment, so that proxies keep the connection open.
const COMMENT_INTERVAL: Duration = microcluster_client::internal::FEED_KEEPALIVE;
const COMMENT: &[u8] = b":\n\n";
/// The position from which a client resumes, and at which the response starts.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Tells a proxy not to buffer events.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// A change in a history that can be sent to subscribers as an event.
pub(crate) trait ServerSent: Send + Sync + 'static {
    /// The whole event, with its number as the `id`.
    fn event(&self) -> Bytes;
}

/// The sequence number after which a response starts. The header overrides `after` from the query, because a
/// reconnecting browser repeats the URL and adds the last number that it has seen.
pub(crate) fn begins_after(headers: &HeaderMap, after: Option<u64>) -> Result<Option<i64>> {
    let Some(number) = headers.get(LAST_EVENT_ID) else {
        return Ok(after.map(|after| i64::try_from(after).unwrap_or(i64::MAX)));
    };
    let parsed = number.to_str().ok().and_then(|number| number.parse().ok()).filter(|number| *number >= 0);
    let rejected = || Error::bad_request(format!("Last-Event-ID must be an event number, not {number:?}"));
    parsed.map(Some).ok_or_else(rejected)
}

/// A response that streams until the client or the daemon closes it.
pub(crate) fn stream_events<T: ServerSent>(follower: Follower<T>) -> Response {
    let begin = follower.number();
    // The number comes first, so that a client that loses the connection before the first change continues from here.
    let first = Bytes::from(format!("id: {begin}\n\n"));
    let changes = stream::unfold(follower, |mut follower| async move { Some((next(&mut follower).await?, follower)) });
    let events = stream::iter([first]).chain(changes).map(Ok::<Bytes, FollowError>);
    let mut response = Response::new(Body::from_stream(events));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(LAST_EVENT_ID, begin.into());
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

/// The next event or comment. The stream closes if the subscriber cannot continue; the client then reconnects and
/// receives the reason.
async fn next<T: ServerSent>(follower: &mut Follower<T>) -> Option<Bytes> {
    match tokio::time::timeout(COMMENT_INTERVAL, follower.next()).await {
        Ok(Ok(change)) => Some(change.event()),
        Ok(Err(error)) => {
            tracing::debug!(%error, "closing a subscriber's event stream");
            None
        }
        Err(_) => Some(Bytes::from_static(COMMENT)),
    }
}
