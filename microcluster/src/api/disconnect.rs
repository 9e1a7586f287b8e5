//! Tells a handler that continues without its client that the client has disconnected.

use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

/// An extractor that tells a handler when its client has disconnected, also if another member forwarded the request.
///
/// A POST, PUT, PATCH or DELETE handler keeps running without its client. A long poll should stop instead, so that it
/// claims no work for a client that cannot receive it:
///
/// ```
/// use microcluster::{Disconnect, Error, Json, Result};
///
/// # async fn work_is_available() {}
/// # async fn claim() -> Result<i64> { Ok(7) }
/// async fn task_claim(disconnect: Disconnect) -> Result<Json<i64>> {
///     tokio::select! {
///         biased;
///         () = disconnect.disconnected() => Err(Error::unavailable("the client has disconnected")),
///         () = work_is_available() => claim().await.map(Json),
///     }
/// }
/// ```
///
/// The client can still disconnect just after the check, so a claim also needs a lease. A GET handler and a mounted
/// service need no signal, because a disconnect cancels them.
///
/// Over HTTP/1.1, the daemon notices a disconnect only after the request's body. It discards up to 64 KiB that the
/// handler ignores; the handler must read a longer body, or one that waits for `100 Continue`. A pipelined request also
/// hides the disconnect. A proxy must pass it on, as HAProxy does with `option abortonclose`.
#[doc(alias("long_poll", "cancellation"))]
#[derive(Clone, Debug, Default)]
pub struct Disconnect(
    /// The token is created on first use, because most requests never need it.
    Arc<OnceLock<CancellationToken>>,
);

impl Disconnect {
    /// Completes when the client has disconnected.
    pub async fn disconnected(&self) {
        self.token().cancelled().await;
    }

    /// Whether the client has disconnected.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.0.get().is_some_and(CancellationToken::is_cancelled)
    }

    pub(crate) fn signal(&self) {
        self.token().cancel();
    }

    fn token(&self) -> &CancellationToken {
        self.0.get_or_init(CancellationToken::new)
    }
}

/// Fires the signal if it is dropped before the handler has returned.
pub(super) struct SignalOnDrop<'a>(pub Option<&'a Disconnect>);

impl SignalOnDrop<'_> {
    pub fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for SignalOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(disconnect) = self.0 {
            disconnect.signal();
        }
    }
}
