//! What the stages work on.

use std::sync::Arc;

use axum::extract::Request;
use tokio::sync::Semaphore;

use crate::api::auth::revocation::Revocation;
use crate::api::context::RequestContext;
use crate::api::limits::unread_body::Unread;
use crate::api::route::Route;
use crate::state::State;

/// A request and its surroundings, for as long as its client waits.
pub(in crate::api) struct Exchange<'a> {
    pub route: &'a Arc<Route>,
    pub context: &'a mut RequestContext,
    /// Empty once `limit` has moved it into a [`Call`].
    pub request: &'a mut Request,
    pub unread: &'a mut Unread,
    /// The listener's slots for requests with a join token.
    pub token_slots: &'a Arc<Semaphore>,
}

/// A request that may run. It borrows nothing, because it may outlive its client.
pub(super) struct Call {
    pub route: Arc<Route>,
    pub state: State,
    pub request: Request,
    /// `None` if nothing can stop the request.
    pub revocation: Option<Revocation>,
}
