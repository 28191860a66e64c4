//! Property test harness for a node's control plane. Simulates the node's workers, and other nodes
//! that gossip about a small set of instance IDs and answer sync requests.

use super::gossip::{CLUSTER, GENERATION, ME, MOST, addr};
use super::{Event, Seen, Subject};
use crate::choices::Choices;
use crate::{defaults, wires_of_host};
use bytes::{Bytes, BytesMut};
use core::net::SocketAddr;
use core::time::Duration;
use http::Method;
use pico_core::gossip::directory::{Replica, weight_of};
use pico_core::gossip::wire::{Envelope, Message as GossipMessage, open};
use pico_core::gossip::{self, NodeId};
use pico_core::head::{Fields, RequestHead};
use pico_core::host::{Action, Address, DATAGRAM_MAX, Fault, Host as _, Input, Port};
use pico_core::id::{ConnId, ConnIds, InstanceId, QueryId, Side, WorkerId};
use pico_core::internal::records::{Page, Push, Request};
use pico_core::internal::revocations::Index;
use pico_core::internal::server::CallId;
use pico_core::internal::server::{PendingCall, ToControlPlane, ToVerifier, ToWorker};
use pico_core::node::{ControlPlane as Machine, DriverRequest, Message};
use pico_core::routing::{EndpointId, RouteChange, RouteKey, Routes, Target, Upstream};
use pico_core::{Instant, Outbox, Seed};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

mod step;

pub use step::{Reply, Step};

/// The simulated environment of the node under test.
#[derive(Debug)]
pub struct Node {
    /// Pending connection attempts and their addresses.
    dialing: Vec<(ConnId, SocketAddr)>,
    /// Open connections for outgoing sync requests.
    consults: Vec<(ConnId, SocketAddr)>,
    /// Pending DNS lookups.
    lookups: VecDeque<QueryId>,
    /// The pings that the node has sent: sequence number, target and address.
    pings: VecDeque<(u64, InstanceId, SocketAddr)>,
    /// The tunnels that the simulated workers hold.
    tunnels: Vec<(EndpointId, Target)>,
    ids: ConnIds,
    /// The number of sync requests that the node has received so far.
    asked: u64,
    /// The bodies of the incoming sync requests that the node has not answered yet.
    open: BTreeMap<ConnId, Bytes>,
    /// The number of calls that workers have passed to the node because they had no upstream for
    /// them.
    serial: u64,
    /// The calls without an upstream that the node has not yet handed back to their workers.
    sought: BTreeSet<u64>,
    /// The peer list that the node last sent to its workers.
    peers: BTreeSet<InstanceId>,
    /// The routing table that the node last sent to its workers.
    routes: Option<Arc<Routes>>,
    /// The revocations that the node has sent to the token verifier.
    revoked: Index,
    over: bool,
}

const WORKERS: u16 = 2;

impl Node {
    fn consult(&self, which: usize) -> Option<(ConnId, SocketAddr)> {
        self.consults.get(which.checked_rem(self.consults.len())?).copied()
    }

    fn message(message: ToControlPlane) -> Event<Self> {
        Event::Input(Input::Letter(Message::ControlPlane(message)))
    }

    fn dialed(&mut self, there: bool) -> Option<Event<Self>> {
        let (conn, peer) =
            if self.dialing.is_empty() { return None } else { self.dialing.remove(0) };
        if there {
            self.consults.push((conn, peer));
            return Some(Event::Input(Input::Connected { conn, peer }));
        }
        Some(Event::Input(Input::Unreachable { conn, fault: Fault::Refused }))
    }

    fn add_tunnel(&mut self, name: &'static str) -> Event<Self> {
        let worker = WorkerId(u16::from(self.tunnels.len() % 2 == 1));
        let target = Target::Tunnel { worker, conn: self.ids.issue() };
        let endpoint: EndpointId = name.parse().expect("a valid name");
        self.tunnels.push((endpoint.clone(), target));
        let change = RouteChange::insert(RouteKey::decode(endpoint), target, 1);
        Self::message(ToControlPlane::UpstreamChanged(change))
    }

    fn remove_tunnel(&mut self, which: usize) -> Option<Event<Self>> {
        let at = which.checked_rem(self.tunnels.len())?;
        let (endpoint, target) = self.tunnels.remove(at);
        Some(Self::message(ToControlPlane::UpstreamChanged(RouteChange::remove(
            RouteKey::decode(endpoint),
            target,
        ))))
    }

    fn seek(&mut self, name: &'static str) -> Event<Self> {
        self.serial += 1;
        self.sought.insert(self.serial);
        let conn = ConnIds::new(Side::Accepted).issue();
        let call = CallId { worker: WorkerId(1), conn, serial: self.serial };
        let head = RequestHead::new(Method::GET, b"/", Fields::new());
        let endpoint = name.parse().expect("a valid name");
        Self::message(ToControlPlane::FindUpstream(Box::new(PendingCall {
            call,
            endpoint,
            tried: None,
            head,
            end: true,
        })))
    }

    fn sync_request(&mut self, bytes: &[u8]) -> Event<Self> {
        self.asked += 1;
        let conn = self.ids.issue();
        let bytes = Bytes::copy_from_slice(bytes);
        self.open.insert(conn, bytes.clone());
        Self::message(ToControlPlane::SyncRequest { worker: WorkerId(0), conn, bytes })
    }

    fn on_message(&mut self, to: Address, message: Message) {
        match message {
            Message::Worker(ToWorker::SyncResponse { to: conn, bytes }) => {
                let request = self.open.remove(&conn).expect("each sync request gets one response");
                if !bytes.is_empty() {
                    check_sync_response(&request, &bytes);
                }
            }
            Message::Worker(ToWorker::RetryRouting(sought)) => {
                assert_eq!(to, Address::Worker(sought.call.worker), "returned to the wrong worker");
                assert!(self.sought.remove(&sought.call.serial), "a call was returned twice");
            }
            Message::Worker(ToWorker::Peers(peers)) => self.peers = peers.keys().copied().collect(),
            Message::Worker(ToWorker::Routes(routes)) => self.routes = Some(routes),
            Message::Verifier(ToVerifier::UpdateRevocations(update)) => {
                update.changes.iter().for_each(|change| self.revoked.apply(change));
            }
            Message::Worker(_) => assert!(matches!(to, Address::Worker(_))),
            // The node publishes a snapshot when it is cut off.
            Message::Driver(DriverRequest::PassthroughRules(_)) => {}
            Message::ControlPlane(_) | Message::Verifier(_) | Message::Driver(_) | _ => {
                panic!("unexpected {message:?} from a node")
            }
        }
    }

    /// Counts the workers' tunnels per endpoint. The node should soon announce these counts through
    /// gossip.
    fn local(&self) -> BTreeMap<EndpointId, u32> {
        let mut counts = BTreeMap::new();
        for (endpoint, _) in &self.tunnels {
            *counts.entry(endpoint.clone()).or_default() += 1;
        }
        counts
    }
}

/// Parses a gossip packet that the node sent, and asserts that it is valid.
fn read(bytes: &[u8]) -> Vec<GossipMessage> {
    let (envelope, messages) = open(bytes).expect("the sent packet parses");
    assert_eq!(envelope, Envelope { cluster: CLUSTER, from: ME });
    messages.map(|message| message.expect("every sent message parses")).collect()
}

/// Asserts that a sync response is valid for its request. Gossip and records share these requests,
/// and a corrupted gossip packet can be a valid request about records.
fn check_sync_response(request: &[u8], response: &[u8]) {
    if Push::decode(request).is_ok() {
        Push::decode(response).expect("the response to a push is a push");
    } else if Request::decode(request).is_ok() {
        let page = Page::decode(response).expect("the response to a request for records is a page");
        assert_eq!(page.from, ME);
    } else {
        read(response);
    }
}

fn packet(from: InstanceId, messages: &[u8]) -> BytesMut {
    let mut out = BytesMut::new();
    Envelope { cluster: CLUSTER, from }.put(&mut out);
    out.extend_from_slice(messages);
    out
}

/// Builds an HTTP response of the kind `reply` with the given body.
fn response(reply: Reply, body: &[u8]) -> Vec<u8> {
    let len = body.len();
    let mut out = match reply {
        Reply::Whole => format!("HTTP/1.1 200 OK\r\ncontent-length: {len}\r\n\r\n"),
        Reply::Chunked => {
            format!("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n{len:x}\r\n")
        }
        Reply::Refusal => format!("HTTP/1.1 400 Bad Request\r\ncontent-length: {len}\r\n\r\n"),
        Reply::Cut => format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", len + 9),
    }
    .into_bytes();
    out.extend_from_slice(body);
    if matches!(reply, Reply::Chunked) {
        out.extend_from_slice(if len == 0 { b"\r\n" } else { b"\r\n0\r\n\r\n" });
    }
    out
}

impl Subject for Node {
    type Machine = Machine;
    type Wire = ConnId;
    type Step = Step;

    const DEADLINES_HOLD: bool = false;
    const ENDS_SILENT: bool = true;
    // Short scripts are enough here, because the gossip harness tests gossip over longer periods.
    const WAIT_MAX: Duration = Duration::from_secs(6);
    const STEPS_MAX: usize = 24;

    fn new(choices: &mut Choices, now: Instant) -> (Self, Machine) {
        let name = NodeId::parse(b"me").expect("a valid name");
        let mut config =
            defaults::node_config(gossip::Settings::new(name, ME, addr(0), GENERATION));
        config.workers = WORKERS;
        config.token_ports = vec![Port::Upstream];
        config.grace_period = *choices.pick(&[Duration::from_mins(1), Duration::from_millis(10)]);
        let seeds: [&[(&str, u16)]; 3] =
            [&[], &[("10.0.0.1", 8001)], &[("nodes.test", 8002), ("more.test", 8003)]];
        let join = choices.pick(&seeds).iter().map(|(host, port)| ((*host).to_owned(), *port));
        config.seeds = join.collect();
        config.abort_if_join_fails = choices.chance(1, 4);
        let seed = Seed::from_u64(u64::from(choices.byte()));
        let machine = Machine::new(now, &config, &seed).expect("a valid configuration");
        let world = Self {
            dialing: Vec::new(),
            consults: Vec::new(),
            lookups: VecDeque::new(),
            pings: VecDeque::new(),
            tunnels: Vec::new(),
            ids: ConnIds::new(Side::Accepted),
            asked: 0,
            open: BTreeMap::new(),
            serial: 0,
            sought: BTreeSet::new(),
            peers: BTreeSet::new(),
            routes: None,
            revoked: Index::default(),
            over: false,
        };
        (world, machine)
    }

    fn draw(choices: &mut Choices) -> Step {
        Step::draw(choices)
    }

    fn perform(&mut self, machine: &mut Machine, _now: Instant, step: &Step) -> Vec<Event<Self>> {
        let event = match step {
            Step::Datagram(from, bytes) => {
                let bytes = BytesMut::from(&bytes[..]);
                Some(Event::Input(Input::Datagram { from: addr(*from), bytes }))
            }
            Step::Ack(which, messages) => {
                let len = self.pings.len();
                let at = which.checked_rem(len).map(|back| len - 1 - back);
                at.and_then(|at| self.pings.remove(at)).map(|(seq, instance, from)| {
                    let instance = if instance == InstanceId(0) { InstanceId(2) } else { instance };
                    let mut bytes = packet(instance, messages);
                    GossipMessage::Ack { seq }.put(&mut bytes);
                    Event::Input(Input::Datagram { from, bytes })
                })
            }
            Step::Dialed(there) => self.dialed(*there),
            Step::Answer(which, reply, other, messages) => {
                self.consult(*which).map(|(conn, to)| {
                    let mut known = machine.gossip().members();
                    let own = known.find(|member| member.addr == to).map(|member| member.boot);
                    let from = other.or(own).unwrap_or(InstanceId(2));
                    Event::Bytes(conn, response(*reply, &packet(from, messages)))
                })
            }
            Step::Said(which, bytes) => {
                self.consult(*which).map(|(conn, _)| Event::Bytes(conn, bytes.clone()))
            }
            Step::Eof(which) => self.consult(*which).map(|(conn, _)| Event::Eof(conn)),
            Step::Lost(which) => self.consult(*which).map(|(conn, _)| {
                self.consults.retain(|(held, _)| *held != conn);
                Event::Input(Input::Lost { conn, fault: Fault::Reset })
            }),
            Step::Stall(which, on) => self.consult(*which).map(|(conn, _)| Event::Stall(conn, *on)),
            Step::Resolved(count) => self.lookups.pop_front().map(|ask| {
                let all = count.map(|count| (1..=count).map(addr).collect());
                Event::Input(Input::Resolved { ask, result: all.ok_or(Fault::NoSuchHost) })
            }),
            Step::Asked(bytes) => Some(self.sync_request(bytes)),
            Step::Came(name) => Some(self.add_tunnel(name)),
            Step::Went(which) => self.remove_tunnel(*which),
            Step::LinkLost(instance) => Some(Self::message(ToControlPlane::LinkLost(*instance))),
            Step::Seek(name) => Some(self.seek(name)),
            Step::Drain => Some(Self::message(ToControlPlane::Drain)),
            Step::Draining(calls) => Some(Self::message(ToControlPlane::Draining(*calls))),
            Step::Quiet(worker) => Some(Self::message(ToControlPlane::WorkerIdle(*worker))),
            Step::Parted(cut) => Some(Self::message(ToControlPlane::Closed(*cut))),
            Step::Sleep(span) => Some(Event::Sleep(*span)),
        };
        event.into_iter().collect()
    }

    fn observe(&mut self, action: Action<Message>, seen: &mut Seen) {
        match &action {
            Action::Write(_) | Action::Read(_) | Action::Finish(_) => seen.exact(&action),
            // Record only the routing table's length, because `check` verifies its contents after
            // each step.
            Action::Letter { to, letter: Message::Worker(ToWorker::Routes(routes)) } => {
                seen.event("actions", &(to, "routes", routes.len()));
            }
            Action::Datagram { to, bytes } => seen.packet("actions", to, bytes),
            Action::Dial { .. }
            | Action::Resolve { .. }
            | Action::Close(_)
            | Action::Unlisten(_)
            | Action::Letter { .. }
            | Action::Note(_)
            | Action::Done => seen.event("actions", &action),
        }
        match action {
            Action::Dial { conn, to, .. } => self.dialing.push((conn, to)),
            Action::Resolve { ask, .. } => self.lookups.push_back(ask),
            Action::Close(conn) => {
                self.dialing.retain(|(held, _)| *held != conn);
                self.consults.retain(|(held, _)| *held != conn);
            }
            Action::Datagram { to, bytes } => {
                assert!(bytes.len() <= DATAGRAM_MAX, "{} bytes", bytes.len());
                for message in read(&bytes) {
                    if let GossipMessage::Ping { seq, target } = message {
                        self.pings.push_back((seq, target, to));
                    }
                }
                while self.pings.len() > 64 {
                    self.pings.pop_front();
                }
            }
            Action::Letter { to, letter: mail } => self.on_message(to, mail),
            Action::Done => self.over = true,
            Action::Write(_) | Action::Read(_) | Action::Finish(_) | Action::Note(_) => {}
            Action::Unlisten(_) => panic!("unexpected {action:?} from a node"),
        }
    }

    wires_of_host!();

    fn wires(&self) -> Vec<ConnId> {
        self.consults.iter().map(|(conn, _)| *conn).collect()
    }

    fn check(&self, machine: &Machine) -> Result<(), String> {
        if self.over {
            return Ok(());
        }
        let gossip = machine.gossip();
        if let Some((what, count)) = gossip.held().beyond(&MOST) {
            return Err(format!("too many {what}: {count}"));
        }
        let dials = self.dialing.len() + self.consults.len();
        if dials > MOST.consults {
            return Err(format!("too many concurrent sync requests: {dials}"));
        }
        let live = gossip.members().filter(|member| member.state.is_live());
        let live: BTreeSet<InstanceId> = live.map(|member| member.boot).collect();
        if live != self.peers {
            return Err(format!(
                "the live members are {live:?}, but workers have {:?}",
                self.peers
            ));
        }
        if self
            .routes
            .as_ref()
            .map_or(!machine.routes().is_empty(), |sent| **sent != *machine.routes())
        {
            return Err("the workers' routes differ from the node's".into());
        }
        let mut expected: BTreeMap<(EndpointId, Option<InstanceId>), u32> = BTreeMap::new();
        for instance in live {
            for (endpoint, weight) in gossip.directory(instance).into_iter().flat_map(Replica::iter)
            {
                // Nodes of 0.1.6 publish revocations, which are no routes.
                if endpoint.as_str().starts_with("~.") {
                    continue;
                }
                expected.insert((endpoint.clone(), Some(instance)), u32::from(weight));
            }
        }
        for (endpoint, count) in self.local() {
            expected.insert((endpoint, None), count);
        }
        let mut held: BTreeMap<(EndpointId, Option<InstanceId>), u32> = BTreeMap::new();
        for (key, upstreams) in machine.routes().entries() {
            for Upstream { place: target, weight } in upstreams {
                let instance = match target {
                    Target::Node(instance) => Some(*instance),
                    Target::Tunnel { .. } => None,
                };
                *held.entry((key.encode().into_owned(), instance)).or_default() += *weight;
            }
        }
        if held != expected {
            return Err(format!("routes are {held:?}, and should be {expected:?}"));
        }
        // The endpoint weights that the node announces may lag behind its tunnels, so check only
        // that each weight is a valid quantized value.
        let own = gossip.directory(ME).into_iter().flat_map(Replica::iter);
        let wrong = |weight: u8| weight_of(u32::from(weight)) != weight;
        if let Some((endpoint, weight)) = own.into_iter().find(|(_, weight)| wrong(*weight)) {
            return Err(format!("{endpoint} is announced with invalid weight {weight}"));
        }
        Ok(())
    }
}
