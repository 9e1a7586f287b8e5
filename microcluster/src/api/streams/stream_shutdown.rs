//! Long-lived streaming responses, such as watches and server-sent events. On shutdown the daemon closes them between
//! two chunks. Otherwise they would delay shutdown for the whole drain timeout and then look truncated to their
//! clients.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::HeaderName;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use hyper::body::Frame;

/// The content type of server-sent events, which never end by themselves.
const EVENTS: &[u8] = b"text/event-stream";

/// Marks a response as endless, also for a member that forwards it.
pub(crate) const ENDLESS: HeaderName = HeaderName::from_static("microcluster-endless");

/// In the extensions of an endless response: where its body may end.
#[derive(Clone)]
pub(crate) enum Boundaries {
    /// Each frame is a chunk of the handler.
    Frames,
    /// The frames come from another member. The flag is set while a chunk is incomplete.
    Relayed(Arc<AtomicBool>),
    Unknown,
}

/// Marks a response that ends inside of its layers, so that they can complete their encoding.
#[derive(Clone)]
struct EndsByItself;

struct Ended {
    body: Body,
    boundaries: Boundaries,
    /// `None` once it has completed.
    over: Option<BoxFuture<'static, ()>>,
}

pub(crate) fn is_endless(response: &Response) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE).map(|value| value.as_bytes());
    let has_events = content_type
        .and_then(|value| value.get(..EVENTS.len()))
        .is_some_and(|value| value.eq_ignore_ascii_case(EVENTS));
    has_events || response.headers().contains_key(ENDLESS)
}

/// Closes a streaming response after `over` has completed: cleanly between two chunks, or with an error if their
/// boundaries are unknown.
pub(crate) fn end_when(mut response: Response, over: impl Future<Output = ()> + Send + 'static) -> Response {
    let ends_by_itself = response.extensions_mut().insert(EndsByItself).is_some();
    let boundaries = match is_encoded(&response) {
        true if ends_by_itself => return response,
        true => Boundaries::Unknown,
        false => response.extensions().get().cloned().unwrap_or(Boundaries::Frames),
    };
    response.map(|body| Body::new(Ended { body, boundaries, over: Some(over.boxed()) }))
}

/// Whether the body is compressed, and so cannot end after any frame.
pub(crate) fn is_encoded(response: &Response) -> bool {
    response.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity")
}

impl HttpBody for Ended {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // Checked first, because the next chunk may always be ready.
        self.over.take_if(|over| over.poll_unpin(context).is_ready());
        match &self.boundaries {
            _ if self.over.is_some() => {}
            Boundaries::Relayed(is_incomplete) if is_incomplete.load(Ordering::Relaxed) => {}
            Boundaries::Unknown => return Poll::Ready(Some(Err(axum::Error::new("the daemon has closed the stream")))),
            _ => self.body = Body::empty(),
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use futures_util::stream;
    use http::HeaderValue;
    use http_body_util::BodyExt;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn an_endless_response_ends_without_an_error() {
        let over = CancellationToken::new();
        let ticks = Body::from_stream(stream::repeat_with(|| Ok::<_, std::io::Error>(Bytes::from("tick\n"))));
        let mut response = end_when(ticks.into_response(), over.clone().cancelled_owned());
        let first = response.body_mut().frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(first, "tick\n");
        over.cancel();
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "", "nothing follows");
    }

    #[test]
    fn events_and_marked_responses_are_endless() {
        let with = |content_type: &'static str| ([(CONTENT_TYPE, content_type)], "").into_response();
        assert!(is_endless(&with("text/event-stream")) && is_endless(&with("Text/Event-Stream; charset=utf-8")));
        assert!(!is_endless(&with("text/plain")) && !is_endless(&with("text")) && !is_endless(&"".into_response()));
        let mut marked = "".into_response();
        marked.headers_mut().insert(ENDLESS, HeaderValue::from_static("true"));
        assert!(is_endless(&marked));
    }
}
