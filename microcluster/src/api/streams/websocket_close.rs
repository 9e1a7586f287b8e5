//! Sends a close frame on every WebSocket, even if its handler is cancelled. The handler owns the WebSocket; when it
//! drops it, the underlying stream returns to the daemon, which sends the frame. The stream also counts the
//! WebSocket's buffers against the memory budget.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::oneshot;

use super::websocket_frames::{Frames, close_frame, ends_with_close_frame};
use crate::support::memory_budget::MemoryReservation;

/// How long the stream may take to return, and then the client to respond to the close frame.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);
/// How many bytes a WebSocket reads at a time.
pub(crate) const READ_BUFFER_BYTES: usize = 16 << 10;

/// The two directions of a connection.
pub(crate) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for S {}

/// Why a WebSocket is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The handler returned.
    Done,
    /// The handler returned, and the connection must close without a close frame.
    BrokenOff,
    /// The daemon stops, or the server is closed or gets another address.
    Stop,
    /// The member is not ready, and its replica may be stale.
    Unready,
    /// The member that opened the websocket was removed from the cluster.
    Removed,
    /// The credential of the user that opened the websocket was revoked or has expired.
    Revoked,
    /// A check of the application no longer admits the client.
    Forbidden,
    /// The member cannot confirm that the client still has access.
    Unconfirmed,
    /// The handler failed.
    Failed,
    /// A message did not fit into the memory budget.
    OverBudget,
}

/// Gets the stream of a connection back if the connection becomes a websocket. Clones share one state.
#[derive(Clone, Default)]
pub(crate) struct StreamOwner(Arc<Ownership>);

#[derive(Default)]
struct Ownership {
    /// Separate from `back`, so that a write takes no lock.
    is_websocket: AtomicBool,
    back: Mutex<Option<oneshot::Sender<Returned>>>,
    memory: Mutex<Option<MemoryReservation>>,
}

/// A stream that returns to its owner when it is dropped.
pub(crate) struct OwnedStream {
    /// `None` only during the drop.
    stream: Option<Box<dyn ByteStream>>,
    owner: StreamOwner,
    frames: Frames,
    received: Frames,
    is_over_budget: bool,
}

/// A stream that was returned to its owner, and how much of its last frame was written.
struct Returned {
    stream: Box<dyn ByteStream>,
    frames: Frames,
    is_over_budget: bool,
}

/// Closes a WebSocket that its handler has dropped.
pub(crate) struct Closing(oneshot::Receiver<Returned>);

impl End {
    /// The code and the reason in the close frame, by RFC 6455.
    fn code(self) -> (u16, &'static str) {
        match self {
            End::Done | End::BrokenOff => (1000, ""),
            End::Stop => (1001, "the daemon is shutting down"),
            End::Unready => (1001, "this member is not ready; connect to another one"),
            End::Removed => (1008, "the member was removed from the cluster"),
            End::Revoked => (1008, "the credential was revoked or has expired, or the user's groups have changed"),
            End::Forbidden => (1008, "the client's access was revoked"),
            End::Unconfirmed => (1001, "this member cannot confirm the client's access; connect to another one"),
            End::Failed => (1011, "internal error; see the daemon's log for details"),
            End::OverBudget => (1009, "a message exceeds this client's share of the memory budget (--memory-budget)"),
        }
    }
}

impl StreamOwner {
    /// Call this before the first frame is written to the connection.
    pub fn begin_websocket(&self) -> Closing {
        let (back, returned) = oneshot::channel();
        *self.0.back.lock() = Some(back);
        self.0.is_websocket.store(true, Ordering::Release);
        Closing(returned)
    }

    /// Counts the buffers of a WebSocket that holds whole messages.
    pub fn count_in(&self, memory: MemoryReservation) {
        *self.0.memory.lock() = Some(memory);
    }

    fn is_websocket(&self) -> bool {
        self.0.is_websocket.load(Ordering::Acquire)
    }
}

impl fmt::Debug for StreamOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamOwner").field("is_websocket", &self.is_websocket()).finish_non_exhaustive()
    }
}

impl Closing {
    /// Sends a close frame, unless the handler has sent one, and waits briefly for the response of the client. Does
    /// nothing if a task of the handler still uses the websocket.
    pub async fn end(self, end: End) {
        let Ok(Ok(returned)) = tokio::time::timeout(RESPONSE_TIMEOUT, self.0).await else { return };
        let Returned { mut stream, frames, is_over_budget } = returned;
        let end = if is_over_budget { End::OverBudget } else { end };
        let close = async {
            if end == End::BrokenOff {
                return stream.shutdown().await;
            }
            if frames.can_close() {
                let (code, reason) = end.code();
                stream.write_all(&close_frame(code, reason)).await?;
                stream.flush().await?;
                read_to_close_frame(&mut stream).await?;
                return stream.shutdown().await;
            }
            // The client may have replied to the handler's close frame already, and wait for the end of the stream.
            stream.shutdown().await?;
            read_to_close_frame(&mut stream).await
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, close).await {
            Ok(Ok(())) => {}
            Ok(Err(e)) => tracing::debug!(error = %e, "WebSocket closed without a close frame"),
            Err(_) => tracing::debug!("WebSocket client did not respond to the close frame"),
        }
    }
}

/// Reads up to the client's close frame. If bytes were left unread, the system would reset the connection, and the
/// client might lose the daemon's close frame.
async fn read_to_close_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    let mut bytes = vec![0; 16 << 10];
    loop {
        let count = stream.read(&mut bytes).await?;
        if count == 0 || ends_with_close_frame(&bytes[..count]) {
            return Ok(());
        }
    }
}

impl OwnedStream {
    pub fn new(stream: Box<dyn ByteStream>, owner: StreamOwner) -> Self {
        OwnedStream {
            stream: Some(stream),
            owner,
            frames: Frames::default(),
            received: Frames::default(),
            is_over_budget: false,
        }
    }

    /// Each direction's buffer keeps the size of its longest message, and the handler has a copy of the message.
    fn count_buffers(&mut self) -> io::Result<()> {
        let messages = self.received.longest_passed().saturating_add(self.frames.longest_announced());
        let bytes = usize::try_from(messages).unwrap_or(usize::MAX).saturating_mul(2).saturating_add(READ_BUFFER_BYTES);
        let counted = self.owner.0.memory.lock().as_mut().map_or(Ok(()), |memory| memory.raise_to(bytes));
        self.is_over_budget |= counted.is_err();
        counted.map_err(|over| io::Error::new(io::ErrorKind::OutOfMemory, over))
    }

    fn stream(&mut self) -> io::Result<Pin<&mut (dyn ByteStream + 'static)>> {
        self.stream.as_deref_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Drop for OwnedStream {
    fn drop(&mut self) {
        if !self.owner.is_websocket() {
            return;
        }
        self.owner.0.memory.lock().take();
        let back = self.owner.0.back.lock().take();
        if let (Some(back), Some(stream)) = (back, self.stream.take()) {
            // If the owner has timed out, the send fails and the stream closes.
            let (frames, is_over_budget) = (std::mem::take(&mut self.frames), self.is_over_budget);
            drop(back.send(Returned { stream, frames, is_over_budget }));
        }
    }
}

impl AsyncRead for OwnedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, filled) = (self.get_mut(), buffer.filled().len());
        ready!(this.stream()?.poll_read(cx, buffer))?;
        if this.owner.is_websocket() {
            this.received.written(&buffer.filled()[filled..]);
            this.count_buffers().inspect_err(|_| buffer.set_filled(filled))?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OwnedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = this.stream()?.poll_write(cx, bytes);
        if let Poll::Ready(Ok(count)) = written
            && this.owner.is_websocket()
        {
            this.frames.written(&bytes[..count]);
            this.count_buffers()?;
        }
        written
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.owner.is_websocket() {
            let first = slices.iter().find(|slice| !slice.is_empty()).map_or(&[][..], |slice| slice);
            return self.poll_write(cx, first);
        }
        self.get_mut().stream()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream()?.poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    /// What the daemon sends after the handler has written these bytes and dropped the websocket.
    async fn sent_after(written: &[u8], end: End) -> Vec<u8> {
        let (mut client, server) = duplex(1 << 10);
        let owner = StreamOwner::default();
        let mut stream = OwnedStream::new(Box::new(server), owner.clone());
        stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n").await.unwrap();
        let closing = owner.begin_websocket();
        stream.write_all(written).await.unwrap();
        drop(stream);
        closing.end(end).await;
        let mut read = Vec::new();
        client.read_to_end(&mut read).await.unwrap();
        let place = read.windows(4).position(|part| part == b"\r\n\r\n").unwrap();
        read.split_off(place + 4 + written.len())
    }

    #[tokio::test]
    async fn a_websocket_ends_with_a_close_frame() {
        let text = [0x81, 2, b'h', b'i'];
        for (end, code) in [(End::Done, 1000_u16), (End::Stop, 1001), (End::Removed, 1008), (End::Failed, 1011)] {
            let frame = sent_after(&text, end).await;
            assert_eq!((frame[0], &frame[2..4]), (0x88, &code.to_be_bytes()[..]), "{end:?}");
        }
    }

    #[tokio::test]
    async fn a_websocket_can_end_without_a_close_frame() {
        assert_eq!(sent_after(&[0x81, 2, b'h', b'i'], End::BrokenOff).await, b"");
    }

    #[tokio::test]
    async fn sends_no_second_close_frame_and_none_inside_another_frame() {
        assert_eq!(sent_after(&[0x88, 2, 3, 232], End::Stop).await, b"");
        assert_eq!(sent_after(&[0x81, 5, b'h', b'i'], End::Stop).await, b"");
    }

    #[tokio::test]
    async fn a_websocket_that_is_still_in_use_stays_open() {
        let (mut client, server) = duplex(1 << 10);
        let owner = StreamOwner::default();
        let mut kept = OwnedStream::new(Box::new(server), owner.clone());
        owner.begin_websocket().end(End::Done).await;
        kept.write_all(b"still here").await.unwrap();
        let mut read = [0; 10];
        client.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"still here");
    }
}
