//! A socket that follows its task to another runtime.
//!
//! A Tokio socket stays registered with the runtime that created it, so every event would wake that runtime's thread
//! first. Connections are accepted on the control runtime, and most of them then move.
//!
//! As the only owner of the descriptor, it also makes the kernel reset a connection whose HTTP/1.0 response is cut.

use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Handle, Id};

use super::connection_drain::ConnectionActivity;

pub(super) trait Socket: AsFd + AsyncRead + AsyncWrite + Unpin + Sized {
    /// Registers the socket with the current runtime.
    fn reregister(self) -> io::Result<Self>;
}

impl Socket for TcpStream {
    fn reregister(self) -> io::Result<Self> {
        TcpStream::from_std(self.into_std()?)
    }
}

impl Socket for UnixStream {
    fn reregister(self) -> io::Result<Self> {
        UnixStream::from_std(self.into_std()?)
    }
}

/// Moves at most once, because a later move could lose the waker of a task that has the other half of the stream.
pub(super) struct Movable<S> {
    /// `None` after a failed move.
    socket: Option<S>,
    /// The runtime that accepted the socket, until it has moved.
    origin: Option<Id>,
    running: ConnectionActivity,
    resets_on_close: bool,
}

impl<S: Socket> Movable<S> {
    pub fn new(socket: S, running: ConnectionActivity) -> Self {
        Movable { socket: Some(socket), origin: Some(Handle::current().id()), running, resets_on_close: false }
    }

    /// Returns the socket for a write. During a close-delimited response, it first sets the socket to reset on close,
    /// because an ordinary close would make a cut response look complete. This also covers a killed process.
    fn writer(mut self: Pin<&mut Self>) -> io::Result<Pin<&mut S>> {
        if self.running.is_close_delimited() && !std::mem::replace(&mut self.resets_on_close, true) {
            set_socket_linger(&*self.as_mut().socket()?, Some(Duration::ZERO))?;
        }
        self.socket()
    }

    fn socket(self: Pin<&mut Self>) -> io::Result<Pin<&mut S>> {
        let this = self.get_mut();
        if this.origin.take_if(|origin| Handle::try_current().is_ok_and(|runtime| runtime.id() != *origin)).is_some() {
            this.socket = this.socket.take().map(S::reregister).transpose()?;
        }
        this.socket.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl<S: Socket> AsyncRead for Movable<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.socket()?.poll_read(cx, buffer)
    }
}

impl<S: Socket> AsyncWrite for Movable<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writer()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.resets_on_close {
            set_socket_linger(&*self.as_mut().socket()?, None)?;
        }
        self.socket()?.poll_shutdown(cx)
    }
}
