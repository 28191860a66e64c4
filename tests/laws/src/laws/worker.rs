//! Property test harness for a worker. Clients, agents, operators and another node connect to the
//! worker, and the worker connects to that node. It also receives messages from a second worker and
//! from its own node.

use super::greet::{REQUESTS, handshake, upgrade_response};
use super::hosted::{WINDOW_MAX, check_outboxes, pick_with_shortcuts, run_peers};
use super::operator::{self, STATUS_REQUESTS, check_metrics};
use super::tunnel::{self, Act, Call, Out};
use super::{Event, Seen, Subject, passwords};
use crate::choices::Choices;
use crate::{defaults, wires_of_host};
use bytes::BytesMut;
use http::Method;
use pico_core::auth::{EndpointPattern, Grant, Revocation, Revoked, Token, TokenName};
use pico_core::endpoints::{PasswordCheck, Rules};
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{Action, Address, Fault, Host as _, Input, Port};
use pico_core::id::{ConnId, ConnIds, InstanceId, Side, WorkerId};
use pico_core::internal::revocations::{Change, Update};
use pico_core::internal::server::CallId;
use pico_core::internal::server::{PendingCall, ToControlPlane, ToVerifier, ToWorker};
use pico_core::internal::{self, Principal, admin};
use pico_core::node::{DriverRequest, Message, NodeConfig, Worker as Machine};
use pico_core::routing::{self, Peer, PeerHealth, Peers, RouteChange, RouteKey, Routes, Target};
use pico_core::rpc::{Role, StreamEvent};
use pico_core::{Instant, Limits, Outbox, Reason, Seed, gossip};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

mod step;

pub use step::{Said, Step};

const ME: WorkerId = WorkerId(0);
const OTHER: WorkerId = WorkerId(1);

/// The instance ID of the simulated remote node.
const NODE: InstanceId = InstanceId(2);
/// The instance ID of the simulated remote node after a restart.
const STRANGER: InstanceId = InstanceId(3);
/// The address of the simulated remote node.
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 8)), 8004);

/// The simulated environment of the worker under test.
#[derive(Debug)]
pub struct Worker {
    config: NodeConfig,
    ids: ConnIds,
    conns: Vec<Conn>,
    /// The connection ID of a tunnel that the other worker holds.
    other_tunnel: ConnId,
    /// The number of calls and queries that the other worker has made.
    serial: u64,
    /// The calls between the worker under test and the simulated second worker. A call that the
    /// second worker opened also stores the tunnel that it targets.
    calls: BTreeMap<CallId, (Option<ConnId>, Call)>,
    routes: Routes,
    sought: Vec<PendingCall>,
    /// Tokens that are waiting for verification.
    unverified: Vec<(Port, Token)>,
    /// Password checks that have not been answered.
    checks: VecDeque<PasswordCheck>,
    /// The status queries that the worker has sent on behalf of operators.
    inquiries: Vec<Arc<admin::Request>>,
    /// Whether a client has sent a FIN. The worker sees the half-close only after reading the
    /// preceding bytes, so from then on the delivery of a body depends on how reads are split.
    half_closed: bool,
    /// Whether the remote node has a link on which it can make calls. If so, how reads and writes
    /// are split affects that link's flow-control credit, and through it call completion times and
    /// load balancing.
    linked: bool,
    /// Pending connection attempts.
    dialing: Vec<ConnId>,
}

#[derive(Debug)]
struct Conn {
    id: ConnId,
    port: Port,
    /// For an outgoing connection, the instance ID of the node that accepted it.
    dialed: Option<InstanceId>,
    /// Whether the connection is still open in the driver.
    open: bool,
    /// The bytes that the worker wrote before the WebSocket upgrade.
    head: Vec<u8>,
    /// The simulated remote end of the tunnel, once the connection is upgraded.
    agent: Option<tunnel::Peer>,
    /// The handshake response, which the remote end sends before its first frames.
    reply: Vec<u8>,
}

impl Worker {
    fn accept(&mut self, port: Port) -> Event<Self> {
        let id = self.ids.issue();
        self.conns.push(Conn::new(id, port, None));
        let peer = "10.0.0.9:999".parse().expect("a valid address");
        Event::Input(Input::Accepted { conn: id, port, peer })
    }

    fn conn(&mut self, which: usize) -> Option<&mut Conn> {
        let open = self.conns.iter_mut().filter(|conn| conn.open);
        let mut open: Vec<&mut Conn> = open.collect();
        let at = which.checked_rem(open.len())?;
        Some(open.swap_remove(at))
    }

    /// Runs every simulated agent, and makes the `chosen` agent perform an operation.
    fn run_agents(&mut self, now: Instant, chosen: Option<(usize, &Act)>) -> Vec<Event<Self>> {
        let agents = self.conns.iter_mut().filter_map(|c| Some((c.id, c.agent.as_mut()?)));
        let mut turns = run_peers(agents, now, chosen);
        for (id, bytes) in &mut turns {
            let conn = self.conns.iter_mut().find(|conn| conn.id == *id);
            let reply = conn.map(|conn| std::mem::take(&mut conn.reply)).unwrap_or_default();
            bytes.splice(0..0, reply);
        }
        turns.into_iter().map(|(id, bytes)| Event::Bytes(id, bytes)).collect()
    }

    /// Sends a status request to the port that serves it, or opens a connection to that port if
    /// there is none.
    fn status_request(&mut self, which: usize, what: usize) -> Event<Self> {
        let bytes = STATUS_REQUESTS[what];
        let port = if what < 8 { Port::Admin } else { Port::Gossip };
        let open = self.conns.iter().filter(|conn| conn.open && conn.port == port);
        let ids: Vec<ConnId> = open.map(|conn| conn.id).collect();
        match which.checked_rem(ids.len()) {
            Some(at) => Event::Bytes(ids[at], bytes.to_vec()),
            None => self.accept(port),
        }
    }

    /// Completes the oldest connection attempt: `node` accepts it, or it is refused.
    fn dialed(&mut self, node: Option<InstanceId>) -> Option<Event<Self>> {
        let conn = if self.dialing.is_empty() { None } else { Some(self.dialing.remove(0)) }?;
        let Some(node) = node else {
            return Some(Event::Input(Input::Unreachable { conn, fault: Fault::Refused }));
        };
        self.conns.push(Conn::new(conn, Port::Gossip, Some(node)));
        Some(Event::Input(Input::Connected { conn, peer: ADDRESS }))
    }

    /// Adds HTTP Basic credentials to a sample request, if its endpoint requires a password.
    fn log_in(&self, which: usize, bytes: &[u8]) -> Vec<u8> {
        if !has_passwords(&self.config.limits) || !REQUESTS.contains(&bytes) {
            return bytes.to_vec();
        }
        let header =
            format!("\r\nX-Pico-Authorization: {}\r\n", passwords::some_login(which as u64));
        String::from_utf8_lossy(bytes).replacen("\r\n", &header, 1).into_bytes()
    }

    fn message(message: ToWorker) -> Event<Self> {
        Event::Input(Input::Letter(Message::Worker(message)))
    }

    fn send_event(&mut self, which: usize, act: &Act) -> Option<Event<Self>> {
        let at = which.checked_rem(self.calls.len())?;
        let (id, (to, call)) = self.calls.iter_mut().nth(at)?;
        let event = call.stream_event(act, id.serial)?;
        let (id, to) = (*id, *to);
        if matches!(event, StreamEvent::Reset(_)) {
            self.calls.remove(&id);
        }
        Some(Self::message(match to {
            Some(to) => ToWorker::CallerEvent { to, call: id, event },
            None => ToWorker::CalleeEvent { call: id, event },
        }))
    }

    fn call(&mut self, which: usize, end: bool) -> Option<Event<Self>> {
        let to = self.conn(which).filter(|conn| conn.port == Port::Upstream)?.id;
        self.serial += 1;
        let call = CallId { worker: OTHER, conn: self.other_tunnel, serial: self.serial };
        let out = if end { Out::Ended } else { Out::Body };
        self.calls.insert(call, (Some(to), Call { out, credit: 0, unconsumed: 0, sent: 0 }));
        let head = RequestHead::new(Method::POST, b"/call", Fields::new());
        Some(Self::message(ToWorker::CallerEvent {
            to,
            call,
            event: StreamEvent::Request { head, end },
        }))
    }

    fn on_message(&mut self, message: Message, seen: &mut Seen) {
        if let Message::Worker(
            ToWorker::CallerEvent { call, event, .. } | ToWorker::CalleeEvent { call, event },
        ) = &message
        {
            self.track_event(*call, event);
        }
        if let Message::Worker(
            ToWorker::CallerEvent { call, event: StreamEvent::Data { bytes, end }, .. }
            | ToWorker::CalleeEvent { call, event: StreamEvent::Data { bytes, end } },
        ) = &message
            && !self.half_closed
            && !self.linked
        {
            seen.bytes(&format!("call {call:?}"), "data", bytes);
            return seen.exact(end);
        }
        seen.exact(&message);
        match message {
            Message::ControlPlane(ToControlPlane::FindUpstream(sought)) => {
                self.sought.push(*sought);
            }
            Message::ControlPlane(ToControlPlane::AdminRequest(request)) => {
                self.inquiries.push(request);
            }
            Message::ControlPlane(ToControlPlane::UpstreamChanged(change)) => {
                self.routes.update(&change);
            }
            Message::Verifier(ToVerifier::Verify { port, token, .. }) => {
                self.unverified.push((port, token));
            }
            Message::Driver(DriverRequest::CheckPassword(check)) => self.checks.push_back(*check),
            Message::ControlPlane(_) | Message::Worker(_) | Message::Verifier(_) | _ => {}
        }
    }

    /// Updates the call's state for a stream event that the worker sends to the other worker.
    fn track_event(&mut self, id: CallId, event: &StreamEvent) {
        if matches!(event, StreamEvent::Request { .. }) {
            let call = Call { out: Out::Head, credit: 0, unconsumed: 64 * 1024, sent: 0 };
            self.calls.insert(id, (None, call));
        }
        let Some((_, call)) = self.calls.get_mut(&id) else { return };
        match event {
            StreamEvent::Credit(count) => call.credit = call.credit.saturating_add(*count),
            StreamEvent::Data { bytes, .. } => call.unconsumed += bytes.len(),
            StreamEvent::Reset(_) => drop(self.calls.remove(&id)),
            StreamEvent::Request { .. }
            | StreamEvent::Response { .. }
            | StreamEvent::Trailers(_) => {}
        }
    }
}

impl Subject for Worker {
    type Machine = Machine;
    type Wire = ConnId;
    type Step = Step;

    const DEADLINES_HOLD: bool = false;
    const ENDS_SILENT: bool = true;

    fn new(choices: &mut Choices, now: Instant) -> (Self, Machine) {
        let (connections, shortcuts) = pick_with_shortcuts(choices, [65_536, 2]);
        let limits = Limits {
            connections,
            outbox_bytes: *choices.pick(&[256 * 1024, 4096]),
            window_bytes: *choices.pick(&[64 * 1024, 1000]),
            window_bytes_max: WINDOW_MAX,
            streams: *choices.pick(&[1024, 2]),
            replay_bytes: *choices.pick(&[64 * 1024, 4]),
            ..Limits::default()
        };
        // Decide from the limits chosen above whether ports require tokens. Consuming more fuzz
        // input here would change the meaning of existing corpus files.
        let tokens = if limits.replay_bytes == 4 && limits.streams == 2 {
            vec![Port::Proxy, Port::Upstream, Port::Admin]
        } else {
            Vec::new()
        };
        let rule = has_passwords(&limits).then(|| passwords::rule("a", passwords::ANN));
        let name = gossip::NodeId::parse(b"pico").expect("a valid node ID");
        let address = SocketAddr::from(([10, 0, 0, 1], 8004));
        let mut config =
            defaults::node_config(gossip::Settings::new(name, InstanceId(1), address, 1));
        config.limits = Arc::new(limits);
        config.token_ports = tokens;
        config.rules = Arc::new(Rules::new(rule.into_iter().collect(), routing::Hosts::default()));
        config.agents_on_proxy_port = true;
        config.shortcut_requests = shortcuts.into();
        let machine = Machine::new(now, ME, &config, &Seed::from_u64(3));
        let other_tunnel = ConnIds::new(Side::Accepted).issue();
        let world = Self {
            config,
            ids: ConnIds::new(Side::Accepted),
            conns: Vec::new(),
            other_tunnel,
            linked: false,
            dialing: Vec::new(),
            serial: 0,
            calls: BTreeMap::new(),
            routes: Routes::new(),
            sought: Vec::new(),
            unverified: Vec::new(),
            checks: VecDeque::new(),
            inquiries: Vec::new(),
            half_closed: false,
        };
        (world, machine)
    }

    fn draw(choices: &mut Choices) -> Step {
        Step::draw(choices)
    }

    fn perform(&mut self, _machine: &mut Machine, now: Instant, step: &Step) -> Vec<Event<Self>> {
        let chosen = if let Step::Agent(at, act) = step { Some((*at, act)) } else { None };
        let mut events = self.run_agents(now, chosen);
        let event = match step {
            Step::Agent(..) => None,
            Step::Accept(port) => Some(self.accept(*port)),
            Step::Shake(at) => {
                let variant = (self.config.shortcut_requests > 0).then_some(*at);
                self.conn(*at).map(|conn| Event::Bytes(conn.id, handshake(conn.port, variant)))
            }
            Step::Dialed(node) => self.dialed(*node),
            Step::Peers(some) => {
                let peer = Peer { id: "n2".into(), addr: ADDRESS, health: PeerHealth::Alive };
                let peers: Peers = some.then_some((NODE, peer)).into_iter().collect();
                Some(Self::message(ToWorker::Peers(Arc::new(peers))))
            }
            Step::Bytes(at, bytes) => {
                let bytes = self.log_in(*at, bytes);
                self.conn(*at).map(|conn| Event::Bytes(conn.id, bytes))
            }
            Step::Eof(at) => {
                self.half_closed = true;
                self.conn(*at).map(|c| Event::Eof(c.id))
            }
            Step::Lost(at) => self.conn(*at).map(|conn| {
                conn.open = false;
                Event::Input(Input::Lost { conn: conn.id, fault: Fault::Reset })
            }),
            Step::Stall(at, on) => {
                let client = self.conn(*at).filter(|conn| conn.is_client());
                client.map(|conn| Event::Stall(conn.id, *on))
            }
            Step::Take(at, count) => {
                let client = self.conn(*at).filter(|conn| conn.is_client());
                client.map(|conn| Event::Take(conn.id, *count))
            }
            Step::Routes(other, node) => {
                let mut routes = self.routes.clone();
                if *node {
                    routes.update(&serving(Target::Node(NODE)));
                }
                if *other {
                    let target = Target::Tunnel { worker: OTHER, conn: self.other_tunnel };
                    routes.update(&serving(target));
                }
                Some(Self::message(ToWorker::Routes(Arc::new(routes))))
            }
            Step::Sought => self
                .sought
                .pop()
                .map(|sought| Self::message(ToWorker::RetryRouting(Box::new(sought)))),
            Step::Verified(valid) => (!self.unverified.is_empty()).then(|| {
                let (port, token) = self.unverified.remove(0);
                let role = if port == Port::Admin {
                    internal::Role::Operator
                } else {
                    internal::Role::User
                };
                let found = if *valid {
                    Ok(Principal::new(role, grant()).into())
                } else {
                    Err(Reason::Unauthenticated.into())
                };
                Self::message(ToWorker::Verified { port, token, result: found })
            }),
            Step::Call(at, end) => self.call(*at, *end),
            Step::Say(at, act) => self.send_event(*at, act),
            Step::Question(at, what) => Some(self.status_request(*at, *what)),
            Step::Inquire(which) => {
                self.serial += 1;
                Some(Self::message(operator::inquiry(*which, self.serial)))
            }
            Step::Report(at, said) => at
                .checked_rem(self.inquiries.len())
                .map(|at| Self::message(operator::reply(&self.inquiries[at], *said))),
            Step::Node(said) => Some(Self::message(match said {
                Said::Ready(ready) => ToWorker::Ready(*ready),
                Said::Shed(count) => ToWorker::ShedAgents(*count),
                Said::Overloaded => ToWorker::Overloaded(Instant::ZERO),
                Said::MoveAgents => ToWorker::MoveAgents(Instant::ZERO),
                Said::Drain => ToWorker::Drain,
                Said::Part => ToWorker::CloseAll,
                Said::Left => ToWorker::Stop,
                Said::VerifyAgain => ToWorker::VerifyAgain,
                Said::Disconnect => ToWorker::Disconnect("a".parse().expect("a valid name")),
                Said::Revoked => revoke(Revocation {
                    of: Revoked::Endpoint,
                    name: TokenName::new("a"),
                    at: u32::MAX,
                    until: u32::MAX,
                }),
            })),
        };
        events.extend(event);
        if matches!(step, Step::Sought | Step::Verified(_) | Step::Routes(..)) {
            let result = self.checks.pop_front().as_ref().map(passwords::answer);
            events.extend(result.map(ToWorker::PasswordChecked).map(Self::message));
        }
        events
    }

    fn observe(&mut self, action: Action<Message>, seen: &mut Seen) {
        match action {
            Action::Letter { to, letter: message } => {
                assert_ne!(to, Address::Worker(ME), "a worker sent a message to itself");
                self.on_message(message, seen);
            }
            Action::Close(id) => {
                seen.exact(&action);
                self.conns.iter_mut().filter(|conn| conn.id == id).for_each(|c| c.open = false);
                self.dialing.retain(|conn| *conn != id);
            }
            Action::Dial { conn, to, .. } => {
                assert_eq!(to, ADDRESS, "a worker dialed an unknown address");
                seen.exact(&action);
                self.dialing.push(conn);
            }
            Action::Resolve { .. } | Action::Datagram { .. } => {
                panic!("unexpected {action:?} from a worker")
            }
            Action::Write(_)
            | Action::Read(_)
            | Action::Finish(_)
            | Action::Unlisten(_)
            | Action::Note(_)
            | Action::Done => seen.exact(&action),
        }
    }

    fn wrote(&mut self, wire: ConnId, bytes: &[u8], seen: &mut Seen) {
        seen.exact_bytes(&wire, bytes);
        let Some(conn) = self.conns.iter_mut().find(|conn| conn.id == wire) else { return };
        if let Some(agent) = &mut conn.agent {
            agent.inbox.extend_from_slice(bytes);
        } else if conn.port != Port::Admin {
            conn.head.extend_from_slice(bytes);
        }
    }

    fn drained(&mut self, _machine: &mut Machine, now: Instant, _seen: &mut Seen) {
        for conn in &mut self.conns {
            let end = conn.head.windows(4).position(|four| four == b"\r\n\r\n");
            let role = if conn.dialed.is_some() { Role::Acceptor } else { Role::Dialer };
            let agrees = |end: &usize| {
                let head = String::from_utf8_lossy(&conn.head[..*end]);
                let opens = head.starts_with("HTTP/1.1 101") && head.contains("pico.rpc.v1");
                conn.dialed.is_some() || opens
            };
            if let Some(end) = end.filter(agrees) {
                self.linked |= conn.port == Port::Gossip && conn.dialed.is_none();
                conn.reply =
                    conn.dialed.map(|node| upgrade_response(&conn.head, node)).unwrap_or_default();
                let mut agent = tunnel::Peer::new(now, role, &self.config.limits);
                agent.inbox = std::mem::take(&mut conn.head).split_off(end + 4);
                conn.agent = Some(agent);
            }
            conn.agent.iter_mut().for_each(|agent| agent.actions.clear());
        }
    }

    wires_of_host!();

    fn wires(&self) -> Vec<ConnId> {
        self.conns.iter().filter(|conn| conn.open).map(|conn| conn.id).collect()
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        let limits = &self.config.limits;
        check_outboxes(machine, self.conns.iter().map(|conn| conn.id), limits)?;
        let (calls, clients) = (machine.calls(), self.conns.len() as u64);
        let relayed = machine.relayed();
        if calls > clients + relayed.under_way {
            return Err(format!("{calls} calls for only {clients} clients and {relayed:?}"));
        }
        for counts in [machine.counts(), relayed] {
            if counts.begun != counts.answered + counts.failed + counts.under_way {
                return Err(format!("the request counts do not add up: {counts:?}"));
            }
        }
        check_metrics(machine)
    }
}

impl Conn {
    const fn new(id: ConnId, port: Port, dialed: Option<InstanceId>) -> Self {
        let head = Vec::new();
        Self { id, port, dialed, open: true, head, agent: None, reply: Vec::new() }
    }

    /// Returns whether this is a client's or operator's connection that has not become a tunnel.
    fn is_client(&self) -> bool {
        matches!(self.port, Port::Proxy | Port::Redirect | Port::Admin) && self.agent.is_none()
    }
}

/// Returns whether the endpoint `a` requires a password.
const fn has_passwords(limits: &Limits) -> bool {
    limits.replay_bytes == 4 && limits.streams > 2 && limits.outbox_bytes == 4096
}

/// Returns the permissions of a token that allows all endpoints and expires soon.
fn grant() -> Grant {
    Grant {
        endpoints: vec![EndpointPattern::parse("*").expect("a valid pattern")],
        subject: None,
        lasts: Duration::from_secs(30),
        leeway: Duration::from_secs(5),
        ..Grant::default()
    }
}

/// Returns the change that routes the endpoint `a` to the given tunnel or node.
fn serving(target: Target) -> RouteChange {
    RouteChange::insert(RouteKey::decode("a".parse().expect("a valid name")), target, 1)
}

/// Returns the message that makes a worker enforce `revocation`.
fn revoke(revocation: Revocation) -> ToWorker {
    let mut update = Update::default();
    update.changes.push(Change::Add(revocation));
    ToWorker::UpdateRevocations(Arc::new(update))
}
