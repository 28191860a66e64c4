//! A node that is joining a cluster: when it resolves its seed names, and what it reports if it
//! finds no other node.

#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::server::kit::gossip_settings;
use bytes::BytesMut;
use pico_core::gossip::wire::{Envelope, Message as GossipMessage};
use pico_core::gossip::{Member, NodeId, State, Timing};
use pico_core::host::{Action, Address, Fault, Host as _, Input};
use pico_core::id::{ConnId, InstanceId, QueryId, WorkerId};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::log_event::{Departure, JoinError, LogEvent};
use pico_core::node::{ControlPlane, Message, NodeConfig};
use pico_core::server::Settings;
use pico_core::{Instant, Machine as _, Seed};
use std::net::SocketAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// A node's control plane, with a record of its actions.
struct Rig {
    node: ControlPlane,
    now: Instant,
    /// Pending DNS lookups, each with its start time.
    asked: Vec<(Instant, QueryId, String)>,
    /// The connections that the node has dialed.
    dialed: Vec<(ConnId, SocketAddr)>,
    /// The destinations of the datagrams that the node has sent.
    sent: Vec<SocketAddr>,
    log_events: Vec<(Instant, LogEvent)>,
    parted: bool,
}

impl Rig {
    fn new(join: &[&str], abort: bool) -> Self {
        let now = Instant::from_nanos(1);
        let gossip = gossip_settings("me", InstanceId(1), "10.0.0.1:8004".parse().unwrap());
        let join = join.iter().map(|host| ((*host).to_owned(), 8004)).collect();
        let settings = Settings { boot: InstanceId(1), ..Settings::default() };
        let mut config = NodeConfig::from(settings);
        config.gossip = Some(gossip);
        config.seeds = join;
        config.abort_if_join_fails = abort;
        let node = ControlPlane::new(now, &config, &Seed::from_u64(1)).unwrap();
        let mut rig = Self {
            node,
            now,
            asked: Vec::new(),
            dialed: Vec::new(),
            sent: Vec::new(),
            log_events: Vec::new(),
            parted: false,
        };
        rig.drain();
        rig
    }

    fn drain(&mut self) {
        while let Some(action) = self.node.poll() {
            match action {
                Action::Resolve { ask, host, .. } => self.asked.push((self.now, ask, host)),
                Action::Dial { conn, to, .. } => self.dialed.push((conn, to)),
                Action::Datagram { to, .. } => self.sent.push(to),
                Action::Note(event) => self.log_events.push((self.now, event)),
                Action::Letter {
                    to: Address::Worker(_),
                    letter: Message::Worker(ToWorker::CloseAll),
                } => {
                    self.parted = true;
                }
                _ => {}
            }
        }
    }

    fn hear(&mut self, input: Input<Message>) {
        self.node.handle(self.now, input);
        self.drain();
    }

    /// Completes all pending DNS lookups with the results of `found`.
    fn resolve(&mut self, found: impl Fn(&str) -> Result<Vec<SocketAddr>, Fault>) {
        for (_, ask, host) in std::mem::take(&mut self.asked) {
            self.hear(Input::Resolved { ask, result: found(&host) });
        }
    }

    fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        while let Some(due) = self.node.deadline().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.node.tick(self.now);
            self.drain();
        }
        self.now = until;
    }

    /// Returns the node's `Alone` events, each as the time in seconds, the seed, and the reason why
    /// joining through that seed failed.
    fn laments(&self) -> Vec<(u64, &str, &JoinError)> {
        self.log_events.iter().filter_map(|(at, event)| lament(*at, event)).collect()
    }
}

fn lament(at: Instant, event: &LogEvent) -> Option<(u64, &str, &JoinError)> {
    match event {
        LogEvent::Alone { seed, why } => Some((at.as_nanos() / 1_000_000_000, seed, why)),
        _ => None,
    }
}

fn at(host: &str) -> SocketAddr {
    format!("{host}:8004").parse().unwrap()
}

#[test]
fn resolved_seed_is_contacted_without_waiting_for_other_lookups() {
    let mut rig = Rig::new(&["slow", "quick"], false);
    let quick = rig.asked.iter().position(|(_, _, host)| host == "quick").unwrap();
    let (_, ask, _) = rig.asked.remove(quick);
    rig.hear(Input::Resolved { ask, result: Ok(vec![at("10.0.0.7")]) });
    assert!(rig.sent.contains(&at("10.0.0.7")), "{:?}", rig.sent);
    let (_, ask, host) = rig.asked.remove(0);
    assert_eq!(host, "slow");
    rig.hear(Input::Resolved { ask, result: Ok(vec![at("10.0.0.8")]) });
    assert!(rig.sent.contains(&at("10.0.0.8")), "{:?}", rig.sent);
}

#[test]
fn failed_seed_lookup_is_retried_with_exponential_backoff() {
    let mut rig = Rig::new(&["name"], false);
    let mut times = Vec::new();
    for round in 0..9 {
        while rig.asked.is_empty() {
            rig.pass(Duration::from_millis(100));
        }
        times.push(rig.asked[0].0);
        let fails = round < 7;
        rig.resolve(|_| if fails { Err(Fault::NoSuchHost) } else { Ok(vec![at("10.0.0.7")]) });
    }
    let pauses = times.windows(2).map(|two| two[1].since(two[0]).as_secs());
    assert_eq!(pauses.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 30, 30, 30]);
}

#[test]
fn unanswered_seed_lookup_is_repeated_and_either_result_is_used() {
    for answered in 0..2 {
        let mut rig = Rig::new(&["name"], false);
        rig.pass(SECOND * 16);
        assert_eq!(rig.asked.len(), 2);
        assert_eq!(
            rig.laments().last(),
            Some(&(15, "name:8004", &JoinError::Name(Fault::TimedOut)))
        );
        let ask = rig.asked[answered].1;
        rig.hear(Input::Resolved { ask, result: Ok(vec![at("10.0.0.7")]) });
        rig.pass(SECOND * 10);
        assert!(rig.sent.contains(&at("10.0.0.7")), "{:?}", rig.sent);
    }
}

#[test]
fn node_without_peers_repeatedly_logs_why_each_seed_failed() {
    let join = ["no-name", "10.0.0.7", "stranger", "locked", "myself", "::1"];
    let mut rig = Rig::new(&join, false);
    rig.resolve(|host| match host {
        "no-name" => Err(Fault::NoSuchHost),
        "10.0.0.7" => Ok(vec![at("10.0.0.7")]),
        "stranger" => Ok(vec![at("10.0.0.8")]),
        "locked" => Ok(vec![at("10.0.0.9")]),
        "myself" => Ok(vec![at("10.0.0.1")]),
        "::1" => Ok(vec![at("[::1]")]),
        _ => panic!("{host}"),
    });
    for _ in 0..200 {
        rig.pass(SECOND);
        rig.resolve(|_| Err(Fault::NoSuchHost));
        for (conn, to) in std::mem::take(&mut rig.dialed) {
            if to == at("10.0.0.8") {
                answer_as_stranger(&mut rig, conn, to);
            } else if to == at("10.0.0.7") {
                rig.hear(Input::Unreachable { conn, fault: Fault::Refused });
            } else if to == at("10.0.0.9") {
                rig.hear(Input::Unreachable { conn, fault: Fault::Reset });
            }
        }
    }
    let all = rig.laments();
    let of = |at: u64| -> Vec<_> {
        all.iter().filter(|(when, ..)| *when == at).map(|(_, seed, why)| (*seed, *why)).collect()
    };
    for round in [15, 35, 75, 155] {
        assert_eq!(
            of(round),
            [
                ("no-name:8004", &JoinError::Name(Fault::NoSuchHost)),
                ("10.0.0.7:8004", &JoinError::Silent(Fault::Refused)),
                ("stranger:8004", &JoinError::Stranger("another".into())),
                ("locked:8004", &JoinError::Other),
                ("[::1]:8004", &JoinError::Silent(Fault::TimedOut)),
            ],
            "{round}"
        );
    }
    assert_eq!(all.len(), 5 * 5, "five rounds, including one at 5 s: {all:?}");
}

#[test]
fn node_that_is_its_own_only_seed_logs_no_warning() {
    let mut rig = Rig::new(&["myself", "10.0.0.1"], false);
    for _ in 0..200 {
        rig.resolve(|_| Ok(vec![at("10.0.0.1")]));
        rig.pass(SECOND);
    }
    let log_events: Vec<&LogEvent> = rig.log_events.iter().map(|(_, event)| event).collect();
    assert_eq!(log_events, [&LogEvent::Joined { nodes: 1, complete: true }]);
}

#[test]
fn stopped_node_does_not_send_a_pending_sync_request() {
    let mut rig = Rig::new(&["name"], false);
    rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
    rig.pass(SECOND);
    let (conn, peer) = rig.dialed.pop().unwrap();
    rig.hear(Input::Connected { conn, peer });
    assert!(!rig.node.outbox(conn).unwrap().is_empty());
    for message in
        [ToControlPlane::Drain, ToControlPlane::WorkerIdle(WorkerId(0)), ToControlPlane::Closed(0)]
    {
        rig.hear(Input::Letter(Message::ControlPlane(message)));
    }
    assert_eq!(rig.node.deadline(), None);
    assert!(rig.node.outbox(conn).is_none());
}

/// Answers a sync request as a node of a different cluster.
fn answer_as_stranger(rig: &mut Rig, conn: ConnId, peer: SocketAddr) {
    rig.hear(Input::Connected { conn, peer });
    let count = rig.node.outbox(conn).map_or(0, |outbox| outbox.pieces().map(<[u8]>::len).sum());
    assert!(count > 0, "the node sends a sync request");
    rig.hear(Input::Sent { conn, count });
    let mut body = BytesMut::new();
    Envelope { cluster: "another", from: InstanceId(77) }.put(&mut body);
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
    let mut bytes = BytesMut::from(head.as_bytes());
    bytes.extend_from_slice(&body);
    rig.hear(Input::Received { conn, bytes });
}

#[test]
fn restarted_peer_is_reported_as_restarted_and_not_as_left() {
    let mut rig = Rig::new(&[], false);
    for instance in [5, 6] {
        let member = Member {
            boot: InstanceId(instance),
            generation: instance,
            incarnation: 0,
            state: State::Alive,
            addr: at("10.0.0.5"),
            versions: (1, 1),
            id: NodeId::parse(b"five").unwrap(),
            notes: Vec::new(),
        };
        let mut bytes = BytesMut::new();
        Envelope { cluster: "pico", from: InstanceId(instance) }.put(&mut bytes);
        GossipMessage::Member(member).put(&mut bytes);
        rig.hear(Input::Datagram { from: at("10.0.0.5"), bytes });
    }
    let five = || "five".to_owned();
    let found = LogEvent::NodeFound { node: five(), addr: at("10.0.0.5") };
    let gone = LogEvent::NodeGone { node: five(), why: Departure::Restarted };
    let log_events: Vec<&LogEvent> = rig.log_events.iter().map(|(_, event)| event).collect();
    assert_eq!(log_events[1..], [&found, &gone, &found], "the events after `Joined`");
}

#[test]
fn failed_join_shuts_the_node_down_only_if_abort_is_set() {
    for abort in [false, true] {
        let mut rig = Rig::new(&["name"], abort);
        rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
        rig.pass(Timing::default().catch_up);
        let told = |of: &LogEvent| rig.log_events.iter().any(|(_, event)| event == of);
        assert_eq!(told(&LogEvent::Deserted), abort);
        assert_eq!(told(&LogEvent::Joined { nodes: 1, complete: false }), !abort);
        assert_eq!(rig.parted, abort);
    }
}

#[test]
fn node_that_drains_while_joining_never_reports_ready() {
    let mut rig = Rig::new(&["name"], false);
    rig.resolve(|_| Ok(vec![at("10.0.0.7")]));
    rig.node.handle(rig.now, Input::Letter(Message::drain()));
    rig.pass(Timing::default().catch_up);
    let ready = |event: &LogEvent| matches!(event, LogEvent::Joined { .. });
    assert!(!rig.log_events.iter().any(|(_, event)| ready(event)), "{:?}", rig.log_events);
}
