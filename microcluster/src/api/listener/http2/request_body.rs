//! The body of an HTTP/2 request. The connection's task moves each frame out of `h2` as it arrives, merges small ones,
//! and counts them against the memory budget. The stream's window reopens only when the handler has read them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use h2::{FlowControl, RecvStream};
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, EXPECT};
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::api::Backlog;
use crate::api::listener::limits::LINGER_PAUSE_MAX;

/// Frames are merged up to this size. One such chunk is a part of the request's own state.
const CHUNK_BYTES: usize = 16 << 10;

/// The connection's end of a body.
pub(super) struct Receiver {
    stream: RecvStream,
    inbox: Arc<Mutex<Inbox>>,
}

/// The handler's end.
struct RequestBody {
    inbox: Arc<Mutex<Inbox>>,
    window: FlowControl,
    bytes_left: Option<u64>,
    /// Asks for `100 Continue` at the first read.
    proceed: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
struct Inbox {
    chunks: VecDeque<Vec<u8>>,
    /// The sum of the chunks' capacities.
    bytes: usize,
    backlog: Option<Backlog>,
    /// What follows the chunks. `None` while more may arrive.
    end: Option<End>,
    reader: Option<Waker>,
    receiver: Option<Waker>,
}

enum End {
    Complete(Option<HeaderMap>),
    Failed(BoxError),
}

/// Splits a request. The channel fires when the client should get `100 Continue`.
pub(super) fn split(
    request: Request<RecvStream>,
    backlog: impl FnOnce() -> Backlog,
) -> (Request, Option<Receiver>, Option<oneshot::Receiver<()>>) {
    if request.body().is_end_stream() {
        return (request.map(|_| Body::empty()), None, None);
    }
    let (mut head, mut stream) = request.into_parts();
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let bytes_left = header(CONTENT_LENGTH).and_then(|length| length.parse::<u64>().ok());
    let expects = header(EXPECT).is_some_and(|expected| expected.eq_ignore_ascii_case("100-continue"));
    let (proceed, asked) = expects.then(oneshot::channel).unzip();
    let backlog = bytes_left.is_none_or(|length| length > CHUNK_BYTES as u64).then(backlog);
    if let Some(backlog) = &backlog {
        head.extensions.insert(backlog.clone());
    }
    let inbox = Arc::new(Mutex::new(Inbox { backlog, ..Inbox::default() }));
    let body = RequestBody { inbox: Arc::clone(&inbox), window: stream.flow_control().clone(), bytes_left, proceed };
    let mut receiver = Receiver { stream, inbox };
    // Most bodies arrive with their head.
    let is_over = receiver.poll_fill(&mut Context::from_waker(Waker::noop())).is_ready();
    let is_complete = is_over && receiver.stream.is_end_stream();
    (Request::from_parts(head, Body::new(body)), (!is_complete).then_some(receiver), asked)
}

impl Receiver {
    /// Receives the body. Once nobody wants the rest, discards it for up to `linger`, because some clients lose the
    /// response if their upload is reset.
    pub async fn run(mut self, linger: Option<Duration>) {
        poll_fn(|context| self.poll_fill(context)).await;
        if let Some(linger) = linger.filter(|_| !self.stream.is_end_stream()) {
            Box::pin(timeout(linger, self.discard())).await.ok();
        }
    }

    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut inbox = self.inbox.lock();
        if inbox.end.is_some() {
            return Poll::Ready(());
        }
        let filled = inbox.poll_fill(&mut self.stream, context);
        let polled = filled.map(|end| inbox.end = Some(end.map_or_else(End::Failed, End::Complete)));
        inbox.receiver = polled.is_pending().then(|| context.waker().clone());
        inbox.reader.take().into_iter().for_each(Waker::wake);
        polled
    }

    async fn discard(&mut self) {
        while let Ok(Some(Ok(data))) = timeout(LINGER_PAUSE_MAX, self.stream.data()).await {
            self.stream.flow_control().release_capacity(data.len()).ok();
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let mut inbox = self.inbox.lock();
        inbox.end.get_or_insert_with(|| End::Failed("the connection has closed".into()));
        inbox.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl Inbox {
    /// Returns the trailers at the end of the body.
    fn poll_fill(&mut self, from: &mut RecvStream, cx: &mut Context<'_>) -> Poll<Result<Option<HeaderMap>, BoxError>> {
        while let Some(data) = ready!(from.poll_data(cx)?) {
            self.push(&data);
            if let Some(Err(over)) = self.backlog.as_ref().map(|it| it.grow_to(self.bytes.saturating_sub(CHUNK_BYTES)))
            {
                self.clear(from.flow_control());
                return Poll::Ready(Err(over.into()));
            }
        }
        from.poll_trailers(cx).map_err(BoxError::from)
    }

    fn push(&mut self, data: &[u8]) {
        match self.chunks.back_mut().filter(|last| last.len() + data.len() <= CHUNK_BYTES) {
            Some(last) => {
                self.bytes -= last.capacity();
                last.reserve_exact((last.len() + data.len()).next_power_of_two() - last.len());
                last.extend_from_slice(data);
                self.bytes += last.capacity();
            }
            None if data.is_empty() => {}
            None => {
                let chunk = data.to_vec();
                self.bytes += chunk.capacity();
                self.chunks.push_back(chunk);
            }
        }
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        let chunk = self.chunks.pop_front()?;
        self.bytes -= chunk.capacity();
        if let Some(backlog) = &self.backlog {
            backlog.shrink_to(self.bytes.saturating_sub(CHUNK_BYTES));
        }
        Some(chunk)
    }

    fn clear(&mut self, window: &mut FlowControl) {
        while let Some(chunk) = self.pop() {
            window.release_capacity(chunk.len()).ok();
        }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let RequestBody { inbox, window, bytes_left, proceed } = self.get_mut();
        if let Some(proceed) = proceed.take() {
            // The response may have started already.
            proceed.send(()).ok();
        }
        let mut inbox = inbox.lock();
        if let Some(chunk) = inbox.pop() {
            // A closed stream needs no window.
            window.release_capacity(chunk.len()).ok();
            *bytes_left = bytes_left.map(|left| left.saturating_sub(chunk.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(chunk.into()))));
        }
        match &mut inbox.end {
            Some(End::Complete(trailers)) => Poll::Ready(trailers.take().map(Frame::trailers).map(Ok)),
            Some(End::Failed(error)) => Poll::Ready(Some(Err(std::mem::replace(error, error.to_string().into())))),
            None => {
                inbox.reader = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let inbox = self.inbox.lock();
        inbox.chunks.is_empty() && matches!(inbox.end, Some(End::Complete(None)))
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let mut inbox = self.inbox.lock();
        inbox.clear(&mut self.window);
        inbox.end = Some(End::Complete(None));
        inbox.receiver.take().into_iter().for_each(Waker::wake);
    }
}
