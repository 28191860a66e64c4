//! Scenarios: built-in named cases that serve as starting points.

use crate::case::{Case, CaseError, Config};
use std::path::Path;

/// A built-in named case.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name of the scenario, which is also the stem of its file name.
    pub name: &'static str,
    /// A one-line description of the scenario.
    pub description: &'static str,
    /// The case in YAML.
    pub text: &'static str,
}

impl Scenario {
    /// Parses the scenario's case.
    pub fn case(&self) -> Case {
        Case::parse(self.text).expect("built-in scenarios are validated by a test")
    }
}

/// Returns the built-in scenario called `name`.
pub fn built_in(name: &Path) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| name == Path::new(scenario.name))
}

/// Returns the built-in scenario called `name`, or else loads the case file at that path.
///
/// # Errors
/// Fails if neither exists, or if the file does not contain a valid case.
pub fn find(name: &Path) -> Result<Case, CaseError> {
    find_as(name, false)
}

/// Like [`find`], but treats any case as a deployment if `is_deployment` is set.
pub(crate) fn find_as(name: &Path, is_deployment: bool) -> Result<Case, CaseError> {
    if let Some(scenario) = built_in(name) {
        return Ok(Case { config: is_deployment.then(Config::default), ..scenario.case() });
    }
    if name.components().count() == 1 && name.extension().is_none() && !name.exists() {
        let names: Vec<&str> = ALL.iter().map(|scenario| scenario.name).collect();
        let why = format!(
            "unknown scenario {}; expected a case file or one of: {}",
            name.display(),
            names.join(", ")
        );
        return Err(CaseError::Sense(why));
    }
    Case::load_as(name, is_deployment)
}

macro_rules! scenarios {
    ($($name:literal: $description:literal,)*) => {
        /// All built-in scenarios.
        pub const ALL: &[Scenario] = &[$(Scenario {
            name: $name,
            description: $description,
            text: include_str!(concat!("../scenarios/", $name, ".yaml")),
        }),*];
    };
}

scenarios! {
    "calm": "steady load without faults",
    "zone-loss": "a zone with half of the agents and their services loses power for a minute",
    "rolling-restart": "all agents restart gracefully, one after another",
    "restarting-service": "the only service restarts, and its agent holds requests meanwhile",
    "returning-node": "one of three nodes restarts, and agents are rebalanced to it",
    "flaky-agents": "agents crash and restart repeatedly, some under a new name",
    "slow-network": "links have high latency, low bandwidth and bursts of packet loss",
    "half-open": "agent connections stall without closing, in either direction",
    "tenants": "a vendor changes tenants during a partition, a wrong date and a power loss",
    "sites": "users change rules and tenants under traffic, and an isolated node is added",
    "login": "browsers log in across nodes during a partition, a wrong date and a power loss",
    "thundering-herd": "the only node crashes, then 50 agents and all clients reconnect at once",
    "large-bodies": "drivers read large bodies in bursts while processes pause and connections fail",
    "overloaded-workers": "saturated workers ask clients and agents to reconnect",
    "node-loss": "one of five nodes crashes, and its share of 100 agents fails over",
    "rolling-nodes": "all nodes restart gracefully, one after another",
    "slow-fleet": "two nodes restart in turn, and their agents need long to reconnect",
    "single-restart": "the only server restarts under load, and holds requests for its agents",
    "cluster-outage": "all nodes crash and restart, and hold requests for their agents",
    "rolling-addresses": "three nodes behind one DNS name restart, and tunnels are rebalanced",
    "cluster-zone-loss": "one of three zones, with three of nine nodes, loses power for a minute",
    "one-of-two-agents": "one of an endpoint's two agents stops, on a node that clients do not use",
    "deployed-services": "two services are down in turn, and large request bodies fail over",
    "sick-service": "one of two services responds with 503, and later its machine loses power",
    "resetting-replica": "one of two TCP services accepts connections and resets them at once",
    "silent-agent": "one of two agents freezes, and new requests go to the other",
    "blocked-link": "TCP between two nodes is blocked, and the list of problems names the cause",
    "hanging-service": "a service freezes, and a node crashes and returns under another name",
    "webhook": "agents go offline while nodes die in turn, and the webhook reports each outage",
    "health-checks": "agents check their services, which become sick or crash",
    "dead-nodes": "two of six nodes die while a partitioned node still gossips about them",
    "long-partition": "a partition lasts until each half of the cluster has forgotten the other",
    "bad-link": "the link between two of five nodes has 50% packet loss",
    "datagrams-blocked": "UDP between nodes is blocked for two minutes, but TCP works",
    "sleeping-node": "a node gets no CPU time for 20 seconds",
    "cold-start": "16 nodes and 40 agents start at once, twice",
    "two-regions": "two distant regions each have an agent, and one of the agents stops",
    "names-of-oneself": "for a minute, DNS returns only the querying node's own address",
    "clock-back": "a node's wall clock is set back by a year, and the node restarts",
    "renewed-certificates": "nodes get new TLS certificates and restart gracefully, under load",
    "wrong-date": "the agents' clocks are years ahead, so every certificate appears expired",
    "revoked-agents": "nodes require tokens, and an operator revokes those of one of two agents",
    "stored-revocations": "revocations are stored while disks fail and all nodes lose power",
    "shortcuts": "agents use shortcuts during a rolling restart of the nodes",
    "greedy-endpoints": "two endpoints hold all the calls they can, on the same links as a third",
    "paused-downloads": "paused downloads would need several times the memory limit of a node",
    "outage": "TCP connections survive while all agents lose their network for 90 s",
    "tcp": "TCP connections cross a cluster while a node, an agent and a service fail",
    "changing-rules": "endpoint rules change every second, under rate limits, while a node restarts",
    "tcp-ways": "TCP clients use every way in, with tokens and changing rules",
    "tcp-latency": "connections through pico forward keep working at a round trip of 6 s",
    "tcp-resumption": "connections through pico forward survive restarts, crashes and sleep",
    "public-ports": "tenants get public ports on both sides of a partition",
    "udp": "UDP sessions last while crowds fill the tables and nodes restart",
    "certificates": "nodes order certificates for changing names, and the ordering node loses power",
    "namesakes": "a node starts with the ID of another node",
    "new-names": "ten times per second, a node crashes and a node with a new name replaces it",
    "longest-names": "all names have the maximum length, on links with packet loss",
    "missed-revocation": "a node that has missed a revocation restarts alone, and waits",
    "mixed-versions": "half of the nodes gossip metadata that the others do not recognize",
    "shared-addresses": "nodes of another cluster reuse the addresses of dead nodes",
    "strangers": "an attacker without the cluster key replays, forges and reflects gossip",
}
