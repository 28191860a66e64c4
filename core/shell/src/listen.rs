//! Binding ports.

use crate::notsent_lowat;
use socket2::{Domain, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

/// Binds and listens. An address in use is an error, also if the other process is ours: ports
/// are not shared. `[::]` takes IPv4 too.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let all = address.is_ipv6() && address.ip().is_unspecified();
    match bind_one(address) {
        // All interfaces of a system without IPv6.
        Err(error) if all && error.kind() != io::ErrorKind::AddrInUse => {
            let address = (Ipv4Addr::UNSPECIFIED, address.port()).into();
            bind_one(address).map_err(|_| error)
        }
        result => result,
    }
}

/// Binds a port for connections and the same one for datagrams. Where the system chooses the
/// port, it may take several attempts to find one that is free for both.
pub fn bind_both(address: SocketAddr) -> io::Result<(TcpListener, UdpSocket)> {
    let mut attempts = if address.port() == 0 { ATTEMPTS } else { 1 };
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

/// Keeps the system from choosing a TCP port for anybody else while the socket lives. Connections
/// to it are refused, and it can still be [bound](bind) by its number. Linux only.
pub fn reserve(address: SocketAddr) -> io::Result<Socket> {
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let socket = open(address, Type::STREAM)?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn bind_datagrams(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(address, Type::DGRAM)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn bind_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = open(address, Type::STREAM)?;
    // A restart must not wait for connections of the last run to time out. Windows means
    // something else by this option.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    // Whoever is accepted here inherits these.
    keep_alive(&socket)?;
    send_promptly(&socket);
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// What every connection is given. A socket that refuses is broken, and says so when it is read.
///
/// What one turn produced is written at once, so nothing is gained by waiting for the peer's word
/// before a small rest is sent. A peer that does wait, and writes a head and a body one by one,
/// waits for our system's delayed acknowledgement (40 ms), as it does with everybody.
///
/// The system holds little that it has not sent yet, where it can be asked to: else it takes
/// megabytes for a slow reader at once, and then nothing for as long as that reader needs.
pub(crate) fn send_promptly(socket: &Socket) {
    let _ = socket.set_tcp_nodelay(true);
    notsent_lowat::set(socket, notsent_lowat::USUAL);
}

/// Whether [`send_promptly`] would change nothing, as far as the system tells.
pub(crate) fn sends_promptly(socket: &Socket) -> bool {
    #[cfg(any(target_os = "android", target_os = "linux"))]
    if socket.tcp_notsent_lowat().ok() != Some(notsent_lowat::USUAL) {
        return false;
    }
    socket.tcp_nodelay().unwrap_or(false)
}

/// Has the system ask a silent peer whether it is there. One that vanishes from an upgraded
/// connection, on which both may be silent for ever, is not found otherwise.
pub(crate) fn keep_alive(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE).with_interval(PROBES))
}

fn open(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Ports that are tried until one is free for both connections and datagrams.
const ATTEMPTS: usize = 16;
/// How long a connection is silent before the system asks whether the peer is there, and how often
/// it does so again. After some 9 questions without an answer the connection is lost.
const SILENCE: Duration = Duration::from_mins(1);
const PROBES: Duration = Duration::from_secs(10);
/// Connections that wait to be accepted; the system may allow fewer.
const BACKLOG: i32 = 4096;

/// The address by which this machine reaches private networks: what others there reach it by.
/// Nothing is sent.
pub fn private_ip() -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((Ipv4Addr::new(10, 255, 255, 255), 9))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn connections_inherit_their_options_from_our_ports_and_are_given_them_at_others() {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        for (port, inherited) in [(bind(any), true), (TcpListener::bind(any), false)] {
            let port = port.unwrap();
            port.set_nonblocking(false).unwrap();
            let _client = std::net::TcpStream::connect(port.local_addr().unwrap()).unwrap();
            let accepted = Socket::from(port.accept().unwrap().0);
            assert_eq!(sends_promptly(&accepted), inherited);
            send_promptly(&accepted);
            assert!(sends_promptly(&accepted));
        }
    }
}
