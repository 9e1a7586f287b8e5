//! Tells a request that its client has disconnected, and cancels its writes if the client has asked for that.
//!
//! By default a write continues without its client, which may retry with an idempotency key to learn the outcome.

use http::{HeaderMap, HeaderName};
use tokio_util::sync::CancellationToken;

use super::Revocation;
use crate::api::rare_headers;
use crate::api::streams::websocket_close::End;

const HEADER: HeaderName = HeaderName::from_static("microcluster-cancel-on-disconnect");

/// Revokes a request's access if it is dropped before the handler has returned.
pub(in crate::api) struct CancelOnDisconnect<'a>(pub Option<&'a Revocation>);

impl CancelOnDisconnect<'_> {
    /// `None` unless the client has sent the header.
    pub fn of<'a>(headers: &HeaderMap, revocation: &'a Revocation) -> Option<CancelOnDisconnect<'a>> {
        Self::is_requested(headers).then(|| CancelOnDisconnect(Some(revocation)))
    }

    pub fn is_requested(headers: &HeaderMap) -> bool {
        rare_headers::contains(headers, &HEADER)
    }

    pub fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for CancelOnDisconnect<'_> {
    fn drop(&mut self) {
        if let Some(revocation) = self.0 {
            revocation.0.revoke(End::Forbidden);
        }
    }
}

/// Signals `Revocation::client_left` if it is dropped before the handler has returned.
pub(in crate::api) struct NoteDisconnect<'a>(pub Option<&'a Revocation>);

impl NoteDisconnect<'_> {
    pub fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for NoteDisconnect<'_> {
    fn drop(&mut self) {
        if let Some(revocation) = self.0 {
            revocation.disconnected().cancel();
        }
    }
}

impl Revocation {
    pub(in crate::api) fn disconnected(&self) -> &CancellationToken {
        self.0.client_left.get_or_init(CancellationToken::new)
    }

    /// Cancelled when the client disconnects while its handler continues.
    #[cfg(feature = "internal")]
    #[doc(hidden)]
    #[must_use]
    pub fn client_left(&self) -> CancellationToken {
        self.disconnected().clone()
    }
}
