//! Connections to services that listen on Unix sockets.
//!
//! A connected stream socket behaves the same in every address family, so the runtime handles it as
//! a TCP stream. The shell's TCP options have no effect on it.

use super::clock::system_now;
use super::platform::{Platform, Timer as _};
use socket2::{Domain, SockAddr, Socket, Type};
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// Connects to the socket at `path`. The kinds of errors are those that
/// `describe_unix_socket_fault` describes.
pub(crate) async fn connect<P: Platform>(path: String) -> io::Result<P::Stream> {
    let address = SockAddr::unix(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    while let Err(error) = socket.connect(&address) {
        #[expect(clippy::wildcard_enum_match_arm, reason = "`ErrorKind` is non-exhaustive")]
        match error.kind() {
            // The backlog is full, and Linux has no event for when that ends.
            ErrorKind::WouldBlock => {
                let mut timer = P::timer();
                timer.set(system_now() + BACKLOG_RETRY);
                poll_fn(|cx| timer.poll(cx)).await;
            }
            ErrorKind::NotADirectory => return Err(ErrorKind::NotFound.into()),
            ErrorKind::PermissionDenied => return Err(ErrorKind::HostUnreachable.into()),
            _ => return Err(error),
        }
    }
    P::stream(socket.into())
}

/// The interval between attempts to connect to a busy service, until the connect timeout.
const BACKLOG_RETRY: Duration = Duration::from_millis(10);
