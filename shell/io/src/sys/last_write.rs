//! Writes the closing record of an encrypted stream to a full socket.
//!
//! The state machine can close a connection as soon as it has requested the FIN, so that record
//! cannot wait until the socket is writable.

use super::notsent_lowat;
use socket2::Socket;
use std::io::{self, ErrorKind};

/// Sends `bytes` after raising the limits on the socket's unsent data.
pub(crate) fn send(socket: &Socket, bytes: &[u8]) -> io::Result<usize> {
    notsent_lowat::set(socket, u32::MAX);
    match socket.send_with_flags(bytes, FLAGS) {
        // Resize the buffer only as a last resort. Linux caps the size at `wmem_max`, which can
        // shrink an autotuned buffer.
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            let grow = |size: usize| socket.set_send_buffer_size(size + EXTRA_BYTES);
            let _ = socket.send_buffer_size().and_then(grow);
            socket.send_with_flags(bytes, FLAGS)
        }
        sent => sent,
    }
}

/// Twice the 64 KiB by which Linux lets the previous write exceed the size of the send buffer.
const EXTRA_BYTES: usize = 128 * 1024;

/// Prevents `SIGPIPE` if the peer has reset the connection.
#[cfg(any(target_os = "android", target_os = "linux"))]
const FLAGS: i32 = rustix::net::SendFlags::NOSIGNAL.bits().cast_signed();
#[cfg(not(any(target_os = "android", target_os = "linux")))]
const FLAGS: i32 = 0;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    /// Fills a socket, sends a last record, closes the socket and checks what its peer receives.
    fn assert_last_record_arrives(limit: impl FnOnce(&Socket)) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let socket = Socket::from(listener.accept().unwrap().0);
        socket.set_nonblocking(true).unwrap();
        limit(&socket);
        let mut count = 0;
        // Without `MSG_EOR`, Linux could append the last record to the previous write.
        let eor = rustix::net::SendFlags::EOR.bits().cast_signed();
        while let Ok(sent) = socket.send_with_flags(&[0; 4096], eor) {
            count += sent;
        }
        assert_eq!(send(&socket, b"last").unwrap(), 4);
        drop(socket);
        let mut received = Vec::new();
        peer.read_to_end(&mut received).unwrap();
        assert_eq!(&received[count..], b"last");
    }

    #[test]
    fn last_record_exceeds_the_limit_on_unsent_data() {
        assert_last_record_arrives(|socket| notsent_lowat::set(socket, 16 * 1024));
    }

    #[test]
    fn last_record_exceeds_the_send_buffer() {
        assert_last_record_arrives(|socket| socket.set_send_buffer_size(16 * 1024).unwrap());
    }
}
