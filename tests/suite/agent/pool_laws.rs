//! The agent's idle connections never block a service's workers for long, however few workers the
//! service has and however many endpoints share it.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, settings};
use pico_core::Instant;
use pico_core::id::ConnId;
use proptest::prelude::*;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const STEP: Duration = Duration::from_millis(10);
/// The longest time that the agent lets a new connection wait while a service worker is idle.
const PATIENCE: Duration = Duration::from_millis(950);

/// A simulated service in which each worker serves one connection until that connection closes.
struct Service {
    workers: usize,
    /// Connections that no worker has accepted yet.
    backlog: VecDeque<ConnId>,
    /// Accepted connections, each with the time when its pending response will be ready.
    taken: BTreeMap<ConnId, Option<Instant>>,
    /// The endpoint of the first request on each connection.
    endpoints: BTreeMap<ConnId, String>,
    /// How long a connection has waited in the backlog while a worker was idle.
    wasted: Duration,
    answered: usize,
}

impl Service {
    fn step(&mut self, rig: &mut Rig) {
        while let Some((conn, _)) = rig.dials.pop_front() {
            rig.connect(conn);
            self.backlog.push_back(conn);
        }
        for conn in rig.closed.drain(..) {
            assert_eq!(self.taken.remove(&conn), Some(None), "only idle connections are closed");
        }
        while self.taken.len() < self.workers
            && let Some(conn) = self.backlog.pop_front()
        {
            self.taken.insert(conn, None);
            self.wasted = Duration::ZERO;
        }
        for (conn, ready) in &mut self.taken {
            let request = rig.text(*conn);
            let field = |name| request.lines().find_map(|line| line.strip_prefix(name));
            if let Some((endpoint, takes)) = field("Endpoint: ").zip(field("Takes: ")) {
                assert_eq!(self.endpoints.entry(*conn).or_insert(endpoint.into()), endpoint);
                *ready = Some(rig.now + Duration::from_millis(takes.parse().unwrap()));
            }
            if ready.take_if(|ready| *ready <= rig.now).is_some() {
                rig.receive(*conn, b"HTTP/1.1 204 \r\nKeep-Alive: timeout=600\r\n\r\n");
                self.answered += 1;
            }
        }
        if !self.backlog.is_empty() && self.taken.values().any(Option::is_none) {
            self.wasted += STEP;
        }
        assert!(
            self.wasted <= PATIENCE,
            "backlog {:?} waits although a worker is idle: {:?}",
            self.backlog,
            self.taken
        );
    }
}

fn pass(span: Duration, rig: &mut Rig, nodes: &mut [Node], service: &mut Service) {
    let end = rig.now + span;
    while rig.now < end {
        service.step(rig);
        rig.wait(STEP);
        for node in &mut *nodes {
            node.pump(rig);
        }
    }
}

/// Generates a duration in milliseconds, for a pause between calls or a response time.
fn span() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), 0..100_u64, 0..1_500_u64]
}

proptest! {
    #[test]
    fn idle_connections_never_starve_a_service_and_are_not_shared_between_endpoints(
        workers in 1..=4_usize,
        calls in proptest::collection::vec((0..2_usize, any::<bool>(), span(), span()), 1..30),
    ) {
        let mut rig = Rig::new(settings(&["a", "b"]));
        let mut nodes = [rig.online(), rig.online()];
        let (backlog, taken, endpoints) = Default::default();
        let mut service =
            Service { workers, backlog, taken, endpoints, wasted: Duration::ZERO, answered: 0 };
        for (endpoint, once, takes, pause) in &calls {
            let fields = [("Endpoint", &*endpoint.to_string()), ("Takes", &*takes.to_string())];
            nodes[*endpoint].call(&mut rig, if *once { "POST" } else { "GET" }, &fields, true);
            pass(Duration::from_millis(*pause), &mut rig, &mut nodes, &mut service);
        }
        while service.answered < calls.len() {
            prop_assert!(rig.now < Instant::ZERO + Duration::from_mins(2), "calls timed out");
            pass(STEP, &mut rig, &mut nodes, &mut service);
        }
    }
}
