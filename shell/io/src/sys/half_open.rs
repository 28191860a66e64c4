//! Tests a TCP port without involving the program that listens on it.
//!
//! With `TCP_QUICKACK` off, Linux delays the last ACK of the handshake by 200 ms. A reset within
//! that time removes the connection before the program can accept it. `HAProxy` checks ports in the
//! same way.

use super::platform::{Platform, Stream as _};
use socket2::{Domain, Socket, Type};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::time::Duration;

/// Whether [`connect`] works on this system.
pub(crate) const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// Connects as far as the peer's SYN-ACK. Dropping the stream resets the connection.
pub(crate) async fn connect<P: Platform>(to: SocketAddr) -> io::Result<P::Stream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_linger(Some(Duration::ZERO))?;
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_quickack(false);
    match socket.connect(&to.into()) {
        #[cfg(unix)]
        Err(error)
            if error.raw_os_error() == Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {}
        result => result?,
    }
    let mut stream = P::stream(socket.into())?;
    // An empty write waits for the handshake and reports its error, but sends no packet.
    poll_fn(|cx| stream.poll_write(cx, &[IoSlice::new(&[])])).await?;
    // A runtime whose empty write does not wait can only make a complete connection.
    if stream.socket().peer_addr().is_err() {
        drop(stream);
        return P::connect(to).await;
    }
    Ok(stream)
}
