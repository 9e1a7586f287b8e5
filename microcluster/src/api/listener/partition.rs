//! Network partitions for the test kit: traffic between partitioned members is held until the partition heals.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use microcluster_client::Fingerprint;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// One direction between two members: the certificate of the client, and the address of the listener.
pub(crate) type Way = (Fingerprint, SocketAddr);

/// Shared by all clusters of this process, because their members have different addresses.
static DIVIDED: LazyLock<Mutex<Divided>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Divided {
    ways: HashSet<Way>,
    held: Vec<Waker>,
}

/// Stops the bytes of these connections, present and future.
pub(crate) fn divide(ways: impl IntoIterator<Item = Way>) {
    DIVIDED.lock().ways.extend(ways);
}

/// Heals the partition and delivers the held data.
pub(crate) fn heal(ways: impl IntoIterator<Item = Way>) {
    let held = {
        let mut divided = DIVIDED.lock();
        for way in ways {
            divided.ways.remove(&way);
        }
        std::mem::take(&mut divided.held)
    };
    held.into_iter().for_each(Waker::wake);
}

/// A connection that stalls without an error during a partition.
pub(super) struct Divisible<S> {
    stream: S,
    way: Option<Way>,
}

impl<S> Divisible<S> {
    pub fn new(stream: S, from: Option<Fingerprint>, to: Option<SocketAddr>) -> Divisible<S> {
        Divisible { stream, way: from.zip(to) }
    }

    /// Ready when there is no partition.
    fn poll_open(&self, cx: &Context<'_>) -> Poll<()> {
        let Some(way) = self.way else { return Poll::Ready(()) };
        let mut divided = DIVIDED.lock();
        if !divided.ways.contains(&way) {
            return Poll::Ready(());
        }
        divided.held.push(cx.waker().clone());
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Divisible<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_open(cx));
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Divisible<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_open(cx));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_open(cx));
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_open(cx));
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
