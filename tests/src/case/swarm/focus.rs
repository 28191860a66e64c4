//! Gives more than half of the cases one kind of fault, with the hosts and the load that put it to the test.
//!
//! Random combinations of faults rarely meet the preconditions of a promise such as "a rolling
//! restart loses no request", or else another fault excuses the result.

use super::{Swarm, When};
use crate::case::{Case, Chance, Fault, Link, Shape, Span, TcpWay, Traffic};
use crate::draw::Draw as _;
use core::time::Duration;
use pico_core::{Rng, Seed};

/// The promise that a case tests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Focus {
    /// Any combination of faults.
    Mixed,
    /// No faults of the existing hosts, so that nothing excuses the effects of the users' changes.
    Changes,
    /// Graceful shutdowns (invariants 11 and 28).
    Shutdowns,
    /// Crashes of services beside a replica (19), and revocations (23).
    ServiceCrashes,
    /// An endpoint that holds all the calls that it can (18), and another that holds all the memory
    /// that it can (45).
    GreedyEndpoint,
    /// One outage between all agents and nodes (29).
    Outage,
    /// Forwarded connections at round trips of up to 10 s (33).
    Latency,
    /// One silent agent, node or link beside a healthy replica (43).
    Silence,
    /// One lasting fault, which the list of problems must explain (47).
    Incident,
    /// A standby or sticky replicas, while nodes, agents and services restart (51 and 52).
    Replicas,
}

impl Focus {
    pub(super) fn draw(root: &Seed, swarm: &Swarm, is_init: bool) -> Self {
        if swarm.faults <= 1 || swarm.most.gossip_only {
            return Self::Mixed;
        }
        // An outage or a long delay would excuse most visits of sites, so both are rarer there.
        match (root.fork("focus").into_rng().below(100), is_init) {
            (0..14, _) => Self::Shutdowns,
            (14..22, _) | (56..60, false) => Self::ServiceCrashes,
            (22..30 | 60..64, false) => Self::GreedyEndpoint,
            (30..33, _) | (36..48, false) => Self::Outage,
            (33..36, _) | (48..56, false) => Self::Latency,
            (22..30 | 36..56, true) => Self::Changes,
            (84..91, false) => Self::Incident,
            (91..100, false) => Self::Silence,
            (_, false) if root.fork("replicas").into_rng().chance(1, 6) => Self::Replicas,
            _ => Self::Mixed,
        }
    }

    /// Returns whether the load must be TCP or must be HTTP, if either.
    pub(super) const fn needs_tcp(self) -> Option<bool> {
        match self {
            Self::Mixed
            | Self::Changes
            | Self::Shutdowns
            | Self::Silence
            | Self::Incident
            | Self::Replicas => None,
            Self::ServiceCrashes | Self::GreedyEndpoint => Some(false),
            Self::Outage | Self::Latency => Some(true),
        }
    }

    /// Returns whether the focus works with any number of requests.
    pub(super) const fn has_free_load(self) -> bool {
        matches!(self, Self::Mixed | Self::Changes | Self::Shutdowns | Self::ServiceCrashes)
    }

    /// Adjusts a case that has no faults yet, and gives it those of the focus.
    pub(super) fn apply(self, root: &Seed, case: &mut Case) {
        let rng = &mut root.fork("focused-faults").into_rng();
        match self {
            Self::Mixed | Self::Changes => {}
            Self::Shutdowns => shutdowns(case, rng),
            Self::ServiceCrashes => {
                service_crashes(case, rng);
                if !case.shape.token_lifetime.0.is_zero() {
                    case.faults.extend(super::tokens::faults(case, root).pop());
                }
            }
            Self::GreedyEndpoint => greedy_endpoint(case),
            Self::Outage => outage(case, rng),
            Self::Latency => latency(case, rng),
            Self::Silence => silence(case, rng),
            Self::Incident => incident(case, rng),
            Self::Replicas => replicas(case, rng),
        }
    }
}

/// Spreads the requests evenly over the fault phase.
pub(super) fn spread_load(case: &mut Case) {
    let per_client = case.load.requests.div_ceil(case.shape.clients as u64).max(1);
    case.load.every = Span(fault_phase(case) / u32::try_from(per_client).unwrap_or(u32::MAX));
}

/// Surrounds the requests of an HTTP load with small ones, so that every fault meets some requests.
pub(super) fn add_small_requests(case: &mut Case, usual_requests: u64) {
    if case.shape.tcp || case.shape.gossip_only {
        return;
    }
    let total = usual_requests * DENSITY;
    let percent = 100 - (case.load.requests * 100 / total.max(1)).min(100);
    case.load.small = Chance::percent(u32::try_from(percent).expect("it is a percentage"));
    case.load.requests = total;
    // The small requests should not wait for the connections of the slow ones.
    case.shape.lanes += 4;
    spread_load(case);
}

fn shutdowns(case: &mut Case, rng: &mut Rng) {
    case.load.requests *= 3;
    spread_load(case);
    for index in 0..=rng.below(4) {
        let When { at, lasts } = When::under_load(case, rng);
        let roles: &[&str] = if index == 0 { &["node"] } else { &["node", "agent"] };
        let who = super::host(case, roles, rng);
        let back = rng.chance(7, 8).then_some(lasts.min(Span::secs(3)));
        case.faults.push(Fault::Stop { who, at, back, apart: None });
    }
}

fn service_crashes(case: &mut Case, rng: &mut Rng) {
    case.shape.endpoints = case.shape.endpoints.min(2);
    case.shape.agents = 2 * case.shape.endpoints;
    case.load.requests *= 3;
    spread_load(case);
    for _ in 0..=rng.below(2) {
        let When { at, lasts } = When::under_load(case, rng);
        let who = format!("service-{}", rng.index(case.shape.agents));
        let back = Some(lasts.max(Span::secs(5)));
        case.faults.push(Fault::Crash { who, at, back, renamed: false });
    }
}

fn greedy_endpoint(case: &mut Case) {
    case.shape.endpoints = 3;
    case.shape.agents = case.shape.endpoints;
    case.shape.streams = 8;
    // With so few streams, an HTTP/2 client would queue most requests itself.
    case.shape.http2 = false;
    case.load.greedy_endpoints = 1;
    case.load.paused_endpoints = 1;
    case.shape.lanes = 24;
    case.link.window = 16 * 1024;
    // Small initial windows all fit, and large ones do not.
    case.shape.memory_limit = if case.shape.window_bytes < 16 * 1024 { 1 << 20 } else { 1 << 19 };
    case.load.requests *= 4;
    case.load.every = Span::millis(250);
    case.load.body_bytes = case.load.body_bytes.min(20_000);
    case.load.kinds.clear();
}

fn outage(case: &mut Case, rng: &mut Rng) {
    keep_connections_open(case);
    let at = soon_after_warm_up(case, rng);
    let lasts = Span::millis(rng.between(1_000, 90_000));
    // The longest outage exceeds the default fault phase.
    if case.heal == Swarm::with_faults().heal {
        case.heal = case.heal.max(Span(at.0 + lasts.0));
    }
    case.link.loss = Chance::NEVER;
    case.faults = vec![Fault::Cut {
        from: "agents".into(),
        to: "nodes".into(),
        both: rng.chance(3, 4),
        only: Traffic::All,
        at,
        lasts,
        flaps: None,
    }];
}

fn latency(case: &mut Case, rng: &mut Rng) {
    keep_connections_open(case);
    case.shape.forwarders = true;
    case.shape.proxy_protocol = false;
    case.shape.tcp_ways = [TcpWay::Websocket].into();
    case.link.loss = Chance::NEVER;
    case.link.rate = 0;
    case.load.body_bytes = case.load.body_bytes.min(100);
    let at = soon_after_warm_up(case, rng);
    case.faults = vec![Fault::Weather {
        from: (*rng.pick(&["agents", "agents", "clients"])).into(),
        to: "nodes".into(),
        both: true,
        at,
        lasts: Span(case.heal.0.saturating_sub(at.0)),
        link: Link { latency: Span::millis(rng.between(1_000, 5_000)), ..case.link.clone() }.into(),
    }];
}

fn silence(case: &mut Case, rng: &mut Rng) {
    keep_connections_open(case);
    let latest = fault_phase(case) / 2;
    let shape = &mut case.shape;
    shape.endpoints = 1;
    shape.agents = 2;
    shape.lanes = 16;
    shape.private = false;
    shape.quotas.clear();
    shape.shortcut_requests = Shape::default().shortcut_requests;
    case.link.loss = Chance::NEVER;
    case.link.rate = 0;
    // The load lasts for 12 s.
    case.load.requests = 96;
    case.load.every = Span::millis(125 * shape.clients as u64);
    case.load.body_bytes = case.load.body_bytes.min(200);
    case.load.kinds.clear();
    let delay = Span::millis(rng.between(1_000, 4_000)).0.min(latest);
    let at = Span(case.warm_up.0 + delay);
    let lasts = Span::millis(rng.between(8_000, 30_000));
    let first = rng.index(shape.nodes);
    let node = format!("node-{first}");
    let next_node = format!("node-{}", (first + 1) % shape.nodes);
    let agent = format!("agent-{}", rng.index(shape.agents));
    let both = rng.chance(1, 2);
    let only = *rng.pick(&[Traffic::All, Traffic::Streams]);
    let cut = |from, to| Fault::Cut { from, to, both, only, at, lasts, flaps: None };
    case.faults = vec![match rng.below(if shape.nodes > 1 { 6 } else { 3 }) {
        0 => Fault::Pause { who: agent, at, lasts },
        1 => Fault::PowerLoss { who: agent, at, back: Some(lasts) },
        2 => cut(agent, "nodes".into()),
        3 => cut(agent, node),
        4 => cut(node, next_node),
        _ => Fault::Pause { who: node, at, lasts },
    }];
}

fn incident(case: &mut Case, rng: &mut Rng) {
    keep_connections_open(case);
    let shape = &mut case.shape;
    (shape.operator, shape.cluster_queries) = (true, true);
    // Without a replica or a second tunnel, nothing hides the fault.
    (shape.endpoints, shape.agents, shape.tunnels) = (2, 2, 1);
    shape.lanes = 16;
    shape.quotas.clear();
    case.link.loss = Chance::NEVER;
    case.link.rate = 0;
    case.load.requests = 160;
    case.load.body_bytes = case.load.body_bytes.min(200);
    case.load.kinds.clear();
    spread_load(case);
    let at = Span(case.warm_up.0 + Span::secs(2).0.min(fault_phase(case) / 2));
    let lasts = Span(case.heal.0.saturating_sub(at.0));
    let first = rng.index(case.shape.nodes);
    let node = format!("node-{first}");
    let next_node = format!("node-{}", (first + 1) % case.shape.nodes);
    let both = rng.chance(1, 2);
    let cut = |from, to, only| Fault::Cut { from, to, both, only, at, lasts, flaps: None };
    let fail = |who, rng: &mut Rng| match rng.below(3) {
        0 => Fault::Crash { who, at, back: Some(lasts), renamed: rng.chance(1, 2) },
        1 => Fault::PowerLoss { who, at, back: Some(lasts) },
        _ => Fault::Pause { who, at, lasts },
    };
    case.faults = vec![match rng.below(if case.shape.nodes > 1 { 10 } else { 5 }) {
        0 => fail("agent-0".into(), rng),
        1 => cut("agent-0".into(), "nodes".into(), Traffic::All),
        2 | 3 => fail("service-0".into(), rng),
        4 => Fault::Sick { who: "service-0".into(), at, lasts },
        5 | 6 => fail(node, rng),
        _ => cut(node, next_node, Traffic::Streams),
    }];
}

fn replicas(case: &mut Case, rng: &mut Rng) {
    let shape = &mut case.shape;
    shape.sticky = rng.chance(2, 3);
    shape.standby = !shape.sticky || rng.chance(1, 3);
    shape.endpoints = 1;
    shape.agents = 2 + rng.index(2) + usize::from(shape.sticky && shape.standby);
    shape.clients = 4;
    shape.private = false;
    shape.proxy_protocol = false;
    shape.quotas.clear();
    case.link.loss = Chance::NEVER;
    case.link.rate = 0;
    case.load.requests *= 3;
    spread_load(case);
    for _ in 0..=rng.below(3) {
        let When { at, lasts } = When::under_load(case, rng);
        let who = super::host(case, &["node", "agent", "service"], rng);
        let back = Some(lasts.min(Span::secs(10)));
        case.faults.push(if who.starts_with("service") || rng.chance(1, 2) {
            Fault::Crash { who, at, back, renamed: false }
        } else {
            Fault::Stop { who, at, back, apart: None }
        });
    }
}

/// Keeps the first version of any rules, because later versions would end most connections.
const fn keep_connections_open(case: &mut Case) {
    if case.shape.has_rules() {
        case.shape.rules_every = Span::secs(3_600);
    }
}

fn soon_after_warm_up(case: &Case, rng: &mut Rng) -> Span {
    Span(case.warm_up.0 + rng.span(fault_phase(case) / 500, fault_phase(case) / 6))
}

const fn fault_phase(case: &Case) -> Duration {
    case.heal.0.saturating_sub(case.warm_up.0)
}

/// The factor by which small requests multiply the load.
const DENSITY: u64 = 15;
