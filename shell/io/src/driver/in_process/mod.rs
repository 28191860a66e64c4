//! Connections between a driver and other code in the same process, which need no socket.
//!
//! A dial completes only when the service accepts the connection. A call that the service never
//! accepts has therefore not started, and a node can safely send it to another agent.
//!
//! Unlike a socket, a pipe shows whether the service has read a request, so even a POST can be
//! retried when a service shuts down. It also has no local port that could bypass the access rules.

mod pipe;
#[cfg(test)]
mod tests;

pub use pipe::Stream;
pub(crate) use pipe::{DriverEnd, OutputMonitor};

use super::disconnects::Disconnect;
use crate::sys::thread::lock;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::mem;
use std::net::SocketAddr;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

/// A service that a driver can dial.
pub(crate) trait Service: Debug + Send + Sync + RefUnwindSafe {
    /// Starts a connection on behalf of the client at `peer`.
    fn connect(self: Arc<Self>, peer: SocketAddr) -> Box<dyn Connection>;
}

/// What a driver uses in place of a socket. No method may block.
pub(crate) trait Connection {
    /// Waits until the service accepts or refuses the connection.
    fn poll_connect(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Reads the next chunk, which is empty at the end of the stream. The state machine has to
    /// buffer whatever exceeds `capacity`.
    fn poll_read(&mut self, cx: &mut Context<'_>, capacity: usize) -> Poll<io::Result<BytesMut>>;

    /// Writes the start of `slices`. `begins_request` is set if they begin an HTTP/1 request.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        begins_request: bool,
    ) -> Poll<io::Result<usize>>;

    /// Ends the output after the bytes written so far.
    fn finish(&mut self);

    /// Returns how the service has given up its end, if it has.
    fn check_disconnect(&self) -> Option<Disconnect> {
        None
    }
}

/// Accepts a driver's connections to an in-process service. Dropping the listener refuses all
/// connections that it has not accepted.
#[derive(Debug)]
pub struct Listener(Arc<Mutex<Backlog>>);

/// Opens connections to a [`Listener`]. Dropping the dialer ends the listener.
#[derive(Debug)]
pub(crate) struct Dialer(Arc<Mutex<Backlog>>);

#[derive(Default, Debug)]
struct Backlog {
    /// The connections that wait to be accepted. Each belongs to a call and has a connect timeout,
    /// which bounds their number.
    streams: VecDeque<Stream>,
    accept_waker: Option<Waker>,
    /// Whether the listener or the dialer has been dropped.
    closed: bool,
}

/// Creates the two sides of an in-process service.
pub(crate) fn service_pair() -> (Dialer, Listener) {
    let backlog = Arc::<Mutex<Backlog>>::default();
    (Dialer(Arc::clone(&backlog)), Listener(backlog))
}

/// Creates a connection that is already established. `peer` is the address that the stream reports.
pub fn pair(peer: SocketAddr) -> (DriverEnd, Stream) {
    let (driver, stream) = pipe::new(peer);
    stream.accept();
    (driver, stream)
}

impl Listener {
    /// Accepts the next connection. Returns `None` once the agent has stopped.
    pub fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Option<Stream>> {
        let mut backlog = lock(&self.0);
        while let Some(stream) = backlog.streams.pop_front() {
            if stream.accept() {
                return Poll::Ready(Some(stream));
            }
        }
        if backlog.closed {
            return Poll::Ready(None);
        }
        backlog.accept_waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Like [`poll_accept`](Self::poll_accept), but blocks the thread.
    pub fn accept_blocking(&self) -> Option<Stream> {
        block_on(|cx| self.poll_accept(cx))
    }
}

impl Service for Dialer {
    fn connect(self: Arc<Self>, peer: SocketAddr) -> Box<dyn Connection> {
        let (driver, stream) = pipe::new(peer);
        let mut backlog = lock(&self.0);
        while backlog.streams.pop_front_if(|oldest| oldest.is_driver_closed()).is_some() {}
        if !backlog.closed {
            backlog.streams.push_back(stream);
        }
        let acceptor = backlog.accept_waker.take();
        drop(backlog);
        acceptor.into_iter().for_each(Waker::wake);
        Box::new(driver)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        close(&self.0);
    }
}

impl Drop for Dialer {
    fn drop(&mut self) {
        close(&self.0);
    }
}

fn close(backlog: &Mutex<Backlog>) {
    let old = mem::replace(&mut *lock(backlog), Backlog { closed: true, ..Backlog::default() });
    old.accept_waker.into_iter().for_each(Waker::wake);
}

/// Parks the thread until `poll` is ready.
pub(crate) fn block_on<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
