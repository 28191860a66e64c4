//! Records and revocations between the control planes of several nodes, including nodes that
//! predate records.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::server::revocations::{removal, request};
use bytes::{Bytes, BytesMut};
use pico_core::auth::{Revocation, Revoked, TokenName};
use pico_core::gossip;
use pico_core::host::{Action, Fault, Host as _, Input, Port};
use pico_core::id::{ConnId, InstanceId, WorkerId};
use pico_core::internal::admin::Response;
use pico_core::internal::records::{Kind, Record, Request};
use pico_core::internal::revocations::Index;
use pico_core::internal::server::{EnforcedVersion, ToControlPlane, ToVerifier, ToWorker};
use pico_core::node::{
    ControlPlane, DriverRequest, Message, NodeConfig, SecurityLevel, StoredState,
};
use pico_core::server::Settings;
use pico_core::{Instant, Machine as _, Seed, UnixTime};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Nodes on a network without delay. A node's number is its port and its instance ID.
#[derive(Default)]
struct Net {
    nodes: BTreeMap<u16, ControlPlane>,
    /// A node that runs only gossip, like the versions that predate records. Its number is `OLD`.
    old: Option<gossip::Machine>,
    elapsed: Duration,
    /// The destination of each node's open connections.
    dialed: BTreeMap<(u16, ConnId), u16>,
    /// The revocations that each node has sent to its verifier.
    enforced: BTreeMap<u16, Index>,
    /// The responses to operators' requests.
    responses: Vec<Response>,
    /// The number of revocations that each node enforced when it became ready.
    ready: BTreeMap<u16, usize>,
    /// Whether requests for records fail.
    block_records: bool,
    /// Whether the nodes have cluster keys and enforce managed objects.
    management: bool,
    /// The records that each node has stored.
    disks: BTreeMap<u16, Vec<Record>>,
}

const OLD: u16 = 9;
/// A seed whose name does not resolve.
const UNKNOWN_HOST: u16 = 8;
const SECOND: Duration = Duration::from_secs(1);

fn addr(node: u16) -> SocketAddr {
    ([10, 0, 0, 1], node).into()
}

fn gossip_settings(node: u16) -> gossip::Settings {
    crate::server::kit::gossip_settings(&format!("n{node}"), InstanceId(node.into()), addr(node))
}

fn revocation(name: &str) -> Revocation {
    Revocation { of: Revoked::Subject, name: TokenName::new(name), at: 1, until: 1_000 }
}

fn record(name: &str, value: Option<&[u8]>) -> Record {
    let key = revocation(name).entry().as_str().as_bytes().into();
    let expires = UnixTime::from_unix(1_000);
    Record { kind: Kind::REVOCATION, key, version: 1, expires, value: value.map(Into::into) }
}

impl Net {
    fn now(&self) -> Instant {
        Instant::ZERO + self.elapsed
    }

    fn start(&mut self, node: u16, seed: Option<u16>) {
        self.start_with(node, seed.as_slice(), |_| {});
    }

    /// Starts a node with whatever is on its disk.
    fn start_at_level_two(&mut self, node: u16, seeds: &[u16]) {
        let records = self.disks.get(&node).cloned().unwrap_or_default();
        self.ready.remove(&node);
        self.start_with(node, seeds, |config| {
            config.security_level = SecurityLevel::Two;
            config.management = true;
            config.storage = Some(StoredState::new(UnixTime::from_unix(0), records, Vec::new()));
        });
    }

    /// Returns the nodes that admit anybody after their joins have timed out.
    fn admitting_nodes(&mut self) -> Vec<u16> {
        self.pass(gossip::Timing::default().catch_up + 2 * SECOND);
        for (number, node) in &self.nodes {
            assert_ne!(node.snapshot().registry.is_pending, self.ready.contains_key(number));
        }
        self.nodes.keys().copied().filter(|node| self.ready.contains_key(node)).collect()
    }

    fn start_with(&mut self, node: u16, seeds: &[u16], change: impl FnOnce(&mut NodeConfig)) {
        let join = seeds.iter().map(|seed| ("10.0.0.1".into(), *seed)).collect();
        let mut gossip = gossip_settings(node);
        let management = self.management;
        gossip.keys = management.then(|| gossip::Key::new([7; 32])).into_iter().collect();
        let settings = Settings { tokens: vec![Port::Proxy], ..Settings::default() };
        let rng = Seed::from_u64(node.into());
        let mut config = NodeConfig::from(settings);
        config.gossip = Some(gossip);
        config.seeds = join;
        config.management = management;
        change(&mut config);
        self.nodes.insert(node, ControlPlane::new(self.now(), &config, &rng).unwrap());
    }

    fn handle(&mut self, node: u16, input: Input<Message>) {
        let now = self.now();
        self.nodes.get_mut(&node).unwrap().handle(now, input);
    }

    fn send(&mut self, node: u16, message: ToControlPlane) {
        self.handle(node, Input::Letter(Message::ControlPlane(message)));
    }

    fn send_to_old(&mut self, input: gossip::Input) {
        let now = self.now();
        self.old.as_mut().unwrap().handle(now, input);
    }

    fn datagram(&mut self, from: u16, to: SocketAddr, bytes: &[u8]) {
        let (from, bytes) = (addr(from), BytesMut::from(bytes));
        if to.port() == OLD {
            self.send_to_old(gossip::Input::Datagram { from, bytes });
        } else if self.nodes.contains_key(&to.port()) {
            self.handle(to.port(), Input::Datagram { from, bytes });
        }
    }

    fn act(&mut self, node: u16, action: Action<Message>) {
        match action {
            Action::Datagram { to, bytes } => self.datagram(node, to, &bytes),
            Action::Letter { letter: Message::Driver(DriverRequest::Store(batch)), .. } => {
                self.disks.entry(node).or_default().extend_from_slice(batch.records());
                self.send(node, ToControlPlane::Stored(true));
            }
            Action::Resolve { ask, port: UNKNOWN_HOST, .. } => {
                self.handle(node, Input::Resolved { ask, result: Err(Fault::NoSuchHost) });
            }
            Action::Resolve { ask, port, .. } => {
                self.handle(node, Input::Resolved { ask, result: Ok(vec![addr(port)]) });
            }
            Action::Dial { conn, to, .. } if self.nodes.contains_key(&to.port()) => {
                self.dialed.insert((node, conn), to.port());
                self.handle(node, Input::Connected { conn, peer: to });
            }
            Action::Dial { conn, .. } => {
                self.handle(node, Input::Unreachable { conn, fault: Fault::Refused });
            }
            Action::Write(conn) => self.exchange(node, conn),
            Action::Letter {
                letter: Message::Verifier(ToVerifier::UpdateRevocations(update)),
                ..
            } => {
                let index = self.enforced.entry(node).or_default();
                update.changes.iter().for_each(|change| index.apply(change));
                self.send(
                    node,
                    ToControlPlane::Enforced(
                        WorkerId(0),
                        EnforcedVersion::Revocations(update.serial),
                    ),
                );
            }
            Action::Letter {
                letter: Message::Worker(ToWorker::AdminResponse(_, response)),
                ..
            } => {
                self.responses.push(response);
            }
            Action::Letter { letter: Message::Worker(ToWorker::Ready(true)), .. } => {
                self.ready.insert(node, self.enforced.get(&node).map_or(0, |one| one.all().len()));
            }
            _ => {}
        }
    }

    /// Delivers the request that `node` has written to `conn`, and its response.
    fn exchange(&mut self, node: u16, conn: ConnId) {
        let Some(to) = self.dialed.remove(&(node, conn)) else { return };
        let written = self.nodes[&node].outbox(conn).unwrap().pieces().collect::<Vec<_>>().concat();
        self.handle(node, Input::Sent { conn, count: written.len() });
        let start = written.windows(4).position(|end| end == b"\r\n\r\n").unwrap() + 4;
        let bytes = Bytes::copy_from_slice(&written[start..]);
        if self.block_records && Request::matches(&bytes) {
            return self.handle(node, Input::Lost { conn, fault: Fault::Reset });
        }
        self.send(to, ToControlPlane::SyncRequest { worker: WorkerId(0), conn, bytes });
        let body = loop {
            match self.nodes.get_mut(&to).unwrap().poll().unwrap() {
                Action::Letter {
                    letter: Message::Worker(ToWorker::SyncResponse { bytes, .. }),
                    ..
                } => {
                    break bytes;
                }
                other => self.act(to, other),
            }
        };
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
        for bytes in [head.as_bytes(), &body].concat().chunks(4_096) {
            self.handle(node, Input::Received { conn, bytes: bytes.into() });
            while let Some(action) = self.nodes.get_mut(&node).unwrap().poll() {
                self.act(node, action);
            }
        }
    }

    fn pass(&mut self, span: Duration) {
        let until = self.elapsed + span;
        while self.elapsed < until {
            self.elapsed += Duration::from_millis(10);
            let now = self.now();
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.nodes.get_mut(&node).unwrap().tick(now);
                while let Some(action) = self.nodes.get_mut(&node).unwrap().poll() {
                    self.act(node, action);
                }
            }
            self.old.iter_mut().for_each(|old| old.tick(now));
            while let Some(action) = self.old.as_mut().and_then(gossip::Machine::poll) {
                if let gossip::Action::Datagram { to, bytes } = action {
                    self.datagram(OLD, to, &bytes);
                }
            }
        }
    }

    fn start_old(&mut self, seed: u16) {
        self.old = Some(gossip::Machine::new(self.now(), gossip_settings(OLD), &Seed::from_u64(0)));
        self.send_to_old(gossip::Input::Seeds(vec![addr(seed)]));
    }

    /// Returns the revocations that the old node has received from `node`.
    fn seen_by_old(&self, node: u16) -> Vec<Revocation> {
        let directory = self.old.as_ref().unwrap().directory(InstanceId(node.into())).unwrap();
        directory.iter().filter_map(|(entry, _)| Revocation::read(entry)).collect()
    }
}

#[test]
fn a_joining_node_has_all_revocations_when_it_becomes_ready_even_after_the_writer_died() {
    let mut net = Net::default();
    net.start(1, None);
    // This is more than the gossip directory carries.
    let records = (0..5_000).map(|number| record(&number.to_string(), Some(b"")));
    net.send(1, ToControlPlane::Restore(records.collect()));
    net.pass(SECOND);
    net.start(2, Some(1));
    net.pass(SECOND * 3);
    assert_eq!(net.ready[&2], 5_000);
    net.nodes.remove(&1);
    net.start(3, Some(2));
    net.pass(SECOND * 11);
    assert_eq!(net.ready[&3], 5_000);
}

#[test]
fn a_node_that_cannot_pull_records_becomes_ready_when_the_join_times_out() {
    let mut net = Net { block_records: true, ..Net::default() };
    net.start(1, None);
    net.send(1, ToControlPlane::Restore(vec![record("deleted", None)]));
    net.pass(SECOND);
    net.start(2, Some(1));
    net.pass(SECOND * 9);
    assert!(!net.ready.contains_key(&2));
    net.pass(SECOND * 2);
    assert!(net.ready.contains_key(&2));
    net.block_records = false;
    net.pass(SECOND * 6);
    assert_eq!(net.nodes[&2].records().iter(Kind::REVOCATION).count(), 1);
}

#[test]
fn revocations_are_exchanged_with_an_older_node_that_joins_later() {
    let mut net = Net::default();
    net.start(1, None);
    net.handle(1, request(revocation("new")));
    net.pass(SECOND);
    net.start_old(1);
    net.send_to_old(gossip::Input::Serve { endpoint: revocation("old").entry(), upstreams: 1 });
    net.pass(SECOND * 3);
    let both = [revocation("new"), revocation("old")];
    assert_eq!(net.seen_by_old(1), both);
    assert_eq!(*net.enforced[&1].all(), both.into());
}

#[test]
fn an_older_node_does_not_bring_back_a_deleted_revocation() {
    let mut net = Net::default();
    net.start(1, None);
    net.start_old(1);
    net.send_to_old(gossip::Input::Serve { endpoint: revocation("a").entry(), upstreams: 1 });
    net.pass(SECOND * 3);
    assert_eq!(net.enforced[&1].all().len(), 1);
    net.handle(1, removal("a"));
    net.start(2, Some(1));
    net.pass(SECOND * 3);
    for node in [1, 2] {
        assert!(net.enforced.get(&node).is_none_or(|one| one.all().is_empty()));
        assert_eq!(net.seen_by_old(node), []);
    }
}

#[test]
fn issuer_scoped_revocation_is_widened_only_on_an_older_node() {
    let mut net = Net::default();
    net.start(1, None);
    net.start(2, Some(1));
    net.start_old(1);
    let mut scoped = revocation("ci");
    scoped.name = scoped.name.with_issuer(&TokenName::new("a"));
    net.handle(1, request(scoped.clone()));
    net.pass(SECOND * 3);
    let [seen] = &net.seen_by_old(1)[..] else { panic!("expected one entry") };
    assert_eq!(seen.name, TokenName::new("ci"));
    net.send_to_old(gossip::Input::Serve { endpoint: seen.entry(), upstreams: 1 });
    net.pass(SECOND * 3);
    for node in [1, 2] {
        assert_eq!(*net.enforced[&node].all(), [scoped.clone()].into());
    }
}

#[test]
fn revocation_beyond_the_capacity_of_an_older_node_is_not_confirmed() {
    let mut net = Net::default();
    net.start(1, None);
    net.start_old(1);
    net.pass(SECOND * 3);
    let records = (1..4_096).map(|number| record(&number.to_string(), Some(b"")));
    net.send(1, ToControlPlane::Restore(records.collect()));
    for name in ["last", "beyond"] {
        net.handle(1, request(revocation(name)));
        net.pass(SECOND / 10);
    }
    assert!(matches!(net.responses[..], [Response::Report(_), Response::Json(503, _)]));
    assert!(net.enforced[&1].all().contains(&revocation("beyond")));
}

#[test]
fn node_without_the_objects_stays_pending_after_its_join_times_out() {
    let mut source = crate::server::management_kit::node(0);
    crate::server::management_kit::ok(
        &mut source,
        "PUT /rules/db",
        r#"{"networks": "10.0.0.0/8"}"#,
    );
    let mut net = Net { management: true, block_records: true, ..Net::default() };
    net.start(1, None);
    net.pass(SECOND);
    net.send(1, ToControlPlane::Restore(source.node.records().iter(Kind::RULE).cloned().collect()));
    net.start(2, Some(1));
    net.pass(gossip::Timing::default().catch_up + SECOND);
    assert!(net.nodes[&2].snapshot().registry.is_pending);
    assert!(!net.nodes[&1].snapshot().registry.is_pending);
    assert!(!net.ready.contains_key(&2));

    net.block_records = false;
    net.pass(6 * SECOND);
    let registry = &net.nodes[&2].snapshot().registry;
    assert!(!registry.is_pending && registry.rule("db").is_some());
    assert!(net.ready.contains_key(&2));
}

#[test]
fn empty_nodes_found_a_cluster_only_if_all_their_seeds_answer() {
    let cases: [(&[&[u16]], &[u16]); 8] = [
        (&[&[]], &[1]),
        (&[&[1]], &[1]),
        (&[&[], &[1, 3]], &[1, 2]),
        (&[&[1, 2, 3], &[1, 2, 3], &[1]], &[1, 2, 3]),
        (&[&[1, 2]], &[]),
        (&[&[1, UNKNOWN_HOST]], &[]),
        (&[&[1, 2, 3], &[1, 2, 3]], &[]),
        (&[&[3], &[1]], &[]),
    ];
    for (seeds, admitting) in cases {
        let mut net = Net::default();
        for (node, seeds) in (1..).zip(seeds) {
            net.start_at_level_two(node, seeds);
        }
        assert_eq!(net.admitting_nodes(), admitting, "{seeds:?}");
    }
}

#[test]
fn node_of_another_cluster_is_no_answer() {
    let mut net = Net::default();
    net.start_with(1, &[], |config| config.gossip.as_mut().unwrap().cluster = "other".into());
    net.start_at_level_two(2, &[1]);
    assert_eq!(net.admitting_nodes(), [1]);
}

#[test]
fn empty_node_admits_nobody_until_it_has_copied_the_records_once() {
    let mut net = Net { block_records: true, ..Net::default() };
    net.start_at_level_two(2, &[1]);
    net.handle(2, request(revocation("own")));
    assert!(net.admitting_nodes().is_empty());
    net.start_at_level_two(2, &[1]);
    assert!(net.admitting_nodes().is_empty(), "the node's own records are no copy");

    net.disks.insert(1, vec![record("former", Some(b""))]);
    net.start_at_level_two(1, &[2]);
    assert_eq!(net.admitting_nodes(), [1]);
    net.block_records = false;
    assert_eq!(net.admitting_nodes(), [1, 2]);
    assert_eq!(net.ready[&2], 2);

    net.nodes.remove(&1);
    net.start_at_level_two(2, &[1]);
    assert_eq!(net.admitting_nodes(), [2]);
}
