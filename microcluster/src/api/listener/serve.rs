//! Serves HTTP/1.1 and HTTP/2 on one connection.
//!
//! A connection starts on the control runtime, and stays there while it has only reserved requests. Its first other
//! request moves it to the application's runtime.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use axum::BoxError;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::{BoxFuture, poll_fn};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::connection_drain::{Counted, QUIET_TIME};
use super::connection_slots::{Class, Slot};
use super::http2::Http2;
use super::limits::{HEAD_BYTES_MAX, Limits};
use super::stall_timeout::StallTimeout;
use crate::api::{Api, Backlog, ByteStream, Connection, OwnedStream};
use crate::tasks::Tasks;

/// What all connections of a listener share.
#[derive(Clone)]
pub(super) struct Server {
    pub api: Api,
    pub limits: Limits,
    pub tasks: Tasks,
}

/// Why a connection accepts no more requests.
#[derive(PartialEq, Eq)]
enum Signal {
    /// The daemon is not ready. Running requests may take as long as usual.
    Release,
    /// Running requests have a limited time.
    Close,
}

/// Decides on which runtime a connection and its HTTP/2 streams run.
#[derive(Clone)]
struct Placement(Arc<PlacementState>);

struct PlacementState {
    tasks: Tasks,
    app: Handle,
    has_to_move: AtomicBool,
    moved: CancellationToken,
}

impl Server {
    /// Serves a connection until it closes or moves to the application's runtime. The stream is boxed, so that the HTTP
    /// code is compiled only once for all kinds of connections.
    pub async fn serve(self, stream: Box<dyn ByteStream>, connection: Connection, slot: Arc<Slot>) {
        let placement = Placement(Arc::new(PlacementState {
            tasks: self.tasks.clone(),
            app: self.api.runtimes().app,
            has_to_move: AtomicBool::new(false),
            moved: CancellationToken::new(),
        }));
        let mut serving = Box::pin(self.run(stream, connection, slot, placement.clone()));
        let is_open = poll_fn(|context| match serving.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if placement.has_to_move() => Poll::Ready(true),
            Poll::Pending => Poll::Pending,
        });
        if is_open.await {
            let moved = placement.0.moved.clone();
            placement.0.tasks.spawn_on(&placement.0.app, "connection", async move {
                moved.cancel();
                serving.await;
            });
        }
    }

    /// After the listener has closed, returns when the running requests are done.
    async fn run(self, stream: Box<dyn ByteStream>, connection: Connection, slot: Arc<Slot>, placement: Placement) {
        let Server { api, limits, tasks } = self;
        let _open = api.connected(connection.listener);
        let (api, connection) = (Arc::new(api), Arc::new(connection));
        let (peer, user, running) = (connection.peer, connection.user.clone(), &slot.running);
        let stream = OwnedStream::new(stream, connection.stream_owner.clone());
        let (certificate, executor) = (connection.certificate, placement.clone());
        let (counting, has_moved) = (running.clone(), AtomicBool::new(false));
        let mut release = api.release_signal(&connection);
        let budget = api.memory_budget().clone();
        let watcher = Arc::clone(&api);
        // Until the request's own client is known.
        let client = matches!(slot.class, Class::Client(_) | Class::Anonymous).then_some(connection.peer_key);
        let backlog = move || Backlog::new(&budget, client);
        let handle = move |request: Request| {
            counting.received(&request);
            let counted = counting.begin();
            let stays = has_moved.load(Ordering::Relaxed) || api.is_reserved(&request, &connection);
            // Only the first request waits: by the time of the next one, the executor uses the application's runtime.
            let moved = (!stays).then(|| {
                has_moved.store(true, Ordering::Relaxed);
                placement.0.has_to_move.store(true, Ordering::Relaxed);
                placement.0.moved.clone().cancelled_owned().boxed()
            });
            Arc::clone(&api).call(request, Arc::clone(&connection), moved, |response| counted.responded(response))
        };
        let stream = StallTimeout::new(stream, limits.stall, running.clone()).holding(Arc::clone(&slot));
        let has_to_close = AtomicBool::new(false);
        let mut serving = pin!(serve_http(stream, handle, backlog, limits, &slot, &executor, &has_to_close));
        let closing = async {
            loop {
                tokio::select! {
                    () = tasks.stopping() => break,
                    () = slot.evicted.cancelled() => break,
                    () = slot.expired() => break,
                    // A certificate belongs to the connection, and a token only to its requests.
                    credential = user.ended(|it| watcher.credential_ended(it)) => if certificate == Some(credential) {
                        break;
                    },
                    () = user.acceptance_lapsed() => {}
                }
                if !user.is_authenticated() {
                    slot.make_anonymous();
                }
            }
        };
        let released = async {
            release.released().await;
            while !running.prepare_to_close().await {
                release.released().await;
            }
        };
        // Polled only when one of these signals fires. Each takes a lock, which would cost every request.
        let signals =
            [closing.map(|()| Signal::Close).left_future(), released.map(|()| Signal::Release).right_future()];
        let mut signals = FuturesUnordered::from_iter(signals);
        let ended = loop {
            let signal = tokio::select! {
                ended = serving.as_mut() => break ended,
                signal = signals.next() => signal,
            };
            has_to_close.store(true, Ordering::Relaxed);
            if signal == Some(Signal::Release) {
                continue;
            }
            let drained = async {
                if tasks.is_stopping() && slot.is_permanent() {
                    running.quiet().await;
                } else if slot.evicted.is_cancelled() {
                    // Its slot is gone, so a trickle of bytes must not keep the connection open.
                    tokio::time::timeout(limits.stall, running.idle_for(QUIET_TIME)).await.ok();
                } else {
                    tokio::time::timeout(limits.stall, running.quiet()).await.ok();
                }
                if running.is_busy() {
                    running.note_limit(closing_reason(&slot, &tasks));
                }
            };
            break tokio::select! {
                biased;
                ended = serving => ended,
                () = drained => Ok(()),
            };
        };
        // After an upgrade, the stream lives on and keeps its slot.
        running.stay_busy();
        let error = ended.err().map(|error| error.to_string());
        slot.log_limit(peer, user.is_authenticated(), error.as_deref());
        if let Some(error) = error {
            tracing::debug!(%peer, error, "connection closed unexpectedly");
        }
    }
}

fn closing_reason(slot: &Slot, tasks: &Tasks) -> &'static str {
    if slot.evicted.is_cancelled() {
        "too many connections are open"
    } else if tasks.is_stopping() {
        "the listener is closing"
    } else if slot.is_permanent() {
        "its certificate was revoked or has expired"
    } else {
        "an unauthenticated connection has reached its maximum age; an access check that verifies credentials should \
         call RequestHead::authenticated_as"
    }
}

/// Serves the client's version of HTTP. A poll after `has_to_close` is set starts a graceful shutdown.
async fn serve_http<F>(
    mut stream: StallTimeout<OwnedStream>,
    handle: impl Fn(Request) -> F,
    backlog: impl Fn() -> Backlog,
    limits: Limits,
    slot: &Slot,
    placement: &Placement,
    has_to_close: &AtomicBool,
) -> Result<(), BoxError>
where
    F: Future<Output = Result<Response<Counted>, Infallible>> + Send + 'static,
{
    let closed = poll_fn(|_| if has_to_close.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending });
    let is_http2 = tokio::select! {
        biased;
        () = closed => return Ok(()),
        found = tokio::time::timeout(limits.head, stream.is_http2()) => found??,
    };
    if is_http2 {
        let handle = move |request| handle(request).map(|Ok(response)| response).boxed();
        let http2 = Http2 { limits, slot, has_to_close };
        return Box::pin(http2.serve(stream, handle, |task| placement.spawn(task), backlog)).await;
    }
    let mut builder = http1::Builder::new();
    // hyper would start a timer for each request. This one is polled only when it fires.
    let mut idle = FuturesUnordered::from_iter([slot.running.idle_for(limits.head)]);
    builder.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX as usize);
    // As many as fit in HTTP/2, which counts 32 bytes for each. Impersonation sends one header for each group.
    builder.max_headers(HEAD_BYTES_MAX as usize / 32);
    builder.half_close(limits.allows_half_close).keep_alive(true).pipeline_flush(false).ignore_invalid_headers(false);
    let service = service_fn(move |request: Request<Incoming>| handle(request.map(Body::new)));
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let served = poll_fn(|context| {
        let is_idle = idle.poll_next_unpin(context) == Poll::Ready(Some(()));
        // A graceful shutdown would wait for the rest of the first head.
        if is_idle && !slot.running.has_received() {
            return Poll::Ready(Ok(()));
        }
        if has_to_close.swap(false, Ordering::Relaxed) || is_idle {
            serving.as_mut().graceful_shutdown();
        }
        serving.as_mut().poll(context)
    });
    Ok(served.await?)
}

impl Placement {
    fn has_to_move(&self) -> bool {
        self.0.has_to_move.load(Ordering::Relaxed)
    }

    fn spawn(&self, future: BoxFuture<'static, ()>) {
        if self.has_to_move() {
            self.0.tasks.spawn_on(&self.0.app, "HTTP/2 stream", future);
        } else {
            self.0.tasks.spawn("HTTP/2 stream", future);
        }
    }
}
