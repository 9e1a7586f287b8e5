//! A stream that times out if the client sends no first request or stops reading.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::connection_drain::Running;
use super::connection_slots::Slot;

/// The first bytes of an HTTP/2 client. Hyper has no timeout of its own until it can tell HTTP/2 from HTTP/1.1 by them.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(super) struct StallTimeout<S> {
    stream: S,
    limit: Duration,
    /// The timeout for the first bytes. `None` when they tell the version of HTTP.
    beginning: Option<Pin<Box<Sleep>>>,
    /// Bytes read while `beginning` runs.
    begun: usize,
    /// The timeout of a write that waits for the client.
    waiting: Option<Pin<Box<Sleep>>>,
    running: Running,
    _slot: Option<Arc<Slot>>,
}

impl<S> StallTimeout<S> {
    pub fn new(stream: S, beginning: Duration, limit: Duration, running: Running) -> Self {
        let beginning = Some(Box::pin(tokio::time::sleep(beginning)));
        StallTimeout { stream, limit, beginning, begun: 0, waiting: None, running, _slot: None }
    }

    /// Keeps the slot until the stream is dropped, which for a WebSocket is long after the upgrade.
    pub fn holding(self, slot: Arc<Slot>) -> Self {
        StallTimeout { _slot: Some(slot), ..self }
    }

    /// For reads and writes. A flush does not count, because it succeeds even without bytes.
    fn note<T>(&self, moved: &Poll<T>) {
        if moved.is_ready() {
            self.running.moved();
        }
    }

    /// For writes and flushes: a pending one means that the client has bytes to read.
    fn watch_bytes<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        self.running.blocked(written.is_pending());
        self.watch(context, written)
    }

    fn watch<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waiting = None;
            return written;
        }
        let limit = self.limit;
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        ready!(waiting.as_mut().poll(context));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for StallTimeout<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let filled = buffer.filled().len();
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        this.note(&read);
        let Some(beginning) = &mut this.beginning else {
            return read;
        };
        if read.is_pending() {
            ready!(beginning.as_mut().poll(cx));
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client sent no request")));
        }
        let new = &buffer.filled()[filled..];
        let rest = &PREFACE[this.begun..];
        this.begun += new.len();
        if new.len() >= rest.len() || !rest.starts_with(new) {
            this.beginning = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for StallTimeout<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write(cx, bytes);
        this.note(&written);
        this.watch_bytes(cx, written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.stream).poll_write_vectored(cx, slices);
        this.note(&written);
        this.watch_bytes(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let flushed = Pin::new(&mut this.stream).poll_flush(cx);
        this.watch_bytes(cx, flushed)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let shut = Pin::new(&mut this.stream).poll_shutdown(cx);
        this.watch(cx, shut)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_write_fails_if_the_client_stops_reading() {
        let (mut client, server) = duplex(64);
        let mut server = StallTimeout::new(server, Duration::ZERO, Duration::from_millis(200), Running::default());
        let writing = tokio::spawn(async move {
            server.write_all(&[1; 1024]).await.unwrap();
            // The client does not read from here on.
            server.write_all(&[2; 1024]).await.unwrap_err().kind()
        });
        let mut bytes = [0; 16];
        for _ in 0..64 {
            client.read_exact(&mut bytes).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert_eq!(writing.await.unwrap(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn the_first_bytes_have_a_timeout() {
        for (begun, is_enough) in [(&b""[..], false), (b"PRI * H", false), (b"PO", true), (b"G", true), (PREFACE, true)]
        {
            let (mut client, server) = duplex(64);
            let mut server = StallTimeout::new(server, Duration::from_millis(50), Duration::ZERO, Running::default());
            client.write_all(begun).await.unwrap();
            let mut bytes = vec![0; begun.len()];
            server.read_exact(&mut bytes).await.unwrap();
            assert_eq!(server.beginning.is_none(), is_enough, "{begun:?}");
            if !is_enough {
                let error = server.read_exact(&mut [0; 1]).await.unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{begun:?}");
            }
        }
    }
}
