//! Revokes a request's access when its client disconnects, if the client has asked for that.
//!
//! By default a write continues without its client, which may retry with an idempotency key to learn the outcome.

use http::{HeaderMap, HeaderName};

use super::Revocation;
use crate::api::streams::websocket_close::End;

const HEADER: HeaderName = HeaderName::from_static("microcluster-cancel-on-disconnect");

/// Revokes a request's access if it is dropped before the handler has returned.
pub(crate) struct CancelOnDisconnect<'a>(pub Option<&'a Revocation>);

impl CancelOnDisconnect<'_> {
    /// `None` unless the client has sent the header.
    pub fn of<'a>(headers: &HeaderMap, revocation: &'a Revocation) -> Option<CancelOnDisconnect<'a>> {
        Self::is_requested(headers).then(|| CancelOnDisconnect(Some(revocation)))
    }

    pub fn is_requested(headers: &HeaderMap) -> bool {
        headers.contains_key(HEADER)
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
