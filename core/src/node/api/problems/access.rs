//! The problems of access settings that contradict each other.

use super::list::List;
use crate::access::endpoints::Rule;
use crate::access::endpoints::keys::INHERIT_SINCE;
use crate::access::endpoints::rule::Inheritance;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::cluster_query::Context;
use crate::node::api::node_view::NodeView;
use crate::node::api::traffic::AgentAccess;
use crate::node::model::config::SecurityLevel;
use crate::protocols::protection::Restriction;
use crate::routing::{Protocol, RouteKey};
use serde::{Deserialize, Serialize};

/// What only the nodes with an endpoint's tunnels know about its agents.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Replicas {
    /// The encoded routing keys that agents with and without credentials serve together.
    open: BTreeSet<String>,
    /// The encoded routing keys for which an agent without credentials is on standby.
    standby: BTreeSet<String>,
    agents: AgentAccess,
}

impl Replicas {
    pub(super) fn gather(node: &NodeView<'_>, cx: &Context<'_>) -> Self {
        let is_wanted = |key: &RouteKey| cx.tenant_filter().includes(&key.id);
        let encode = |key: &RouteKey| is_wanted(key).then(|| String::from(key.encode().as_str()));
        Self {
            open: node
                .access()
                .endpoints_with_open_replica()
                .filter_map(encode)
                .take(KEYS_MAX)
                .collect(),
            standby: node
                .access()
                .endpoints_with_open_standby()
                .filter_map(encode)
                .take(KEYS_MAX)
                .collect(),
            agents: AgentAccess::gather(node, is_wanted),
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        for (own, more) in [(&mut self.open, other.open), (&mut self.standby, other.standby)] {
            let capacity = KEYS_MAX.saturating_sub(own.len());
            own.extend(more.into_iter().take(capacity));
        }
        self.agents.add(other.agents);
    }
}

/// Adds the endpoints whose protection depends on the agent that a client happens to reach.
pub(super) fn check_replicas(list: &mut List, node: &NodeView<'_>, replicas: &Replicas) {
    use Restriction::{Denylist, Networks, PublicPaths, Requests};
    let message = "one agent requires credentials, but another serves the endpoint without them";
    let problem = Problem::new(Kind::AccessDiffers, message).error_if(true).with_hint(REPLICA_HINT);
    add_endpoints(list, &problem, replicas.open.iter().filter_map(|key| key.parse().ok()));

    let message = "only some of the endpoint's agents restrict networks, methods or paths";
    let problem = Problem::new(Kind::AccessDiffers, message).with_hint(REPLICA_HINT);
    let differing = replicas.agents.differing(node, &[Networks, Denylist, Requests, PublicPaths]);
    add_endpoints(list, &problem, differing);

    let message = "a less restricted agent takes over if the protected agent disconnects";
    let problem = Problem::new(Kind::OpenStandby, message).with_hint(REPLICA_HINT);
    add_endpoints(list, &problem, replicas.standby.iter().filter_map(|key| key.parse().ok()));
}

/// Adds the online endpoints to which nobody can connect.
pub(super) fn check_blocked_endpoints(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let message = "nobody can connect, because the server's rules reject every client";
    let problem = Problem::new(Kind::Blocked, message).with_hint(BLOCKED_HINT);
    let online = node.routes.entries().map(|(key, _)| key);
    // The problem `file_not_loaded` has the cause and the remedy, but tenants do not see it.
    let lacks_file = cx.tenant_filter().is_all() && node.file_status.unloaded_files > 0;
    let is_explained = |key: &RouteKey| {
        lacks_file && node.snapshot.rules.of(&key.id).is_some_and(|rule| rule.admits_nobody())
    };
    let blocked = online.filter(|key| {
        cx.tenant_filter().includes(&key.id)
            && node.access().is_blocked_by_rules(key)
            && !is_explained(key)
    });
    add_endpoints(list, &problem, blocked.cloned());
}

/// Adds the managed rules that do not protect what they appear to.
pub(super) fn check_rules(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let snapshot = node.snapshot;
    for (key, rule) in snapshot.registry.rules.iter() {
        let name = key.trim_end_matches('*').parse();
        if !name.is_ok_and(|name| cx.tenant_filter().includes(&name)) {
            continue;
        }
        let loses_guard = |wider: &Rule| {
            wider.authentication.is_required(false)
                || rule.networks.is_empty() && !wider.networks.is_empty()
        };
        let problem = if let Some(message) = snapshot.rules.describe_override(key) {
            Problem::new(Kind::RuleOverridden, message).with_hint(if rule.inherits() {
                "remove the key, or ask the operator to change the endpoints file"
            } else {
                "set inherit to add restrictions; only the file can change its own access"
            })
        } else if !rule.states_access()
            && snapshot.rules.replaced_by(rule).is_some_and(loses_guard)
            && is_open(node, rule)
        {
            Problem::new(Kind::RuleGap, "the rule drops a wider rule's password, login or networks")
                .with_hint(
                    "set inherit to apply both rules, or set access to confirm the exception",
                )
        } else {
            continue;
        };
        list.add(problem, AffectedResource::new("rule", key));
    }
}

/// Returns whether a rule's endpoint is left without credentials. An endpoint that is online only
/// for TCP needs its exception, because `pico forward` cannot send a password. While the endpoint
/// is offline, a rule without restrictions is taken for such an exception.
fn is_open(node: &NodeView<'_>, rule: &Rule) -> bool {
    let Ok(id) = rule.endpoint.as_str().parse() else { return false };
    let snapshot = node.snapshot;
    let keys = RouteKey::for_all_protocols(&id);
    let mut online = keys.iter().filter(|key| !node.routes.upstreams(key).is_empty()).peekable();
    let is_tcp_only = if online.peek().is_some() {
        online.all(|key| key.protocol == Protocol::Tcp)
    } else {
        rule.restrictions().next().is_none()
    };
    let effective = snapshot.rules.of(&id);
    !is_tcp_only
        && effective.is_none_or(|rule| !rule.authentication().is_required(snapshot.requires_tokens))
}

/// Adds the live nodes that predate protections on which this node's users may rely.
pub(super) fn check_older_nodes(list: &mut List, node: &NodeView<'_>) {
    let names: Vec<_> = node.cluster.nodes_older_than(INHERIT_SINCE).collect();
    if names.is_empty() {
        return;
    }
    let mut add = |reason, is_error, message: &str| {
        let problem = Problem::new(Kind::ProtectionNotEnforced, message)
            .error_if(is_error)
            .with_reason(reason)
            .with_hint("upgrade the node to 0.1.5 or later");
        let affected = names.iter().map(|name| AffectedResource::new("node", name));
        list.add_all(problem, names.len(), affected);
    };
    let snapshot = node.snapshot;
    let mut rules =
        snapshot.registry.rules.iter().map(|(_, rule)| rule).chain(snapshot.rules.file());
    if rules.any(|rule| rule.inheritance == Inheritance::Stated) {
        add("inherit", true, NO_INHERIT_MESSAGE);
    }
    if node.config.security_level >= SecurityLevel::Two {
        add("security-level", true, NO_LEVEL_MESSAGE);
    }
    add("version", false, OLDER_NODE_MESSAGE);
}

fn add_endpoints(list: &mut List, problem: &Problem, keys: impl Iterator<Item = RouteKey>) {
    for key in keys {
        let mut affected = AffectedResource::new("endpoint", key.id.as_str());
        affected.protocol = Some(key.protocol.name().into());
        list.add(problem.clone(), affected);
    }
}

/// The maximum number of endpoints that are counted for one problem of replicas.
const KEYS_MAX: usize = 1_000;
const REPLICA_HINT: &str = "stop the other agent (pico status agents), give all agents the same \
    restrictions and version, or move the restrictions to the server with pico rule set";
const BLOCKED_HINT: &str = "see pico rule list: the combined rules must leave a user, a method \
    and a network; TCP cannot pass methods or paths, a private \
    endpoint no password, UDP no credentials, and HTTP no TLS passthrough; at security level 2, \
    TCP needs upstream.auth or a rule with access";
const NO_INHERIT_MESSAGE: &str = "the node cannot enforce rules with inherit: it refuses their \
    clients or, where another rule takes precedence, admits them to its own agents unchecked";
const NO_LEVEL_MESSAGE: &str = "the node cannot enforce security level 2: its own TCP agents are \
    reachable without a token, rules created there replace wider rules, it allows takeovers and \
    shared generated names, and it serves clients even if it lacks the cluster's rules";
const OLDER_NODE_MESSAGE: &str = "the node is older than 0.1.5: it cannot combine rules, keeps \
    connections open after their access is withdrawn, erases the rules of plain names with a \
    tenant, lets caches store restricted responses, passes foreign hosts and API credentials to \
    sites, and cannot restore one tenant";
