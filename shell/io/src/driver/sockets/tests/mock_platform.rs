//! A TCP-only mock platform that never blocks. Wakers fire only when a test calls [`wake_ready`].

use crate::sys::platform::{self, Platform, SockRef};
use bytes::BytesMut;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, pending};
use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

pub(super) struct MockPlatform;

/// Stub for the UDP, timer and signal types that the mock platform does not implement.
pub(super) struct Unsupported;

impl Platform for MockPlatform {
    const NAME: &'static str = "mock";
    type Stream = Rc<TcpStream>;
    type Listener = Rc<TcpListener>;
    type Datagrams = Unsupported;
    type Timer = Unsupported;
    type Signals = Unsupported;

    fn block_on<F: Future>(_: F) -> io::Result<F::Output> {
        Err(ErrorKind::Unsupported.into())
    }

    fn listener(bound: TcpListener) -> io::Result<Self::Listener> {
        bound.set_nonblocking(true).map(|()| bound.into())
    }

    fn stream(accepted: TcpStream) -> io::Result<Self::Stream> {
        accepted.set_nonblocking(true).map(|()| accepted.into())
    }

    fn datagrams(_: UdpSocket) -> io::Result<Unsupported> {
        Ok(Unsupported)
    }

    fn connect(_: SocketAddr) -> impl Future<Output = io::Result<Self::Stream>> + 'static {
        pending()
    }

    fn resolve(_: String, _: u16) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + 'static {
        pending()
    }

    fn timer() -> Unsupported {
        Unsupported
    }

    fn signals() -> io::Result<Unsupported> {
        Ok(Unsupported)
    }
}

/// Fires the wakers of all sockets that are ready to read or accept. Write readiness is not
/// tracked, because the tests write too little to block.
pub(super) fn wake_ready() {
    WAITING.with_borrow_mut(|waiting| {
        waiting.retain(|(socket, waker)| {
            let Some(socket) = socket.upgrade() else { return false };
            let poll_fd = PollFd::from_borrowed_fd(socket.as_fd(), PollFlags::IN);
            let is_ready = poll(&mut [poll_fd], Some(&Timespec::default())) == Ok(1);
            if is_ready {
                waker.wake_by_ref();
            }
            !is_ready
        });
    });
}

/// Converts the result of a socket call to a `Poll`, registering the waker on `WouldBlock`.
fn or_wait<T>(
    socket: &Rc<impl AsFd + 'static>,
    cx: &Context<'_>,
    result: io::Result<T>,
) -> Poll<io::Result<T>> {
    if !result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
        return Poll::Ready(result);
    }
    let socket = Rc::downgrade(socket);
    WAITING.with_borrow_mut(|waiting| waiting.push((socket, cx.waker().clone())));
    Poll::Pending
}

/// The number of bytes that one simulated read returns.
pub(super) const READ: usize = 4096;

thread_local! {
    /// Whether the runtime reports all sockets as not writable.
    pub(super) static IS_FULL: Cell<bool> = const { Cell::new(false) };
    static WAITING: RefCell<Vec<(Weak<dyn AsFd>, Waker)>> = const { RefCell::new(Vec::new()) };
    /// For each peer address, the number of `READ`-byte reads still to simulate. This lets a test
    /// supply a large input regardless of the kernel's socket buffer size.
    pub(super) static ARRIVED: RefCell<BTreeMap<SocketAddr, usize>> = RefCell::default();
}

impl platform::Stream for Rc<TcpStream> {
    fn socket(&self) -> SockRef<'_> {
        SockRef::from(self)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut BytesMut) -> Poll<io::Result<usize>> {
        let mut bytes = [0; READ];
        let read = ARRIVED.with_borrow_mut(|arrived| {
            match self.peer_addr().ok().and_then(|peer| arrived.get_mut(&peer)) {
                Some(left @ 1..) => {
                    *left -= 1;
                    Ok(READ)
                }
                _ => (&**self).read(&mut bytes),
            }
        });
        or_wait(self, cx, read.inspect(|count| into.extend_from_slice(&bytes[..*count])))
    }

    fn poll_write(&mut self, _: &mut Context<'_>, from: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if IS_FULL.get() {
            return Poll::Pending;
        }
        Poll::Ready((&**self).write_vectored(from))
    }
}

impl platform::Listener for Rc<TcpListener> {
    type Stream = Rc<TcpStream>;

    fn poll_accept(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<(Self::Stream, SocketAddr)>> {
        let accepted = self.accept().and_then(|(one, peer)| Ok((MockPlatform::stream(one)?, peer)));
        or_wait(self, cx, accepted)
    }
}

impl platform::Datagrams for Unsupported {
    fn poll_receive(
        &mut self,
        _: &mut Context<'_>,
        _: &mut [u8],
    ) -> Poll<io::Result<(usize, SocketAddr)>> {
        Poll::Pending
    }
}

impl platform::Timer for Unsupported {
    fn set(&mut self, _: std::time::Instant) {}

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

impl platform::Signals for Unsupported {
    fn poll(&mut self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}
