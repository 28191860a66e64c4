//! The connected agents of the whole cluster.

use super::{Page, View, api, non_empty};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::entry::{Agent, Kind, TokenTimes};
use crate::cluster::history::summary::OpenEntry;
use crate::cluster::history::{Millis, millis};
use crate::routing::{AgentState, EndpointId, Search, Target};
use data_encoding::HEXLOWER;
use ipnet::IpNet;

/// Selects agents. An agent must satisfy all conditions that are set.
#[derive(Clone, Default, Debug)]
pub struct AgentFilter {
    /// An endpoint that the agent serves. The result then ignores the agent's other endpoints.
    pub endpoint: Option<EndpointId>,
    /// The subject of the agent's token.
    pub subject: Option<String>,
    /// The name, the version, or both, of Pico's agent or of the product that embeds it.
    pub version: Option<String>,
    /// A network that contains the agent's address.
    pub network: Option<IpNet>,
    /// A part of the agent's name or subject, or of one of its endpoints.
    pub search: Option<Search>,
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
    pub fn parse_cursor(text: &str) -> Option<(String, u64)> {
        let (name, instance) = text.split_once('-')?;
        let name = String::from_utf8(HEXLOWER.decode(name.as_bytes()).ok()?).ok()?;
        Some((name, u64::from_str_radix(instance, 16).ok()?))
    }

    fn matches(&self, process: &AgentProcess<'_>, now: Millis) -> bool {
        let Agent { address, name, version, subject, .. } = process.agent;
        let is_version = |wanted: &String| {
            let is_product =
                |product: &str| product == wanted || product.split('/').any(|v| v == wanted);
            wanted == version || version.split(' ').any(is_product)
        };
        let expires_within =
            |within| process.token.is_some_and(|token| token.expires <= now + millis(within));
        let is_found = |search: &Search| {
            search.matches_name(name)
                || search.matches_name(subject)
                || process.endpoints().any(|id| search.matches_endpoint(id))
        };
        self.subject.as_ref().is_none_or(|wanted| wanted == subject)
            && self.version.as_ref().is_none_or(is_version)
            && self.network.is_none_or(|network| network.contains(address))
            && self.search.as_ref().is_none_or(is_found)
            && self.outdated.is_none_or(|wanted| wanted == is_outdated(version))
            && self.expiring.is_none_or(|wanted| wanted == process.is_expiring(now))
            && self.expires_within.is_none_or(expires_within)
            && self.state.is_none_or(|wanted| wanted == process.state)
    }
}

/// An open entry, with its agent's instance ID, owner and name, and its endpoint. The ID alone would
/// let an agent hide in the row of another customer's agent.
type AgentEntry<'a> = ((u64, u64, &'a str), &'a EndpointId, &'a OpenEntry);

/// The open entries of one agent.
struct AgentProcess<'a> {
    /// The instance ID, or its substitute if another agent has used the ID for longer.
    id: u64,
    agent: &'a Agent,
    /// The token that expires last. A tunnel with an older one is about to be replaced.
    token: Option<TokenTimes>,
    state: AgentState,
    /// Sorted by endpoint.
    agent_entries: &'a [AgentEntry<'a>],
}

impl<'a> AgentProcess<'a> {
    fn from_entries(links: &'a [AgentEntry<'a>]) -> Option<Self> {
        let (.., newest) = links.iter().rev().max_by_key(|(.., entry)| entry.token)?;
        let has = |kind| links.iter().any(|(.., entry)| entry.kind == kind);
        let state = match (has(Kind::Unhealthy), has(Kind::Paused)) {
            (true, _) => AgentState::Unhealthy,
            (false, true) => AgentState::Paused,
            (false, false) => AgentState::Available,
        };
        let agent = &newest.agent;
        Some(Self { id: agent.instance, agent, token: newest.token, state, agent_entries: links })
    }

    /// Groups sorted entries by agent, and gives the agents distinct IDs.
    fn group_entries(links: &'a [AgentEntry<'a>]) -> Vec<Self> {
        let mut all: Vec<_> =
            links.chunk_by(|a, b| a.0 == b.0).filter_map(Self::from_entries).collect();
        for claimants in all.chunk_by_mut(|a, b| a.id == b.id) {
            claimants.sort_by_key(Self::connected_at);
            for later in claimants.iter_mut().skip(1) {
                later.id = later.agent.fallback_instance_id();
            }
        }
        all
    }

    fn connected_at(&self) -> Option<Millis> {
        self.agent_entries.iter().map(|(.., entry)| entry.last_started_at).min()
    }

    fn endpoints(&self) -> impl Iterator<Item = &'a EndpointId> + use<'a> {
        self.agent_entries.chunk_by(|a, b| a.1 == b.1).filter_map(|same| Some(same.first()?.1))
    }

    fn is_expiring(&self, now: Millis) -> bool {
        self.token.is_some_and(|token| token.expires <= now + token.warning_period)
    }

    fn key(&self) -> (&'a str, u64) {
        (&self.agent.name, self.id)
    }
}

impl View<'_> {
    /// Returns up to `limit` connected agents, sorted by name.
    pub(crate) fn agents(&self, now: Instant, filter: &AgentFilter, limit: usize) -> api::Agents {
        let now_ms = self.to_unix_millis(now).unix;
        let links = self.agent_entries(filter.endpoint.as_ref());
        let all = AgentProcess::group_entries(&links);
        let count = |counts: &dyn Fn(&AgentProcess<'_>) -> bool| {
            all.iter().filter(|process| counts(process)).count()
        };
        let mut found: Vec<_> =
            all.iter().filter(|process| filter.matches(process, now_ms)).collect();
        let total = found.len();
        if let Some((name, instance)) = &filter.after {
            found.retain(|process| process.key() > (name.as_str(), *instance));
        }
        let has_more = found.len() > limit;
        if has_more {
            found.select_nth_unstable_by_key(limit, |process| process.key());
            found.truncate(limit);
        }
        found.sort_unstable_by_key(|process| process.key());
        let next = found
            .last()
            .filter(|_| has_more)
            .map(|last| format!("{}-{:x}", HEXLOWER.encode(last.agent.name.as_bytes()), last.id));
        let items = found.iter().map(|process| self.agent_row(process, now_ms)).collect();
        api::Agents {
            outdated: count(&|process| is_outdated(&process.agent.version)),
            expiring: count(&|process| process.is_expiring(now_ms)),
            unhealthy: count(&|process| process.state == AgentState::Unhealthy),
            paused: count(&|process| process.state == AgentState::Paused),
            page: Page { now_ms, total, next, items },
        }
    }

    /// Returns the endpoints of the agents that match `filter`, and when the first of their tokens
    /// expires.
    pub(crate) fn endpoints_of_agents(
        &self,
        now: Instant,
        filter: &AgentFilter,
    ) -> (BTreeSet<&str>, Option<Millis>) {
        let now_ms = self.to_unix_millis(now).unix;
        let entries = self.agent_entries(filter.endpoint.as_ref());
        let mut found = AgentProcess::group_entries(&entries);
        found.retain(|process| filter.matches(process, now_ms));
        let first_expiry = found.iter().filter_map(|process| Some(process.token?.expires)).min();
        let matching: BTreeSet<_> =
            found.iter().filter_map(|process| Some(process.agent_entries.first()?.0)).collect();
        let endpoints = entries.iter().filter(|(agent, ..)| matching.contains(agent));
        (endpoints.map(|&(_, id, _)| id.as_str()).collect(), first_expiry)
    }

    /// Returns the name of the agent behind an upstream of `endpoint`, or its address if it has no
    /// name. Returns `None` for a node with several agents.
    pub(crate) fn agent_name(&self, endpoint: &EndpointId, target: Target) -> Option<String> {
        let instance = self.agent_instance(endpoint, target);
        let entries = self.agent_entries(Some(endpoint));
        let mut behind = entries.iter().map(|(.., entry)| *entry).filter(|entry| match target {
            Target::Tunnel { .. } => Some(entry.agent.instance) == instance,
            Target::Node(node) => entry.node == node,
        });
        let agent = &behind.next()?.agent;
        if behind.any(|other| other.agent.instance != agent.instance) {
            return None;
        }
        Some(if agent.name.is_empty() { agent.address.to_string() } else { agent.name.clone() })
    }

    /// Returns the open entries of one online endpoint or of all, sorted by agent.
    fn agent_entries(&self, only: Option<&EndpointId>) -> Vec<AgentEntry<'_>> {
        let one = only.filter(|id| self.tenant.includes(id)).and_then(|id| self.store.summary(id));
        let one = one.map(|(id, summary)| (id, summary, self.store.online().contains(id)));
        let all = only.is_none().then(|| self.summaries()).into_iter().flatten();
        let mut links = Vec::new();
        for (id, summary, _) in all.chain(one).filter(|(.., is_online)| *is_online) {
            links.extend(summary.live_entries(&self.nodes).map(|entry| {
                let agent = &entry.agent;
                ((agent.instance, agent.owner_hash(), agent.name.as_str()), id, entry)
            }));
        }
        links.sort_by_key(|(agent, ..)| *agent);
        links
    }

    fn agent_row(&self, process: &AgentProcess<'_>, now: Millis) -> api::Agent {
        let Agent { address, name, version, subject, .. } = process.agent;
        let entries = process.agent_entries.iter().map(|(.., entry)| entry);
        let nodes: BTreeSet<_> = entries.filter_map(|entry| self.nodes.name(entry.node)).collect();
        api::Agent {
            id: format!("{:016x}", process.id),
            name: name.clone(),
            address: Some(*address),
            version: version.clone(),
            outdated: is_outdated(version),
            subject: non_empty(subject),
            token_expires_ms: process.token.map(|token| token.expires),
            token_expiring: process.is_expiring(now),
            state: process.state.name().into(),
            connected_ms: process.connected_at().unwrap_or(now),
            nodes: nodes.into_iter().map(String::from).collect(),
            endpoints: process
                .endpoints()
                .take(ENDPOINTS_SHOWN)
                .map(|id| id.as_str().into())
                .collect(),
            endpoints_total: process.endpoints().count(),
        }
    }
}

/// Returns whether `software` ends with a version of Pico that is older than this one.
fn is_outdated(software: &str) -> bool {
    let parse = |version: &str| {
        let mut parts = version.split(['.', '-', '+']).map(|part| part.parse::<u32>().ok());
        Some([parts.next()??, parts.next()??, parts.next()??])
    };
    let own = env!("CARGO_PKG_VERSION");
    let theirs = software.rsplit(' ').next().and_then(|last| last.strip_prefix("pico/"));
    let theirs = theirs.filter(|theirs| *theirs != own).and_then(parse);
    theirs.is_some_and(|theirs| Some(theirs) < parse(own))
}

/// The maximum number of endpoints that are named for one agent.
const ENDPOINTS_SHOWN: usize = 16;

#[cfg(test)]
mod tests {
    use super::is_outdated;

    #[test]
    fn only_the_version_of_pico_makes_an_agent_outdated() {
        assert!(is_outdated("pico/0.1.0") && is_outdated("camera/9.0.0 pico/0.1.0"));
        assert!(!is_outdated("camera/0.0.1 pico/9.0.0") && !is_outdated("pico-go/0.0.1"));
    }
}
