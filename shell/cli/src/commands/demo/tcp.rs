//! The demo's TCP check: an agent for a TCP endpoint, `pico forward`, and a client.

use crate::commands::forward::BoundPorts;
use pico_io::config::{Forward, parse_tcp_endpoint};
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The ID of the demo's TCP endpoint.
pub(super) const ENDPOINT: &str = "echo";

/// A running `pico forward` for [`ENDPOINT`].
pub(super) struct Forwarder {
    pub(super) address: SocketAddr,
    drain: Box<dyn Fn()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Forwarder {
    /// Opens a local port whose connections go to the proxy port at `proxy`.
    pub(super) fn start<P: Platform>(proxy: SocketAddr) -> io::Result<Self> {
        let mut config = Forward::default();
        config.server.host = proxy.ip().to_string();
        config.server.port = proxy.port();
        let endpoint = parse_tcp_endpoint(ENDPOINT).map_err(io::Error::other)?;
        config.listeners.push((endpoint, vec![(Ipv4Addr::LOCALHOST, 0).into()]));
        let ports = BoundPorts::bind(config)?;
        let address = ports.addresses()?[0];
        let drain = Box::new(ports.drain_trigger());
        let thread = spawn("demo-forward", || ports.run::<P>(false))?;
        Ok(Self { address, drain, thread })
    }

    pub(super) fn stop(self) -> io::Result<()> {
        (self.drain)();
        self.thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    }
}

/// Starts a service that sends a greeting, and echoes all data only after the client's FIN. It runs
/// until the process exits.
pub(super) fn start_echo_service() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let echo = |mut socket: TcpStream| {
        let mut data = Vec::new();
        socket.write_all(GREETING)?;
        (&socket).take(ECHO_MAX).read_to_end(&mut data)?;
        socket.write_all(&data)
    };
    spawn("demo-tcp", move || {
        for socket in listener.incoming().flatten() {
            thread::spawn(move || echo(socket));
        }
    })?;
    Ok(address)
}

/// Connects and waits for the service's greeting.
pub(super) fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    let mut greeting = [0; GREETING.len()];
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    socket.read_exact(&mut greeting)?;
    if greeting == GREETING { Ok(socket) } else { Err(io::Error::other("wrong greeting")) }
}

/// Sends `data` and a FIN, and returns everything that arrives before the service's FIN.
pub(super) fn exchange(mut socket: TcpStream, data: &[u8]) -> io::Result<Vec<u8>> {
    let mut echo = Vec::new();
    socket.write_all(data)?;
    socket.shutdown(Shutdown::Write)?;
    socket.read_to_end(&mut echo)?;
    Ok(echo)
}

const GREETING: &[u8] = b"hello\n";
/// The maximum number of bytes that the service echoes.
const ECHO_MAX: u64 = 16 << 20;
/// Timeout for a read or write, with a wide margin for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);
