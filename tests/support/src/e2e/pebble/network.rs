//! The Internet as Pebble sees it: a DNS resolver, and a load balancer on "port 80".
//!
//! Every name resolves to the load balancer. Pebble follows no delegations, so the resolver forwards
//! TXT queries to the nodes itself.

use crate::e2e::PATIENCE;
use pico_io::sys::listen;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, thread};

/// Passes each validation request to the next node in turn.
#[derive(Clone, Debug)]
pub struct Network {
    /// The address of the resolver, for UDP and TCP.
    pub dns: SocketAddr,
    /// The address of the load balancer.
    pub http: SocketAddr,
    /// TXT records that are not delegated: the file `NAME./VALUE` in this directory is one.
    pub records: PathBuf,
    state: Arc<Mutex<State>>,
}

/// The redirect ports or the DNS ports of the nodes.
type Targets = Vec<SocketAddr>;

#[derive(Default)]
struct State {
    http: Targets,
    dns: Targets,
    /// Runs before the next validation request is passed on.
    hook: Option<Box<dyn FnOnce() -> (Targets, Targets) + Send>>,
}

impl Network {
    pub(super) fn start(records: PathBuf) -> Self {
        let (tcp, udp) = listen::bind_both(([127, 0, 0, 1], 0).into()).expect("a port is free");
        tcp.set_nonblocking(false).and(udp.set_nonblocking(false)).expect("sockets can block");
        let http = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = |listener: &TcpListener| listener.local_addr().expect("the port is bound");
        let network =
            Self { dns: address(&tcp), http: address(&http), records, state: Arc::default() };
        network.serve(http, Self::balance);
        network.serve(tcp, |network, mut client| {
            let response = network.resolve(&read_message(&mut client)?, true)?;
            write_message(&mut client, &response)
        });
        let resolver = network.clone();
        thread::spawn(move || {
            let mut buffer = [0; 1_500];
            while let Ok((size, from)) = udp.recv_from(&mut buffer) {
                _ = resolver.resolve(&buffer[..size], false).map(|bytes| udp.send_to(&bytes, from));
            }
        });
        network
    }

    /// Sets the redirect ports and the DNS ports to which validation requests go.
    pub fn route(&self, http: Targets, dns: Targets) {
        let mut state = self.state();
        (state.http, state.dns) = (http, dns);
    }

    /// Runs `hook` when the CA next validates a challenge, which is in the middle of an order. The
    /// validation continues with the redirect ports and DNS ports that `hook` returns.
    pub fn before_validation(&self, hook: impl FnOnce() -> (Targets, Targets) + Send + 'static) {
        self.state().hook = Some(Box::new(hook));
    }

    fn serve(&self, listener: TcpListener, handle: fn(&Self, TcpStream) -> io::Result<()>) {
        let network = self.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let network = network.clone();
                // A failure shows as a failed validation in Pebble's log.
                thread::spawn(move || _ = handle(&network, client));
            }
        });
    }

    fn balance(&self, mut client: TcpStream) -> io::Result<()> {
        let node = self.next(|state| &mut state.http).ok_or(io::ErrorKind::NotFound)?;
        let mut node = TcpStream::connect(node)?;
        let (mut from, mut to) = (client.try_clone()?, node.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        io::copy(&mut node, &mut client)?;
        client.shutdown(Shutdown::Both)
    }

    fn resolve(&self, query: &[u8], over_tcp: bool) -> io::Result<Vec<u8>> {
        let (mut name, mut end) = (String::new(), 12);
        while query[end] > 0 {
            let label = &query[end + 1..][..usize::from(query[end])];
            name = name + &String::from_utf8_lossy(label) + ".";
            end += 1 + label.len();
        }
        let kind = u16::from_be_bytes([query[end + 1], query[end + 2]]);
        let mut answers = Vec::new();
        if kind == A {
            answers.push(vec![127, 0, 0, 1]);
        } else if kind == TXT {
            if let Some(node) = self.next(|state| &mut state.dns) {
                return forward(node, query, over_tcp);
            }
            for file in fs::read_dir(self.records.join(name)).into_iter().flatten() {
                let value = file?.file_name().into_encoded_bytes();
                answers.push([&length(value.len())[1..], &value].concat());
            }
        }
        let counts = [0x81, 0x80, 0, 1, 0, length(answers.len())[1], 0, 0, 0, 0];
        let mut response = [&query[..2], &counts, &query[12..end + 5]].concat();
        for data in answers {
            let head = [[0xc0, 12], kind.to_be_bytes(), [0, 1], [0, 0], [0, 0], length(data.len())];
            response.extend(head.as_flattened().iter().chain(&data));
        }
        Ok(response)
    }

    fn next(&self, targets: fn(&mut State) -> &mut Targets) -> Option<SocketAddr> {
        let mut state = self.state();
        if let Some(hook) = state.hook.take() {
            (state.http, state.dns) = hook();
        }
        let targets = targets(&mut state);
        let first = *targets.first()?;
        targets.rotate_left(1);
        Some(first)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("State").field(&self.http).field(&self.dns).finish()
    }
}

fn forward(to: SocketAddr, query: &[u8], over_tcp: bool) -> io::Result<Vec<u8>> {
    if over_tcp {
        let mut stream = TcpStream::connect(to)?;
        write_message(&mut stream, query)?;
        return read_message(&mut stream);
    }
    let (socket, mut buffer) = (UdpSocket::bind("127.0.0.1:0")?, [0; 1_500]);
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.send_to(query, to)?;
    let size = socket.recv(&mut buffer)?;
    Ok(buffer[..size].to_vec())
}

fn read_message(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut size = [0; 2];
    from.read_exact(&mut size)?;
    let mut message = vec![0; u16::from_be_bytes(size).into()];
    from.read_exact(&mut message).map(|()| message)
}

fn write_message(to: &mut impl Write, message: &[u8]) -> io::Result<()> {
    to.write_all(&[&length(message.len()), message].concat())
}

fn length(size: usize) -> [u8; 2] {
    u16::try_from(size).expect("DNS messages are short").to_be_bytes()
}

const A: u16 = 1;
const TXT: u16 = 16;
