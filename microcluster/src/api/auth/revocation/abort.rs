//! Applies a revocation to the handler and the bodies of an HTTP request.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::StatusCode;
use hyper::body::{Frame, SizeHint};
use microcluster_client::internal::key_headers::OUTCOME;

use super::{Revocation, rejection};
use crate::api::route::OnDisconnect;
use crate::api::streams::websocket_close::End;

/// A response up to this size is sent in full, even if the access has been revoked in the meantime.
const WHOLE_BYTES_MAX: u64 = 64 << 10;

/// Makes reading the request body fail after a revocation, so that a slow upload cannot outlast it.
pub(in crate::api) fn cut_off_request(revocation: &Revocation, request: &mut Request) {
    if !request.body().is_end_stream() {
        *request.body_mut() = cut_off(revocation, std::mem::take(request.body_mut()));
    }
}

/// Runs a request until its access is revoked. A detached request is awaited, because it continues anyway.
pub(in crate::api) async fn while_valid(
    revocation: &Revocation,
    on_disconnect: OnDisconnect,
    run: Pin<&mut impl Future<Output = Response>>,
) -> Response {
    let response = match on_disconnect {
        OnDisconnect::Cancel => revocation.until_ended(run).await,
        OnDisconnect::Continue | OnDisconnect::Complete => Ok(run.await),
    };
    let response = response.and_then(|response| match (revocation.0.end.get(), response.status()) {
        // Keep a response with an outcome, because replacing it with a rejection would hide that the request has run.
        (_, StatusCode::BAD_REQUEST) if response.headers().contains_key(OUTCOME) => Ok(response),
        // The handler reports a truncated body or a cancelled write. The client has to learn the cause.
        (Some(end), StatusCode::BAD_REQUEST | StatusCode::SERVICE_UNAVAILABLE) => Err(*end),
        (None, StatusCode::SERVICE_UNAVAILABLE) if revocation.authorization().is_in_doubt() => Err(End::Unconfirmed),
        _ => Ok(response),
    });
    match response {
        Ok(response) if response.body().size_hint().exact().is_some_and(|bytes| bytes <= WHOLE_BYTES_MAX) => response,
        Ok(response) => response.map(|body| cut_off(revocation, revocation.confirmed(body))),
        Err(end) => revocation.rejection(end).into_response(),
    }
}

impl Revocation {
    /// Why the handler, which has returned `status`, or one of its writes was stopped. `None` unless the cause is the
    /// loss of the caller's access.
    pub(crate) fn interruption(&self, status: StatusCode) -> Option<&'static str> {
        // A member that the handler forwarded the request to has rejected the credential.
        let is_rejected = status == StatusCode::UNAUTHORIZED && self.has_ended();
        if !is_rejected && !self.writes().has_stopped_work() {
            return None;
        }
        Some(match self.0.end.get() {
            // The writes have yielded to a revocation that is not committed, and the handler has recovered.
            None if status.is_success() && !self.has_ended() => return None,
            None | Some(End::Revoked) => "its caller's credential was revoked or has expired, or its groups changed",
            Some(End::Removed) => "the calling member was removed",
            Some(End::Unconfirmed) => "its caller's access could not be confirmed",
            Some(_) => "its caller lost a permission, or cancelled it",
        })
    }
}

fn cut_off(revocation: &Revocation, body: Body) -> Body {
    let revocation = revocation.clone();
    Body::new(CutOff { body, ended: async move { revocation.ended().await }.boxed() })
}

/// A body that is aborted on revocation.
struct CutOff {
    body: Body,
    ended: BoxFuture<'static, End>,
}

impl HttpBody for CutOff {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // Checked first, because the next chunk may always be ready.
        if let Poll::Ready(end) = self.ended.poll_unpin(context) {
            (self.body, self.ended) = (Body::empty(), std::future::pending().boxed());
            return Poll::Ready(Some(Err(axum::Error::new(rejection(end)))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
