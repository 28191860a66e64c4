//! The node's side of shortcuts: extra tunnels from an agent to an entry node, which substitute for
//! the link to the node that owns the agent's regular tunnel (`spec/shortcuts.md`).
//!
//! This module negotiates shortcuts and holds a worker's state. Connections request work with one
//! [`Action`], which `worker/shortcuts.rs` performs. Calls, retries and load balancing deal only
//! with *substitutes*: targets that carry a call in place of the chosen upstream.

pub(in crate::node) mod splice;

use crate::access::quotas::Quota;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::event::Shortcut;
use crate::interface::host::Port;
use crate::node::connections::admit::AdmittedRegistration;
use crate::node::model::config::NodeConfig;
use crate::protocols::head::Fields;
use crate::protocols::http1::server::Request;
use crate::protocols::tunnel::node;
use crate::protocols::tunnel::shortcut::ShortcutHeader;
use crate::routing::{RouteKey, Target};

/// A request from a connection to its worker.
#[derive(Debug)]
pub(in crate::node) enum Action {
    /// Relay this agent connection byte for byte to the entry node that the agent requested.
    Splice(Box<AdmittedRegistration>),
    /// Convert this connection into an agent connection: another node relays a shortcut on it.
    AcceptSplice(Box<Request>),
    /// Send this message to the other connection of a splice.
    Relay(ConnId, splice::SpliceMessage),
}

impl From<Action> for crate::node::connections::connection::Action {
    fn from(action: Action) -> Self {
        Self::Shortcut(action)
    }
}

/// A worker's shortcuts: those that end at it, those that it may offer, and those that it splices.
#[derive(Debug, Default)]
pub(in crate::node) struct Shortcuts {
    /// The shortcuts that accept calls.
    pub(in crate::node) open: BTreeMap<ConnId, Shortcut>,
    /// How many calls each inbound link has forwarded to each tunnel in the current period. The
    /// Misra-Gries algorithm (1982) finds the frequent pairs in bounded memory.
    relayed_call_counts: BTreeMap<(ConnId, Target), u32>,
    period_end: Option<Instant>,
    /// The agent connections that the worker relays, each with its entry node and endpoint.
    pub(in crate::node) splices: BTreeMap<ConnId, (InstanceId, RouteKey)>,
}

impl Shortcuts {
    /// Counts one forwarded call for a (link, tunnel) pair, and returns the pair's count.
    pub(in crate::node) fn count_relayed(&mut self, now: Instant, pair: (ConnId, Target)) -> u32 {
        if self.period_end.is_none_or(|end| end <= now) {
            (self.relayed_call_counts, self.period_end) =
                (BTreeMap::new(), Some(now + COUNTING_PERIOD));
        }
        let calls = self.relayed_call_counts.entry(pair).or_default();
        *calls = calls.saturating_add(1);
        let count = *calls;
        if self.relayed_call_counts.len() > PAIRS_MAX {
            self.relayed_call_counts.retain(|_, calls| {
                *calls -= 1;
                *calls > 0
            });
        }
        count
    }

    /// Returns whether the limits allow another splice for `endpoint`.
    pub(in crate::node) fn may_splice(&self, endpoint: &RouteKey) -> bool {
        let its = self.splices.values().filter(|(_, other)| other == endpoint).count();
        its < ENDPOINT_SPLICES_MAX && self.splices.len() < SPLICES_MAX
    }
}

/// Returns whether the node supports shortcuts. Quotas on agents disable shortcuts, because the
/// extra connections would use up those quotas.
fn is_enabled(config: &NodeConfig) -> bool {
    let shared = Quota::of_port(Port::Proxy).filter(|_| config.agents_on_proxy_port);
    let quotas = [Some(Quota::EndpointTunnels), Quota::of_port(Port::Upstream), shared];
    let counted = quotas.into_iter().flatten().any(|quota| config.quotas.get(quota).is_some());
    config.shortcut_requests > 0 && !counted && !config.quotas.counts_tunnels_by_token()
}

/// Returns the shortcut that a handshake requests, if it ends at this node or this node may splice
/// it through.
pub(in crate::node) fn granted_shortcut(
    config: &NodeConfig,
    headers: &Fields,
) -> Option<ShortcutHeader> {
    let (asked, me) = (ShortcutHeader::from_headers(headers)?, config.instance_id);
    let is_match = asked.entry_node == me || asked.owning_node == me && asked.allows_splice;
    (is_match && is_enabled(config)).then_some(asked)
}

/// Returns whether a handshake on the gossip port opens a spliced shortcut to this node.
pub(in crate::node) fn is_splice(config: &NodeConfig, headers: &Fields) -> bool {
    granted_shortcut(config, headers).is_some_and(|asked| asked.entry_node == config.instance_id)
}

/// Announces in a link's handshake that this node accepts shortcuts, if it does.
pub(in crate::node) fn announce_support(config: &NodeConfig, headers: &mut Fields) {
    if is_enabled(config) {
        headers.push(SUPPORT_HEADER.as_bytes(), b"1");
    }
}

/// Returns the node that sent a link's handshake, if agents may be offered shortcuts to it.
pub(in crate::node) fn entry_node(config: &NodeConfig, headers: &Fields) -> Option<InstanceId> {
    headers.get(SUPPORT_HEADER).filter(|_| is_enabled(config))?;
    node::read_instance_id(headers)
}

const SUPPORT_HEADER: &str = "x-pico-shortcuts";
/// The header that carries the agent's address from the owning node to the entry node.
pub(in crate::node) const AGENT_ADDRESS_HEADER: &str = "x-pico-agent";
const COUNTING_PERIOD: Duration = Duration::from_secs(10);
const PAIRS_MAX: usize = 1_024;
const SPLICES_MAX: usize = 256;
const ENDPOINT_SPLICES_MAX: usize = 32;
