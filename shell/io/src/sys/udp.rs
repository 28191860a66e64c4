//! The sockets of UDP endpoints.

use super::listen;
use quinn_udp::UdpSocketState;
use socket2::SockRef;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// A socket for clients, which reports the address that each datagram was sent to.
#[derive(Debug)]
pub struct PublicSocket {
    pub(crate) socket: UdpSocket,
    pub(crate) state: UdpSocketState,
    pub(crate) address: SocketAddr,
}

impl PublicSocket {
    /// Binds a non-blocking socket. `[::]` receives both IPv6 and IPv4.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = listen::with_fallback(address, listen::bind_datagrams)?;
        enlarge_buffers(&socket);
        let address = socket.local_addr()?;
        Ok(Self { state: report_destinations(&socket, address)?, socket, address })
    }

    /// Returns the bound address.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Opens a non-blocking socket that exchanges datagrams with one service.
pub(crate) fn connect(to: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Without a free port, the system is out of a resource that closing a socket returns.
    let socket = listen::bind_datagrams((any, 0).into()).map_err(|error| {
        let has_no_port = error.kind() == io::ErrorKind::AddrInUse;
        if has_no_port { io::Error::new(io::ErrorKind::OutOfMemory, error) } else { error }
    })?;
    socket.connect(to)?;
    enlarge_buffers(&socket);
    Ok(socket)
}

/// Sets whether a socket reports "host unreachable". By default, Linux reports only the ICMP errors
/// that it considers permanent, such as a closed port.
#[cfg(any(target_os = "android", target_os = "linux"))]
pub(crate) fn report_unreachable(socket: &SockRef<'_>, is_enabled: bool) {
    use nix::sys::socket::{setsockopt, sockopt};
    // The option of the other address family fails, or has no effect.
    _ = setsockopt(&**socket, sockopt::Ipv4RecvErr, &is_enabled);
    _ = setsockopt(&**socket, sockopt::Ipv6RecvErr, &is_enabled);
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
pub(crate) const fn report_unreachable(_: &SockRef<'_>, _: bool) {}

/// Discards the details of past errors on a socket that has [`report_unreachable`] enabled. While
/// any are queued, epoll reports the socket as ready, and a level-triggered runtime spins.
pub(crate) fn clear_error_queue(socket: &SockRef<'_>) {
    // Turning the option off empties the queue.
    report_unreachable(socket, false);
    report_unreachable(socket, true);
}

/// Returns whether an error is an ICMP "destination unreachable" that `io::ErrorKind` does not
/// classify as such. `EACCES` is a firewall's rejection over IPv6.
#[cfg(any(target_os = "android", target_os = "linux"))]
pub(crate) fn is_rejection(error: &io::Error) -> bool {
    use nix::libc::{EACCES, EHOSTDOWN, ENONET, ENOPROTOOPT};
    matches!(error.raw_os_error(), Some(EACCES | EHOSTDOWN | ENONET | ENOPROTOOPT))
}

#[cfg(not(any(target_os = "android", target_os = "linux")))]
pub(crate) const fn is_rejection(_: &io::Error) -> bool {
    false
}

/// Makes room for bursts. The default send buffer of macOS is smaller than the largest datagram.
fn enlarge_buffers(socket: &UdpSocket) {
    let socket = SockRef::from(socket);
    _ = (socket.set_recv_buffer_size(BUFFER_BYTES), socket.set_send_buffer_size(BUFFER_BYTES));
}

/// Enables `IP_PKTINFO` or its equivalent. The state comes from another socket, because quinn-udp
/// also forbids fragmentation, without which large datagrams cannot be sent.
#[cfg(unix)]
fn report_destinations(socket: &UdpSocket, address: SocketAddr) -> io::Result<UdpSocketState> {
    use nix::sys::socket::{setsockopt, sockopt};
    if address.is_ipv6() {
        setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    } else {
        #[cfg(any(target_os = "android", target_os = "linux"))]
        setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?;
        #[cfg(not(any(target_os = "android", target_os = "linux")))]
        setsockopt(socket, sockopt::Ipv4RecvDstAddr, &true)?;
    }
    let other = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None)?;
    UdpSocketState::new((&other).into())
}

#[cfg(not(unix))]
fn report_destinations(socket: &UdpSocket, _: SocketAddr) -> io::Result<UdpSocketState> {
    UdpSocketState::new(socket.into())
}

/// The requested size of a socket's buffers. The system may apply a lower limit.
const BUFFER_BYTES: usize = 1 << 20;
