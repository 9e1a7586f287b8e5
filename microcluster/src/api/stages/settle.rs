//! Finishes the response. It replaces a status that would invite the client to repeat an effect, keeps private data out
//! of caches, and arranges for an endless stream to be closed.
//!
//! A write that changed no row is no effect. The result of a write outside a transaction omits the changes of triggers,
//! so it counts as having no effect only if it names no table with a `BEFORE` or `INSTEAD OF` trigger, and the schema
//! has not changed since. The schema is read only if the status depends on it.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use http::header::CACHE_CONTROL;
use http::{HeaderValue, StatusCode};

use super::authorize::Authorized;
use super::exchange::Exchange;
use crate::api::auth::doubt::{Doubt, is_rejection};
use crate::api::forwarding::chunk_framing;
use crate::api::reader_pause::{ReaderPause, WatchDeadline};
use crate::api::streams::stream_shutdown::{end_when, is_endless};
use crate::mistakes::warn_once;
use crate::retries::unknown_outcome;

pub(super) async fn settle(exchange: &mut Exchange<'_>, access: Authorized, mut response: Response) -> Response {
    let Exchange { route, context, unread, .. } = exchange;
    let Authorized { revocation, is_mutating, .. } = access;
    if matches!(context.doubt, Some(Doubt::AcceptedCertificate))
        && is_rejection(response.status())
        && let Err(error) = Box::pin(context.confirm_rejection()).await
    {
        response = error.into_response();
    }
    if response.status() == StatusCode::UNAUTHORIZED
        && let Err(error) = Box::pin(revocation.confirm_revocation()).await
    {
        response = error.into_response();
    }
    if revocation.is_revoked() || response.status() == StatusCode::REQUEST_TIMEOUT {
        unread.abandon();
    }
    if let Some(calls) = &context.calls {
        if is_mutating && !route.is_idempotent && calls.is_misreported_by(response.status()) {
            response = Box::pin(unknown_outcome::instead_of(response, route.errors.is_some())).await;
        }
        if calls.has_dropped_writes() && response.status().is_success() {
            warn_once(format!(
                "a handler of {} succeeded, but dropped a transaction, whose writes were rolled back; call commit(), \
                 or rollback() if that is intended",
                route.path
            ));
        }
    }
    // A cookie, a certificate or an application's own header does not keep a browser or proxy from storing a response.
    if !is_mutating && (route.check.is_some() || context.is_authenticated()) {
        response.headers_mut().entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    }
    let is_endless = is_endless(&response);
    if !is_endless && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return response;
    }
    let deadline = response.extensions().get::<WatchDeadline>().copied();
    if deadline.is_some() || is_endless && context.is_authenticated() {
        response.extensions_mut().insert(Arc::new(ReaderPause { deadline, revocation: revocation.clone() }));
    }
    if !is_endless {
        return response;
    }
    let response = end_when(response, context.streams_closing());
    if context.wants_framed_chunks { chunk_framing::frame(response) } else { response }
}
