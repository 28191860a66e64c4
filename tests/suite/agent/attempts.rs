//! However the server's addresses fail, the agent stays within the limits on connection attempts in
//! `spec/errors.md`, and it connects once an address works.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, SERVER, with_tunnels};
use pico_core::agent::Proxy;
use pico_core::host::{Input, Transport};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::{Instant, Machine as _};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The outcome of one connection attempt.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Refused,
    Unanswered,
    /// The server accepts the connection but never sends anything.
    Silent,
    Broken,
    Unavailable,
    /// The connection reaches the node with this instance ID.
    Served(u64),
}

struct World {
    rig: Rig,
    by_proxy: bool,
    addresses: Vec<SocketAddr>,
    /// The maximum number of concurrent connection attempts.
    most: usize,
    /// The attempts in progress, each with its pending outcome and the time when that is due.
    attempts: BTreeMap<ConnId, Option<(Instant, Outcome)>>,
    /// The addresses dialed since the agent last reported a backoff.
    dialled: Vec<SocketAddr>,
    /// When the most recently reported backoff ends.
    waits_until: Instant,
    nodes: Vec<(u64, Node)>,
}

impl World {
    fn new(seed: u64, addresses: u8, tunnels: usize, by_proxy: bool) -> Self {
        let proxy = Proxy { host: "proxy.test".into(), port: SERVER, wire: Transport::Profile(0) };
        let mut settings = with_tunnels(tunnels);
        settings.proxy = by_proxy.then_some(proxy);
        settings.server.host = "pico.test".into();
        Self {
            rig: Rig::seeded(settings, seed),
            by_proxy,
            addresses: (1..=addresses).map(|last| ([10, 0, 0, last], SERVER).into()).collect(),
            most: if by_proxy || addresses == 1 { 1 } else { tunnels.min(2) },
            attempts: BTreeMap::new(),
            dialled: Vec::new(),
            waits_until: Instant::ZERO,
            nodes: Vec::new(),
        }
    }

    /// Advances time by `span`. Each new connection takes the next item of `outcomes`, which is an
    /// outcome and its delay in milliseconds.
    fn run(&mut self, span: Duration, mut outcomes: impl Iterator<Item = (Outcome, u64)>) {
        let end = self.rig.now + span;
        while self.rig.now < end {
            self.watch(&mut outcomes);
            let due = self.attempts.iter().filter_map(|(conn, due)| Some(((*due)?.0, *conn))).min();
            let next = self.rig.agent.deadline().unwrap().min(end).max(self.rig.now);
            match due.filter(|(at, _)| *at <= next) {
                Some((at, conn)) => {
                    self.rig.now = at;
                    self.conclude(conn);
                }
                None => self.rig.wait(next - self.rig.now),
            }
            self.nodes.iter_mut().for_each(|(_, node)| node.pump(&mut self.rig));
        }
    }

    /// Processes the agent's actions, and asserts that it respects the backoff and the attempt
    /// limits.
    fn watch(&mut self, outcomes: &mut impl Iterator<Item = (Outcome, u64)>) {
        let now = self.rig.now;
        for conn in self.rig.closed.drain(..) {
            self.attempts.remove(&conn);
            self.nodes.retain(|(_, node)| node.conn != conn);
        }
        for event in self.rig.take_log_events() {
            if let LogEvent::Offline { retry, .. } = event {
                assert!(self.attempts.is_empty(), "no attempt is in progress during a backoff");
                self.dialled.clear();
                self.waits_until = now + retry;
            }
        }
        while let Some((ask, _)) = self.rig.asks.pop_front() {
            self.rig.input(Input::Resolved { ask, result: Ok(self.addresses.clone()) });
        }
        while let Some((conn, to)) = self.rig.dials.pop_front() {
            assert!(now >= self.waits_until, "the agent waits for the reported backoff");
            self.dialled.push(to);
            let times = self.dialled.iter().filter(|other| **other == to).count();
            assert!(times <= self.most, "{to} is dialed {times} times without a backoff");
            let (outcome, after) = outcomes.next().unwrap();
            self.attempts.insert(conn, Some((now + Duration::from_millis(after), outcome)));
        }
        assert!(self.attempts.len() <= self.most, "{} attempts at once", self.attempts.len());
    }

    fn conclude(&mut self, conn: ConnId) {
        let (_, outcome) = self.attempts.insert(conn, None).flatten().unwrap();
        if !matches!(outcome, Outcome::Refused | Outcome::Unanswered) {
            self.rig.connect(conn);
            if self.by_proxy {
                self.rig.input(Input::Negotiated { conn, certificate: None });
            }
        }
        match outcome {
            Outcome::Unanswered | Outcome::Silent => return,
            Outcome::Refused => self.rig.refuse(conn),
            Outcome::Broken => self.rig.lose(conn),
            Outcome::Unavailable => self.rig.receive(conn, b"HTTP/1.1 503 Later\r\n\r\n"),
            Outcome::Served(instance) => {
                self.nodes.push((instance, Node::accept(&mut self.rig, conn, instance)));
            }
        }
        self.attempts.remove(&conn);
    }
}

fn failure() -> impl Strategy<Value = (Outcome, u64)> {
    let outcomes = [
        Outcome::Refused,
        Outcome::Unanswered,
        Outcome::Silent,
        Outcome::Broken,
        Outcome::Unavailable,
    ];
    (proptest::sample::select(outcomes.to_vec()), delay())
}

/// Generates delays in milliseconds, on both sides of `slow_dial` but always below `dial_timeout`.
fn delay() -> impl Strategy<Value = u64> {
    prop_oneof![0..10_u64, 990..1_010_u64, 0..4_000_u64]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(512)))]

    #[test]
    fn connection_attempts_respect_limits_and_backoff_and_end_with_one_tunnel_per_node(
        (seed, by_proxy) in (any::<u64>(), proptest::bool::weighted(0.25)),
        (addresses, tunnels) in (1..=4_u8, 1..=4_usize),
        failures in proptest::collection::vec(failure(), 1..12),
        successes in proptest::collection::vec(((1..=2_u64).prop_map(Outcome::Served), delay()), 1..3),
    ) {
        let mut world = World::new(seed, addresses, tunnels, by_proxy);
        world.run(Duration::from_mins(3), failures.into_iter().cycle());
        world.run(Duration::from_secs(45), successes.into_iter().cycle());
        let boots: Vec<_> = world.nodes.iter().map(|(boot, _)| *boot).collect();
        prop_assert!(matches!(boots[..], [_] | [1, 2] | [2, 1]), "{boots:?}");
    }
}
