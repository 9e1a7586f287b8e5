//! Cancels the writes of a request whose client disconnects, if the client has asked for that.
//!
//! By default a write continues without its client, which may retry with an idempotency key to learn the outcome.

use http::{HeaderMap, HeaderName};

use super::Revocation;
use crate::api::rare_headers;
use crate::api::websocket_close::End;

const HEADER: HeaderName = HeaderName::from_static("microcluster-cancel-on-disconnect");

/// Revokes a request's access if it is dropped before the handler has returned.
pub(in crate::api) struct CancelOnDisconnect<'a>(Option<&'a Revocation>);

impl CancelOnDisconnect<'_> {
    /// `None` unless the client has sent the header.
    pub fn of<'a>(headers: &HeaderMap, revocation: &'a Revocation) -> Option<CancelOnDisconnect<'a>> {
        rare_headers::find(headers, &HEADER).map(|_| CancelOnDisconnect(Some(revocation)))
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
