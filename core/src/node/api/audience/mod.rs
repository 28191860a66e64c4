//! The one answer to "who can reach this address?" (`spec/management.md`).
//!
//! [`EffectiveAccess::audience`] derives an [`Audience`] from the same rules as the admission of
//! clients. Every report of access, and every comparison before and after a change, starts there.

mod address;
mod changes;
mod explain;
mod rule_names;

pub(in crate::node) use changes::{AccessChanges, Comparison};
pub(in crate::node) use explain::ExplainQuery;
pub(in crate::node) use rule_names::similar_tenant;

use crate::access::endpoints::audience::{Audience, Condition, Requirement, Source};
use crate::access::endpoints::{Authentication, EffectiveRule, Rules};
use crate::basics::prelude::*;
use crate::cluster::history::History;
use crate::cluster::management::owning_tenant;
use crate::interface::host::Port;
use crate::node::api::node_view::AgentProtection;
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::protection::{Declaration, Restriction};
use crate::routing::{EndpointId, Protocol, RouteKey, Routes};

/// The node's rules, combined with what the cluster's agents have declared.
#[derive(Clone, Copy)]
pub(in crate::node) struct EffectiveAccess<'a> {
    pub(in crate::node) config: &'a NodeConfig,
    pub(in crate::node) snapshot: &'a Snapshot,
    pub(in crate::node) routes: &'a Routes,
    pub(in crate::node) agents: &'a dyn AgentProtection,
    pub(in crate::node) history: Option<&'a History>,
}

/// How a client reaches an endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Way {
    Http,
    /// `CONNECT` or `pico forward`.
    Connect,
    /// A fixed or public port, or TLS passthrough. Its clients present no credentials.
    Direct(Protocol),
    /// Like `Direct`, for a public port that leads only to the agents that ask for a port.
    AgentPort(Protocol),
}

/// The least restricted of an endpoint's agents.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::node) enum Agents {
    Undeclared,
    Protected,
    /// A private TCP agent that also admits other users.
    Shared,
    Declared(Declaration),
    /// An agent may return with any declaration.
    Offline,
}

impl Way {
    const fn protocol(self) -> Protocol {
        match self {
            Self::Http => Protocol::Http,
            Self::Connect => Protocol::Tcp,
            Self::Direct(protocol) | Self::AgentPort(protocol) => protocol,
        }
    }
}

impl Agents {
    /// Returns whether an agent without credentials serves the calls that no node has checked.
    pub(in crate::node) fn is_declared(self, protocol: Protocol) -> bool {
        let is_http = protocol == Protocol::Http;
        matches!(self, Self::Declared(declaration) if declaration.admits_unchecked(is_http))
    }
}

impl<'a> EffectiveAccess<'a> {
    /// Returns who can reach an endpoint, or the endpoints of a pattern, in one way.
    pub(in crate::node) fn audience(self, name: &'a str, way: Way, agents: Agents) -> Audience<'a> {
        let rules = &self.snapshot.rules;
        let is_http = way == Way::Http;
        let rule = if is_http { rules.combine(name) } else { rules.of_raw(name) };
        let mut audience = self.server_audience(rule.as_ref(), way);
        if self.snapshot.registry.suspended.get(owning_tenant(name)).is_some() {
            audience.require(Requirement::Impossible("the tenant is suspended"), TENANT);
        }
        match agents {
            Agents::Protected if is_http => {
                audience.require(Requirement::AgentCredentials(name), AGENT);
            }
            Agents::Protected | Agents::Shared => {
                let is_shared =
                    agents == Agents::Shared && rule.as_ref().is_none_or(admits_other_users);
                add_private_agent(&mut audience, name, way, is_shared);
            }
            Agents::Declared(Declaration::Networks | Declaration::PortWithNetworks) => {
                audience.require(Requirement::AgentNetworks(name), AGENT);
            }
            Agents::Undeclared | Agents::Declared(_) | Agents::Offline => {}
        }
        if let Way::AgentPort(protocol) = way {
            if agents == Agents::Offline {
                audience.require(Requirement::PortDeclaration(name), PORT_FLAG);
            } else if agents.is_declared(protocol) {
                audience.require(Requirement::Nothing, PORT_FLAG);
            } else {
                audience.require(Requirement::Impossible(NO_PORT_FLAG), AGENT);
            }
        }
        if is_http && self.config.requires_grant(rule.as_ref()) {
            let (requirement, source) = match agents {
                Agents::Undeclared if self.config.is_trial() => (Requirement::Local, TRIAL),
                Agents::Undeclared => (Requirement::Undeclared, DEFAULT),
                Agents::Offline => (Requirement::Declaration(name), DEFAULT),
                Agents::Declared(Declaration::Public) => (Requirement::Nothing, PUBLIC_FLAG),
                Agents::Declared(Declaration::Networks | Declaration::PortWithNetworks)
                | Agents::Protected
                | Agents::Shared => return audience,
            };
            let scope = rule.map(|rule| rule.exempt_scope()).unwrap_or_default();
            audience.conditions.push(Condition { requirement, scope, source });
        }
        audience
    }

    /// Returns the conditions of the rules and of the port through which clients arrive.
    fn server_audience(self, rule: Option<&EffectiveRule<'a>>, way: Way) -> Audience<'a> {
        let needs_agent_token = way == Way::Connect && self.config.requires_tcp_token(rule);
        let has_keys = self.config.token_ports.contains(&Port::Upstream);
        let is_local = needs_agent_token && !has_keys && self.config.is_trial();
        let token = if needs_agent_token && !is_local {
            Some(DEFAULT)
        } else {
            self.snapshot.requires_tokens.then_some(Source::Other("proxy.auth"))
        };
        let mut audience = Audience::default();
        match (rule, token) {
            (Some(rule), _) => audience = rule.audience(way == Way::Http, token),
            (None, Some(source)) => audience.require(Requirement::Token, source),
            (None, None) => {}
        }
        if is_local {
            audience.require(Requirement::Local, TRIAL);
        } else if needs_agent_token && !has_keys {
            audience.require(Requirement::Impossible(NO_TOKEN_KEYS), DEFAULT);
        }
        if way == Way::Http && rule.is_some_and(EffectiveRule::is_passthrough) {
            let why = "TLS passthrough needs a TCP agent";
            audience.require(Requirement::Impossible(why), Source::Other("passthrough"));
        }
        if let Way::Direct(_) | Way::AgentPort(_) = way {
            let credentials = audience.conditions.iter().find(|one| one.is_rule_credential());
            match credentials.map(|condition| condition.source) {
                Some(source) => audience.require(Requirement::Impossible(NO_CREDENTIALS), source),
                None if matches!(way, Way::AgentPort(_)) => {}
                None => audience.require(Requirement::Nothing, DIRECT_WAY),
            }
        } else if self.config.proxy_requires_certificate {
            audience.require(Requirement::Certificate, Source::Other("proxy.tls.client-ca"));
        }
        audience
    }

    /// Returns the least restricted agent of an endpoint. A pattern counts as offline.
    pub(in crate::node) fn agents_of(self, name: &str, protocol: Protocol) -> Agents {
        let Ok(id) = name.parse::<EndpointId>() else { return Agents::Offline };
        let key = RouteKey { protocol, id };
        let upstreams = self.routes.upstreams(&key).iter();
        let agents = upstreams.map(|upstream| self.agents.agents_behind(&key, upstream.place));
        agents.max().unwrap_or(Agents::Offline)
    }

    /// Returns the ways in which clients reach an endpoint.
    pub(in crate::node) fn ways(self, key: &RouteKey) -> impl Iterator<Item = Way> + use<> {
        let usual = match key.protocol {
            Protocol::Http => Some(Way::Http),
            Protocol::Tcp => Some(Way::Connect),
            Protocol::Udp => None,
        };
        let is_direct = self.snapshot.has_direct_way(key, self.config);
        let direct = is_direct.then_some(Way::Direct(key.protocol));
        let has_agent_port = self.snapshot.registry.has_agent_port(key);
        let agent_port = has_agent_port.then_some(Way::AgentPort(key.protocol));
        [usual, direct, agent_port].into_iter().flatten()
    }

    /// Returns the restrictions that this node enforces on the most open way to these agents.
    pub(in crate::node) fn restrictions(self, key: &RouteKey, agents: Agents) -> Vec<Restriction> {
        let audiences = self.ways(key).map(|way| self.audience(key.id.as_str(), way, agents));
        let widest =
            audiences.map(|audience| audience.restrictions()).min_by_key(|all| strictness(all));
        let is_useful =
            |all: &Vec<_>| key.protocol != Protocol::Udp || !all.contains(&Restriction::Blocked);
        widest.filter(is_useful).unwrap_or_else(|| vec![Restriction::Blocked])
    }

    /// Returns whether only a managed rule protects an endpoint whose agent is public. If that rule
    /// is lost with the state directory, the endpoint becomes public.
    pub(in crate::node) fn hides_public_agent(self, id: &EndpointId) -> bool {
        let protects = |rules: &Rules| {
            let rule = rules.of(id);
            let needs_credentials = match &rule {
                Some(rule) => rule.requires_credentials(self.snapshot.requires_tokens),
                None => self.snapshot.requires_tokens,
            };
            needs_credentials || rule.is_some_and(|rule| rule.has_allowlist())
        };
        self.agents_of(id.as_str(), Protocol::Http) == Agents::Declared(Declaration::Public)
            && !self.config.proxy_requires_certificate
            && protects(&self.snapshot.rules)
            && !protects(&self.snapshot.file_rules)
    }

    /// Returns whether an online endpoint is neither public nor protected.
    pub(in crate::node) fn is_undeclared(self, key: &RouteKey) -> bool {
        key.protocol == Protocol::Http
            && self.agents_of(key.id.as_str(), key.protocol) == Agents::Undeclared
            && !self.config.checks_every_client()
            && !self.snapshot.rules.of(&key.id).is_some_and(|rule| rule.grants(None))
    }

    pub(in crate::node) fn is_online(self, id: &EndpointId, protocol: Protocol) -> bool {
        !self.routes.upstreams(&RouteKey { protocol, id: id.clone() }).is_empty()
    }
}

/// Returns whether a rule lets the logins of other users reach a TCP agent.
fn admits_other_users(rule: &EffectiveRule<'_>) -> bool {
    match rule.authentication() {
        Authentication::Public => true,
        Authentication::Token => !rule.decides_authentication(),
        Authentication::Login(list) => !list.colleagues().is_empty(),
        Authentication::Basic(_) | Authentication::Link(_) => false,
    }
}

/// Adds the condition of a private TCP agent, which admits other users if it `is_shared`.
fn add_private_agent<'a>(audience: &mut Audience<'a>, name: &'a str, way: Way, is_shared: bool) {
    if is_shared {
        // The login of such a user replaces the token that the server requires by default.
        audience.conditions.retain(|one| !matches!(one.requirement, Requirement::Token));
        audience.require(Requirement::Colleagues(name), AGENT);
    } else {
        // The agent refuses the users whom a rule lists.
        for condition in &mut audience.conditions {
            if let Requirement::Login(_) = condition.requirement {
                condition.requirement = Requirement::Token;
            }
        }
        audience.require(Requirement::Private(name), AGENT);
    }
    if way != Way::Connect || audience.has(|one| matches!(one, Requirement::Password(_))) {
        audience.require(Requirement::Impossible(NEEDS_OWNER_TOKEN), AGENT);
    }
}

/// Orders lists of restrictions, with the most open list first.
pub(in crate::node) fn strictness(all: &[Restriction]) -> impl Ord + use<> {
    use Restriction::{Blocked, Certificate, Local, Networks, PublicPaths, Token, Undeclared};
    let has = |kind| all.contains(&kind);
    let is_gate = |kind: &Restriction| {
        kind.is_credential() || matches!(kind, Token | Certificate | Undeclared | Local)
    };
    let has_gate = all.iter().any(is_gate);
    let is_guarded = has_gate || has(Networks);
    (has(Blocked), is_guarded, !has(PublicPaths), has_gate, all.len(), Restriction::to_bits(all))
}

/// The advice for an endpoint that [`EffectiveAccess::hides_public_agent`].
pub(in crate::node) const PUBLIC_AGENT_ADVICE: &str = "restart the agent without --public; the \
    endpoint then stays closed if the rule is deleted or lost";
/// The advice for an endpoint that is closed because it is undeclared.
pub(in crate::node) const UNDECLARED_ADVICE: &str = "start the agent with --public, --private, \
    --basic-auth or --allow, or use pico rule set with --access public, credentials or networks";

const AGENT: Source<'static> = Source::Other("the agent");
const PUBLIC_FLAG: Source<'static> = Source::Other("the agent's --public");
const PORT_FLAG: Source<'static> = Source::Other("the agent's --public-port");
const DIRECT_WAY: Source<'static> = Source::Other("the port or TLS passthrough");
const DEFAULT: Source<'static> = Source::Other("the server's default");
const TRIAL: Source<'static> = Source::Other("the trial server");
const TENANT: Source<'static> = Source::Other("the operator");
const NEEDS_OWNER_TOKEN: &str = "the endpoint is private, and this client cannot present a token";
const NO_PORT_FLAG: &str = "the agent runs without --public-port";
const NO_CREDENTIALS: &str = "the clients of a port cannot present the required credentials";
const NO_TOKEN_KEYS: &str = "TCP clients need a token, but the server lacks upstream.auth";
