//! Generates the cases whose nodes run the configuration of `pico init`.

use super::{Swarm, When};
use crate::case::{Case, Chance, Fault, Kind, Shape, Span, Traffic};
use crate::draw::Draw as _;
use pico_core::Seed;

/// Returns whether a seed uses that configuration, as two of any five consecutive seeds do.
pub(super) fn is_selected(seed: u64, swarm: &Swarm) -> bool {
    seed % 5 >= 3 && !swarm.most.gossip_only && swarm.nodes.is_none_or(|nodes| nodes <= NODES_MAX)
}

/// Replaces the generated settings that the configuration determines or lacks.
pub(super) fn shape(root: &Seed, case: &mut Case) {
    let mut rng = root.fork("init").into_rng();
    let config = &crate::init::server().config;
    let generated = case.shape.clone();
    case.shape = Shape {
        init: true,
        nodes: generated.nodes.min(NODES_MAX),
        workers: generated.workers,
        agents: 2 + rng.index(2),
        endpoints: generated.endpoints.min(2),
        clients: 3,
        lanes: generated.lanes,
        zones: generated.zones,
        join: generated.join,
        tunnels: generated.tunnels,
        shortcut_requests: if rng.chance(1, 4) { 3 } else { config.shortcut_requests },
        drain_delay: Span(config.drain_delay),
        grace_period: Span(config.grace_period),
        http2: generated.http2,
        health_checks: generated.health_checks,
        clock_skew: generated.clock_skew,
        cluster_queries: generated.cluster_queries,
        tcp: generated.tcp,
        tcp_ways: generated.tcp_ways.into_iter().filter(|way| !way.is_direct()).collect(),
        forwarders: generated.forwarders,
        tenants: rng.chance(1, 6),
        login: rng.chance(1, 3),
        udp: root.fork("udp").into_rng().chance(1, 2),
        production_order: generated.production_order,
        ..Shape::default()
    };
    case.shape.apply_init();
    case.load.kinds.remove(&Kind::Unauthorized);
    let setup =
        if case.link.loss == Chance::NEVER { crate::init::SETUP_TIME } else { Span::secs(22) };
    case.warm_up = setup.min(Span(case.heal.0 / 2));
    if case.shape.nodes > 1 && rng.chance(1, 2) {
        case.shape.node_added_at = When::under_load(case, &mut rng).at;
    }
}

/// Sometimes cuts the added node off from the others, as a firewall that nobody has updated does.
pub(super) fn isolate_added_node(root: &Seed, case: &Case) -> Option<Fault> {
    let mut rng = root.fork("isolation").into_rng();
    let node = case.shape.added_node().filter(|_| rng.chance(2, 3))?;
    Some(Fault::Cut {
        from: node.name(),
        to: "nodes".into(),
        both: true,
        only: Traffic::All,
        at: case.shape.node_added_at,
        lasts: Span::secs(rng.between(12, 25)),
        flaps: None,
    })
}

/// Makes each process return under its own name, as under a service manager. The users change
/// nothing while a node is missing.
pub(super) fn supervise(faults: &mut [Fault]) {
    for fault in faults {
        if let Fault::Crash { back, .. }
        | Fault::PowerLoss { back, .. }
        | Fault::Stop { back, .. } = fault
        {
            back.get_or_insert(Span::secs(1));
        }
        if let Fault::Crash { renamed, .. } = fault {
            *renamed = false;
        }
    }
}

const NODES_MAX: usize = 4;
