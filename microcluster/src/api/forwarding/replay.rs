//! A request body that streams, and can be sent again for as long as it is short.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use http::HeaderMap;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;

pub(super) struct Replay(Arc<Mutex<Recording>>);

struct Recording {
    source: Body,
    length: Option<u64>,
    /// `None` once the body has exceeded the limit.
    prefix: Option<Prefix>,
    bytes_max: usize,
    /// Only the newest reader may continue.
    readers: u32,
    failure: Option<axum::Error>,
}

/// A copy of the body so far. Frames are not kept, because a tiny frame would retain far more than its size.
#[derive(Clone, Default)]
struct Prefix {
    data: Vec<u8>,
    trailers: Option<HeaderMap>,
}

struct Reader {
    recording: Arc<Mutex<Recording>>,
    number: u32,
    unsent: Prefix,
    bytes_left: Option<u64>,
}

impl Replay {
    /// Records up to `bytes_max` of the body, and nothing of one that is known to be longer.
    pub fn new(source: Body, bytes_max: usize) -> Replay {
        let length = if source.is_end_stream() { Some(0) } else { source.size_hint().exact() };
        let bytes_max = if length.is_some_and(|length| length > bytes_max as u64) { 0 } else { bytes_max };
        let recording =
            Recording { source, length, prefix: Some(Prefix::default()), bytes_max, readers: 0, failure: None };
        Replay(Arc::new(Mutex::new(recording)))
    }

    pub fn length(&self) -> Option<u64> {
        self.0.lock().length
    }

    /// The body from its start, unless a part of it is gone. Earlier readers fail from now on.
    pub fn read(&self) -> Option<Body> {
        let mut recording = self.0.lock();
        let unsent = recording.prefix.clone()?;
        recording.readers += 1;
        let (number, bytes_left) = (recording.readers, recording.length);
        Some(Body::new(Reader { recording: Arc::clone(&self.0), number, unsent, bytes_left }))
    }

    /// Why the client's body has failed, if it has.
    pub fn take_failure(&self) -> Option<axum::Error> {
        self.0.lock().failure.take()
    }
}

impl Recording {
    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Poll::Ready(match ready!(Pin::new(&mut self.source).poll_frame(context)) {
            Some(Ok(frame)) => {
                match &mut self.prefix {
                    Some(prefix) if prefix.data.len() + length(&frame) <= self.bytes_max => match frame.data_ref() {
                        Some(data) => prefix.data.extend_from_slice(data),
                        None => prefix.trailers = frame.trailers_ref().cloned(),
                    },
                    _ => self.prefix = None,
                }
                Some(Ok(frame))
            }
            Some(Err(error)) => {
                // Strip the causes: hyper would reuse the client's reset code, and `NO_ERROR` looks like a complete
                // body.
                let reported = axum::Error::new(error.to_string());
                (self.prefix, self.failure) = (None, Some(error));
                Some(Err(reported))
            }
            None => {
                self.source = Body::empty();
                None
            }
        })
    }
}

impl HttpBody for Reader {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let mut recording = this.recording.lock();
        if recording.readers != this.number {
            return Poll::Ready(Some(Err(axum::Error::new("the request was sent to another member"))));
        }
        let frame = if !this.unsent.data.is_empty() {
            Some(Ok(Frame::data(std::mem::take(&mut this.unsent.data).into())))
        } else if let Some(trailers) = this.unsent.trailers.take() {
            Some(Ok(Frame::trailers(trailers)))
        } else {
            ready!(recording.poll_source(context))
        };
        if let Some(Ok(frame)) = &frame {
            this.bytes_left = this.bytes_left.map(|left| left.saturating_sub(length(frame) as u64));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let recording = self.recording.lock();
        recording.readers == self.number
            && recording.source.is_end_stream()
            && self.unsent.data.is_empty()
            && self.unsent.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

fn length(frame: &Frame<Bytes>) -> usize {
    frame.data_ref().map_or(0, Bytes::len)
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use http_body_util::BodyExt;

    use super::*;

    fn replay(second: Result<&'static str, &'static str>, bytes_max: usize) -> Replay {
        Replay::new(Body::from_stream(stream::iter([Ok("one"), second])), bytes_max)
    }

    #[tokio::test]
    async fn a_body_starts_again_only_while_all_of_it_is_there() {
        for (bytes_max, is_whole) in [(6, true), (5, false)] {
            let body = replay(Ok("two"), bytes_max);
            let mut first = body.read().unwrap();
            first.frame().await.unwrap().unwrap();
            assert_eq!(body.read().unwrap().collect().await.unwrap().to_bytes(), "onetwo");
            assert!(!first.is_end_stream() && first.collect().await.is_err());
            assert_eq!(body.read().is_some(), is_whole);
        }
    }

    #[tokio::test]
    async fn a_recording_keeps_data_and_trailers_but_no_read_buffer() {
        let buffer = Bytes::from(vec![b'x'; 1000]);
        let trailers = HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
        let frames =
            [Frame::data(buffer.slice(..1)), Frame::data(buffer.slice(1..2)), Frame::trailers(trailers.clone())];
        let source = http_body_util::StreamBody::new(stream::iter(frames.map(std::io::Result::Ok)));
        let body = Replay::new(Body::new(source), 2);
        for _ in 0..2 {
            let collected = body.read().unwrap().collect().await.unwrap();
            assert_eq!(collected.trailers(), Some(&trailers));
            assert_eq!(collected.to_bytes(), "xx");
        }
        assert!(buffer.is_unique());
    }

    #[tokio::test]
    async fn a_truncated_body_is_never_sent_again() {
        let body = replay(Err("reset"), 100);
        assert!(body.read().unwrap().collect().await.is_err());
        assert!(body.take_failure().is_some() && body.read().is_none());
    }
}
