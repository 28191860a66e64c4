//! A bounded duplex byte stream in memory, with the half-close and reset of TCP.
//!
//! A write copies its bytes into a chunk, which the reader takes as it is. An idle pipe therefore
//! holds no buffer, and the driver forwards a service's output without another copy.

use super::{Connection, block_on, lock};
use crate::driver::disconnects::Disconnect;
use crate::sys::platform::READ_MAX;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::mem;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};

/// The program's end of an in-process connection.
///
/// Dropping the stream is like closing a socket: the peer receives the buffered output, and then a
/// FIN. Unread or later input causes a reset instead, which can discard that output.
#[derive(Debug)]
pub struct Stream {
    pipe: Pipe,
    peer: SocketAddr,
}

/// The driver's end of an in-process connection. Dropping it resets the connection, unless its
/// output has been finished.
#[derive(Debug)]
pub struct DriverEnd(Pipe);

/// Observes the output of a [`Stream`], also after the stream has been dropped.
#[derive(Debug)]
pub(crate) struct OutputMonitor(Weak<Mutex<State>>);

#[derive(Clone, Default, Debug)]
struct Pipe(Arc<Mutex<State>>);

#[derive(Default, Debug)]
struct State {
    to_program: Direction,
    to_driver: Direction,
    accepted: bool,
    /// Whether the program has called [`Stream::reset`].
    aborted: bool,
    /// Whether the program has neither read nor written since the driver began its latest request.
    is_request_unread: bool,
    /// The output that the driver has read, but may have to send again.
    unacknowledged: usize,
    /// The tasks to wake once the lock is released.
    pending_wakers: [Option<Waker>; 2],
}

#[derive(Default, Debug)]
struct Direction {
    chunks: VecDeque<BytesMut>,
    len: usize,
    /// What the reader receives after the last chunk.
    end: Option<End>,
    /// Whether the reader has received a clean end.
    eof_delivered: bool,
    /// Whether the reader is gone.
    is_reader_closed: bool,
    read_waker: Option<Waker>,
    write_waker: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Finish,
    Reset,
}

/// Creates a connection that has not been accepted yet.
pub(super) fn new(peer: SocketAddr) -> (DriverEnd, Stream) {
    let pipe = Pipe::default();
    (DriverEnd(pipe.clone()), Stream { pipe, peer })
}

impl Stream {
    /// Returns the address of the client.
    pub const fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    /// Reads at most `most` bytes. An empty result means that the peer has finished sending, unless
    /// `most` is 0.
    pub fn poll_read(&self, cx: &mut Context<'_>, most: usize) -> Poll<io::Result<BytesMut>> {
        self.pipe.with_lock(|state| {
            let result = state.to_program.read(cx, most, &mut state.pending_wakers[0]);
            state.is_request_unread &= result.is_pending();
            result
        })
    }

    /// Writes the start of `slices`, and returns the number of bytes written.
    pub fn poll_write(
        &self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.pipe.with_lock(|state| {
            state.is_request_unread = false;
            state.to_driver.write(cx, slices, &mut state.pending_wakers[0])
        })
    }

    /// Ends the output after the bytes written so far. The stream can still be read.
    pub fn finish(&self) {
        self.pipe.with_lock(|state| state.pending_wakers[0] = state.to_driver.close(End::Finish));
    }

    /// Aborts the connection in both directions.
    pub fn reset(&self) {
        self.pipe.with_lock(|state| {
            state.aborted = true;
            state.pending_wakers =
                [state.to_driver.close(End::Reset), state.to_program.close_reader()];
        });
    }

    pub(crate) fn output_monitor(&self) -> OutputMonitor {
        OutputMonitor(Arc::downgrade(&self.pipe.0))
    }

    /// Completes the driver's dial. Returns `false` if the driver has given up.
    pub(super) fn accept(&self) -> bool {
        self.pipe.with_lock(|state| {
            state.accepted = true;
            state.pending_wakers[0] = state.to_driver.read_waker.take();
            !state.to_driver.is_reader_closed
        })
    }

    /// Returns whether the driver has closed its end.
    pub(super) fn is_driver_closed(&self) -> bool {
        self.pipe.with_lock(|state| state.to_driver.is_reader_closed)
    }
}

impl OutputMonitor {
    /// Returns whether either end of the connection still exists.
    pub(crate) fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Returns how much of a finished output the driver has yet to deliver. The end counts as one
    /// byte, because the driver reads it only after it has passed on the last chunk.
    pub(crate) fn undelivered_bytes(&self) -> usize {
        let Some(pipe) = self.0.upgrade().map(Pipe) else { return 0 };
        pipe.with_lock(|state| match state.to_driver {
            Direction {
                len,
                end: Some(End::Finish),
                eof_delivered: false,
                is_reader_closed: false,
                ..
            } => len + 1 + state.unacknowledged,
            _ => state.unacknowledged,
        })
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.pipe.with_lock(|state| {
            let end = if state.to_program.len > 0 { End::Reset } else { End::Finish };
            state.pending_wakers = [state.to_driver.close(end), state.to_program.close_reader()];
        });
    }
}

impl io::Read for &Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = block_on(|cx| self.poll_read(cx, buffer.len()))?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

impl io::Write for &Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        block_on(|cx| self.poll_write(cx, slices))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl io::Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&*self).write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        (&*self).write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl DriverEnd {
    /// Creates a connection to a service that does not exist.
    pub(crate) fn refused(peer: SocketAddr) -> Self {
        new(peer).0
    }

    /// Returns a function that checks whether the program has dropped or reset its end.
    pub(crate) fn disconnect_checker(&self) -> impl Fn() -> bool + use<> {
        let pipe = self.0.clone();
        move || pipe.with_lock(|state| state.to_program.is_reader_closed)
    }

    /// Returns a function that records how much of the output awaits an acknowledgment.
    pub(crate) fn progress_reporter(&self) -> impl Fn(usize) + use<> {
        let pipe = self.0.clone();
        move |count| pipe.with_lock(|state| state.unacknowledged = count)
    }
}

impl Connection for DriverEnd {
    fn poll_connect(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.with_lock(|state| {
            if state.accepted {
                Poll::Ready(Ok(()))
            } else if state.to_program.is_reader_closed {
                Poll::Ready(Err(ErrorKind::ConnectionRefused.into()))
            } else {
                state.to_driver.read_waker = Some(cx.waker().clone());
                Poll::Pending
            }
        })
    }

    /// If the service has ended the connection without looking at the latest request, withdraws
    /// that request and fails with `ConnectionRefused`. A socket cannot give this guarantee, which
    /// makes any request safe to retry when it races with the shutdown of a service.
    fn poll_read(&mut self, cx: &mut Context<'_>, _: usize) -> Poll<io::Result<BytesMut>> {
        self.0.with_lock(|state| {
            if state.is_request_unread && state.to_driver.len == 0 && state.to_driver.end.is_some()
            {
                state.pending_wakers =
                    [state.to_program.close_reader(), state.to_program.close(End::Reset)];
                return Poll::Ready(Err(ErrorKind::ConnectionRefused.into()));
            }
            state.to_driver.read(cx, READ_MAX, &mut state.pending_wakers[0])
        })
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        begins_request: bool,
    ) -> Poll<io::Result<usize>> {
        self.0.with_lock(|state| {
            state.is_request_unread |= begins_request && state.to_driver.len == 0;
            state.to_program.write(cx, slices, &mut state.pending_wakers[0])
        })
    }

    fn check_disconnect(&self) -> Option<Disconnect> {
        self.0.with_lock(|state| {
            Some(match state.to_driver.end.filter(|_| state.to_program.is_reader_closed)? {
                End::Reset => Disconnect::Reset,
                End::Finish if state.aborted => Disconnect::Failed,
                End::Finish => Disconnect::Closed,
            })
        })
    }

    fn finish(&mut self) {
        self.0.with_lock(|state| state.pending_wakers[0] = state.to_program.close(End::Finish));
    }
}

impl Drop for DriverEnd {
    fn drop(&mut self) {
        self.0.with_lock(|state| {
            state.pending_wakers =
                [state.to_program.close(End::Reset), state.to_driver.close_reader()];
        });
    }
}

impl Pipe {
    /// Runs `operation` under the lock, and then wakes the tasks that it has unblocked.
    fn with_lock<T>(&self, operation: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.0);
        let output = operation(&mut state);
        let woken = mem::take(&mut state.pending_wakers);
        drop(state);
        woken.into_iter().flatten().for_each(Waker::wake);
        output
    }
}

impl Direction {
    fn read(
        &mut self,
        cx: &Context<'_>,
        most: usize,
        woken: &mut Option<Waker>,
    ) -> Poll<io::Result<BytesMut>> {
        let whole = self.chunks.pop_front_if(|chunk| chunk.len() <= most);
        if let Some(bytes) = whole.or_else(|| Some(self.chunks.front_mut()?.split_to(most))) {
            self.len -= bytes.len();
            // Wake the writer only when it can write much, so that it is woken rarely.
            *woken = self.write_waker.take_if(|_| self.len <= CAPACITY / 2);
            return Poll::Ready(Ok(bytes));
        }
        match self.end {
            _ if self.is_reader_closed => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            Some(End::Reset) => Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
            Some(End::Finish) => {
                self.eof_delivered = true;
                Poll::Ready(Ok(BytesMut::new()))
            }
            None if most == 0 => Poll::Ready(Ok(BytesMut::new())),
            None => {
                self.read_waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn write(
        &mut self,
        cx: &Context<'_>,
        slices: &[IoSlice<'_>],
        woken: &mut Option<Waker>,
    ) -> Poll<io::Result<usize>> {
        if self.is_reader_closed || self.end.is_some() {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        let offered = slices.iter().fold(0, |sum, slice| slice.len().saturating_add(sum));
        let count = offered.min(CAPACITY - self.len);
        if count == 0 && offered > 0 {
            self.write_waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let mut left = count;
        for slice in slices {
            let mut bytes = &slice[..slice.len().min(left)];
            while !bytes.is_empty() {
                // Merge small writes, which would otherwise each need a chunk and a read.
                let last = self.chunks.pop_back_if(|last| last.len() < READ_MAX);
                let mut chunk = last.unwrap_or_default();
                chunk.reserve(left.min(READ_MAX - chunk.len()));
                let (now, later) = bytes.split_at(bytes.len().min(READ_MAX - chunk.len()));
                chunk.extend_from_slice(now);
                self.chunks.push_back(chunk);
                bytes = later;
                left -= now.len();
            }
        }
        self.len += count;
        *woken = self.read_waker.take_if(|_| count > 0);
        Poll::Ready(Ok(count))
    }

    /// Ends the writer's side, unless it has ended before. Returns the reader to wake.
    fn close(&mut self, end: End) -> Option<Waker> {
        self.end.get_or_insert(end);
        self.read_waker.take()
    }

    /// Ends the reader's side and discards the unread bytes. Returns the writer to wake.
    fn close_reader(&mut self) -> Option<Waker> {
        self.is_reader_closed = true;
        self.len = 0;
        self.chunks = VecDeque::new();
        self.write_waker.take()
    }
}

/// The maximum number of bytes that wait in each direction.
pub(super) const CAPACITY: usize = 4 * READ_MAX;
