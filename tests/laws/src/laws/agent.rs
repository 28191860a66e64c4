//! Property test harness for the agent. Simulates its server, its services and DNS.

use super::greet::upgrade_response;
use super::hosted::{WINDOW_MAX, check_outboxes, pick_with_shortcuts, run_peers};
use super::tunnel::{Act, Peer, draw_act};
use super::{Event, Seen, Subject, passwords};
use crate::choices::Choices;
use crate::fuzz::http1_text;
use crate::wires_of_host;
use bytes::BytesMut;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::agent::{
    AgentMachine as Machine, BearerToken, HealthCheck, HealthProbe, ListenerId, ListenerOptions,
    Message, Options, Server, Service,
};
use pico_core::endpoints::PasswordCheck;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{Action, Fault, Host as _, Input};
use pico_core::id::{ConnId, InstanceId, QueryId, WorkerId};
use pico_core::internal::capture::{CaptureOptions, Replay, ReplayIds};
use pico_core::rpc::{Identity, Role};
use pico_core::{Instant, Limits, Machine as _, Outbox, Seed};
use std::collections::VecDeque;
use std::sync::Arc;

/// The simulated environment of the agent under test.
#[derive(Debug)]
pub struct Agent {
    limits: Arc<Limits>,
    /// Whether the simulated nodes send their instance IDs and offer shortcuts (direct tunnels from
    /// the agent to an entry node).
    shortcuts: bool,
    conns: Vec<Conn>,
    /// Connection attempts that are still pending.
    dials: VecDeque<(ConnId, SocketAddr)>,
    lookups: VecDeque<(QueryId, u16)>,
    /// Password checks that have not been answered.
    checks: VecDeque<PasswordCheck>,
    /// The number of captured batches since the last acknowledgment.
    batches: usize,
}

#[derive(Debug)]
struct Conn {
    id: ConnId,
    server: bool,
    /// Whether the connection is still open in the driver.
    open: bool,
    /// The bytes of the WebSocket handshake request that the agent has written so far.
    head: Vec<u8>,
    /// The simulated server's end of the tunnel, once the handshake is complete.
    node: Option<Peer>,
}

/// One step of a test script for the agent. If a variant's first field is a `usize`, it selects the
/// connection.
#[derive(Debug)]
pub enum Step {
    /// The oldest DNS lookup succeeds (`true`) or fails, and the oldest password check is answered.
    Resolved(bool),
    /// The oldest connection attempt succeeds (`true`) or is refused.
    Dialed(bool),
    /// The server accepts a tunnel handshake.
    Admit(usize),
    /// The server performs an operation on its end of a tunnel.
    Node(usize, Act),
    /// Arbitrary bytes arrive on any connection.
    Bytes(usize, Vec<u8>),
    /// A service sends response bytes.
    Answer(usize, Vec<u8>),
    /// The peer sends a FIN.
    Eof(usize),
    /// The connection is reset.
    Lost(usize),
    /// A service stops reading (`true`) or resumes.
    Stall(usize, bool),
    /// A service reads up to this many bytes.
    Take(usize, usize),
    /// The server rejects a tunnel handshake with status 401.
    Refuse(usize),
    /// The agent receives a new token. The flag selects one of two fixed tokens.
    Token(bool),
    /// The agent starts a graceful shutdown.
    Drain,
    /// A listener with this ID is added.
    Add(usize),
    /// The listener with this ID is removed.
    Remove(usize),
}

impl Agent {
    fn conn(&mut self, which: usize, kind: impl Fn(&Conn) -> bool) -> Option<&mut Conn> {
        let open = self.conns.iter_mut().filter(|conn| conn.open && kind(conn));
        let mut open: Vec<&mut Conn> = open.collect();
        let at = which.checked_rem(open.len())?;
        Some(open.swap_remove(at))
    }

    fn run_nodes(&mut self, now: Instant, chosen: Option<(usize, &Act)>) -> Vec<Event<Self>> {
        let nodes = self.conns.iter_mut().filter_map(|c| Some((c.id, c.node.as_mut()?)));
        let turns = run_peers(nodes, now, chosen).into_iter();
        turns.map(|(id, bytes)| Event::Bytes(id, bytes)).collect()
    }

    /// Accepts a tunnel handshake as a node would, and sends the first frames directly after the
    /// response.
    fn accept_tunnel(&mut self, now: Instant, which: usize) -> Option<Event<Self>> {
        let (limits, named) = (Arc::clone(&self.limits), self.shortcuts);
        let conn = self.conn(which, |conn| conn.server && conn.node.is_none())?;
        if !conn.head.ends_with(b"\r\n\r\n") {
            return None;
        }
        let instance = if named { 2 + u64::from(which > 5) } else { 0 };
        let mut text = upgrade_response(&conn.head, InstanceId(instance));
        let mut node = Peer::new(now, Role::Acceptor, &limits);
        node.log_in(has_passwords(&limits));
        text.extend(node.turn(now, None));
        conn.node = Some(node);
        Some(Event::Bytes(conn.id, text))
    }

    fn dialed(&mut self, reached: bool) -> Option<Event<Self>> {
        let (conn, peer) = self.dials.pop_front()?;
        Some(Event::Input(if reached {
            let server = peer.port() == SERVER;
            self.conns.push(Conn { id: conn, server, open: true, head: Vec::new(), node: None });
            Input::Connected { conn, peer }
        } else {
            Input::Unreachable { conn, fault: Fault::Refused }
        }))
    }

    fn resolved(&mut self, found: bool) -> Option<Event<Self>> {
        let (ask, port) = self.lookups.pop_front()?;
        let address = SocketAddr::from(([10, 0, 0, 3], port));
        let result = if found { Ok(vec![address]) } else { Err(Fault::NoSuchHost) };
        Some(Event::Input(Input::Resolved { ask, result }))
    }
}

impl Subject for Agent {
    type Machine = Machine;
    type Wire = ConnId;
    type Step = Step;

    const DEADLINES_HOLD: bool = false;
    const ENDS_SILENT: bool = true;

    fn new(choices: &mut Choices, now: Instant) -> (Self, Machine) {
        let (outbox_bytes, shortcuts) = pick_with_shortcuts(choices, [256 * 1024, 4096]);
        let limits = Limits {
            outbox_bytes,
            window_bytes: *choices.pick(&[64 * 1024, 1000]),
            window_bytes_max: WINDOW_MAX,
            streams: *choices.pick(&[1024, 2]),
            pool_idle: *choices.pick(&[1024, 1]),
            dials: *choices.pick(&[256, 1]),
            slow_dial: Duration::from_secs(*choices.pick(&[1, 3600])),
            ..Limits::default()
        };
        let limits = Arc::new(limits);
        let endpoints = if choices.chance(1, 2) { &["a", "b"][..] } else { &["a"] };
        let listener = |name: &&str| listener(name, choices.pick::<&str>(&SERVICES));
        let listeners = endpoints.iter().map(listener).collect();
        let server = Server { host: "10.0.0.1".into(), port: SERVER, prefix: String::new() };
        let mut settings = Options::new(server, Identity::default(), listeners);
        if has_passwords(&limits) {
            settings.listeners[0].rule = Some(passwords::rule("a", passwords::ANN));
        }
        if limits.window_bytes == 1000 {
            settings.listeners[0].retry_for = Duration::from_secs(2);
        }
        if limits.dials == 1 {
            let probes = HealthProbe::http("/").into_iter().chain([HealthProbe::Tcp]);
            for (listener, probe) in settings.listeners.iter_mut().zip(probes) {
                listener.health_check = Some(HealthCheck::new(probe));
            }
        }
        if limits.streams == 2 {
            let (worker, port, body_bytes, batch_bytes) = (WorkerId(0), 4040, 8, 1 << 24);
            settings.capture = Some(CaptureOptions {
                worker,
                inspector_port: port,
                body_bytes_max: body_bytes,
                batch_bytes_max: batch_bytes,
            });
        }
        settings.log_requests = true;
        settings.can_refresh_token = true;
        settings.keep_running = endpoints.len() == 1;
        let machine = Machine::new(now, settings, Seed::from_u64(5), Arc::clone(&limits));
        let mut machine = machine.expect("the settings are valid");
        let (conns, dials, lookups) = (Vec::new(), VecDeque::new(), VecDeque::new());
        let mut world =
            Self { limits, shortcuts, conns, dials, lookups, checks: VecDeque::new(), batches: 0 };
        // The agent starts at its first poll, so poll now to give it the same start time in every
        // run.
        while let Some(action) = machine.poll() {
            world.observe(action, &mut Seen::default());
        }
        (world, machine)
    }

    fn draw(choices: &mut Choices) -> Step {
        let kind = choices.below(32);
        let which = choices.below(8);
        match kind {
            0..=3 => Step::Dialed(!choices.chance(1, 8)),
            4..=5 => Step::Resolved(!choices.chance(1, 8)),
            6..=8 => Step::Admit(which),
            9..=17 => Step::Node(which, draw_act(choices)),
            18..=20 => Step::Answer(which, http1_text::fragment(choices, true)),
            21..=24 => Step::Answer(which, choices.pick(&ANSWERS).to_vec()),
            25 => Step::Bytes(which, http1_text::fragment(choices, true)),
            26 => Step::Eof(which),
            27 => Step::Lost(which),
            28 => Step::Stall(which, choices.chance(1, 2)),
            29 => Step::Take(which, choices.size(10_000)),
            30 if choices.chance(1, 4) => Step::Drain,
            30 => match (choices.chance(1, 2), which.checked_sub(5)) {
                (other, None) => Step::Token(other),
                (true, Some(id)) => Step::Add(id),
                (false, Some(id)) => Step::Remove(id),
            },
            31 => Step::Refuse(which),
            _ => Step::Dialed(true),
        }
    }

    fn perform(&mut self, _machine: &mut Machine, now: Instant, step: &Step) -> Vec<Event<Self>> {
        let chosen = if let Step::Node(at, act) = step { Some((*at, act)) } else { None };
        let mut events = self.run_nodes(now, chosen);
        if let (true, Step::Bytes(at, _) | Step::Stall(at, _) | Step::Take(at, _)) =
            (self.shortcuts, step)
        {
            events.extend(
                self.run_nodes(now, Some((*at, &Act::Shortcut(InstanceId(4 + *at as u64 % 2))))),
            );
        }
        let event = match step {
            Step::Node(..) => None,
            Step::Resolved(found) => {
                let result = self.checks.pop_front().as_ref().map(passwords::answer);
                let mail = result.map(|result| Input::Letter(Message::PasswordChecked(result)));
                events.extend(mail.map(Event::Input));
                self.batches = 0;
                events.push(Event::Input(Input::Letter(Message::CaptureAck)));
                self.resolved(*found)
            }
            Step::Dialed(reached) => self.dialed(*reached),
            Step::Admit(at) => self.accept_tunnel(now, *at),
            Step::Bytes(at, bytes) => {
                self.conn(*at, |_| true).map(|c| Event::Bytes(c.id, bytes.clone()))
            }
            Step::Answer(at, bytes) => {
                self.conn(*at, |c| !c.server).map(|c| Event::Bytes(c.id, bytes.clone()))
            }
            Step::Eof(at) => self.conn(*at, |_| true).map(|c| Event::Eof(c.id)),
            Step::Lost(at) => self.conn(*at, |_| true).map(|conn| {
                conn.open = false;
                Event::Input(Input::Lost { conn: conn.id, fault: Fault::Reset })
            }),
            Step::Stall(at, on) => self.conn(*at, |c| !c.server).map(|c| Event::Stall(c.id, *on)),
            Step::Take(at, count) => {
                self.conn(*at, |c| !c.server).map(|c| Event::Take(c.id, *count))
            }
            Step::Refuse(at) => self
                .conn(*at, |conn| conn.server && conn.node.is_none())
                .map(|conn| Event::Bytes(conn.id, REFUSAL.to_vec())),
            Step::Token(other) => {
                if self.limits.streams == 2 {
                    events.push(Event::Input(Input::Letter(replay(SERVICES[usize::from(*other)]))));
                }
                let token = BearerToken(if *other { "other" } else { "one" }.into());
                Some(Event::Input(Input::Letter(Message::Token(token))))
            }
            Step::Drain => Some(Event::Input(Input::Letter(Message::Drain))),
            Step::Add(id) => {
                let options = listener("c", SERVICES[id % 2]);
                let message = Message::add_listener(ListenerId(*id as u64), options);
                Some(Event::Input(Input::Letter(message.expect("the options are valid"))))
            }
            Step::Remove(id) => {
                Some(Event::Input(Input::Letter(Message::RemoveListener(ListenerId(*id as u64)))))
            }
        };
        events.extend(event);
        events
    }

    fn observe(&mut self, action: Action<Message>, seen: &mut Seen) {
        // The contents of a batch depend on when bytes arrive.
        if let Action::Letter { letter: Message::Captured(..), .. } = action {
            self.batches += 1;
            return;
        }
        seen.exact(&action);
        if let Action::Letter { letter: Message::ReplayRefused(_), .. } = action {
            return;
        }
        match action {
            Action::Dial { conn, to, .. } => self.dials.push_back((conn, to)),
            Action::Resolve { ask, port, .. } => self.lookups.push_back((ask, port)),
            Action::Close(id) => {
                self.dials.retain(|(conn, _)| *conn != id);
                self.conns.iter_mut().filter(|conn| conn.id == id).for_each(|c| c.open = false);
            }
            Action::Letter { letter: Message::CheckPassword(check), .. } => {
                self.checks.push_back(*check);
            }
            Action::Letter { .. } | Action::Unlisten(_) | Action::Datagram { .. } => {
                panic!("unexpected {action:?} from an agent")
            }
            Action::Write(_)
            | Action::Read(_)
            | Action::Finish(_)
            | Action::Note(_)
            | Action::Done => {}
        }
    }

    fn wrote(&mut self, wire: ConnId, bytes: &[u8], seen: &mut Seen) {
        seen.exact_bytes(&wire, bytes);
        let Some(conn) = self.conns.iter_mut().find(|conn| conn.id == wire) else { return };
        match &mut conn.node {
            Some(node) => node.inbox.extend_from_slice(bytes),
            None => conn.head.extend_from_slice(bytes),
        }
    }

    fn drained(&mut self, _machine: &mut Machine, _now: Instant, _seen: &mut Seen) {
        let nodes = self.conns.iter_mut().filter_map(|conn| conn.node.as_mut());
        nodes.for_each(|node| node.actions.clear());
    }

    wires_of_host!();

    fn wires(&self) -> Vec<ConnId> {
        self.conns.iter().filter(|conn| conn.open).map(|conn| conn.id).collect()
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        let limits = &self.limits;
        check_outboxes(machine, self.conns.iter().map(|conn| conn.id), limits)?;
        let dialled = self.dials.iter().filter(|(_, peer)| peer.port() == SERVER).count();
        let handshaking = |conn: &&Conn| conn.server && conn.open && conn.node.is_none();
        let trying = dialled + self.conns.iter().filter(handshaking).count();
        if limits.slow_dial > ATTEMPT_MAX && trying > limits.dials + usize::from(self.shortcuts) {
            return Err(format!(
                "{trying} concurrent registration attempts, limit {}",
                limits.dials
            ));
        }
        let tunnels = self.conns.iter().filter(|conn| conn.node.is_some()).count();
        if self.batches > 1 {
            return Err("a batch was sent before the previous one was acknowledged".into());
        }
        let replays = if limits.streams == 2 { 16 } else { 0 };
        let (calls, calls_max) = (machine.calls(), limits.streams * tunnels + replays);
        if calls > calls_max {
            return Err(format!("{calls} calls, limit {calls_max}"));
        }
        Ok(())
    }
}

/// Returns whether the first listener requires a password. This follows from the limits, because
/// consuming more fuzz input would change the meaning of existing corpus files.
const fn has_passwords(limits: &Limits) -> bool {
    limits.pool_idle == 1 && limits.dials == 1
}

fn listener(endpoint: &str, host: &str) -> ListenerOptions {
    let service = Service { host: host.into(), port: 80 };
    let mut listener = ListenerOptions::new(endpoint.parse().expect("a valid name"), service);
    listener.public = true;
    listener
}

/// Returns the inspector's request to replay a call to the endpoint `a`, if its service is `host`.
fn replay(host: &str) -> Message {
    Message::Replay(Box::new(Replay {
        ids: ReplayIds { id: 2, original: 1 },
        endpoint: "a".parse().expect("a valid name"),
        service: listener("a", host).service_name(),
        head: RequestHead::new(http::Method::POST, b"/", Fields::new()),
        body: b"again".to_vec(),
        trailers: None,
    }))
}

const SERVICES: [&str; 2] = ["10.0.0.2", "service"];

/// An upper bound on the duration of an agent's attempt to open a tunnel.
const ATTEMPT_MAX: Duration = Duration::from_mins(1);

/// The server's port, which distinguishes tunnels from connections to services.
const SERVER: u16 = 8002;

const REFUSAL: &[u8] =
    b"HTTP/1.1 401 No\r\nContent-Length: 26\r\n\r\n{\"code\":\"unauthenticated\"}";

const ANSWERS: [&[u8]; 6] = [
    b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
    b"HTTP/1.1 204 No Content\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
    b"HTTP/1.0 200 OK\r\n\r\nuntil the end",
    b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\nraw",
    b"HTTP/1.1 503 Later\r\nConnection: close\r\nContent-Length: 9\r\n\r\nbr",
];
