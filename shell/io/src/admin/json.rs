//! JSON types of the status API, as described in `spec/openapi.json`. A node serializes them, and
//! `pico status` deserializes them.

use super::receipt::{RemovalReceipt, RevocationReceipt};
use pico_core::auth;
use pico_core::gossip::{Counts, Lag};
use pico_core::id::InstanceId;
use pico_core::internal::status::{
    EndpointDetail, EndpointEntry, NodeEntry, StatusReport, TargetEntry, TunnelEntry,
};
use pico_core::internal::status::{GossipStatus, Listing, NodeStatus, RenderedPage};
use pico_core::log_event::AgentState;
use pico_core::routing::PeerHealth;
use pico_core::rpc::Identity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Renders a report of the node with ID `node` as JSON. Metrics are rendered by the `metrics`
/// module instead.
pub(super) fn write(node: &str, report: &StatusReport) -> RenderedPage {
    let node = node.to_owned();
    match report {
        StatusReport::Nodes(list) => render_json(&Nodes::from((node, list))),
        StatusReport::Endpoints(list) => render_json(&Endpoints::from((node, list))),
        StatusReport::Endpoint(report) => render_json(&Endpoint::from((node, report))),
        StatusReport::Tunnels(list) => render_json(&Tunnels::from((node, list))),
        StatusReport::Gossip(numbers) => render_json(&Gossip::from((node, &**numbers))),
        StatusReport::Revocations(list) => render_json(&Revocations::from((node, list))),
        StatusReport::Revoked(revocation, tunnels, receipt) => {
            render_json(&RevocationReceipt::new(revocation, *tunnels, receipt.as_ref()))
        }
        StatusReport::RevocationsRemoved(list, receipt) => {
            render_json(&RemovalReceipt::new(&list.items, receipt))
        }
        StatusReport::Metrics(..) => render_json(&()),
    }
}

fn render_json(value: &impl Serialize) -> RenderedPage {
    let text = serde_json::to_string_pretty(value).expect("status types always serialize");
    let text = crate::log::escape_lines(&text).into_owned() + "\n";
    RenderedPage { kind: "application/json", bytes: text.into() }
}

/// Defines a serializable struct and its `From` conversion from a `pico-core` type.
///
/// `Name from row: Row { key: Type = row.field, }` defines the struct `Name`, which is converted
/// from a `Row` bound to `row`. Each field lists its JSON key, its type and the expression that
/// computes it.
macro_rules! object {
    ($(#[$doc:meta])* $name:ident from $row:tt: $of:ty {
        $($field:ident: $kind:ty = $value:expr,)+
    }) => {
        $(#[$doc])*
        #[derive(Serialize, Deserialize, Debug)]
        #[expect(missing_docs, reason = "`spec/admin.md` describes the fields")]
        pub struct $name {
            $(pub $field: $kind,)+
        }

        impl From<$of> for $name {
            fn from($row: $of) -> Self {
                Self { $($field: $value,)+ }
            }
        }
    };
}

object! {
    /// The response body of `/status/nodes`.
    Nodes from (node, list): (String, &Listing<NodeEntry>) {
        node: String = node,
        total: usize = list.total,
        next: Option<String> = list.next.clone(),
        complete: bool = list.silent == 0,
        nodes: Vec<Node> = list.items.iter().map(Node::from).collect(),
    }
}

object! {
    /// One node in the list of cluster members.
    Node from row: &NodeEntry {
        id: String = row.id.clone(),
        boot: String = format_instance_id(row.instance),
        state: String = row.state.name().into(),
        address: String = row.addr.to_string(),
        version: Option<String> = row.version.clone(),
        this: bool = row.is_local,
        endpoints: usize = row.endpoints,
        age_seconds: Option<u64> = row.age.map(|age| age.as_secs()),
        rtt_ms: Option<f64> = row.rtt.map(millis),
        links: Links = row.link_counts.into(),
    }
}

object! {
    /// The number of links from the responding node's workers to another node, by state.
    Links from [up, dialing, avoided]: [u16; 3] {
        up: u16 = up,
        dialing: u16 = dialing,
        avoided: u16 = avoided,
    }
}

object! {
    /// The response body of `/status/endpoints`.
    Endpoints from (node, list): (String, &Listing<EndpointEntry>) {
        node: String = node,
        total: usize = list.total,
        next: Option<String> = list.next.clone(),
        endpoints: Vec<EndpointRow> = list.items.iter().map(Into::into).collect(),
    }
}

object! {
    /// One entry in the list of endpoints.
    EndpointRow from row: &EndpointEntry {
        endpoint: String = row.endpoint.id.to_string(),
        protocol: String = row.endpoint.protocol.name().into(),
        upstreams: u64 = row.upstreams,
        unavailable: u64 = row.avoided.unavailable,
        ejected: u64 = row.avoided.ejected,
        nodes: Vec<String> = row.nodes.clone(),
        nodes_total: usize = row.nodes_total,
    }
}

object! {
    /// The response body of `/status/endpoints/<id>`.
    Endpoint from (node, report): (String, &EndpointDetail) {
        node: String = node,
        endpoint: String = report.summary.endpoint.id.to_string(),
        protocol: String = report.summary.endpoint.protocol.name().into(),
        upstreams: u64 = report.summary.upstreams,
        nodes_total: usize = report.summary.nodes_total,
        places: Vec<Target> = report.targets.iter().map(Target::from).collect(),
        fixed_ports: Vec<String> = report.fixed_ports.iter().map(SocketAddr::to_string).collect(),
    }
}

object! {
    /// A node that serves an endpoint.
    Target from row: &TargetEntry {
        node: String = row.node.clone(),
        state: String = health_name(row.health).into(),
        this: bool = row.is_local,
        upstreams: u64 = row.upstreams,
        unavailable: u64 = row.avoided.unavailable,
        ejected: u64 = row.avoided.ejected,
    }
}

object! {
    /// The response body of `/status/tunnels`.
    Tunnels from (node, list): (String, &Listing<TunnelEntry>) {
        node: String = node,
        total: usize = list.total,
        next: Option<String> = list.next.clone(),
        complete: bool = list.silent == 0,
        tunnels: Vec<Tunnel> = list.items.iter().map(Into::into).collect(),
    }
}

object! {
    /// One entry in the list of agent tunnels.
    Tunnel from row: &TunnelEntry {
        endpoint: String = row.endpoint.id.to_string(),
        protocol: String = row.endpoint.protocol.name().into(),
        id: String = format!("{}-{}", row.id.0.0, row.id.1),
        worker: u16 = row.id.0.0,
        peer: String = row.peer.to_string(),
        subject: Option<String> = Some(row.subject.clone()).filter(|subject| !subject.is_empty()),
        paused: bool = row.paused,
        state: String = tunnel_state(row).into(),
        shortcut: Option<String> = row.is_shortcut.then(|| "direct".into()),
        agent: Agent = Agent::from(&row.agent),
        age_seconds: u64 = row.age.as_secs(),
        rtt_ms: Option<f64> = row.rtt.map(millis),
        calls: usize = row.calls,
    }
}

object! {
    /// The ID and software version that an agent reports.
    Agent from identity: &Identity {
        id: String = identity.id.clone(),
        software: String = identity.agent.clone(),
    }
}

object! {
    /// The response body of `/status/revocations`.
    Revocations from (node, list): (String, &Listing<auth::Revocation>) {
        node: String = node,
        total: usize = list.total,
        next: Option<String> = list.next.clone(),
        revocations: Vec<Revocation> = list.items.iter().map(Revocation::from).collect(),
    }
}

object! {
    /// One entry in the list of active revocations.
    Revocation from revocation: &auth::Revocation {
        of: String = revocation.of.name().into(),
        name: String = revocation.name.without_issuer().text(),
        issuer: Option<String> = revocation.name.issuer().map(|issuer| issuer.text()),
        at: u32 = revocation.at,
        until: u32 = revocation.until,
    }
}

object! {
    /// The response body of `/status/gossip`.
    Gossip from (node, numbers): (String, &NodeStatus) {
        node: String = node,
        ready: bool = numbers.ready,
        draining: bool = numbers.draining,
        endpoints: usize = numbers.endpoints,
        endpoints_here: usize = numbers.endpoints_here,
        cluster: Cluster = Cluster::from(&numbers.gossip),
    }
}

object! {
    /// The responding node's view of the cluster, and its gossip counters.
    Cluster from gossip: &GossipStatus {
        name: String = gossip.cluster.clone(),
        boot: String = format_instance_id(gossip.me.boot),
        generation: u64 = gossip.me.generation,
        incarnation: u64 = gossip.me.incarnation,
        state: String = gossip.me.state.name().into(),
        address: String = gossip.me.addr.to_string(),
        health: u32 = gossip.health,
        states: BTreeMap<String, usize> =
            gossip.states.iter().map(|(of, count)| (of.name().into(), *count)).collect(),
        behind: Behind = gossip.lag.into(),
        sent: Traffic = (gossip.counts.sent, gossip.counts.sent_bytes).into(),
        received: Traffic = (gossip.counts.received, gossip.counts.received_bytes).into(),
        rejected: Rejected = gossip.counts.into(),
        deaths: u64 = gossip.counts.deaths,
        suspicions: u64 = gossip.counts.suspicions,
        refuted: u64 = gossip.counts.refuted,
    }
}

object! {
    /// Replication lag: how many of the other nodes' endpoint directory updates this node is known
    /// to be missing.
    Behind from lag: Lag {
        logs: usize = lag.logs,
        changes: u64 = lag.ops,
    }
}

object! {
    /// Gossip datagram and byte counts for one direction.
    Traffic from (datagrams, bytes): (u64, u64) {
        datagrams: u64 = datagrams,
        bytes: u64 = bytes,
    }
}

object! {
    /// Counts of rejected gossip datagrams, by reason.
    Rejected from counts: Counts {
        strange: u64 = counts.strange,
        malformed: u64 = counts.malformed,
    }
}

/// Returns the name of a tunnel's state in load balancing.
fn tunnel_state(tunnel: &TunnelEntry) -> &'static str {
    if tunnel.paused {
        AgentState::Paused.name()
    } else if tunnel.health.unhealthy {
        AgentState::Unhealthy.name()
    } else if tunnel.health.ejected {
        "ejected"
    } else {
        AgentState::Available.name()
    }
}

const fn health_name(health: PeerHealth) -> &'static str {
    match health {
        PeerHealth::Alive => "alive",
        PeerHealth::Suspect => "suspect",
        PeerHealth::Leaving => "leaving",
    }
}

/// Formats a node's instance ID as 16 hexadecimal digits.
fn format_instance_id(instance: InstanceId) -> String {
    format!("{:016x}", instance.0)
}

/// Converts a duration to milliseconds, rounded to the nearest microsecond.
fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1e6).round() / 1e3
}

impl Revocation {
    /// Returns whether the revocation applies for ever, regardless of `until`.
    pub const fn is_permanent(&self) -> bool {
        self.until.saturating_sub(self.at) >= pico_core::internal::revocations::PERMANENT_SECONDS
    }
}
