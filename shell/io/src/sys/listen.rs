//! Binding ports and setting socket options.

use super::{notsent_lowat, socket_store};
use socket2::{Domain, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

/// Binds a non-blocking TCP listener. `[::]` accepts both IPv6 and IPv4.
///
/// An address in use is an error even if another Pico process holds it: `SO_REUSEPORT` is not set.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    with_fallback(address, bind_one)
}

/// Adopts the inherited listeners for `address` that [`bind`] has left. A socket unit can have one
/// for each address family.
pub(crate) fn adopt_remaining(address: SocketAddr) -> io::Result<Vec<TcpListener>> {
    let adopt = || socket_store::adopt(address, Type::STREAM);
    std::iter::from_fn(adopt).map(|socket| socket.map(Into::into)).collect()
}

pub(super) fn with_fallback<T>(
    address: SocketAddr,
    bind_one: fn(SocketAddr) -> io::Result<T>,
) -> io::Result<T> {
    let all = address.is_ipv6() && address.ip().is_unspecified();
    match bind_one(address) {
        // The system may lack IPv6, so fall back to all IPv4 interfaces.
        Err(error) if all && error.kind() != io::ErrorKind::AddrInUse => {
            let address = (Ipv4Addr::UNSPECIFIED, address.port()).into();
            bind_one(address).map_err(|_| error)
        }
        result => result,
    }
}

/// Binds a TCP listener and a UDP socket to the same port. For port 0, retries several times to
/// find a port that is free for both protocols.
pub fn bind_both(address: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let mut attempts = if address.port() == 0 { BIND_ATTEMPTS_MAX } else { 1 };
    loop {
        let listener = bind(address)?;
        attempts -= 1;
        match bind_datagrams(listener.local_addr()?) {
            Ok(datagrams) => return Ok((listener, datagrams)),
            Err(error) if attempts == 0 => return Err(error),
            Err(_) => {}
        }
    }
}

/// Reserves a TCP port, so that the OS does not assign it as an ephemeral port while the returned
/// socket is open. Linux only.
///
/// Connections to the port are refused, and [`bind`] can still bind it by number.
pub fn reserve(address: SocketAddr) -> io::Result<Socket> {
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let socket = open(address, Type::STREAM)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

pub(crate) fn bind_datagrams(address: SocketAddr) -> io::Result<UdpSocket> {
    let bind = || {
        let socket = open(address, Type::DGRAM)?;
        socket.bind(&address.into())?;
        Ok(socket)
    };
    socket_store::adopt_or_bind(address, Type::DGRAM, bind).map(Into::into)
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    socket_store::adopt_or_bind(address, Type::STREAM, || listen(address)).map(Into::into)
}

fn listen(address: SocketAddr) -> io::Result<Socket> {
    let socket = open(address, Type::STREAM)?;
    // `SO_REUSEADDR` allows a restart while old connections are in `TIME_WAIT`. The option has a
    // different meaning on Windows.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit these options from the listener.
    enable_keepalive(&socket)?;
    set_low_latency(&socket);
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Sets the low-latency options that every connection uses. Errors are ignored: a socket that
/// rejects the options is broken, which the next read reports.
///
/// `TCP_NODELAY` disables Nagle's algorithm, which gains nothing here because each turn writes all
/// of its output at once. A peer that uses Nagle's algorithm and writes headers and body separately
/// waits for our delayed ACK (40 ms), as it would with any other server.
///
/// `TCP_NOTSENT_LOWAT`, where available, limits the unsent data in the kernel. Without it, the
/// kernel accepts megabytes for a slow reader at once, and then nothing until the reader has caught
/// up.
pub(crate) fn set_low_latency(socket: &Socket) {
    let _ = socket.set_tcp_nodelay(true);
    notsent_lowat::set(socket, notsent_lowat::DEFAULT_LIMIT);
}

/// Returns whether the socket already has the options that [`set_low_latency`] and
/// [`enable_keepalive`] set. The listener of a socket unit passes on none of them.
pub(crate) fn has_connection_options(socket: &Socket) -> bool {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    if socket.tcp_notsent_lowat().ok() != Some(notsent_lowat::DEFAULT_LIMIT) {
        return false;
    }
    socket.tcp_nodelay().unwrap_or(false) && socket.keepalive().unwrap_or(false)
}

/// Enables TCP keep-alive. This is the only way to detect a dead peer on an upgraded connection,
/// where both sides may stay idle indefinitely.
pub(crate) fn enable_keepalive(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL),
    )
}

fn open(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Maximum number of ephemeral ports tried when looking for one that is free for both TCP and UDP.
const BIND_ATTEMPTS_MAX: usize = 16;
/// Idle time before the first TCP keep-alive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_mins(1);
/// The interval between TCP keep-alive probes.
/// The connection fails after about 9 unanswered probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The listen backlog. The OS may apply a lower limit.
const BACKLOG: i32 = 4096;

/// Returns the local IP address that this host uses to reach private networks, which is also the
/// address that hosts there can reach it at. No packet is sent.
pub fn private_ip() -> io::Result<IpAddr> {
    source_ip(Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(10, 255, 255, 255).into())
}

/// Like [`private_ip`], but for a socket that is bound to the wildcard address `bound`. If that
/// socket accepts IPv6, the result may be an IPv6 address.
pub(crate) fn reachable_ip(bound: IpAddr) -> io::Result<IpAddr> {
    let unique_local = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1);
    let v6 = bound.is_ipv6().then(|| source_ip(bound, unique_local.into()).ok());
    choose_ip(private_ip(), v6.flatten())
}

/// Prefers IPv4, unless that address is link-local. Some IPv6-only networks give each host such an
/// address for outbound connections, which other hosts cannot reach.
fn choose_ip(v4: io::Result<IpAddr>, v6: Option<IpAddr>) -> io::Result<IpAddr> {
    let is_routable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local() && !ip.is_loopback(),
    };
    if v4.as_ref().is_ok_and(is_routable) { v4 } else { v6.filter(is_routable).map_or(v4, Ok) }
}

/// Looks up the source address of the route to `to`, without sending a packet.
pub(crate) fn source_ip(any: IpAddr, to: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((to, 9))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn ipv6_is_advertised_only_without_a_routable_ipv4_address() {
        for (v4, v6, expected) in [
            ("10.0.0.1", "fd00::2", "10.0.0.1"),
            ("none", "fd00::2", "fd00::2"),
            ("169.254.172.2", "2001:db8::2", "2001:db8::2"),
            ("169.254.172.2", "none", "169.254.172.2"),
            ("none", "fe80::2", "none"),
            ("none", "::1", "none"),
        ] {
            let chosen = choose_ip(v4.parse().map_err(io::Error::other), v6.parse().ok());
            assert_eq!(chosen.ok(), expected.parse().ok(), "{v4} and {v6}");
        }
    }

    #[test]
    fn accepted_sockets_inherit_their_options_or_have_them_set() {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        for (port, inherited) in [(bind(any), true), (TcpListener::bind(any), false)] {
            let port = port.unwrap();
            port.set_nonblocking(false).unwrap();
            let _client = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
            let accepted = Socket::from(port.accept().unwrap().0);
            assert_eq!(has_connection_options(&accepted), inherited);
            set_low_latency(&accepted);
            assert_eq!(has_connection_options(&accepted), inherited);
            enable_keepalive(&accepted).unwrap();
            assert!(has_connection_options(&accepted));
        }
    }
}
