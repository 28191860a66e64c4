//! A connection through a tunnel.

use pico_io::driver::in_process;
use pico_io::embed;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A connection through a tunnel, which behaves like a TCP stream.
///
/// It implements `AsyncRead` and `AsyncWrite` of `futures-io`, and those of tokio with the `tokio`
/// feature. Writes need no flush. Shutting the stream down or closing it ends only the output.
///
/// As with a socket, dropping the stream delivers its output only if no input is unread and the peer
/// sends no more. Otherwise, the connection is reset and output can be lost. To close safely, shut
/// the stream down and read until its end.
///
/// If the peer or the tunnel fails, a read fails with
/// [`ConnectionReset`](io::ErrorKind::ConnectionReset), so a truncated stream never looks complete.
#[derive(Debug)]
pub struct Stream {
    pipe: in_process::Stream,
    /// Keeps the client's thread running. Declared last, so that the pipe is closed first.
    _client: embed::Client,
}

impl Stream {
    pub(crate) fn new(pipe: in_process::Stream, client: embed::Client) -> Self {
        client.track_output(&pipe);
        Self { pipe, _client: client }
    }

    /// Returns the address of the public client, as the server sees it or learns it from a trusted
    /// proxy.
    ///
    /// On an HTTP endpoint, a stream carries requests from only this IP address, and the port is 0.
    /// The address is `0.0.0.0:0` if it is unknown, and for a stream from
    /// [`Client::connect`](crate::Client::connect).
    pub const fn peer_addr(&self) -> SocketAddr {
        self.pipe.peer_addr()
    }

    /// Aborts the connection, so that the peer sees a reset instead of a clean end.
    pub fn reset(self) {
        self.pipe.reset();
    }
}

impl futures_io::AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.pipe.poll_read(cx, buffer.len()).map_ok(|bytes| {
            buffer[..bytes.len()].copy_from_slice(&bytes);
            bytes.len()
        })
    }
}

impl futures_io::AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.pipe.poll_write(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pipe.poll_write(cx, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pipe.finish();
        Poll::Ready(Ok(()))
    }
}

#[cfg(feature = "tokio")]
impl tokio::io::AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = cooperate(cx, |cx| self.pipe.poll_read(cx, buffer.remaining()));
        read.map_ok(|bytes| buffer.put_slice(&bytes))
    }
}

#[cfg(feature = "tokio")]
impl tokio::io::AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        cooperate(cx, |cx| self.pipe.poll_write(cx, &[IoSlice::new(bytes)]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        cooperate(cx, |cx| self.pipe.poll_write(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pipe.finish();
        Poll::Ready(Ok(()))
    }
}

/// Charges an operation to the task's budget, as tokio's sockets do, so that a busy stream cannot
/// starve other tasks.
#[cfg(feature = "tokio")]
fn cooperate<T>(cx: &mut Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
    let budget = std::task::ready!(tokio::task::coop::poll_proceed(cx));
    let output = std::task::ready!(poll(cx));
    budget.made_progress();
    Poll::Ready(output)
}

/// Makes tonic's `Request::remote_addr` return the client's address.
#[cfg(feature = "tonic")]
impl tonic::transport::server::Connected for Stream {
    type ConnectInfo = tonic::transport::server::TcpConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        Self::ConnectInfo { local_addr: None, remote_addr: Some(self.peer_addr()) }
    }
}
