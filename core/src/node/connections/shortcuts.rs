//! The node's side of shortcuts: extra tunnels from an agent to an entry node, which substitute for
//! the link to the node that owns the agent's regular tunnel (`spec/shortcuts.md`).
//!
//! This module negotiates shortcuts. Calls, retries and load balancing deal only with
//! *substitutes*: targets that carry a call in place of the chosen upstream.

use crate::access::quotas::Quota;
use crate::basics::id::InstanceId;
use crate::interface::host::Port;
use crate::node::model::config::NodeConfig;
use crate::protocols::head::Fields;
use crate::protocols::tunnel::node;
use crate::protocols::tunnel::shortcut::ShortcutHeader;

/// Returns whether the node supports shortcuts. Quotas on agents disable shortcuts, because the
/// extra connections would use up those quotas.
fn is_enabled(config: &NodeConfig) -> bool {
    let shared = Quota::of_port(Port::Proxy).filter(|_| config.agents_on_proxy_port);
    let quotas = [Some(Quota::EndpointTunnels), Quota::of_port(Port::Upstream), shared];
    let counted = quotas.into_iter().flatten().any(|quota| config.quotas.get(quota).is_some());
    config.shortcut_requests > 0 && !counted && !config.quotas.counts_tunnels_by_token()
}

/// Returns the shortcut that a handshake requests, if it ends at this node.
pub(in crate::node) fn granted_shortcut(
    config: &NodeConfig,
    headers: &Fields,
) -> Option<ShortcutHeader> {
    let asked = ShortcutHeader::from_headers(headers)?;
    (asked.entry_node == config.instance_id && is_enabled(config)).then_some(asked)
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
