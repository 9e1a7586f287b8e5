//! A client's stream: it tells the HTTP version, times out if the client stops reading, and closes without losing the
//! last response.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::connection_drain::ConnectionActivity;
use super::connection_slots::Slot;
use super::limits::LINGER_PAUSE_MAX;

/// The first bytes of an HTTP/2 client.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

pub(super) struct StallTimeout<S> {
    stream: S,
    limit: Duration,
    /// The bytes that were read to tell the HTTP version.
    peeked: Vec<u8>,
    /// Once the sending side is closed: when the stream stops reading at the latest, and the timeout of a read.
    lingering: Option<(Instant, Pin<Box<Sleep>>)>,
    /// Since when a write has waited for the client, and its timeout.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
    running: ConnectionActivity,
    _slot: Option<Arc<Slot>>,
}

impl<S> StallTimeout<S> {
    pub fn new(stream: S, limit: Duration, running: ConnectionActivity) -> Self {
        StallTimeout { stream, limit, peeked: Vec::new(), lingering: None, waiting: None, running, _slot: None }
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
        let (since, timer) = self.waiting.get_or_insert_with(|| (Instant::now(), Box::pin(tokio::time::sleep(limit))));
        loop {
            ready!(timer.as_mut().poll(context));
            if !self.running.may_pause(*since) {
                let reason = "the client stopped reading";
                self.running.note_limit(reason);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
            }
            timer.as_mut().reset(Instant::now() + limit);
        }
    }
}

impl<S: AsyncRead + Unpin> StallTimeout<S> {
    /// Waits for the first bytes, without consuming them.
    pub async fn is_http2(&mut self) -> io::Result<bool> {
        let mut bytes = [0; PREFACE.len()];
        while self.peeked.len() < PREFACE.len() && PREFACE.starts_with(&self.peeked) {
            match self.stream.read(&mut bytes).await? {
                0 => break,
                count => self.peeked.extend(&bytes[..count]),
            }
        }
        Ok(self.peeked.starts_with(PREFACE))
    }

    /// Discards the rest of an upload (RFC 9112, 9.6). Closing a socket with unread data would reset the connection,
    /// and the client would lose the response.
    fn poll_linger(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let start = || (Instant::now() + self.limit, Box::pin(tokio::time::sleep(LINGER_PAUSE_MAX)));
        let (deadline, pause) = self.lingering.get_or_insert_with(start);
        let mut bytes = [0; 16 << 10];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() && Instant::now() < *deadline => {
                    self.running.moved();
                    pause.as_mut().reset(Instant::now() + LINGER_PAUSE_MAX);
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return pause.as_mut().poll(context),
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for StallTimeout<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.peeked.is_empty() {
            let count = this.peeked.len().min(buffer.remaining());
            buffer.put_slice(this.peeked.drain(..count).as_slice());
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        this.note(&read);
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for StallTimeout<S> {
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
        if this.lingering.is_none() {
            let shut = Pin::new(&mut this.stream).poll_shutdown(cx);
            ready!(this.watch(cx, shut))?;
        }
        if this.running.may_be_sending() { this.poll_linger(cx).map(Ok) } else { Poll::Ready(Ok(())) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_write_fails_if_the_client_stops_reading() {
        let (mut client, server) = duplex(64);
        let mut server = StallTimeout::new(server, Duration::from_millis(200), ConnectionActivity::default());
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

    #[tokio::test(start_paused = true)]
    async fn the_first_bytes_tell_the_version_and_are_kept() {
        for (begun, is_http2) in [(&b""[..], None), (b"PRI * H", None), (b"PO", Some(false)), (PREFACE, Some(true))] {
            let (mut client, server) = duplex(64);
            let mut server = StallTimeout::new(server, Duration::ZERO, ConnectionActivity::default());
            client.write_all(begun).await.unwrap();
            let found = tokio::time::timeout(Duration::from_secs(1), server.is_http2()).await;
            assert_eq!(found.ok().map(Result::unwrap), is_http2, "{begun:?}");
            let mut bytes = vec![0; begun.len()];
            server.read_exact(&mut bytes).await.unwrap();
            assert_eq!(bytes, begun);
        }
    }
}
