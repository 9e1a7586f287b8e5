//! Long-lived streaming responses, such as watches and server-sent events. On shutdown the daemon closes them between
//! two chunks. Otherwise they would delay shutdown for the whole drain timeout and then look truncated to their
//! clients.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::HeaderName;
use http::header::CONTENT_TYPE;
use hyper::body::Frame;

use crate::api::rare_headers;

/// The content type of server-sent events, which never end by themselves.
const EVENTS: &[u8] = b"text/event-stream";

/// Marks a response as endless, also for a member that forwards it.
pub(crate) const ENDLESS: HeaderName = HeaderName::from_static("microcluster-endless");

struct Ended {
    body: Body,
    over: BoxFuture<'static, ()>,
}

pub(crate) fn is_endless(response: &Response) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE).map(|value| value.as_bytes());
    let has_events = content_type
        .and_then(|value| value.get(..EVENTS.len()))
        .is_some_and(|value| value.eq_ignore_ascii_case(EVENTS));
    has_events || rare_headers::find(response.headers(), &ENDLESS).is_some()
}

/// Closes a streaming response when `over` completes. To the client, the response looks complete.
pub(crate) fn end_when(response: Response, over: impl Future<Output = ()> + Send + 'static) -> Response {
    response.map(|body| Body::new(Ended { body, over: over.boxed() }))
}

impl HttpBody for Ended {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        // Checked first, because the next chunk may always be ready.
        if self.over.poll_unpin(context).is_ready() {
            (self.body, self.over) = (Body::empty(), std::future::pending().boxed());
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
