//! Serves HTTP/2 with `h2`, the library below hyper. Hyper's own server can neither send `100 Continue` nor reset a
//! single stream whose client has stopped reading.

mod empty_frames;
mod request_body;
mod rounds;
mod settings;

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, SystemTime};

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use hyper::body::Frame;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::empty_frames::EmptyFrames;
use self::rounds::Rationed;
use self::settings::{ROUND_BYTES, connection_window};
use super::connection_drain::{ConnectionActivity, Counted};
use super::connection_slots::{Class, Slot};
use super::limits::Limits;
use crate::api::{Backlog, ByteStream, ReaderPause};

/// How often a member's connection is pinged, and how long the reply may take while no other data moves.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// After this much of a response, a stream may stall for twice as long, because clients with large windows report
/// their progress in large steps.
const LARGE_RESPONSE_BYTES: usize = 512 << 10;

/// One connection.
pub(super) struct Http2<'a> {
    pub limits: Limits,
    pub slot: &'a Slot,
    /// Set to start a graceful shutdown at the next poll.
    pub has_to_close: &'a AtomicBool,
}

impl Http2<'_> {
    /// Runs each request in a task of `spawn`.
    pub async fn serve(
        self,
        stream: impl ByteStream,
        handle: impl Fn(Request) -> BoxFuture<'static, Response<Counted>>,
        spawn: impl Fn(BoxFuture<'static, ()>),
        backlog: impl Fn() -> Backlog,
    ) -> Result<(), BoxError> {
        let Http2 { limits, slot, has_to_close } = self;
        // A member's connection carries the requests of many clients, whom that member limits and times out.
        let is_member = matches!(slot.class, Class::Member(_));
        let stall = (!is_member).then_some(limits.stall);
        let mut is_admitted = slot.is_permanent();
        let bytes_left = &AtomicUsize::new(ROUND_BYTES);
        let stream = Rationed { stream, bytes_left, empty_frames: EmptyFrames::new() };
        let mut connection = settings::builder(&limits, is_member, is_admitted).handshake(stream).await?;
        let pings = connection.ping_pong().filter(|_| is_member);
        // Polled only when one of them fires.
        let mut timers = FuturesUnordered::from_iter([self.close_when_idle().boxed()]);
        timers.extend(pings.map(|pings| unresponsive(pings, &slot.running).boxed()));
        let mut bodies = FuturesUnordered::new();
        let mut anonymous_resets = 0_u32;
        poll_fn(move |context| {
            if timers.poll_next_unpin(context).is_ready() {
                if slot.running.is_busy() {
                    slot.running.note_limit("the client does not respond to pings");
                }
                return Poll::Ready(Err("the client is unresponsive".into()));
            }
            if has_to_close.swap(false, Ordering::Relaxed) {
                connection.graceful_shutdown();
            }
            if slot.poll_permanent(context).is_ready() != is_admitted {
                is_admitted = !is_admitted;
                connection.set_target_window_size(connection_window(is_admitted));
            }
            bytes_left.store(ROUND_BYTES, Ordering::Relaxed);
            let mut is_burst = false;
            let closed = loop {
                let (request, mut respond) = match connection.poll_accept(context) {
                    Poll::Ready(Some(Ok(accepted))) => accepted,
                    other => break other.map(|closed| closed.transpose().map(drop)),
                };
                // A cancelled stream no longer counts as concurrent, so a burst of them must not cost a task each.
                if std::mem::replace(&mut is_burst, true)
                    && let Poll::Ready(Ok(_)) = respond.poll_reset(&mut Context::from_waker(Waker::noop()))
                {
                    anonymous_resets += u32::from(!is_admitted);
                    if anonymous_resets > limits.streams {
                        slot.running.note_limit("an unauthenticated client has cancelled too many requests");
                        break Poll::Ready(Ok(()));
                    }
                    continue;
                }
                let (request, body, proceed) = request_body::split(request, &backlog);
                bodies.extend(body.map(|body| body.run(stall)));
                // An error means that the client has reset the stream or closed the connection.
                spawn(exchange(handle(request), respond, proceed, stall.unwrap_or(Duration::MAX)).map(drop).boxed());
            };
            while !bodies.is_empty() && bodies.poll_next_unpin(context).is_ready() {}
            if matches!(&closed, Poll::Ready(Err(error)) if error.is_library()) {
                slot.running.note_limit("the client has violated a rule or a limit of HTTP/2");
            }
            closed.map_err(BoxError::from)
        })
        .await
    }

    /// Starts a graceful shutdown of an idle connection, and completes if the client does not confirm it. The client
    /// may first have to read the end of a response from its own buffers.
    async fn close_when_idle(&self) {
        self.slot.running.idle_for(self.limits.head).await;
        self.has_to_close.store(true, Ordering::Relaxed);
        loop {
            self.slot.running.motionless_for(self.limits.stall).await;
            if !self.slot.running.is_busy() {
                return;
            }
        }
    }
}

/// Completes when a member has stopped responding. Other clients get no pings, because a slow reader replies late.
async fn unresponsive(mut pings: PingPong, running: &ConnectionActivity) {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        tokio::select! {
            biased;
            _ = pings.ping(Ping::opaque()) => {}
            () = running.motionless_for(PING_INTERVAL) => return,
        }
    }
}

async fn exchange(
    mut handler: BoxFuture<'static, Response<Counted>>,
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
    let length = body.size_hint().exact();
    if let Some(length) = length.filter(|_| !is_empty) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let pause = if length.is_none() { head.extensions.remove::<Arc<ReaderPause>>() } else { None };
    let mut stream = respond.send_response(Response::from_parts(head, ()), is_empty)?;
    if !is_empty && let Err(error) = send_body(body, &mut stream, stall, pause.as_deref()).await {
        tracing::debug!(error, "an HTTP/2 response was aborted");
        stream.send_reset(Reason::INTERNAL_ERROR);
    }
    Ok(())
}

async fn send_body(
    mut body: Counted,
    stream: &mut SendStream<Bytes>,
    stall: Duration,
    pause: Option<&ReaderPause>,
) -> Result<(), BoxError> {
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
        let mut stalled_at = None;
        while stream.capacity() == 0 {
            let since = *stalled_at.get_or_insert_with(Instant::now);
            let stall = if sent < LARGE_RESPONSE_BYTES { stall } else { stall.saturating_mul(2) };
            let granted = tokio::time::timeout(stall, poll_fn(|context| stream.poll_capacity(context))).await;
            if granted.is_err() && pause.is_some_and(|pause| pause.may_continue(since)) {
                continue;
            }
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
