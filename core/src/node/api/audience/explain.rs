//! `/status/access`: who can reach one URL, and why (`spec/management.md`).

use super::address::{Address, Destination};
use super::{Agents, EffectiveAccess, PUBLIC_AGENT_ADVICE, UNDECLARED_ADVICE, Way, strictness};
use crate::access::endpoints::PathPattern;
use crate::access::endpoints::audience::{Audience, Condition, Requirement, Scope, Source};
use crate::access::endpoints::networks::NetworkSet;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::access as api;
use crate::node::api::management::summarize;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::node::api::traffic::{AgentAccess, AgentRestrictions};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Protocol, RouteKey, endpoint_by_name};
use http::{Method, Uri};
use serde::{Deserialize, Serialize};

/// The query for one URL, host name or endpoint ID.
#[derive(Clone, Debug)]
pub(in crate::node) struct ExplainQuery {
    url: Uri,
}

/// The view of each node, by its name, and the restrictions that agents enforce themselves.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Part {
    nodes: BTreeMap<String, Vec<(u16, api::Address)>>,
    agents: AgentAccess,
}

impl Query for ExplainQuery {
    const QUERIES_WORKERS: bool = false;

    type Part = Part;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Part) {
        let access = node.access();
        let mut answers = Vec::new();
        let mut endpoint = None;
        for address in self.addresses(access).iter().take(ADDRESSES_MAX) {
            let Some(destination) = access.resolve(address) else { continue };
            let id = destination.name.parse::<EndpointId>().ok();
            if id.as_ref().is_some_and(|id| cx.tenant_filter().includes(id)) {
                answers.push(self.explain(access, address, &destination, cx));
                endpoint = id;
            }
        }
        part.nodes.insert(cx.node_name.into(), answers);
        let keys = endpoint.as_ref().map(RouteKey::for_all_protocols);
        part.agents = AgentAccess::gather_keys(node, keys.iter().flatten());
    }

    fn merge(&self, part: &mut Part, other: Part) {
        // A part comes from one node.
        if let Some((name, mut answers)) = other.nodes.into_iter().next() {
            answers.truncate(ADDRESSES_MAX);
            part.nodes.insert(name, answers);
        }
        part.agents.add(other.agents);
    }

    fn finish(
        &self,
        node: &NodeView<'_>,
        _cx: &Context<'_>,
        part: Part,
    ) -> Result<Answer, QueryError> {
        let mut groups: Vec<(u16, api::Address, Vec<String>)> = Vec::new();
        for (name, answers) in part.nodes {
            for (bits, answer) in answers {
                match groups.iter_mut().find(|(_, known, _)| *known == answer) {
                    Some((.., nodes)) => nodes.push(name.clone()),
                    None => groups.push((bits, answer, vec![name.clone()])),
                }
            }
        }
        groups.sort_by_key(|(bits, ..)| {
            strictness(&Restriction::from_bits(*bits).collect::<Vec<_>>())
        });
        let complete = |(_, mut answer, nodes): (u16, api::Address, _)| {
            let protocol = Protocol::ALL.into_iter().find(|one| one.name() == answer.protocol);
            if let Some((protocol, id)) = protocol.zip(answer.endpoint.parse().ok()) {
                let key = RouteKey { protocol, id };
                add_agent_lists(&mut answer, part.agents.of(node, &key));
                answer.standby = node.routes.standbys(&key).next().is_some();
                answer.sticky = node.routes.is_sticky(&key);
            }
            api::Address { nodes, ..answer }
        };
        let addresses: Vec<_> = groups.into_iter().map(complete).collect();
        if addresses.is_empty() {
            let message = "this address leads to no endpoint that you can see";
            return Err(QueryError::new(Reason::NotFound, message));
        }
        Ok(Answer::json(&api::Explanation { addresses }))
    }
}

impl ExplainQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let parse = |text: &str| {
            let has_scheme = text.contains("://");
            let url = if has_scheme { text.parse() } else { format!("name://{text}").parse() };
            url.ok().filter(|url: &Uri| url.host().is_some())
        };
        let missing = || QueryError::new(Reason::InvalidQuery, "parameter url is required");
        Ok(Self { url: parameters.take_with("url", parse)?.ok_or_else(missing)? })
    }

    /// Returns the address of a URL, or all addresses of an endpoint ID.
    fn addresses(&self, access: EffectiveAccess<'_>) -> Vec<Address> {
        let host = self.url.host().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
        let scheme = self.url.scheme_str().unwrap_or_default();
        let protocols = [Protocol::Tcp, Protocol::Udp].into_iter();
        let protocols = protocols.filter(|protocol| [protocol.name(), "name"].contains(&scheme));
        let ports = protocols.filter_map(|one| port_address(access, self.url.port_u16()?, one));
        let ports: Vec<_> = ports.collect();
        let is_raw = matches!(scheme, "tcp" | "udp");
        if !ports.is_empty() || is_raw && self.url.port().is_some() {
            return ports;
        }
        let hosts = &access.snapshot.rules.hosts;
        if hosts.find(host.as_bytes()).is_some() {
            return vec![Address::Domain(host)];
        }
        let by_host = endpoint_by_name(hosts, access.config.public_url.as_ref(), host.as_bytes());
        match (by_host, host.parse()) {
            (Ok(id), _) if access.config.endpoint_at(&host).is_some() && !is_raw => {
                vec![Address::Site(id.to_string())]
            }
            (Ok(id), _) | (_, Ok(id)) if access.is_known(&id) || access.has_rule(&id) => {
                access.addresses_of(&id)
            }
            _ => Vec::new(),
        }
    }

    fn explain(
        &self,
        access: EffectiveAccess<'_>,
        address: &Address,
        Destination { name, way, agents }: &Destination,
        cx: &Context<'_>,
    ) -> (u16, api::Address) {
        let mut audience = access.audience(name, *way, *agents);
        let mut address = access.display(address);
        if *way == Way::Http && self.url.path().len() > 1 {
            let path = self.url.path();
            audience.restrict_to_path(&RequestHead::new(
                Method::GET,
                path.as_bytes(),
                Fields::new(),
            ));
            address += path;
        }
        let is_operator = cx.tenant_filter().is_all();
        let conditions = audience.conditions.iter();
        let answer = api::Address {
            address,
            endpoint: name.clone(),
            protocol: way.protocol().name().into(),
            online: *agents != Agents::Offline,
            audience: audience.summary(),
            conditions: conditions.map(|condition| describe(condition, is_operator)).collect(),
            advice: advice(access, name, &audience).map(String::from),
            ..api::Address::default()
        };
        (Restriction::to_bits(&audience.restrictions()), answer)
    }
}

fn port_address(access: EffectiveAccess<'_>, number: u16, protocol: Protocol) -> Option<Address> {
    let mut fixed = access.config.fixed_ports.iter().filter(|_| protocol == Protocol::Tcp);
    match fixed.find(|(address, _)| address.port() == number) {
        Some((_, id)) => Some(Address::FixedPort(RouteKey { protocol, id: id.clone() })),
        None => {
            Some(Address::PublicPort(number, protocol)).filter(|one| access.resolve(one).is_some())
        }
    }
}

fn advice(
    access: EffectiveAccess<'_>,
    name: &str,
    audience: &Audience<'_>,
) -> Option<&'static str> {
    if audience.has(|requirement| matches!(requirement, Requirement::Undeclared)) {
        return Some(UNDECLARED_ADVICE);
    }
    access.hides_public_agent(&name.parse().ok()?).then_some(PUBLIC_AGENT_ADVICE)
}

/// Describes a condition. The lists in the endpoints file are the operator's, and tenants do not
/// see them.
fn describe(
    Condition { requirement, scope, source }: &Condition<'_>,
    is_operator: bool,
) -> api::Condition {
    let shows_lists = is_operator || !matches!(source, Source::FileRule(_));
    let list = |items: Vec<String>| if shows_lists { summarize(&items) } else { "a list".into() };
    let text = match *requirement {
        Requirement::Nothing => "no credentials are required".into(),
        Requirement::Impossible(why) => format!("nobody can connect: {why}"),
        Requirement::Undeclared => "nobody can connect: the endpoint is not declared public".into(),
        Requirement::Local => "clients must be on the server's machine".into(),
        Requirement::Declaration(_) => "the agent must be public or protected".into(),
        Requirement::PortDeclaration(_) => "the agent must have --public-port".into(),
        Requirement::Token => "clients need a token for the endpoint".into(),
        Requirement::Certificate => "clients need a client certificate".into(),
        Requirement::Password(_) => "clients need a password".into(),
        Requirement::Login(accounts) => {
            format!("clients need a token, or a login from {}", list(accounts.entries().collect()))
        }
        Requirement::Private(_) => "clients need a token of the endpoint's user".into(),
        Requirement::Colleagues(_) => {
            "clients need a token of the endpoint's user, or the login of a user in --allow whom no \
             rule excludes"
                .into()
        }
        Requirement::AgentCredentials(_) => {
            "clients need a password, login or private link, unless the agent exempts the path"
                .into()
        }
        Requirement::AgentNetworks(_) => "clients must be in an allowed network".into(),
        Requirement::Networks(networks) if networks.iter().all(NetworkSet::is_empty) => {
            "no network is allowed, because a networks-file is empty or has not loaded".into()
        }
        Requirement::Networks(sets) if shows_lists => {
            let networks = sets.iter().flat_map(NetworkSet::networks);
            format!("clients must be in {}", summarize(networks))
        }
        Requirement::Networks(_) => "clients must be in a list".into(),
        Requirement::Denylist(_) => "some networks are denied".into(),
        Requirement::Methods(methods) => {
            format!(
                "the method must be in {}",
                list(methods.iter().map(ToString::to_string).collect())
            )
        }
        Requirement::Paths(paths) => format!("the path must be in {}", list(path_texts(paths))),
    };
    let source = match source {
        Source::FileRule(rule) => format!("rule {} in the endpoints file", rule.endpoint.as_str()),
        Source::ManagedRule(rule) => format!("rule {}", rule.endpoint.as_str()),
        Source::Other(name) => (*name).into(),
    };
    api::Condition { text: text + &describe_scope(scope, list), source }
}

fn describe_scope(scope: &Scope<'_>, list: impl Fn(Vec<String>) -> String) -> String {
    let mut text = String::new();
    if let Some(only) = scope.only {
        text = format!(", only for {}", list(path_texts(only.patterns())));
    }
    let mut paths = path_texts(scope.public_paths);
    paths.extend(scope.outside.iter().flat_map(|other| path_texts(other.patterns())));
    let paths = (!paths.is_empty()).then(|| list(paths));
    let preflights = scope.exempts_preflights.then(|| String::from("CORS preflights"));
    let exceptions: Vec<_> = paths.into_iter().chain(preflights).collect();
    if !exceptions.is_empty() {
        text = format!("{text}, except for {}", exceptions.join(" and "));
    }
    text
}

fn path_texts(patterns: &[PathPattern]) -> Vec<String> {
    patterns.iter().map(PathPattern::to_text).collect()
}

/// Adds the agents' restrictions that only the nodes with their tunnels know.
fn add_agent_lists(answer: &mut api::Address, agents: AgentRestrictions) {
    let mut add = |text: &str| {
        answer.conditions.push(api::Condition { text: text.into(), source: "the agent".into() });
    };
    if agents.all_have(Restriction::Denylist) {
        add("some networks are denied");
    }
    if agents.all_have(Restriction::Requests) {
        add("only some methods or paths are allowed");
    }
    if agents.any_has(Restriction::PublicPaths) {
        add("some paths are exempt from the agent's own credentials or allowlist");
        answer.audience += ", with paths that the agent does not protect";
    }
}

/// The maximum number of addresses for one endpoint.
const ADDRESSES_MAX: usize = 50;
