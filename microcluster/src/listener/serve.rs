//! Serves HTTP/1.1 and HTTP/2 on one connection.
//!
//! A connection starts on the control runtime, and stays there while it has only reserved requests. Its first other
//! request moves it to the application's runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::future::poll_fn;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::connection_drain::QUIET_TIME;
use super::connection_slots::Slot;
use super::limits::Limits;
use super::stall_timeout::StallTimeout;
use crate::api::{Api, ByteStream, Connection, OwnedStream};
use crate::tasks::Tasks;

/// The maximum size of a request head, and of one read.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How often the daemon sends a ping over an idle HTTP/2 connection.
const HTTP2_PING_INTERVAL: Duration = Duration::from_secs(20);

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
        let mut builder = Builder::new(placement.clone());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(limits.head).max_buf_size(HEAD_BYTES_MAX);
        builder.http1().half_close(limits.allows_half_close);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(limits.streams)
            .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
            .keep_alive_interval(HTTP2_PING_INTERVAL);
        let (counting, has_moved) = (running.clone(), AtomicBool::new(false));
        let mut release = api.release_signal(&connection);
        let service = service_fn(move |request: http::Request<_>| {
            counting.speaks(request.version());
            let counted = counting.begin();
            let stays = has_moved.load(Ordering::Relaxed) || api.is_reserved(&request, &connection);
            // Only the first request waits: by the time of the next one, the executor uses the application's runtime.
            let moved = (!stays).then(|| {
                has_moved.store(true, Ordering::Relaxed);
                placement.0.has_to_move.store(true, Ordering::Relaxed);
                placement.0.moved.clone().cancelled_owned().boxed()
            });
            Arc::clone(&api).call(request, Arc::clone(&connection), moved, |response| counted.responded(response))
        });
        let stream = StallTimeout::new(stream, limits.head, limits.stall, running.clone()).holding(Arc::clone(&slot));
        let mut serving = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
        let closing = async {
            tokio::select! {
                () = tasks.stopping() => {}
                () = slot.evicted.cancelled() => {}
                () = slot.expired() => {}
                () = user.ended() => {}
            }
        };
        let released = async {
            release.released().await;
            while !running.prepare_to_close().await {
                release.released().await;
            }
        };
        // Polled only when one of these signals fires. Each takes a lock, which would cost every request.
        let signals = [closing.map(|()| Signal::Close).boxed(), released.map(|()| Signal::Release).boxed()];
        let mut signals = FuturesUnordered::from_iter(signals);
        let ended = loop {
            let signal = tokio::select! {
                ended = serving.as_mut() => break ended,
                signal = signals.next() => signal,
            };
            serving.as_mut().graceful_shutdown();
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
            };
            break tokio::select! {
                biased;
                ended = serving => ended,
                () = drained => Ok(()),
            };
        };
        // After an upgrade, the stream lives on and keeps its slot.
        running.stay_busy();
        if let Err(e) = ended {
            tracing::debug!(%peer, error = e, "connection closed unexpectedly");
        }
    }
}

impl Placement {
    fn has_to_move(&self) -> bool {
        self.0.has_to_move.load(Ordering::Relaxed)
    }
}

impl<F> Executor<F> for Placement
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        if self.has_to_move() {
            self.0.tasks.spawn_on(&self.0.app, "HTTP/2 stream", future);
        } else {
            self.0.tasks.spawn("HTTP/2 stream", future);
        }
    }
}
