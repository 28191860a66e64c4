//! Property test harness for the state machine of `pico forward`. Simulates its clients and the
//! node.
//!
//! Each read from a client becomes one WebSocket message, so the output is compared only between
//! runs that split reads identically.

use super::{Event, Seen, Subject};
use crate::choices::Choices;
use crate::wires_of_host;
use bytes::BytesMut;
use core::net::{Ipv4Addr, SocketAddr};
use core::time::Duration;
use pico_core::agent::Server;
use pico_core::host::{Action, Fault, Host as _, Input, Port, Transport};
use pico_core::id::{ConnId, ConnIds, QueryId, Side};
use pico_core::internal::forward::{Forwarder as Machine, Message, Options};
use pico_core::internal::memory::MemoryBudget;
use pico_core::{Instant, Limits, Outbox, Seed};
use std::collections::VecDeque;
use std::sync::Arc;

/// The simulated driver, clients and node.
#[derive(Debug)]
pub struct Forward {
    ids: ConnIds,
    lookups: VecDeque<QueryId>,
    dials: VecDeque<ConnId>,
    clients: Vec<ConnId>,
    /// The connections to the node, each with the bytes written until the node responds.
    nodes: Vec<(ConnId, Option<Vec<u8>>)>,
    /// Whether the node has ever sent the end of its data.
    node_ended: bool,
    /// Whether the agent grants resumption.
    resumes: bool,
    listening: bool,
}

/// One step of a test script. A first field of type `usize` selects the connection.
#[derive(Debug)]
pub enum Step {
    /// A client connects.
    Accept,
    /// The oldest lookup or dial succeeds, or the node accepts a handshake.
    Proceed,
    /// The oldest dial or lookup fails.
    Fail,
    /// A client sends this many bytes.
    Client(usize, usize),
    /// The node sends these bytes.
    Node(usize, &'static [u8]),
    /// A peer sends a FIN.
    Eof(usize),
    /// A connection is reset.
    Lost(usize),
    /// A socket stops accepting writes (`true`) or resumes.
    Stall(usize, bool),
    /// A shutdown starts, and the port closes.
    Drain,
}

/// Returns the 101 response to a complete opening handshake.
pub fn accept_handshake(request: &[u8]) -> Option<Vec<u8>> {
    let request = str::from_utf8(request).ok().filter(|text| text.ends_with("\r\n\r\n"))?;
    let key = request.lines().find_map(|line| line.strip_prefix("Sec-WebSocket-Key: "))?;
    let accept = tungstenite::handshake::derive_accept_key(key.as_bytes());
    let response = format!(
        "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Accept: {accept}\r\nSec-WebSocket-Protocol: pico.tcp.v1\r\n\r\n"
    );
    Some(response.into_bytes())
}

/// Returns the options of a forwarder for the endpoint `db`.
pub fn options() -> Options {
    Options {
        endpoint: "db".parse().expect("a valid ID"),
        full_name: None,
        server: Server { host: "pico.example.com".into(), port: 80, prefix: "/base".into() },
        transport: Transport::Plain,
        proxy: None,
        token: None,
        grace_period: Duration::from_secs(10),
        memory_budget: MemoryBudget::default(),
    }
}

impl Forward {
    fn proceed(&mut self) -> Option<Event<Self>> {
        if let Some(ask) = self.lookups.pop_front() {
            return Some(Event::Input(Input::Resolved { ask, result: Ok(vec![PEER; 2]) }));
        }
        if let Some(conn) = self.dials.pop_front() {
            self.nodes.push((conn, Some(Vec::new())));
            return Some(Event::Input(Input::Connected { conn, peer: PEER }));
        }
        self.nodes.iter_mut().find_map(|(conn, request)| {
            let mut response = accept_handshake(request.as_ref()?)?;
            if self.resumes {
                response.truncate(response.len() - 2);
                response.extend(format!("x-pico-resume: {0:032}.{0:032}.60000\r\n\r\n", 0).bytes());
            }
            *request = None;
            Some(Event::Bytes(*conn, response))
        })
    }

    fn remove(&mut self, conn: ConnId) {
        self.dials.retain(|other| *other != conn);
        self.clients.retain(|other| *other != conn);
        self.nodes.retain(|(other, _)| *other != conn);
    }
}

impl Subject for Forward {
    type Machine = Machine;
    type Wire = ConnId;
    type Step = Step;
    const DEADLINES_HOLD: bool = false;
    const ENDS_SILENT: bool = true;
    const WAIT_MAX: Duration = Duration::from_mins(10);

    fn new(choices: &mut Choices, _now: Instant) -> (Self, Machine) {
        let limits = Limits { connections: CONNECTIONS, window_bytes: WINDOW, ..Limits::default() };
        let world = Self {
            ids: ConnIds::new(Side::Accepted),
            lookups: VecDeque::new(),
            dials: VecDeque::new(),
            clients: Vec::new(),
            nodes: Vec::new(),
            node_ended: false,
            resumes: choices.chance(1, 2),
            listening: true,
        };
        (world, Machine::new(options(), Seed::from_u64(1), Arc::new(limits)))
    }

    fn draw(choices: &mut Choices) -> Step {
        let (kind, which) = (choices.below(32), choices.below(6));
        match kind {
            0..=2 => Step::Accept,
            3 => Step::Fail,
            4..=8 => Step::Client(which, 1 + choices.size(4 * WINDOW)),
            9..=14 => Step::Node(which, FROM_NODE[choices.below(FROM_NODE.len())]),
            15..=16 => Step::Eof(which),
            17 => Step::Lost(which),
            18..=19 => Step::Stall(which, choices.chance(1, 2)),
            20 if choices.chance(1, 2) => Step::Drain,
            _ => Step::Proceed,
        }
    }

    fn perform(&mut self, _machine: &mut Machine, _now: Instant, step: &Step) -> Vec<Event<Self>> {
        let pick = |all: &[ConnId], at: usize| all.get(at.checked_rem(all.len())?).copied();
        let (all, fault) = (self.wires(), Fault::Reset);
        let event = match *step {
            Step::Accept => self.listening.then(|| {
                let conn = self.ids.issue();
                self.clients.push(conn);
                Event::Input(Input::Accepted { conn, port: Port::Proxy, peer: PEER })
            }),
            Step::Proceed => self.proceed(),
            Step::Fail => {
                let dial = self.dials.pop_front().map(|conn| Input::Unreachable { conn, fault });
                let lookup = |ask| Input::Resolved { ask, result: Err(fault) };
                dial.or_else(|| self.lookups.pop_front().map(lookup)).map(Event::Input)
            }
            Step::Client(at, len) => pick(&self.clients, at).map(|c| Event::Bytes(c, vec![7; len])),
            Step::Node(at, bytes) => {
                self.node_ended |=
                    if self.resumes { bytes == FIN } else { bytes.ends_with(b"eof") };
                pick(&all[self.clients.len()..], at).map(|conn| Event::Bytes(conn, bytes.into()))
            }
            Step::Eof(at) => pick(&all, at).map(Event::Eof),
            Step::Lost(at) => pick(&all, at).map(|conn| {
                self.remove(conn);
                Event::Input(Input::Lost { conn, fault })
            }),
            Step::Stall(at, on) => pick(&all, at).map(|conn| Event::Stall(conn, on)),
            Step::Drain => {
                self.listening = false;
                let inputs = [Input::Letter(Message::Drain), Input::Unlistened(Port::Proxy)];
                return inputs.map(Event::Input).into();
            }
        };
        event.into_iter().collect()
    }

    fn observe(&mut self, action: Action<Message>, seen: &mut Seen) {
        seen.exact(&action);
        match action {
            Action::Resolve { ask, .. } => self.lookups.push_back(ask),
            Action::Dial { conn, .. } => self.dials.push_back(conn),
            Action::Close(conn) => {
                assert!(self.wires().contains(&conn) || self.dials.contains(&conn), "{conn:?}");
                self.remove(conn);
            }
            Action::Finish(conn) => {
                assert!(
                    self.node_ended || !self.clients.contains(&conn),
                    "the forwarder sent a FIN that it did not receive"
                );
            }
            Action::Done => assert!(self.wires().is_empty() && self.dials.is_empty()),
            Action::Write(_) | Action::Read(_) | Action::Unlisten(_) => {}
            Action::Letter { .. } | Action::Datagram { .. } | Action::Note(_) => {
                panic!("unexpected {action:?} from the forwarder")
            }
        }
    }

    fn wrote(&mut self, wire: ConnId, bytes: &[u8], seen: &mut Seen) {
        seen.exact_bytes(&wire, bytes);
        if let Some((_, Some(request))) = self.nodes.iter_mut().find(|(conn, _)| *conn == wire) {
            request.extend_from_slice(bytes);
        }
    }

    fn drained(&mut self, machine: &mut Machine, _now: Instant, seen: &mut Seen) {
        std::iter::from_fn(|| machine.poll_report()).for_each(|report| seen.exact(&report));
    }

    wires_of_host!();

    fn wires(&self) -> Vec<ConnId> {
        self.clients.iter().copied().chain(self.nodes.iter().map(|(conn, _)| *conn)).collect()
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        // A client can have a socket for each of the two addresses. A resumable connection also
        // keeps its silent socket and three overdue handshakes, and has a second window.
        let factor = 1 + usize::from(self.resumes);
        let most = if self.resumes { 6 } else { 2 } * CONNECTIONS;
        if self.nodes.len() + self.dials.len() > most {
            return Err(format!("more than {most} connections to the node"));
        }
        // In the worst case, each byte of the window has its own frame with six more bytes.
        let queued = self.wires().into_iter().filter_map(|conn| machine.outbox(conn));
        match queued.map(Outbox::len).find(|len| *len > factor * 7 * WINDOW + 1024) {
            Some(len) => Err(format!("{len} bytes queued with a window of {WINDOW}")),
            None => Ok(()),
        }
    }
}

const CONNECTIONS: usize = 3;
const WINDOW: usize = 256;
const PEER: SocketAddr = SocketAddr::new(core::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 80);

/// The FIN record of a resumable connection.
const FIN: &[u8] = b"\x82\x05\x01\0\0\0\0";
const FROM_NODE: [&[u8]; 13] = [
    FIN,
    b"\x82\x07\0\0\0\0\x02hi",
    b"\x82\x0a\x03\0\0\0\0\x04\0\0\x10\0",
    b"\x82\x05\x03\0\0\0\x01",
    b"\x82\x05hello",
    b"\x82\x00",
    b"\x81\x03eof",
    b"\x81\x03eof",
    b"\x81\x02no",
    b"\x89\x00",
    b"\x88\x02\x03\xe8",
    b"\x88\x02\x03\xf3",
    b"HTTP/1.1 503 No\r\nContent-Length: 19\r\n\r\n{\"code\":\"draining\"}",
];
