//! A UDP server that sends each response from the address that received the request.
//!
//! For a socket on all interfaces, the system would choose the source address by the route to the
//! client. Clients and stateful firewalls discard a response from an unexpected address (RFC 2181,
//! section 4.1).

use super::thread::spawn;
use bytes::Bytes;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A running server. Dropping it closes the socket.
pub(crate) struct UdpServer {
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// A blocking socket.
struct Socket {
    socket: UdpSocket,
    /// Reads and sets the local address of datagrams (`IP_PKTINFO`). This is `None` for a socket on
    /// one address, and on systems that lack the socket options.
    state: Option<UdpSocketState>,
}

impl UdpServer {
    /// Starts a thread that passes each datagram and its sender to `respond`.
    pub(crate) fn start(
        name: &str,
        socket: UdpSocket,
        respond: impl Fn(SocketAddr, &[u8]) -> Option<Bytes> + Send + 'static,
    ) -> io::Result<Self> {
        let address = socket.local_addr()?;
        let socket = Socket::new(socket)?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_stopped);
        let thread = spawn(name, move || {
            let mut buffer = vec![0; BUFFER_BYTES];
            while !flag.load(Ordering::Acquire) {
                let Ok(meta) = socket.receive(&mut buffer) else {
                    thread::park_timeout(RETRY_DELAY);
                    continue;
                };
                // Receive offload (GRO) can combine several datagrams of one sender.
                let requests =
                    buffer.get(..meta.len).unwrap_or_default().chunks(meta.stride.max(1));
                for response in requests.filter_map(|request| respond(meta.addr, request)) {
                    // The client retries if a response is lost.
                    _ = socket.reply(&meta, &response);
                }
            }
        })?;
        Ok(Self { address, is_stopped, thread: Some(thread) })
    }
}

impl Drop for UdpServer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Release);
        let ip = Some(self.address.ip()).filter(|ip| !ip.is_unspecified());
        let ip = ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
        // A datagram wakes the thread before its read times out.
        _ = UdpSocket::bind((ip, 0))
            .and_then(|socket| socket.send_to(&[], (ip, self.address.port())));
        _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Socket {
    fn new(socket: UdpSocket) -> io::Result<Self> {
        let is_wildcard = socket.local_addr()?.ip().is_unspecified();
        let state = is_wildcard.then(|| UdpSocketState::new((&socket).into()).ok()).flatten();
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        socket.set_write_timeout(Some(RETRY_DELAY))?;
        Ok(Self { socket, state })
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<RecvMeta> {
        let mut meta = RecvMeta::default();
        if let Some(state) = &self.state {
            let buffers = &mut [IoSliceMut::new(buffer)];
            state.recv((&self.socket).into(), buffers, std::slice::from_mut(&mut meta))?;
        } else {
            (meta.len, meta.addr) = self.socket.recv_from(buffer)?;
            meta.stride = meta.len;
        }
        Ok(meta)
    }

    fn reply(&self, request: &RecvMeta, contents: &[u8]) -> io::Result<()> {
        let destination = request.addr;
        let src_ip = request.dst_ip;
        let Some(state) = &self.state else {
            return self.socket.send_to(contents, destination).map(drop);
        };
        let transmit = Transmit { destination, ecn: None, contents, segment_size: None, src_ip };
        state.try_send((&self.socket).into(), &transmit)
    }
}

/// The size of the largest datagram, and of the largest batch of receive offload.
const BUFFER_BYTES: usize = 64 << 10;
/// The maximum time to stop the thread if a firewall drops the datagram that wakes it.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after an error, and the maximum wait for space in the send buffer.
const RETRY_DELAY: Duration = Duration::from_millis(1);
