//! WebSocket support for handlers. Runs axum's WebSockets as daemon tasks, so that shutdown closes them.

use std::future::Future;
use std::panic::AssertUnwindSafe;

use axum::extract::FromRequestParts;
pub use axum::extract::ws::WebSocket;
use futures_util::FutureExt;
use http::request::Parts;
use tokio::sync::oneshot;

use super::response::Response;
use crate::api::{End, READ_BUFFER_BYTES, ReleaseSignal, RequestContext, RequestScope, Revocation, StreamOwner};
use crate::error::{Chain, Error, Result};
use crate::readiness::ClientHandle;
use crate::support::memory_budget::MemoryReservation;
use crate::tasks::{Tasks, panic_message};

/// The WebSocket library's limit on one frame.
const FRAME_BYTES_MAX: usize = 16 << 20;

/// An extractor that upgrades a GET request to a WebSocket.
///
/// ```
/// use microcluster::{Response, WebSocketUpgrade};
/// use microcluster::axum::extract::ws::Message;
///
/// async fn greet(upgrade: WebSocketUpgrade) -> Response {
///     upgrade.on_upgrade(|mut socket| async move {
///         // The client may have hung up.
///         socket.send(Message::text("hello")).await.ok();
///     })
/// }
/// ```
#[derive(Debug)]
pub struct WebSocketUpgrade {
    upgrade: axum::extract::ws::WebSocketUpgrade,
    tasks: Tasks,
    stream_owner: StreamOwner,
    revocation: Revocation,
    release: ReleaseSignal,
    breaks_off: bool,
}

impl WebSocketUpgrade {
    /// Completes the upgrade, then calls `run` with the WebSocket. `run` is cancelled when the daemon stops, when its
    /// additional server closes or moves to another address, or when the caller's access is [revoked](Revocation).
    /// A member without a quorum closes it as on shutdown, unless the daemon
    /// [keeps its clients](crate::Builder::keep_clients_while_unready).
    ///
    /// The client always receives a close frame: the one that `run` sends, or code 1000 when `run` returns, 1001 on
    /// shutdown, 1008 after a revocation, 1009 if its message exceeds the memory budget, and 1011 if `run` panics.
    pub fn on_upgrade<F, R>(self, run: F) -> Response
    where
        F: FnOnce(WebSocket) -> R + Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        self.try_on_upgrade(|socket| run(socket).map(Ok))
    }

    /// Like [`on_upgrade`](WebSocketUpgrade::on_upgrade), for a fallible handler. An error is logged, and the client
    /// receives a close frame with code 1011.
    ///
    /// ```
    /// use microcluster::{Response, State, WebSocketUpgrade};
    /// use microcluster::axum::extract::ws::Message;
    /// use microcluster::db::Consistency;
    ///
    /// async fn hosts_count(state: State, upgrade: WebSocketUpgrade) -> Response {
    ///     upgrade.try_on_upgrade(|mut socket| async move {
    ///         let (database, sql) = (state.database()?, "SELECT count(*) FROM hosts");
    ///         let count: Option<i64> = database.query_row(Consistency::Local, sql, (), |row| row.get(0)).await?;
    ///         socket.send(Message::text(count.unwrap_or_default().to_string())).await.ok();
    ///         Ok(())
    ///     })
    /// }
    /// ```
    pub fn try_on_upgrade<F, R>(self, run: F) -> Response
    where
        F: FnOnce(WebSocket) -> R + Send + 'static,
        R: Future<Output = Result<()>> + Send + 'static,
    {
        let WebSocketUpgrade { upgrade, tasks, stream_owner, revocation, mut release, breaks_off } = self;
        let (ended, wait) = oneshot::channel::<()>();
        // A shutdown waits for this task. It ends when `ended` is dropped: with the websocket, or if the upgrade fails.
        tasks.spawn("websocket", async move { drop(wait.await) });
        let (scope, buffers) = (RequestScope::after_handler(), MemoryReservation::new());
        Response::raw(upgrade.read_buffer_size(READ_BUFFER_BYTES).on_upgrade(move |socket| async move {
            let closing = stream_owner.begin_websocket();
            stream_owner.count_in(buffers);
            let run = scope.revoked_by(&revocation).enter(async {
                // After a denial, the revocation closes the socket.
                if Box::pin(revocation.try_confirm()).await.is_err() {
                    std::future::pending::<()>().await;
                }
                revocation.confirm_in_background(true);
                run(socket).await
            });
            let run = AssertUnwindSafe(run).catch_unwind();
            let end = tokio::select! {
                done = revocation.until_ended(run) => match done {
                    // The handler may have met the revocation first, as the end of a feed or a failed query.
                    Ok(Ok(_)) if revocation.has_ended() => revocation.ended().await,
                    Ok(Ok(Ok(()))) if breaks_off => End::BrokenOff,
                    Ok(Ok(Ok(()))) => End::Done,
                    Ok(Ok(Err(e))) => {
                        tracing::error!(error = %Chain(&e), "WebSocket handler failed");
                        End::Failed
                    }
                    Ok(Err(panic)) => {
                        tracing::error!(panic = panic_message(&*panic), "WebSocket handler panicked");
                        End::Failed
                    }
                    Err(revoked) => revoked,
                },
                () = tasks.stopping() => End::Stop,
                () = release.released() => End::Unready,
            };
            closing.end(end).await;
            drop(ended);
        }))
    }

    /// Drops the connection without a close frame when the handler returns. Use this for protocols in which a dropped
    /// connection tells the client to start again, whereas a close frame means success.
    #[doc(alias = "abort")]
    #[must_use]
    pub fn break_off(self) -> WebSocketUpgrade {
        WebSocketUpgrade { breaks_off: true, ..self }
    }

    /// Sets the maximum size in bytes of a message from the client. Default: 64 MiB.
    ///
    /// One frame is limited to 16 MiB, even with a higher limit.
    #[must_use]
    pub fn message_limit(self, bytes: usize) -> WebSocketUpgrade {
        WebSocketUpgrade {
            upgrade: self.upgrade.max_message_size(bytes).max_frame_size(bytes.min(FRAME_BYTES_MAX)),
            ..self
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for WebSocketUpgrade {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<WebSocketUpgrade, Error> {
        let upgrade = axum::extract::ws::WebSocketUpgrade::from_request_parts(parts, state).await;
        let upgrade = upgrade.map_err(|e| Error::new(e.status(), e.body_text()))?;
        let context = RequestContext::of(&parts.extensions)?;
        let (tasks, stream_owner) = (context.tasks.clone(), context.connection.stream_owner.clone());
        let revocation = context.revocation()?;
        let release = ReleaseSignal::new(&context.state, &context.connection, ClientHandle::Stream);
        Ok(WebSocketUpgrade { upgrade, tasks, stream_owner, revocation, release, breaks_off: false })
    }
}
