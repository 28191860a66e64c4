//! Tests of workers that share their ports. The sockets are real, and each test runs the event loop
//! turns itself.

mod mock_platform;

use super::*;
use crate::sys::listen;
use crate::transport::stream::preface::{ConnectionMetadata, Preface, Verdict};
use crate::transport::tls::TlsPort;
use bytes::Buf as _;
use mock_platform::{ARRIVED, IS_FULL, MockPlatform, READ};
use pico_core::host::{Port, Transport};
use pico_core::id::{ConnIds, Side, WorkerId};
use pico_core::{Machine, drive};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, StreamOwned};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::task::Waker;
use std::{fs, thread};

#[test]
fn one_worker_accepts_until_it_is_full() {
    let mut node = Node::new(2, &TransportFactory::plain());
    let _first = [PROXY, UPSTREAM, PROXY].map(|port| node.connect(port));
    assert_eq!(node.accepted(), [3, 0]);
    node.fill(0);
    let _later = [PROXY, UPSTREAM].map(|port| node.connect(port));
    assert_eq!(node.accepted(), [3, 2]);
}

#[test]
fn worker_that_starts_accepting_on_one_port_accepts_on_all_ports() {
    let mut node = Node::new(2, &TransportFactory::plain());
    node.fill(0);
    // Let worker 1 poll only the proxy port. The connection balancer then counts it as listening
    // and will not wake it again, so it must also start listening on the other ports.
    node.workers[1].sockets.scheduler.wake(Token::Accept(PROXY));
    node.workers[1].turn();
    let _agent = node.connect(UPSTREAM);
    assert_eq!(node.accepted(), [0, 1]);
}

#[test]
fn idle_worker_keeps_its_listener_file_descriptor() {
    let mut node = Node::new(2, &TransportFactory::plain());
    let socket =
        fs::read_link(format!("/proc/self/fd/{}", node.ports[PROXY].1.as_raw_fd())).unwrap();
    let descriptors = || {
        let all = fs::read_dir("/proc/self/fd").unwrap().flatten();
        all.filter(|one| fs::read_link(one.path()).is_ok_and(|to| to == socket)).count()
    };
    // Expect five descriptors for the listening socket: one held by the test and two by each
    // worker.
    assert_eq!((node.accepted(), descriptors()), (vec![0, 0], 5));
    node.fill(0);
    let _client = node.connect(PROXY);
    assert_eq!((node.accepted(), descriptors()), (vec![0, 1], 5));
}

#[test]
fn port_is_reported_closed_after_its_last_handshake_completes() {
    let (server, client) = tls();
    let transports =
        TransportFactory::plain().with_tls(vec![TlsPort::ready(Port::Proxy, server)], LIMIT);
    let mut node = Node::new(1, &transports);
    let mut stream = TcpStream::connect(node.ports[PROXY].1.local_addr().unwrap()).unwrap();
    node.until(|node| node.workers[0].sockets.connections.handshakes.count(Port::Proxy) == 1);
    let Worker { sockets, host } = &mut node.workers[0];
    sockets.act(host, Action::Unlisten(Port::Proxy));
    node.until(|node| node.workers[0].sockets.listeners.port(PROXY).is_none());
    assert_eq!(node.workers[0].host.port_events, []);

    let mut session = ClientConnection::new(client, NAME.try_into().unwrap()).unwrap();
    let handshake = thread::spawn(move || session.complete_io(&mut stream).map(|_| stream));
    node.until(|node| node.workers[0].host.port_events.len() == 2);
    assert_eq!(node.workers[0].host.port_events, [PortEvent::Accepted, PortEvent::Unlistened]);
    handshake.join().unwrap().unwrap();
}

#[test]
fn full_socket_sends_close_notify_before_it_is_closed() {
    let (server, client) = tls();
    let transports =
        TransportFactory::plain().with_tls(vec![TlsPort::ready(Port::Proxy, server)], LIMIT);
    let mut node = Node::new(1, &transports);
    let stream = TcpStream::connect(node.ports[PROXY].1.local_addr().unwrap()).unwrap();
    let session = ClientConnection::new(client, NAME.try_into().unwrap()).unwrap();
    let reader = thread::spawn(|| StreamOwned::new(session, stream).read_to_end(&mut Vec::new()));
    node.until(|node| node.accepted() == [1]);

    IS_FULL.set(true);
    let Worker { sockets, host } = &mut node.workers[0];
    let conn = host.accepted[0];
    for action in [Action::Finish(conn), Action::Close(conn)] {
        sockets.act(host, action);
    }
    assert_eq!(reader.join().unwrap().unwrap(), 0);
}

/// Consumes one byte, which becomes the client's port.
#[derive(Debug)]
struct PortByte;

impl Preface for PortByte {
    fn limit(&self) -> usize {
        1
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        let Some(port) = bytes.first() else { return Verdict::NeedBytes(1) };
        facts.peer.set_port((*port).into());
        Verdict::Continue(1)
    }
}

#[test]
fn preface_data_is_reported_before_the_connection_is_accepted() {
    let mut node = Node::new(
        1,
        &TransportFactory::plain().with_preface(Port::Proxy, Arc::new(PortByte), LIMIT),
    );
    let mut stream = TcpStream::connect(node.ports[PROXY].1.local_addr().unwrap()).unwrap();
    node.until(|node| node.workers[0].sockets.connections.handshakes.count(Port::Proxy) == 1);
    assert_eq!(node.workers[0].host.port_events, []);
    stream.write_all(b"\x07request").unwrap();
    node.until(|node| !node.workers[0].host.received.is_empty());
    let Worker { sockets, host } = &node.workers[0];
    assert_eq!(host.port_events, [PortEvent::Notice, PortEvent::Accepted]);
    assert_eq!(sockets.connections.handshakes.count(Port::Proxy), 0);
}

#[test]
fn repeated_write_actions_send_the_outbox_once() {
    let mut node = Node::new(1, &TransportFactory::plain());
    let mut client = node.connect(PROXY);
    let Worker { sockets, host } = &mut node.workers[0];
    host.outbox.put(b"once");
    let conn = host.accepted[0];
    for action in [Action::Write(conn), Action::Write(conn), Action::Finish(conn)] {
        sockets.act(host, action);
    }
    node.workers[0].turn();
    let mut text = String::new();
    client.read_to_string(&mut text).unwrap();
    assert_eq!(text, "once");
}

#[test]
fn large_body_is_forwarded_in_bursts_after_other_connections_are_read() {
    let mut node = Node::new(1, &TransportFactory::plain());
    let peers = [PROXY; 2].map(|port| node.connect(port));
    let [large, small] = peers.each_ref().map(|peer| peer.local_addr().unwrap());
    let burst = BURST_BYTES / READ;
    ARRIVED.set([(large, 3 * burst), (small, 1)].into());
    let worker = &mut node.workers[0];
    let [large, small] = [0, 1].map(|nth| Token::Read(worker.host.accepted[nth]));
    // Put a timer event between the two reads, so that the driver handles them in separate batches.
    for token in [large, Token::Timer, small] {
        worker.sockets.scheduler.wake(token);
    }
    worker.turn();
    worker.host.polled_after.dedup();
    assert_eq!(worker.host.polled_after, [0, burst + 1, 2 * burst + 1, 3 * burst + 1]);
}

#[test]
fn pending_input_is_read_before_writing_to_the_same_peer() {
    let mut node = Node::new(1, &TransportFactory::plain());
    let peer = node.connect(PROXY);
    let reads = 3 * BURST_BYTES / READ;
    ARRIVED.set([(peer.local_addr().unwrap(), reads)].into());
    let Worker { sockets, host } = &mut node.workers[0];
    host.outbox.put(b"request");
    sockets.act(host, Action::Write(host.accepted[0]));
    sockets.scheduler.wake(Token::Read(host.accepted[0]));
    node.workers[0].turn();
    assert_eq!(node.workers[0].host.sent_after, [reads]);
}

/// The workers of a test node. Only the first worker listens on the admin port.
struct Node {
    ports: [(Port, TcpListener); 3],
    workers: Vec<Worker>,
}

impl Node {
    fn new(workers: u16, transports: &TransportFactory) -> Self {
        let bind = |port| (port, listen::bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap());
        let ports = [Port::Proxy, Port::Upstream, Port::Admin].map(bind);
        let mailboxes = Mailboxes::new(workers).with_balancer(LIMIT);
        let worker = |number| {
            let me = Address::Worker(WorkerId(number));
            let ready = Arc::clone(&mailboxes.mailbox(me).unwrap().ready);
            let own = ports.iter().enumerate().filter(|(index, _)| number == 0 || *index != ADMIN);
            let acceptors = own.map(|(index, (port, bound))| {
                Acceptor::open(Token::Accept(index), *port, bound.try_clone().unwrap(), &ready)
                    .unwrap()
            });
            let acceptors = acceptors.collect();
            let log_sink = Arc::new(drop);
            let sockets = Sockets::new(
                ready,
                mailboxes.clone(),
                me,
                acceptors,
                None,
                transports.clone(),
                log_sink,
            );
            Worker { sockets, host: RecordingHost::default() }
        };
        let mut workers: Vec<_> = (0..workers).map(worker).collect();
        workers.iter_mut().for_each(Worker::turn);
        Self { ports, workers }
    }

    /// Connects to the port with this index and waits until a worker has accepted the connection.
    fn connect(&mut self, index: usize) -> TcpStream {
        let all = |node: &Self| node.accepted().iter().sum::<usize>();
        let before = all(self);
        let stream = TcpStream::connect(self.ports[index].1.local_addr().unwrap()).unwrap();
        self.until(|node| all(node) > before);
        stream
    }

    fn accepted(&self) -> Vec<usize> {
        self.workers.iter().map(|worker| worker.host.accepted.len()).collect()
    }

    /// Fills a worker up to its connection limit.
    fn fill(&mut self, worker: usize) {
        let sockets = &mut self.workers[worker].sockets;
        let mut ids = ConnIds::new(Side::Dialed);
        for _ in 0..LIMIT {
            let dial = Socket::Dialing(Box::pin(std::future::pending()));
            let to = self.ports[PROXY].1.local_addr().unwrap();
            sockets.connections.add(
                ids.issue(),
                dial,
                TransportFactory::plain().dial(to, Transport::Plain),
                &mut sockets.scheduler,
            );
        }
        sockets.listeners.connection_closed(sockets.connections.len(), &mut sockets.scheduler);
    }

    fn until(&mut self, condition: impl Fn(&Self) -> bool) {
        let clock = Clock::start();
        while !condition(self) {
            assert!(clock.now() < Instant::ZERO + TIMEOUT, "timed out waiting for the condition");
            self.workers.iter_mut().for_each(Worker::turn);
        }
    }
}

struct Worker {
    sockets: Sockets<MockPlatform, ()>,
    host: RecordingHost,
}

impl Worker {
    /// Runs one turn as the driver would. Time does not advance, so the CPU load is never sampled.
    fn turn(&mut self) {
        let mut sources = Vec::new();
        mock_platform::wake_ready();
        self.sockets.ready.take_ready(Waker::noop(), &mut sources);
        for source in sources {
            self.sockets.scheduler.wake(source.take_token());
        }
        self.sockets.begin_turn(Instant::ZERO, &self.host);
        drive(&mut self.host, Instant::ZERO, &mut self.sockets);
        self.sockets.scheduler.end_turn();
    }
}

/// A state machine that records its inputs and requests no actions.
#[derive(Default)]
struct RecordingHost {
    port_events: Vec<PortEvent>,
    accepted: Vec<ConnId>,
    received: Vec<ConnId>,
    /// The length of `received` at each poll.
    polled_after: Vec<usize>,
    /// The length of `received` at each completed write.
    sent_after: Vec<usize>,
    /// A single outbox shared by all connections.
    outbox: Outbox,
}

#[derive(PartialEq, Debug)]
enum PortEvent {
    Notice,
    Accepted,
    Unlistened,
}

impl Machine for RecordingHost {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, _: Instant, input: Input<()>) {
        if let Input::Accepted { conn, .. } = input {
            self.port_events.push(PortEvent::Accepted);
            self.accepted.push(conn);
        } else if let Input::Unlistened(_) = input {
            self.port_events.push(PortEvent::Unlistened);
        } else if let Input::Received { conn, .. } = input {
            self.received.push(conn);
        } else if let Input::Sent { count, .. } = input {
            self.outbox.advance(count);
            self.sent_after.push(self.received.len());
        } else if let Input::Letter(()) = input {
            self.port_events.push(PortEvent::Notice);
        }
    }

    fn tick(&mut self, _: Instant) {}

    fn poll(&mut self) -> Option<Action<()>> {
        self.polled_after.push(self.received.len());
        None
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for RecordingHost {
    type Letter = ();

    fn outbox(&self, _: ConnId) -> Option<&Outbox> {
        Some(&self.outbox)
    }

    fn read_capacity(&self, _: ConnId) -> usize {
        1
    }

    fn notice(&self, _: Notice) -> Option<()> {
        Some(())
    }
}

/// Returns a server configuration with a self-signed certificate, and a client configuration that
/// trusts it.
fn tls() -> (Arc<ServerConfig>, Arc<ClientConfig>) {
    let made = rcgen::generate_simple_self_signed([NAME.into()]).unwrap();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let server = ServerConfig::builder_with_provider(default_provider().into());
    let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let server = server.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let client = ClientConfig::builder_with_provider(default_provider().into());
    let client = client.with_safe_default_protocol_versions().unwrap();
    (server.into(), client.with_root_certificates(roots).with_no_client_auth().into())
}

/// The index of the proxy port in `Node::ports`.
const PROXY: usize = 0;
/// The index of the upstream port in `Node::ports`.
const UPSTREAM: usize = 1;
/// The index of the admin port in `Node::ports`.
const ADMIN: usize = 2;
/// The connection limit per worker.
const LIMIT: usize = 256;
const NAME: &str = "node.example";
const TIMEOUT: Duration = Duration::from_mins(1);
