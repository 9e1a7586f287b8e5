//! Tells a handler that continues without its client that the client has disconnected.

use std::sync::{Arc, OnceLock};

use axum::extract::FromRequestParts;
use http::request::Parts;
use tokio_util::sync::CancellationToken;

use super::context::RequestContext;
use crate::error::Error;

/// Signals that the client of a request has disconnected before its response.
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
    #[cfg(feature = "internal")]
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.0.get().is_some_and(CancellationToken::is_cancelled)
    }

    /// The signal of a request. It never fires for a handler that a disconnect cancels.
    pub(super) fn of(context: &RequestContext) -> Disconnect {
        context.disconnect.clone().unwrap_or_default()
    }

    fn token(&self) -> &CancellationToken {
        self.0.get_or_init(CancellationToken::new)
    }
}

impl<S: Sync> FromRequestParts<S> for Disconnect {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Disconnect, Error> {
        RequestContext::of(&parts.extensions).map(Disconnect::of)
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
            disconnect.token().cancel();
        }
    }
}
