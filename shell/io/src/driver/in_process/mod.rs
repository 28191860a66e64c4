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

use crate::sys::thread::lock;
use std::collections::VecDeque;
use std::mem;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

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

impl Dialer {
    /// Starts a connection on behalf of the client at `peer`.
    pub(crate) fn dial(&self, peer: SocketAddr) -> DriverEnd {
        let (driver, stream) = pipe::new(peer);
        let mut backlog = lock(&self.0);
        while backlog.streams.pop_front_if(|oldest| oldest.is_driver_closed()).is_some() {}
        if !backlog.closed {
            backlog.streams.push_back(stream);
        }
        let acceptor = backlog.accept_waker.take();
        drop(backlog);
        acceptor.into_iter().for_each(Waker::wake);
        driver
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
