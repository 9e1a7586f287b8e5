//! Timers that wait while a transfer makes progress.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// The interval of HTTP/2 pings on a quiet connection. Without them a connection stays blocked long after a network
/// failure, because TCP retransmits at growing intervals.
pub const PING_INTERVAL: Duration = Duration::from_secs(3);
/// How long a ping may stay unanswered while no other data moves.
pub const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How many HTTP/2 streams a daemon allows on a connection by default.
pub const STREAMS_PER_CONNECTION: u32 = 256;
/// How often a daemon sends a keepalive on an idle stream of changes.
pub const FEED_KEEPALIVE: Duration = Duration::from_secs(15);
/// The largest HTTP/2 window. As a connection's window, it leaves flow control to the streams, so that unread ones
/// cannot block the others.
pub const WINDOW_MAX: u32 = (1 << 31) - 1;

/// A timer that fires this late was delayed by its own process, which then gets as long to read what has arrived.
const OWN_STALL: Duration = Duration::from_secs(1);
/// The kernel's default queue holds megabytes, which hides a slow reader's progress and delays pings.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// When a transfer last made progress. Clones share the time.
#[derive(Clone, Debug)]
pub struct Activity(Arc<Mutex<Instant>>);

/// Completes after a period without progress.
#[derive(Debug)]
pub(crate) struct Inactivity {
    activity: Activity,
    period: Duration,
    timer: Pin<Box<Sleep>>,
    has_stalled: bool,
}

/// A stream that records its progress in an [`Activity`].
#[derive(Debug)]
pub struct Watched<S> {
    stream: S,
    activity: Activity,
    is_blocked: bool,
}

/// Prepares a connection for HTTP. Keepalive probes detect a vanished peer after 40 s.
///
/// # Errors
/// Fails if the connection is already closed.
pub fn configure_tcp(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let socket = SockRef::from(tcp);
    // Some sandboxes lack this option, and connections work without it.
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX).ok();
    let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(20));
    socket.set_tcp_keepalive(&keepalive.with_interval(Duration::from_secs(5)).with_retries(4))
}

impl Default for Activity {
    fn default() -> Self {
        Activity(Arc::new(Mutex::new(Instant::now())))
    }
}

impl Activity {
    /// Records the progress of `stream`.
    pub fn watch<S>(&self, stream: S) -> Watched<S> {
        Watched { stream, activity: self.clone(), is_blocked: false }
    }

    pub(crate) fn note(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    pub(crate) fn none_for(&self, period: Duration) -> Inactivity {
        Inactivity { activity: self.clone(), period, timer: Box::pin(tokio::time::sleep(period)), has_stalled: false }
    }
}

/// For hyper's pings, which wait behind buffered data.
impl hyper::rt::Timer for Activity {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(self.none_for(duration))
    }

    fn sleep_until(&self, deadline: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }

    fn now(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

impl hyper::rt::Sleep for Inactivity {}

impl Future for Inactivity {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(context));
            let now = Instant::now();
            let mut deadline = *self.activity.0.lock().unwrap_or_else(PoisonError::into_inner) + self.period;
            self.has_stalled = !self.has_stalled && now > self.timer.deadline() + OWN_STALL;
            if self.has_stalled {
                deadline = deadline.max(now + OWN_STALL);
            }
            if deadline <= now {
                return Poll::Ready(());
            }
            self.timer.as_mut().reset(deadline);
        }
    }
}

impl<S> Watched<S> {
    /// Only a write that had to wait proves that the peer has accepted data.
    fn note_write<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if std::mem::replace(&mut self.is_blocked, written.is_pending()) && written.is_ready() {
            self.activity.note();
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer).map_ok(|()| self.activity.note())
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.note_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.note_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_timer_waits_for_as_long_as_the_peer_reads() {
        let (activity, (near, mut far), start) = (Activity::default(), duplex(1), Instant::now());
        let mut near = activity.watch(near);
        tokio::spawn(async move { near.write_all(&[0; 100]).await });
        let read = async {
            for _ in 0..20 {
                tokio::time::sleep(SECOND).await;
                far.read_u8().await.unwrap();
            }
        };
        let ((), elapsed) = tokio::join!(read, activity.none_for(5 * SECOND).map(|()| start.elapsed()));
        assert_eq!(elapsed, 25 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn buffered_writes_are_no_progress() {
        let (activity, (near, _far), start) = (Activity::default(), duplex(100), Instant::now());
        let timer = activity.none_for(5 * SECOND);
        tokio::time::sleep(4 * SECOND).await;
        activity.watch(near).write_u8(0).await.unwrap();
        timer.await;
        assert_eq!(start.elapsed(), 5 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_process_gets_time_to_read() {
        let (timer, start) = (Activity::default().none_for(5 * SECOND), Instant::now());
        tokio::time::advance(60 * SECOND).await;
        timer.await;
        assert_eq!(start.elapsed(), 61 * SECOND);
    }
}
