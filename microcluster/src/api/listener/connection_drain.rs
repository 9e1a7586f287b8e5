//! Tracks a connection's in-flight requests, unsent responses and I/O activity. A closed listener keeps the connection
//! open until it is idle.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use http::header::{CONNECTION, CONTENT_LENGTH};
use http::{HeaderValue, StatusCode, Version};
use hyper::body::{Bytes, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::busy_poll::BusyPoll;
use crate::api::{ReaderPause, may_stay_unread};

/// How long a connection without requests and moving bytes stays open when its listener is closed.
pub(super) const QUIET_TIME: Duration = Duration::from_millis(250);

/// The activity of one connection. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionActivity(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    requests: AtomicUsize,
    /// Also counts the requests, on the control socket.
    busy_poll: Option<BusyPoll>,
    /// Completed reads and writes.
    moves: AtomicU64,
    /// Whether a write waits for the client to read.
    is_blocked: AtomicBool,
    last_response: Mutex<Option<Instant>>,
    /// The HTTP version of the first request.
    version: OnceLock<Version>,
    /// Whether the next response closes this HTTP/1 connection.
    is_closing: AtomicBool,
    /// Whether the client of this HTTP/1 connection may still be sending its last request.
    may_be_sending: AtomicBool,
    /// Whether the last request has used HTTP/1.0, which has no chunks.
    is_http10: AtomicBool,
    /// Whether only the end of the connection marks the end of its response.
    is_close_delimited: AtomicBool,
    /// Those of the open responses.
    pauses: Mutex<Vec<Arc<ReaderPause>>>,
    /// The limit that has closed the connection during a request.
    limit: OnceLock<&'static str>,
}

/// One request, until its response is sent.
#[derive(Debug)]
pub(super) struct Request(ConnectionActivity);

/// The maximum size of a response chunk. It is small, because a chunk counts as sent as soon as hyper accepts it.
const CHUNK: usize = 16 << 10;

/// The body of a response. The request counts as running until this is dropped.
pub(super) struct Counted {
    body: Body,
    /// The unsent part of a frame.
    rest: Bytes,
    request: Request,
    pause: Option<Arc<ReaderPause>>,
}

impl ConnectionActivity {
    /// For a connection of the control socket, whose requests count for busy polling.
    pub fn polled(busy_poll: BusyPoll) -> ConnectionActivity {
        ConnectionActivity(Arc::new(Counts { busy_poll: Some(busy_poll), ..Counts::default() }))
    }

    /// Counts a request until it is dropped.
    pub fn begin(&self) -> Request {
        self.0.requests.fetch_add(1, Ordering::AcqRel);
        if let Some(busy_poll) = &self.0.busy_poll {
            busy_poll.begin();
        }
        Request(self.clone())
    }

    /// Notes what a request means for closing the connection.
    pub fn received(&self, request: &axum::extract::Request) {
        if *self.0.version.get_or_init(|| request.version()) != Version::HTTP_2 {
            self.0.may_be_sending.store(may_stay_unread(request), Ordering::Relaxed);
            self.0.is_http10.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
        }
    }

    /// Whether the head of a request has arrived.
    pub fn has_received(&self) -> bool {
        self.0.version.get().is_some()
    }

    pub fn is_close_delimited(&self) -> bool {
        self.0.is_close_delimited.load(Ordering::Relaxed)
    }

    /// Whether any running response permits its client to have read nothing since this time.
    pub fn may_pause(&self, since: Instant) -> bool {
        self.0.pauses.lock().iter().any(|pause| pause.may_continue(since))
    }

    pub fn note_limit(&self, reason: &'static str) {
        self.0.limit.get_or_init(|| reason);
    }

    pub fn limit(&self) -> Option<&'static str> {
        self.0.limit.get().copied()
    }

    pub fn may_be_sending(&self) -> bool {
        self.0.may_be_sending.load(Ordering::Relaxed)
    }

    /// Waits until a graceful shutdown is unlikely to lose a request. Returns false before the first request, which may
    /// be on its way.
    pub async fn prepare_to_close(&self) -> bool {
        let Some(version) = self.0.version.get() else { return false };
        // HTTP/1 has no GOAWAY. An active client learns from its next response that the connection closes.
        if *version != Version::HTTP_2 && !self.is_busy() {
            self.0.is_closing.store(true, Ordering::Relaxed);
            self.idle_for(QUIET_TIME).await;
        }
        true
    }

    /// Notes a completed read or write.
    pub fn moved(&self) {
        self.0.moves.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes whether a write waits for the client to read. The writer has its own timeout for that.
    pub fn blocked(&self, is_blocked: bool) {
        self.0.is_blocked.store(is_blocked, Ordering::Relaxed);
    }

    /// Counts the connection as busy from now on.
    pub fn stay_busy(&self) {
        self.0.requests.fetch_add(1, Ordering::AcqRel);
    }

    /// Completes when the connection has had no request for `limit`, counted from this call at the earliest.
    pub async fn idle_for(&self, limit: Duration) {
        let mut deadline = Instant::now() + limit;
        loop {
            tokio::time::sleep_until(deadline).await;
            let last_active = if self.is_busy() { Some(Instant::now()) } else { *self.0.last_response.lock() };
            match last_active {
                Some(last_active) if last_active + limit > deadline => deadline = last_active + limit,
                _ => return,
            }
        }
    }

    /// Whether a request runs, or a response waits for the client.
    pub fn is_busy(&self) -> bool {
        self.0.requests.load(Ordering::Acquire) > 0 || self.0.is_blocked.load(Ordering::Relaxed)
    }

    /// Completes when no byte has moved for about `limit`, apart from a ping that is being sent.
    pub async fn motionless_for(&self, limit: Duration) {
        tokio::time::sleep(QUIET_TIME).await;
        let mut before = None;
        while before.replace(self.0.moves.load(Ordering::Relaxed)) != before {
            tokio::time::sleep(limit).await;
        }
    }

    /// Done after a time without activity, because a client whose packets are lost never closes its connection.
    pub async fn quiet(&self) {
        loop {
            let moves = self.0.moves.load(Ordering::Relaxed);
            tokio::time::sleep(QUIET_TIME).await;
            if !self.is_busy() && self.0.moves.load(Ordering::Relaxed) == moves {
                return;
            }
        }
    }
}

impl Request {
    /// Keeps the request counted until the response is sent.
    pub fn responded(self, mut response: Response) -> Response<Counted> {
        if self.0.0.is_closing.load(Ordering::Relaxed) {
            // An upgrade has the header already.
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
        }
        let counts = &self.0.0;
        let is_stream = response.body().size_hint().exact().is_none();
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        if counts.is_http10.load(Ordering::Relaxed) && !response.headers().contains_key(CONTENT_LENGTH) {
            counts.is_close_delimited.store(is_stream, Ordering::Relaxed);
        }
        let pause =
            if is_stream || is_upgrade { response.extensions().get::<Arc<ReaderPause>>().cloned() } else { None };
        let pause = pause.inspect(|pause| counts.pauses.lock().push(Arc::clone(pause)));
        // A WebSocket keeps its permission to pause as long as the connection lasts, so its response does not remove
        // it.
        let pause = pause.filter(|_| !is_upgrade);
        response.map(|body| Counted { body, rest: Bytes::new(), request: self, pause })
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if let Some(pause) = &self.pause {
            self.request.0.0.pauses.lock().retain(|other| !Arc::ptr_eq(other, pause));
        }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        *self.0.0.last_response.lock() = Some(Instant::now());
        self.0.0.requests.fetch_sub(1, Ordering::AcqRel);
        if let Some(busy_poll) = &self.0.0.busy_poll {
            busy_poll.end();
        }
    }
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        if self.rest.is_empty() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        let chunk = self.rest.len().min(CHUNK);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(chunk)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (mut hint, rest) = (self.body.size_hint(), self.rest.len() as u64);
        if let Some(upper) = hint.upper() {
            hint.set_upper(upper + rest);
        }
        hint.set_lower(hint.lower() + rest);
        hint
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_busy_until_the_response_is_sent() {
        let running = ConnectionActivity::default();
        let is_over = async |limit: Duration| tokio::time::timeout(limit, running.quiet()).await.is_ok();
        let request = running.begin();
        assert!(!is_over(QUIET_TIME * 2).await, "the request runs");
        let response = request.responded(Response::new(Body::from("answer")));
        assert!(!is_over(QUIET_TIME * 2).await, "the answer is not sent yet");
        assert_eq!(response.body().size_hint().exact(), Some(6));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "answer");
        assert!(is_over(QUIET_TIME * 40).await);
    }

    #[tokio::test]
    async fn a_connection_is_busy_until_the_client_has_read_everything() {
        let running = ConnectionActivity::default();
        let is_over = async |limit: Duration| tokio::time::timeout(limit, running.quiet()).await.is_ok();
        let mut body = running.begin().responded(Response::new(Body::from(vec![7; CHUNK * 2 + 1]))).into_body();
        for left in [CHUNK * 2 + 1, CHUNK + 1, 1] {
            assert_eq!(body.size_hint().exact(), Some(left as u64));
            assert!(!body.is_end_stream());
            let chunk = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert_eq!(chunk.len(), left.min(CHUNK));
        }
        drop(body);
        running.blocked(true);
        assert!(!is_over(QUIET_TIME * 2).await, "a write waits for the client");
        running.blocked(false);
        assert!(is_over(QUIET_TIME * 40).await);
    }

    #[tokio::test]
    async fn a_connection_is_busy_while_bytes_move() {
        const MOVES: u64 = 6;
        let running = ConnectionActivity::default();
        let moving = async {
            for _ in 0..MOVES {
                tokio::time::sleep(QUIET_TIME / 4).await;
                running.moved();
            }
            std::future::pending::<()>().await;
        };
        let begun = Instant::now();
        tokio::select! {
            // The bytes come first if a pause of the machine lets both timers expire.
            biased;
            () = moving => {}
            () = running.quiet() => {}
        }
        assert_eq!(running.0.moves.load(Ordering::Relaxed), MOVES, "the connection counted as quiet while bytes moved");
        assert!(begun.elapsed() > QUIET_TIME * 2, "the connection counted as quiet after {:?}", begun.elapsed());
    }
}
