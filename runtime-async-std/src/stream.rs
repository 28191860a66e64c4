//! TCP connections.
//!
//! Rearming the reactor costs a system call per event, so this module saves calls elsewhere. A
//! short read or write means that the socket is drained or full, and the next attempt would only
//! return `WouldBlock`. That attempt is skipped and the reactor is rearmed immediately. This is
//! safe because the reactor is level-triggered.

use async_io::Async;
use bytes::BytesMut;
use pico_shell::platform::{self, READ_MAX, SockRef};
use rustix::buffer::spare_capacity;
use rustix::net::{RecvFlags, recv};
use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::mem;
use std::net::{SocketAddr, TcpStream};
use std::task::{Context, Poll};

/// A TCP connection.
#[derive(Debug)]
pub struct Stream {
    socket: Async<TcpStream>,
    /// Whether the last read drained the socket's receive buffer.
    drained: bool,
    /// Whether the last read returned more than [`COPY_MAX`] bytes.
    bulk: bool,
    /// Whether the last write filled the socket's send buffer.
    filled: bool,
}

impl Stream {
    /// Registers a connected, non-blocking socket.
    pub(crate) fn new(accepted: TcpStream) -> io::Result<Self> {
        Async::new_nonblocking(accepted).map(Self::from)
    }

    /// Opens a connection.
    pub(crate) async fn connect(to: SocketAddr) -> io::Result<Self> {
        Async::<TcpStream>::connect(to).await.map(Self::from)
    }
}

impl From<Async<TcpStream>> for Stream {
    fn from(socket: Async<TcpStream>) -> Self {
        Self { socket, drained: false, bulk: false, filled: false }
    }
}

impl platform::Stream for Stream {
    fn socket(&self) -> SockRef<'_> {
        SockRef::from(&self.socket)
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
    ) -> Poll<io::Result<usize>> {
        let Self { socket, drained, bulk, .. } = self;
        if !mem::take(drained)
            && let Some(read) = attempt(|| receive(socket.get_ref(), *bulk, buffer))
        {
            return Poll::Ready(read.map(|(count, most)| {
                *drained = (1..most).contains(&count);
                *bulk = count > COPY_MAX;
                count
            }));
        }
        arm(|| socket.poll_readable(cx))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { socket, filled, .. } = self;
        if !mem::take(filled)
            && let Some(written) = attempt(|| match pieces {
                [piece] => socket.get_ref().write(piece),
                _ => socket.get_ref().write_vectored(pieces),
            })
        {
            let offered = pieces.iter().map(|piece| piece.len()).sum();
            *filled = written.as_ref().is_ok_and(|count| *count < offered);
            return Poll::Ready(written);
        }
        arm(|| socket.poll_writable(cx))
    }
}

/// Runs a non-blocking socket call and returns its result, or `None` if it would block.
pub(crate) fn attempt<T>(call: impl FnOnce() -> io::Result<T>) -> Option<io::Result<T>> {
    let result = call();
    let waits = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    (!waits).then_some(result)
}

/// Registers the waker for the socket's next readiness event. Polls in a loop, because the reactor
/// may first report the previous event, which was already handled.
pub(crate) fn arm<T>(mut poll: impl FnMut() -> Poll<io::Result<()>>) -> Poll<io::Result<T>> {
    loop {
        match poll() {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
        }
    }
}

/// Reads once and appends to `buffer`. Returns the number of bytes read and the maximum that the
/// read could have returned.
///
/// Without unsafe code, a `BytesMut` must be zeroed before reading into it, but a `Vec` need not
/// be. Zeroing is cheap for a large read that uses the memory, and wasteful for a small one. Small
/// reads therefore go into a scratch `Vec` and are copied.
fn receive(socket: &TcpStream, bulk: bool, buffer: &mut BytesMut) -> io::Result<(usize, usize)> {
    let start = buffer.len();
    let most = READ_MAX.min(buffer.capacity() - start);
    if bulk && most > COPY_MAX {
        buffer.resize(start + most, 0);
        let (_, spare) = buffer.split_at_mut(start);
        let read = { socket }.read(spare);
        buffer.truncate(start + read.as_ref().map_or(0, |count| *count));
        return read.map(|count| (count, most));
    }
    SCRATCH.with_borrow_mut(|scratch| {
        scratch.clear();
        scratch.reserve_exact(READ_MAX);
        let (count, _) = recv(socket, spare_capacity(scratch), RecvFlags::empty())?;
        buffer.extend_from_slice(scratch);
        Ok((count, READ_MAX))
    })
}

thread_local! {
    /// The scratch buffer for small reads.
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// If a read returns more than this many bytes, the next read goes directly into the caller's
/// buffer instead of being copied from the scratch buffer.
const COPY_MAX: usize = 8 * 1024;
