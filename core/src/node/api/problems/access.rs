//! The problems of access settings that contradict each other.

use super::list::List;
use crate::access::endpoints::audience::{Condition, Requirement, Source};
use crate::access::endpoints::{Authentication, Rule};
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::management::owning_tenant;
use crate::node::api::audience::{PUBLIC_AGENT_ADVICE, UNDECLARED_ADVICE, Way};
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::node::api::traffic::AgentAccess;
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Protocol, RouteKey};
use serde::{Deserialize, Serialize};

/// What only the nodes with an endpoint's tunnels know about its agents.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Replicas {
    /// The encoded routing keys that agents with and without credentials serve together.
    open: BTreeSet<String>,
    /// The encoded routing keys for which an agent without credentials is outranked.
    #[serde(rename = "standby")]
    outranked: BTreeSet<String>,
    /// The encoded routing keys for which an undeclared agent gets no calls beside a declared one.
    undeclared: BTreeSet<String>,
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
            outranked: node
                .access()
                .endpoints_with_outranked_agent()
                .filter_map(encode)
                .take(KEYS_MAX)
                .collect(),
            undeclared: node
                .access()
                .agents
                .outranked_undeclared_keys()
                .filter_map(encode)
                .take(KEYS_MAX)
                .collect(),
            agents: AgentAccess::gather(node, is_wanted),
        }
    }

    pub(super) fn add(&mut self, other: Self) {
        for (own, more) in [
            (&mut self.open, other.open),
            (&mut self.outranked, other.outranked),
            (&mut self.undeclared, other.undeclared),
        ] {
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

    let undeclared = replicas.undeclared.iter().filter_map(|key| key.parse::<RouteKey>().ok());
    for key in undeclared {
        let message = if key.protocol == Protocol::Http {
            "one agent gets no requests, because it is neither public nor protected"
        } else {
            "one agent gets no connections, because only another has --public-port"
        };
        let problem = Problem::new(Kind::AccessDiffers, message).with_hint(REPLICA_HINT);
        add_endpoints(list, &problem, [key].into_iter());
    }

    let message = "a less restricted agent takes over if the protected agent disconnects";
    let problem = Problem::new(Kind::OpenStandby, message).with_hint(REPLICA_HINT);
    add_endpoints(list, &problem, replicas.outranked.iter().filter_map(|key| key.parse().ok()));
}

/// Adds the online endpoints with an address that nobody can reach, and the public agents that only
/// a rule protects.
pub(super) fn check_audiences(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let access = node.access();
    // The problem `file_not_loaded` has the cause and the remedy, but tenants do not see it.
    let lacks_file = cx.tenant_filter().is_all() && node.file_status.unloaded_files > 0;
    let online = node.routes.entries().map(|(key, _)| key);
    for key in online.filter(|key| cx.tenant_filter().includes(&key.id)) {
        let name = key.id.as_str();
        let agents = access.agents_of(name, key.protocol);
        let obstacle = |way| Some((way, access.audience(name, way, agents).obstacle()?.clone()));
        let problem = match access.ways(key).find_map(obstacle) {
            Some((_, Condition { requirement: Requirement::Undeclared, .. })) => {
                let message =
                    "nobody can connect, because the endpoint is neither public nor protected";
                Problem::new(Kind::Blocked, message)
                    .with_reason("undeclared")
                    .with_hint(UNDECLARED_ADVICE)
            }
            Some((_, Condition { source: Source::FileRule(_), .. })) if lacks_file => continue,
            // A server without tokens serves such an endpoint only through its port.
            Some((Way::Connect, Condition { source: Source::Other(_), .. }))
                if access.ways(key).any(|way| obstacle(way).is_none()) =>
            {
                continue;
            }
            Some((way, Condition { requirement: Requirement::Impossible(why), .. })) => {
                let is_port = matches!(way, Way::Direct(_) | Way::AgentPort(_));
                let port = if is_port { " to the port" } else { "" };
                let message = format!("nobody can connect{port}, because {why}");
                Problem::new(Kind::Blocked, message).with_hint(BLOCKED_HINT)
            }
            _ if key.protocol == Protocol::Http && access.hides_public_agent(&key.id) => {
                let message = "the agent is public, and only a rule requires credentials";
                Problem::new(Kind::AccessDiffers, message)
                    .with_reason("public_agent")
                    .with_hint(PUBLIC_AGENT_ADVICE)
            }
            Some(_) | None => continue,
        };
        add_endpoints(list, &problem, [key.clone()].into_iter());
    }
}

/// Adds the rules that protect nothing, because they name a host or nearly name an endpoint.
pub(super) fn check_rule_names(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let access = node.access();
    let filter = cx.tenant_filter();
    let online = access.online_endpoints(|id| filter.includes(id));
    let mut by_tenant = BTreeMap::<&str, Vec<&EndpointId>>::new();
    for id in &online {
        by_tenant.entry(id.tenant_name()).or_default().push(id);
    }
    let mut searches_by_tenant = BTreeMap::<Option<&str>, usize>::new();
    for rule in visible_rules(node, cx) {
        let name = rule.endpoint.as_str();
        if name.parse().is_ok_and(|id| access.is_known(&id)) {
            continue;
        }
        // A tenant's rule is a mistake only for one of that tenant's endpoints.
        let tenant = Some(owning_tenant(name)).filter(|own| node.registry().tenant(own).is_some());
        let searches = searches_by_tenant.entry(tenant).or_default();
        *searches += 1;
        let candidates = match tenant {
            _ if *searches > SEARCHES_MAX => &[][..],
            Some(tenant) => by_tenant.get(tenant).map_or(&[][..], Vec::as_slice),
            None => online.as_slice(),
        };
        let likely = access.likely_endpoint(&rule.endpoint, candidates, |id| !access.has_rule(id));
        let is_visible =
            |name: &String| filter.is_all() || name.parse().is_ok_and(|id| filter.includes(&id));
        if let Some(endpoint) = likely.filter(is_visible) {
            let message = format!("the rule protects no endpoint; it may be meant for {endpoint}");
            let problem = Problem::new(Kind::RuleGap, message).with_reason("unknown_endpoint");
            let affected = AffectedResource::new("rule", name);
            let affected = AffectedResource { possible_endpoint: Some(endpoint), ..affected };
            list.add(problem.with_hint(RULE_NAME_HINT), affected);
        }
    }
}

/// Adds the rules that require a login, if the server has no provider.
pub(super) fn check_login_provider(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    if node.snapshot.login.is_some() {
        return;
    }
    for rule in visible_rules(node, cx) {
        if matches!(&rule.authentication, Authentication::Login(allowed) if allowed.has_accounts())
        {
            let message = "nobody can log in, because the server has no login provider";
            let problem = Problem::new(Kind::Blocked, message)
                .with_reason("no_login_provider")
                .with_hint("set login.issuer on the server, or give the rule another protection");
            list.add(problem, AffectedResource::new("rule", rule.endpoint.as_str()));
        }
    }
}

/// Iterates over the managed rules that the caller may see and, for the operator, the file's rules.
fn visible_rules<'a>(node: &NodeView<'a>, cx: &Context<'a>) -> impl Iterator<Item = &'a Rule> {
    let filter = cx.tenant_filter();
    let is_visible = move |rule: &&Rule| {
        let name = rule.endpoint.as_str().trim_end_matches('*').parse();
        name.is_ok_and(|name| filter.includes(&name))
    };
    let managed = node.registry().rules.iter().map(|(_, rule)| rule).filter(is_visible);
    node.snapshot.rules.file().filter(move |_| filter.is_all()).chain(managed)
}

/// Adds the managed rules that do not protect what they appear to.
pub(super) fn check_rules(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let snapshot = node.snapshot;
    for rule in visible_rules(node, cx).filter(|rule| rule.has_exemptions()) {
        if snapshot.rules.describe_replaced_exemptions(rule).is_some() {
            let message = "the rule's public-paths or cors-preflight replace those of a wider rule";
            let problem = Problem::new(Kind::RuleGap, message).with_reason("exemptions_replaced");
            let problem = problem.with_hint("repeat the wider rule's exemptions if you need them");
            list.add(problem, AffectedResource::new("rule", rule.endpoint.as_str()));
        }
    }
    for (key, rule) in snapshot.registry.rules.iter() {
        let name = key.trim_end_matches('*').parse();
        if !name.is_ok_and(|name| cx.tenant_filter().includes(&name)) {
            continue;
        }
        let loses_guard = |wider: &Rule| {
            wider.authentication.is_required(wider.states_token)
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
            Problem::new(Kind::RuleGap, "the rule drops a wider rule's credentials or networks")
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
        && effective.is_none_or(|rule| !rule.requires_credentials(snapshot.requires_tokens))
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
/// The maximum number of one tenant's rules that are compared with all of its endpoints. The same
/// limit applies to the rules without a tenant.
const SEARCHES_MAX: usize = 100;
const BLOCKED_HINT: &str = "pico explain ENDPOINT shows the rule or setting behind each condition";
const RULE_NAME_HINT: &str =
    "write the endpoint ID in the rule, or delete the rule if it is unused";
