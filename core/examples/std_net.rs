//! Runs a node and an agent on one thread, with the sockets of the standard library.
//!
//! Usage: `std_net SERVICE_PORT [STATE_FILE]`
//!
//! The agent serves the local HTTP service on that port as the endpoint `shop`. The program prints
//! `curl` commands that request a page and add a rule. Press Enter to shut down gracefully.
//!
//! The standard library cannot wait for several sockets, so this driver polls them. A production
//! driver waits with epoll or an async runtime, and does not block in dials, lookups and writes to
//! storage. Besides `pico-core`, the program uses the crates `getrandom` and `subtle`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a driver performs I/O")]

use pico_core::agent::{self, AgentMachine, ListenerOptions, Options, Server, Service};
use pico_core::gossip::{self, NodeId};
use pico_core::host::{Action, Address, DATAGRAM_MAX, Fault, Host, Input, Port, Transport};
use pico_core::id::{ConnId, ConnIds, InstanceId, Side, WorkerId};
use pico_core::node::{
    ControlPlane, DriverRequest, Message, NodeConfig, RecordBatch, StoredState, TokenClaims,
    Verifier, Worker,
};
use pico_core::rpc::Identity;
use pico_core::{Instant, Seed, UnixTime};
use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};
use std::{env, fs, thread};
use subtle::ConstantTimeEq as _;

fn main() -> Result<(), Box<dyn Error>> {
    let mut args = env::args().skip(1);
    let service_port = args.next().ok_or("usage: std_net SERVICE_PORT [STATE_FILE]")?.parse()?;
    let state_file = args.next().map(StateFile::open).transpose()?;

    let proxy = TcpListener::bind("127.0.0.1:0")?;
    let upstream = TcpListener::bind("127.0.0.1:0")?;
    let admin = TcpListener::bind("127.0.0.1:0")?;
    let mut node = Node::new(state_file)?;
    println!("curl http://{}/ -H 'Host: shop.localhost'", proxy.local_addr()?);
    println!(
        r#"curl http://{}/rules/shop --oauth2-bearer {} -X PUT --json '{{"methods": ["GET"]}}'"#,
        admin.local_addr()?,
        node.admin_token
    );

    let port = upstream.local_addr()?.port();
    let server = Server { host: "127.0.0.1".into(), port, prefix: String::new() };
    let service = Service { host: "127.0.0.1".into(), port: service_port };
    let mut listener = ListenerOptions::new("shop".parse()?, service);
    listener.public = true;
    let options = Options::new(server, Identity::default(), vec![listener]);
    let agent = AgentMachine::new(Instant::ZERO, options, random_seed(), Arc::default())?;
    let mut agent = SocketDriver::new(agent);

    node.worker.listen(Port::Proxy, proxy)?;
    node.worker.listen(Port::Upstream, upstream)?;
    node.worker.listen(Port::Admin, admin)?;

    let (sender, lines) = mpsc::channel();
    thread::spawn(move || io::stdin().lines().next().map(|line| sender.send(line)));

    let start = std::time::Instant::now();
    while !(node.control_plane.is_done && node.worker.is_done && agent.is_done) {
        if lines.try_recv().is_ok() {
            agent.send(agent::Message::Drain);
            node.control_plane.send(Message::drain());
        }
        let now = Instant::ZERO + start.elapsed();
        node.run(now);
        // An agent sends messages only if it has a rule with hashed passwords.
        agent.run(now);
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The state machines of one node, and what their requests need.
struct Node {
    control_plane: SocketDriver<ControlPlane>,
    worker: SocketDriver<Worker>,
    verifier: SocketDriver<Verifier>,
    admin_token: String,
    state_file: Option<StateFile>,
}

impl Node {
    fn new(state_file: Option<StateFile>) -> Result<Self, Box<dyn Error>> {
        let (gossip_tcp, gossip_udp) = bind_gossip_port()?;
        let name = NodeId::parse(b"node-1")?;
        let instance = InstanceId(random_seed().into_rng().next_u64().max(1));
        let generation = since_epoch().as_millis().try_into()?;
        let gossip = gossip::Settings::new(name, instance, gossip_udp.local_addr()?, generation);

        // To form a cluster, list the gossip port of another node in `config.seeds`.
        let mut config = NodeConfig::new(gossip);
        config.token_ports = vec![Port::Admin];
        config.drain_delay = Duration::ZERO;
        if let Some(file) = &state_file {
            config.storage = Some(StoredState::decode(&file.bytes, current_time())?);
        }

        let seed = random_seed();
        let control_plane = ControlPlane::new(Instant::ZERO, &config, &seed)?;
        let verifier = Verifier::new(Instant::ZERO, &control_plane);
        let worker = Worker::new(Instant::ZERO, WorkerId(0), &config, &seed);

        let mut random = random_seed().into_rng();
        let mut node = Self {
            control_plane: SocketDriver::new(control_plane),
            worker: SocketDriver::new(worker),
            verifier: SocketDriver::new(verifier),
            admin_token: format!("{:016x}{:016x}", random.next_u64(), random.next_u64()),
            state_file,
        };
        gossip_udp.set_nonblocking(true)?;
        node.control_plane.udp = Some(gossip_udp);
        node.worker.listen(Port::Gossip, gossip_tcp)?;
        Ok(node)
    }

    /// Runs each state machine once, and delivers their messages.
    fn run(&mut self, now: Instant) {
        let mut messages = self.control_plane.run(now);
        messages.extend(self.verifier.run(now));
        messages.extend(self.worker.run(now));
        for addressed in messages {
            match addressed {
                (_, Message::Driver(request)) => self.perform(request),
                (Address::Node, message) => self.control_plane.send(message),
                // With several workers, the address has the ID of the recipient.
                (Address::Worker(_), message) => self.worker.send(message),
                (Address::Verifier, message) => self.verifier.send(message),
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "a driver ignores other requests")]
    fn perform(&mut self, request: DriverRequest) {
        match request {
            DriverRequest::CheckToken(check) => {
                let is_genuine = bool::from(check.token().ct_eq(self.admin_token.as_bytes()));
                let mut claims = None;
                if is_genuine && check.port() == Port::Admin {
                    let mut admin = TokenClaims::default();
                    admin.operator = true;
                    admin.subject = Some("admin".into());
                    claims = Some(admin);
                }
                self.verifier.send(Message::token_checked(check, claims));
            }
            DriverRequest::Store(batch) => {
                let file = self.state_file.as_mut().expect("the node has storage");
                let result = file.write(&batch);
                if let Err(error) = &result {
                    eprintln!("cannot write the state file: {error}");
                }
                self.control_plane.send(Message::stored(result.is_ok()));
            }
            // This program cannot compute bcrypt, so no password matches a hash.
            DriverRequest::CheckPassword(check) => {
                self.worker.send(Message::password_checked(&check, false));
            }
            _ => {}
        }
    }
}

/// Connects any host to non-blocking sockets.
struct SocketDriver<H: Host> {
    host: H,
    inputs: VecDeque<Input<H::Letter>>,
    listeners: BTreeMap<Port, TcpListener>,
    udp: Option<UdpSocket>,
    connections: BTreeMap<ConnId, Connection>,
    ids: ConnIds,
    /// The IDs of accepted connections that have not been released yet.
    accepted: Vec<ConnId>,
    reported_time: Option<UnixTime>,
    is_done: bool,
}

impl<H: Host> SocketDriver<H> {
    fn new(host: H) -> Self {
        Self {
            host,
            inputs: VecDeque::new(),
            listeners: BTreeMap::new(),
            udp: None,
            connections: BTreeMap::new(),
            ids: ConnIds::new(Side::Accepted),
            accepted: Vec::new(),
            reported_time: None,
            is_done: false,
        }
    }

    fn listen(&mut self, port: Port, listener: TcpListener) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        self.listeners.insert(port, listener);
        Ok(())
    }

    fn send(&mut self, message: H::Letter) {
        self.inputs.push_back(Input::Letter(message));
    }

    /// Runs one iteration of the event loop, and returns the messages that the host has sent.
    fn run(&mut self, now: Instant) -> Vec<(Address, H::Letter)> {
        let mut messages = Vec::new();
        if self.is_done {
            return messages;
        }
        self.host.tick(now);
        let time = current_time();
        if self.reported_time.replace(time) != Some(time) {
            self.host.handle(now, Input::Wall(time));
        }
        self.accept();
        self.receive_datagrams();
        for input in self.inputs.drain(..) {
            self.host.handle(now, input);
        }
        self.connections.retain(|&conn, connection| {
            let result = connection.transfer(&mut self.host, now, conn);
            if let Err(error) = &result {
                self.host.handle(now, Input::Lost { conn, fault: to_fault(error) });
            }
            result.is_ok()
        });
        while let Some(action) = self.host.poll() {
            self.perform(now, action, &mut messages);
        }
        // After the last action, the host has dropped the closed connections too.
        for conn in self.accepted.extract_if(.., |conn| !self.connections.contains_key(conn)) {
            self.ids.release(conn);
        }
        messages
    }

    fn accept(&mut self) {
        for (&port, listener) in &self.listeners {
            while let Ok((stream, peer)) = listener.accept() {
                let Ok(connection) = Connection::new(stream) else { continue };
                let conn = self.ids.issue();
                self.accepted.push(conn);
                self.connections.insert(conn, connection);
                self.inputs.push_back(Input::Accepted { conn, port, peer });
            }
        }
    }

    fn receive_datagrams(&mut self) {
        let Some(socket) = &self.udp else { return };
        let mut buffer = [0; DATAGRAM_MAX + 1];
        while let Ok((count, from)) = socket.recv_from(&mut buffer) {
            if count <= DATAGRAM_MAX {
                self.inputs.push_back(Input::Datagram { from, bytes: buffer[..count].into() });
            }
        }
    }

    fn perform(
        &mut self,
        now: Instant,
        action: Action<H::Letter>,
        messages: &mut Vec<(Address, H::Letter)>,
    ) {
        match action {
            Action::Dial { conn, to, wire: transport } => {
                // This driver has only plain TCP. That suffices between nodes on loopback.
                let options = self.host.socket_options(conn);
                let needs_tls = matches!(transport, Transport::Profile(_));
                let stream = if needs_tls || options.udp || options.unix_path.is_some() {
                    Err(ErrorKind::Unsupported.into())
                } else {
                    TcpStream::connect_timeout(&to, Duration::from_secs(1))
                };
                let input = match stream.and_then(Connection::new) {
                    Ok(connection) => {
                        self.connections.insert(conn, connection);
                        Input::Connected { conn, peer: to }
                    }
                    Err(error) => Input::Unreachable { conn, fault: to_fault(&error) },
                };
                self.host.handle(now, input);
            }
            Action::Resolve { ask, host, port } => {
                let addresses = (host.as_str(), port).to_socket_addrs();
                let result = addresses.map(Iterator::collect).map_err(|_| Fault::NoSuchHost);
                self.inputs.push_back(Input::Resolved { ask, result });
            }
            // Each iteration tries to read and write all sockets anyway.
            Action::Read(_) | Action::Write(_) => {}
            Action::Finish(conn) => {
                if let Some(connection) = self.connections.get_mut(&conn) {
                    connection.must_send_fin = true;
                }
            }
            // Unless a FIN was sent, a production driver resets the connection (`SO_LINGER`), so
            // that truncated data does not look complete.
            Action::Close(conn) => drop(self.connections.remove(&conn)),
            Action::Unlisten(port) => {
                self.accept();
                self.listeners.remove(&port);
                self.inputs.push_back(Input::Unlistened(port));
            }
            Action::Datagram { to, bytes } => {
                if let Some(socket) = &self.udp {
                    // Gossip tolerates lost datagrams.
                    _ = socket.send_to(&bytes, to);
                }
            }
            Action::Letter { to, letter: message } => messages.push((to, message)),
            Action::Note(event) => println!("{event:?}"),
            Action::Done => self.is_done = true,
        }
    }
}

struct Connection {
    stream: TcpStream,
    has_received_fin: bool,
    must_send_fin: bool,
}

impl Connection {
    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, has_received_fin: false, must_send_fin: false })
    }

    /// Reads once if the host can accept data, and then writes as much as the socket accepts.
    fn transfer(&mut self, host: &mut impl Host, now: Instant, conn: ConnId) -> io::Result<()> {
        if !self.has_received_fin && host.read_capacity(conn) > 0 {
            let mut buffer = [0; 16 * 1024];
            match self.stream.read(&mut buffer) {
                Ok(0) => {
                    self.has_received_fin = true;
                    host.handle(now, Input::Eof { conn });
                }
                Ok(count) => {
                    host.handle(now, Input::Received { conn, bytes: buffer[..count].into() });
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        while let Some(piece) = host.outbox(conn).and_then(|outbox| outbox.pieces().next()) {
            match self.stream.write(piece) {
                Ok(count) => host.handle(now, Input::Sent { conn, count }),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        if self.must_send_fin {
            self.must_send_fin = false;
            self.stream.shutdown(Shutdown::Write)?;
        }
        Ok(())
    }
}

/// The node's storage: one file, which each write replaces atomically.
struct StateFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl StateFile {
    fn open(path: String) -> io::Result<Self> {
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            result => result?,
        };
        Ok(Self { path: std::path::absolute(path)?, bytes })
    }

    fn write(&mut self, batch: &RecordBatch) -> io::Result<()> {
        if batch.replaces_all() {
            self.bytes.clear();
        }
        self.bytes.extend(batch.to_bytes());
        let temporary = self.path.with_added_extension("new");
        let mut options = fs::OpenOptions::new();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options.write(true).create(true).truncate(true).open(&temporary)?;
        file.write_all(&self.bytes)?;
        file.sync_all()?;
        fs::rename(temporary, &self.path)?;
        // The new name is durable only once the directory has been synced.
        if cfg!(unix)
            && let Some(directory) = self.path.parent()
        {
            fs::File::open(directory)?.sync_all()?;
        }
        Ok(())
    }
}

/// Binds a port number that is free for both TCP and UDP.
fn bind_gossip_port() -> io::Result<(TcpListener, UdpSocket)> {
    loop {
        let tcp = TcpListener::bind("127.0.0.1:0")?;
        match UdpSocket::bind(tcp.local_addr()?) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            udp => return Ok((tcp, udp?)),
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "hosts distinguish only a few errors")]
fn to_fault(error: &io::Error) -> Fault {
    match error.kind() {
        ErrorKind::ConnectionRefused => Fault::Refused,
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Fault::Reset,
        ErrorKind::TimedOut => Fault::TimedOut,
        _ => Fault::Other,
    }
}

fn random_seed() -> Seed {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    Seed::new(bytes)
}

fn since_epoch() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

fn current_time() -> UnixTime {
    UnixTime::from_unix(since_epoch().as_secs())
}
