//! The connected agents of the whole cluster.

use super::{Page, contains, non_empty};
use crate::history::entry::{Agent, Entry, Kind, TokenTimes};
use crate::history::log::Log;
use crate::history::{History, Millis, millis};
use crate::id::Boot;
use crate::routing::{AgentState, EndpointId};
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use core::time::Duration;
use data_encoding::HEXLOWER;
use ipnet::IpNet;
use serde::Serialize;

/// Selects agents. An agent must satisfy all conditions that are set.
#[derive(Clone, Default, Debug)]
pub struct AgentFilter {
    /// An endpoint that the agent serves.
    pub endpoint: Option<EndpointId>,
    /// The subject of the agent's token.
    pub subject: Option<String>,
    /// The agent's version, with or without the name of the software.
    pub version: Option<String>,
    /// A network that contains the agent's address.
    pub network: Option<IpNet>,
    /// A part of the agent's name or subject, or of one of its endpoints.
    pub search: Option<String>,
    /// Whether the agent is older than this node.
    pub outdated: Option<bool>,
    /// Whether the agent's token is near the end of its lifetime.
    pub expiring: Option<bool>,
    /// A time within which the agent's token expires.
    pub expires_within: Option<Duration>,
    /// The agent's state.
    pub state: Option<AgentState>,
    /// The name and instance ID of the last agent on the previous page.
    pub after: Option<(String, u64)>,
}

impl AgentFilter {
    /// Parses the cursor of a page.
    pub fn cursor(text: &str) -> Option<(String, u64)> {
        let (name, instance) = text.split_once('-')?;
        let name = String::from_utf8(HEXLOWER.decode(name.as_bytes()).ok()?).ok()?;
        Some((name, u64::from_str_radix(instance, 16).ok()?))
    }

    fn matches(&self, process: &Process<'_>, now: Millis) -> bool {
        let Agent { address, name, version, subject, .. } = &*process.agent;
        let is_version =
            |it: &String| it == version || version.split_once('/').is_some_and(|v| v.1 == it);
        let expires_within =
            |within| process.token.is_some_and(|it| it.expires <= now + millis(within));
        let is_found = |part: &String| {
            let endpoints = process.endpoints.iter().map(|id| id.as_str());
            endpoints.chain([name.as_str(), subject]).any(|text| contains(text, part))
        };
        self.endpoint.as_ref().is_none_or(|id| process.endpoints.contains(&id))
            && self.subject.as_ref().is_none_or(|wanted| wanted == subject)
            && self.version.as_ref().is_none_or(is_version)
            && self.network.is_none_or(|network| network.contains(address))
            && self.search.as_ref().is_none_or(is_found)
            && self.outdated.is_none_or(|wanted| wanted == is_outdated(version))
            && self.expiring.is_none_or(|wanted| wanted == process.is_expiring(now))
            && self.expires_within.is_none_or(expires_within)
            && self.state.is_none_or(|wanted| wanted == process.state)
    }
}

/// The open entries of one agent, for all its endpoints.
struct Process<'a> {
    agent: Arc<Agent>,
    connected: Millis,
    /// The token that expires last. A tunnel with an older one is about to be replaced.
    token: Option<TokenTimes>,
    state: AgentState,
    nodes: Vec<Boot>,
    endpoints: Vec<&'a EndpointId>,
}

impl<'a> Process<'a> {
    fn add(&mut self, id: &'a EndpointId, entry: &Entry) {
        if entry.kind == Kind::Unhealthy {
            self.state = AgentState::Unhealthy;
        } else if entry.kind == Kind::Paused && self.state == AgentState::Available {
            self.state = AgentState::Paused;
        }
        if entry.token > self.token {
            (self.token, self.agent) = (entry.token, Arc::clone(&entry.agent));
        }
        self.connected = self.connected.min(entry.last);
        if !self.nodes.contains(&entry.node) {
            self.nodes.push(entry.node);
        }
        if self.endpoints.last() != Some(&id) {
            self.endpoints.push(id);
        }
    }

    fn is_expiring(&self, now: Millis) -> bool {
        self.token.is_some_and(|token| token.expires <= now + token.notice)
    }

    fn key(&self) -> (&str, u64) {
        (&self.agent.name, self.agent.instance)
    }
}

#[derive(Serialize)]
struct Report {
    outdated: usize,
    expiring: usize,
    unhealthy: usize,
    paused: usize,
    #[serde(flatten)]
    page: Page<Row>,
}

#[derive(Serialize)]
struct Row {
    id: String,
    name: String,
    address: IpAddr,
    version: String,
    outdated: bool,
    subject: Option<String>,
    token_expires_ms: Option<Millis>,
    token_expiring: bool,
    state: &'static str,
    connected_ms: Millis,
    nodes: Vec<String>,
    endpoints: Vec<String>,
    endpoints_total: usize,
}

impl History {
    /// Returns up to `limit` connected agents, sorted by name.
    pub fn agents(
        &self,
        now: Instant,
        filter: &AgentFilter,
        limit: usize,
    ) -> impl Serialize + use<> {
        let (now_ms, all) = (self.at(now).unix, self.processes());
        let count =
            |counts: &dyn Fn(&Process<'_>) -> bool| all.values().filter(|it| counts(it)).count();
        let mut found: Vec<_> = all.values().filter(|it| filter.matches(it, now_ms)).collect();
        let total = found.len();
        if let Some((name, instance)) = &filter.after {
            found.retain(|process| process.key() > (name.as_str(), *instance));
        }
        found.sort_unstable_by_key(|process| process.key());
        let last = found.get(limit.wrapping_sub(1)).filter(|_| found.len() > limit);
        let next = last.map(|last| {
            format!("{}-{:x}", HEXLOWER.encode(last.agent.name.as_bytes()), last.agent.instance)
        });
        let items = found.iter().take(limit).map(|it| self.agent_row(it, now_ms)).collect();
        Report {
            outdated: count(&|process| is_outdated(&process.agent.version)),
            expiring: count(&|process| process.is_expiring(now_ms)),
            unhealthy: count(&|process| process.state == AgentState::Unhealthy),
            paused: count(&|process| process.state == AgentState::Paused),
            page: Page { now_ms, total, next, items },
        }
    }

    /// Groups the open entries of all online endpoints by the agent's instance ID.
    fn processes(&self) -> BTreeMap<u64, Process<'_>> {
        let mut all = BTreeMap::new();
        for (id, value) in self.store.iter().filter(|(id, _)| self.online.contains(*id)) {
            let entries = Log::decode(value).unwrap_or_default().entries;
            for entry in entries.iter().filter(|entry| self.nodes.end_of(entry).is_none()) {
                let new = || Process {
                    agent: Arc::clone(&entry.agent),
                    connected: entry.last,
                    token: None,
                    state: AgentState::Available,
                    nodes: Vec::new(),
                    endpoints: Vec::new(),
                };
                all.entry(entry.agent.instance).or_insert_with(new).add(id, entry);
            }
        }
        all
    }

    fn agent_row(&self, process: &Process<'_>, now: Millis) -> Row {
        let Agent { instance, address, name, version, subject } = &*process.agent;
        let nodes = process.nodes.iter().filter_map(|node| self.nodes.name(*node));
        let mut nodes: Vec<String> = nodes.map(String::from).collect();
        nodes.sort_unstable();
        let endpoints = process.endpoints.iter().take(ENDPOINTS_SHOWN);
        Row {
            id: format!("{instance:016x}"),
            name: name.clone(),
            address: *address,
            version: version.clone(),
            outdated: is_outdated(version),
            subject: non_empty(subject),
            token_expires_ms: process.token.map(|token| token.expires),
            token_expiring: process.is_expiring(now),
            state: process.state.name(),
            connected_ms: process.connected,
            nodes,
            endpoints: endpoints.map(|id| id.as_str().into()).collect(),
            endpoints_total: process.endpoints.len(),
        }
    }
}

/// Returns whether `software` is a version of Pico that is older than this one.
fn is_outdated(software: &str) -> bool {
    let parse = |version: &str| {
        let mut parts = version.split(['.', '-', '+']).map(|part| part.parse::<u32>().ok());
        Some([parts.next()??, parts.next()??, parts.next()??])
    };
    let theirs = software.strip_prefix("pico/").and_then(parse);
    theirs.is_some_and(|theirs| Some(theirs) < parse(env!("CARGO_PKG_VERSION")))
}

/// The maximum number of endpoints that are named for one agent.
const ENDPOINTS_SHOWN: usize = 16;
