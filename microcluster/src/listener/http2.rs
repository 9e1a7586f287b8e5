//! Serves HTTP/2 with `h2`, the library below hyper. Hyper's own server can neither send `100 Continue` nor reset a
//! single stream whose client has stopped reading.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, EXPECT, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use hyper::body::{Frame, SizeHint};
use microcluster_client::internal::WINDOW_MAX;
use tokio::sync::oneshot;

use super::connection_drain::Running;
use super::limits::{HEAD_BYTES_MAX, Limits};
use crate::api::ByteStream;

const WINDOW: u32 = 1 << 20;
/// The memory for tiny unread frames, beyond which a member's connection is closed.
const MEMBER_FRAME_BYTES_MAX: usize = 64 << 20;
/// How often a member's connection is pinged, and how long the reply may take while no other data moves.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// After this much of a response, a stream may stall for twice as long, because clients with large windows report
/// their progress in large steps.
const LARGE_RESPONSE_BYTES: usize = 512 << 10;

/// One connection.
pub(super) struct Http2<'a> {
    pub limits: Limits,
    /// A member's connection carries the requests of many clients, whom that member limits and times out.
    pub is_member: bool,
    pub running: &'a Running,
    /// Set to start a graceful shutdown at the next poll.
    pub has_to_close: &'a AtomicBool,
}

struct RequestBody {
    stream: RecvStream,
    bytes_left: Option<u64>,
    /// Asks for `100 Continue` at the first read.
    proceed: Option<oneshot::Sender<()>>,
}

impl Http2<'_> {
    /// Runs each request in a task of `spawn`.
    pub async fn serve(
        self,
        stream: impl ByteStream,
        handle: impl Fn(Request) -> BoxFuture<'static, Response>,
        spawn: impl Fn(BoxFuture<'static, ()>),
    ) -> Result<(), BoxError> {
        let mut connection = self.builder().handshake(stream).await?;
        let pings = connection.ping_pong().filter(|_| self.is_member);
        // Polled only when one of them fires.
        let mut timers = FuturesUnordered::from_iter([self.close_when_idle().boxed()]);
        timers.extend(pings.map(|pings| unresponsive(pings, self.running).boxed()));
        let has_to_close = self.has_to_close;
        let stall = if self.is_member { Duration::MAX } else { self.limits.stall };
        poll_fn(move |context| {
            if timers.poll_next_unpin(context).is_ready() {
                return Poll::Ready(Err("the client does not respond to pings".into()));
            }
            if has_to_close.swap(false, Ordering::Relaxed) {
                connection.graceful_shutdown();
            }
            while let Poll::Ready(accepted) = connection.poll_accept(context) {
                let Some((request, respond)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
                let (request, proceed) = with_body(request);
                // An error means that the client has reset the stream or closed the connection.
                spawn(exchange(handle(request), respond, proceed, stall).map(drop).boxed());
            }
            Poll::Pending
        })
        .await
    }

    /// Starts a graceful shutdown of an idle connection, and completes if the client does not confirm it. The client
    /// may first have to read the end of a response from its own buffers.
    async fn close_when_idle(&self) {
        self.running.idle_for(self.limits.head).await;
        self.has_to_close.store(true, Ordering::Relaxed);
        loop {
            self.running.motionless_for(self.limits.stall).await;
            if !self.running.is_busy() {
                return;
            }
        }
    }

    fn builder(&self) -> Builder {
        let mut builder = Builder::new();
        builder
            .initial_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .max_concurrent_streams(self.limits.streams)
            .max_header_list_size(HEAD_BYTES_MAX);
        if self.is_member {
            builder
                .initial_connection_window_size(WINDOW_MAX)
                .data_frame_budget(MEMBER_FRAME_BYTES_MAX)
                .max_header_list_size(2 * HEAD_BYTES_MAX)
                .max_pending_accept_reset_streams(usize::MAX)
                .max_local_error_reset_streams(None);
        }
        builder
    }
}

/// Completes when a member has stopped responding. Other clients get no pings, because a slow reader replies late.
async fn unresponsive(mut pings: PingPong, running: &Running) {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        tokio::select! {
            biased;
            _ = pings.ping(Ping::opaque()) => {}
            () = running.motionless_for(PING_INTERVAL) => return,
        }
    }
}

fn with_body(request: Request<RecvStream>) -> (Request, Option<oneshot::Receiver<()>>) {
    if request.body().is_end_stream() {
        return (request.map(|_| Body::empty()), None);
    }
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let bytes_left = header(CONTENT_LENGTH).and_then(|length| length.parse().ok());
    let expects = header(EXPECT).is_some_and(|expected| expected.eq_ignore_ascii_case("100-continue"));
    let (proceed, receiver) = expects.then(oneshot::channel).unzip();
    (request.map(|stream| Body::new(RequestBody { stream, bytes_left, proceed })), receiver)
}

async fn exchange(
    mut handler: BoxFuture<'static, Response>,
    mut respond: SendResponse<Bytes>,
    mut proceed: Option<oneshot::Receiver<()>>,
    stall: Duration,
) -> Result<(), h2::Error> {
    let responded = poll_fn(|context| {
        if let Poll::Ready(response) = handler.poll_unpin(context) {
            return Poll::Ready(Ok(response));
        }
        if let Some(Poll::Ready(asked)) = proceed.as_mut().map(|proceed| proceed.poll_unpin(context)) {
            proceed = None;
            if asked.is_ok() {
                let mut interim = Response::new(());
                *interim.status_mut() = StatusCode::CONTINUE;
                respond.send_informational(interim)?;
            }
        }
        respond.poll_reset(context).map(|reason| Err(h2::Error::from(reason?)))
    });
    let (mut head, body) = responded.await?.into_parts();
    drop(handler);
    remove_connection_headers(&mut head.headers);
    head.headers.entry(DATE).or_insert_with(date);
    let is_empty = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_empty) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let mut stream = respond.send_response(Response::from_parts(head, ()), is_empty)?;
    if !is_empty && let Err(error) = send_body(body, &mut stream, stall).await {
        tracing::debug!(error, "an HTTP/2 response was aborted");
        stream.send_reset(Reason::INTERNAL_ERROR);
    }
    Ok(())
}

async fn send_body(mut body: Body, stream: &mut SendStream<Bytes>, stall: Duration) -> Result<(), BoxError> {
    let mut sent = 0_usize;
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(BoxError::from(h2::Error::from(reason)))),
            Poll::Pending => Pin::new(&mut body).poll_frame(context).map(|frame| Ok(frame.transpose()?)),
        });
        let data = match next.await?.map(Frame::into_data) {
            // Receivers close a connection after many empty frames.
            Some(Ok(data)) if data.is_empty() => {
                tokio::task::yield_now().await;
                continue;
            }
            Some(Ok(data)) => data,
            Some(Err(trailers)) => return Ok(stream.send_trailers(trailers.into_trailers().unwrap_or_default())?),
            None => return Ok(stream.send_data(Bytes::new(), true)?),
        };
        // One byte suffices, because the chunks are small and `h2` buffers the rest.
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            let stall = if sent < LARGE_RESPONSE_BYTES { stall } else { stall.saturating_mul(2) };
            let granted = tokio::time::timeout(stall, poll_fn(|context| stream.poll_capacity(context))).await;
            granted.ok().flatten().ok_or("the client stopped reading")??;
        }
        sent = sent.saturating_add(data.len());
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// HTTP/2 forbids these headers (RFC 9113, 8.2.2), which a handler may set for HTTP/1.1.
fn remove_connection_headers(headers: &mut HeaderMap) {
    let is_forbidden = |name: &&HeaderName| {
        [CONNECTION, TE, TRANSFER_ENCODING, UPGRADE].contains(name)
            || matches!(name.as_str(), "keep-alive" | "proxy-connection")
    };
    while let Some(name) = headers.keys().find(is_forbidden).cloned() {
        headers.remove(name);
    }
}

fn date() -> HeaderValue {
    thread_local! {
        static LAST: RefCell<(u64, HeaderValue)> = const { RefCell::new((0, HeaderValue::from_static(""))) };
    }
    let now = SystemTime::now();
    let second = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    LAST.with_borrow_mut(|last| {
        if last.0 != second
            && let Ok(value) = httpdate::fmt_http_date(now).try_into()
        {
            *last = (second, value);
        }
        last.1.clone()
    })
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let RequestBody { stream, bytes_left, proceed } = self.get_mut();
        if let Some(proceed) = proceed.take() {
            // The response may have started already.
            proceed.send(()).ok();
        }
        let Some(data) = ready!(stream.poll_data(context)?) else {
            return stream.poll_trailers(context).map(Result::transpose).map_ok(Frame::trailers);
        };
        // A closed stream needs no window.
        stream.flow_control().release_capacity(data.len()).ok();
        *bytes_left = bytes_left.map(|left| left.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
