//! The timeout of a request body that is collected in memory. Data that arrives extends it.

use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use http::StatusCode;
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, Sleep};

use crate::error::Error;

/// A body that sustains this many bytes per second never times out.
const RATE_MIN: u32 = 8 << 10;
/// Keeps deadlines from overflowing.
const TIMEOUT_MAX: Duration = Duration::from_hours(365 * 24);

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the request body did not arrive within {0:?}, and was slower than {rate} KiB/s", rate = RATE_MIN >> 10)]
pub(crate) struct TooSlow(Duration);

/// A body that fails with [`TooSlow`].
pub(super) struct Paced {
    body: Body,
    timeout: Duration,
    has_waited: bool,
    timer: Option<Pin<Box<Sleep>>>,
    reader: Option<UnknownReader>,
}

/// A third-party reader, such as one of axum's extractors. If it drops the first chunk, it is streaming, and no timeout
/// applies.
struct UnknownReader {
    first_chunk: Option<Weak<Bytes>>,
    /// Records a timeout, because such a reader reports every failed body as 400.
    expiry: Arc<OnceLock<TooSlow>>,
}

struct FirstChunk(Arc<Bytes>);

impl Paced {
    pub fn new(body: Body, timeout: Duration) -> Paced {
        Paced { body, timeout: timeout.min(TIMEOUT_MAX), has_waited: false, timer: None, reader: None }
    }

    /// Applies the timeout only if the reader collects the body, and records in `expiry` when it has expired.
    pub fn if_collected(self, expiry: Arc<OnceLock<TooSlow>>) -> Paced {
        Paced { reader: Some(UnknownReader { first_chunk: None, expiry }), ..self }
    }

    fn arrived(&mut self, data: Bytes) -> Bytes {
        if let Some(timer) = &mut self.timer {
            let earned = Duration::from_secs(data.len() as u64) / RATE_MIN;
            // Cap the earned time, so that a fast start does not permit a long stall.
            let deadline = (timer.deadline() + earned).min(Instant::now() + self.timeout);
            timer.as_mut().reset(deadline);
        }
        match &mut self.reader {
            Some(reader) if reader.first_chunk.is_none() && !data.is_empty() && !self.body.is_end_stream() => {
                let chunk = Arc::new(data);
                reader.first_chunk = Some(Arc::downgrade(&chunk));
                Bytes::from_owner(FirstChunk(chunk))
            }
            _ => data,
        }
    }

    fn poll_expired(&mut self, context: &mut Context<'_>) -> Poll<TooSlow> {
        // A short body usually arrives with the head, and hyper hands it over after the first poll. It needs no timer.
        if !std::mem::replace(&mut self.has_waited, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.reader.iter().flat_map(|reader| &reader.first_chunk).any(|chunk| chunk.strong_count() == 0) {
            self.timer = None;
            return Poll::Pending;
        }
        ready!(self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(self.timeout))).as_mut().poll(context));
        let late = TooSlow(self.timeout);
        Poll::Ready(self.reader.as_ref().map_or(late, |reader| *reader.expiry.get_or_init(|| late)))
    }
}

impl HttpBody for Paced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        match Pin::new(&mut this.body).poll_frame(context) {
            Poll::Pending => this.poll_expired(context).map(|late| Some(Err(axum::Error::new(late)))),
            ready => ready.map_ok(|frame| frame.map_data(|data| this.arrived(data))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for FirstChunk {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<TooSlow> for Error {
    fn from(late: TooSlow) -> Error {
        Error::new(StatusCode::REQUEST_TIMEOUT, late.to_string())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt, stream};
    use http_body_util::BodyExt;

    use super::*;

    /// Each chunk has a delay in seconds and a size.
    fn paced(chunks: Vec<(u64, u32)>) -> Paced {
        let chunks = stream::iter(chunks).then(async |(seconds, bytes)| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            std::io::Result::Ok(vec![0_u8; bytes as usize])
        });
        Paced::new(Body::from_stream(chunks), Duration::from_secs(30)).if_collected(Arc::default())
    }

    #[tokio::test(start_paused = true)]
    async fn a_collected_body_needs_the_minimum_rate() {
        for (chunks, arrives) in [
            (vec![(1, 1); 29], true),
            (vec![(1, 1); 31], false),
            (vec![(31, 1)], false),
            (vec![(1, RATE_MIN); 300], true),
            (vec![(1, RATE_MIN / 2); 300], false),
            (vec![(1, RATE_MIN * 300), (31, 1)], false),
        ] {
            assert_eq!(paced(chunks.clone()).collect().await.is_ok(), arrives, "{chunks:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_streaming_reader_keeps_its_own_pace() {
        let mut body = paced(vec![(1, 1), (1000, 1), (1000, 1)]);
        while let Some(frame) = body.frame().await {
            frame.unwrap();
        }
    }
}
