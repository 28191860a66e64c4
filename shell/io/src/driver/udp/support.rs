//! Detects a runtime that omits the optional methods of [`Datagrams`], which UDP endpoints need.

use crate::sys::listen;
use crate::sys::platform::{Datagrams, Platform};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::task::{Context, Poll, Waker};

/// Fails if the runtime cannot serve UDP endpoints. Call this outside [`Platform::block_on`].
pub(crate) fn check_support<P: Platform>() -> io::Result<()> {
    let probe = async {
        let socket = listen::bind_datagrams((Ipv4Addr::LOCALHOST, 0).into())?;
        register::<P>(socket).map(drop)
    };
    match P::block_on(probe).flatten() {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Err(error),
        // Another error, such as a missing loopback address, need not affect the real sockets.
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Registers a socket of a UDP endpoint, or fails if the runtime cannot serve it.
pub(super) fn register<P: Platform>(socket: UdpSocket) -> io::Result<P::Datagrams> {
    let mut socket = P::datagrams(socket)?;
    // This call consumes no datagram, and the first real read replaces the waker.
    let read = socket.poll_read_with(&mut Context::from_waker(Waker::noop()), &mut |_| Ok(0));
    let lacks_read =
        matches!(read, Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Unsupported);
    if lacks_read || socket.socket().is_none() {
        let message = format!(
            "the runtime {} does not support UDP endpoints; it must implement \
             Datagrams::poll_read_with and Datagrams::socket",
            P::NAME
        );
        return Err(io::Error::new(io::ErrorKind::Unsupported, message));
    }
    Ok(socket)
}
