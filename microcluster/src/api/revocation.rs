//! Cancels a user's open requests and streams when the credential is revoked or expires.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use hyper::body::{Frame, SizeHint};

use super::sign_in::invalid;
use crate::cluster::Credential;

/// A response up to this size is sent in full, even if its credential has become invalid in the meantime.
const WHOLE_BYTES_MAX: u64 = 64 << 10;

/// Runs a request while its user's credential is valid. A mutating request is not cancelled.
pub(super) async fn while_valid(
    credential: &Credential,
    is_detached: bool,
    run: impl Future<Output = Response>,
) -> Response {
    let response = tokio::select! {
        biased;
        () = credential.ended(), if !is_detached => {
            return invalid("the user's credential was revoked or has expired").into_response();
        }
        response = run => response,
    };
    if response.body().size_hint().exact().is_some_and(|bytes| bytes <= WHOLE_BYTES_MAX) {
        return response;
    }
    let ended = credential.ended().boxed();
    response.map(|body| Body::new(CutOff { body, ended }))
}

/// A body that is aborted when its user's credential is revoked or expires.
struct CutOff {
    body: Body,
    ended: BoxFuture<'static, ()>,
}

impl HttpBody for CutOff {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // Checked first, because the next piece may always be ready.
        if self.ended.poll_unpin(context).is_ready() {
            (self.body, self.ended) = (Body::empty(), std::future::pending().boxed());
            return Poll::Ready(Some(Err(axum::Error::new("the user's credential was revoked or has expired"))));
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
