//! Runs an application action on a non-resource path.

use std::io;

use futures_util::{StreamExt as _, stream};
use microcluster::axum::body::Body;
use microcluster::axum::middleware::Next;
use microcluster::axum::response::Response;

/// In the extensions of a request: the product answers it, once its user may send it.
#[derive(Clone, Debug)]
pub(crate) struct OwnAction {
    pub next: Next,
    /// Whether the request has come to another server than the API server.
    pub is_elsewhere: bool,
}

/// A long answer until the user loses the right to it. Then it breaks off, so that the client does not take it for a
/// whole one.
pub(crate) fn break_off(response: Response, lost: impl Future<Output = ()> + Send + 'static) -> Response {
    response.map(|body| {
        let begin = Some((body.into_data_stream(), Box::pin(lost)));
        Body::from_stream(stream::unfold(begin, |rest| async {
            let (mut pieces, mut lost) = rest?;
            tokio::select! {
                biased;
                () = &mut lost => Some((Err(io::Error::other("the user's permission was revoked")), None)),
                piece = pieces.next() => Some((piece?.map_err(io::Error::other), Some((pieces, lost)))),
            }
        }))
    })
}
