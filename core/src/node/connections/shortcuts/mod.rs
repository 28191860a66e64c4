//! The node's side of shortcuts: extra tunnels from an agent to an entry node, which substitute for
//! the link to the node that owns the agent's regular tunnel (`spec/shortcuts.md`).
//!
//! This module negotiates shortcuts. Connections request work with one [`Action`], which their
//! worker performs. Calls, retries and load balancing deal only
//! with *substitutes*: targets that carry a call in place of the chosen upstream.

pub(in crate::node) mod splice;

use crate::access::auth::Token;
use crate::access::quotas::Quota;
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::interface::host::Port;
use crate::node::connections::admit::{AdmittedRegistration, AgentOrigin};
use crate::node::model::config::NodeConfig;
use crate::protocols::head::Fields;
use crate::protocols::http1::server::Request;
use crate::protocols::tunnel::node;
use crate::protocols::tunnel::shortcut::ShortcutHeader;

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
    let asked = ShortcutHeader::from_headers(headers)?;
    let me = config.instance_id;
    let is_match = asked.entry_node == me || asked.owning_node == me && asked.allows_splice;
    (is_match && is_enabled(config)).then_some(asked)
}

/// Returns whether a handshake on the gossip port opens a spliced shortcut to this node.
pub(in crate::node) fn is_splice(config: &NodeConfig, headers: &Fields) -> bool {
    granted_shortcut(config, headers).is_some_and(|asked| asked.entry_node == config.instance_id)
}

/// Returns the headers with which the owning node opens a splice for the agent at `address`.
pub(in crate::node) fn splice_headers(
    shortcut: ShortcutHeader,
    origin: &AgentOrigin,
    address: SocketAddr,
    token: Option<&Token>,
) -> Fields {
    let mut headers = Fields::new();
    shortcut.write_header(&mut headers);
    origin.protection.write_header(&mut headers);
    if let Some(declaration) = origin.audience {
        declaration.write_headers(&mut headers, true);
    }
    if let Some(run) = origin.sharing.run {
        run.write_header(&mut headers);
    }
    headers.push(AGENT_ADDRESS_HEADER.as_bytes(), address.to_string().as_bytes());
    if let Some(token) = token {
        headers.push(b"Authorization", &[b"Bearer ", token.as_bytes()].concat());
    }
    headers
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
