//! The parts of an endpoint's history that queries across all endpoints need. Decoding every
//! history instead would block the control plane.

use super::entry::{Agent, Entry, Kind, TokenTimes};
use super::log::Log;
use super::nodes::Nodes;
use super::{Cause, Millis};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;

/// A summary of one version of a [`Log`].
#[derive(Default, Debug)]
pub(super) struct Summary {
    /// The [owner](Agent::owner_hash) of the newest tunnel, or of the newest entry if there is no
    /// tunnel.
    pub(super) owner: u64,
    /// The start of the oldest entry.
    pub(super) oldest_start: Millis,
    pub(super) epoch: u64,
    /// The entries that their nodes have not closed.
    open_entries: Box<[OpenEntry]>,
    /// The latest end of a tunnel that its node has closed, and the reason.
    last_close: Option<(Millis, Option<Cause>)>,
    /// Whether every agent that the endpoint has had claims to be `pico doctor`.
    has_only_doctor: bool,
    past: Option<Box<Past>>,
}

/// The part of a summary that most online endpoints lack.
#[derive(PartialEq, Eq, Default, Debug)]
struct Past {
    /// The addresses of the closed tunnels, except those that an open tunnel has too.
    addresses: Box<[IpAddr]>,
    /// The times of the first and the latest refusal.
    refusal_times: Option<(Millis, Millis)>,
    /// The reason of the latest refusal.
    last_refusal_cause: Option<Cause>,
}

/// The fields of an open [`Entry`] that describe its agent.
#[derive(Debug)]
pub(super) struct OpenEntry {
    pub(super) node: InstanceId,
    pub(super) kind: Kind,
    pub(super) agent: Arc<Agent>,
    pub(super) last_started_at: Millis,
    pub(super) token: Option<TokenTimes>,
}

/// One copy of each agent's description, which the summaries of all its endpoints share.
#[derive(Default, Debug)]
pub(super) struct AgentPool {
    agents: BTreeSet<Arc<Agent>>,
    len_after_prune: usize,
}

impl AgentPool {
    /// Forgets the agents that no summary refers to.
    pub(super) fn prune(&mut self) {
        self.agents.retain(|agent| Arc::strong_count(agent) > 1);
        self.len_after_prune = self.agents.len();
    }

    fn intern(&mut self, agent: &Arc<Agent>) -> Arc<Agent> {
        if let Some(known) = self.agents.get(agent) {
            return Arc::clone(known);
        }
        // Pruning after each growth by an eighth takes amortized constant time.
        if self.agents.len() > self.len_after_prune + self.len_after_prune / 8 {
            self.prune();
        }
        self.agents.insert(Arc::clone(agent));
        Arc::clone(agent)
    }
}

impl Past {
    fn from_log(log: &Log) -> Self {
        let of_kind = |kind| log.entries.iter().filter(move |entry| entry.kind == kind);
        let mut addresses: BTreeSet<_> =
            of_kind(Kind::Tunnel).map(|entry| entry.agent.address).collect();
        for open in of_kind(Kind::Tunnel).filter(|entry| entry.end.is_none()) {
            addresses.remove(&open.agent.address);
        }
        let refusals =
            of_kind(Kind::Refused).map(|entry| (entry.first_started_at, entry.last_started_at));
        Self {
            addresses: addresses.into_iter().collect(),
            refusal_times: refusals.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))),
            last_refusal_cause: of_kind(Kind::Refused)
                .max_by_key(|entry| entry.last_started_at)
                .and_then(|entry| entry.cause),
        }
    }
}

impl Summary {
    pub(super) fn from_log(log: &Log, agents: &mut AgentPool) -> Self {
        let of_kind = |kind| log.entries.iter().filter(move |entry| entry.kind == kind);
        let newest = log
            .entries
            .iter()
            .max_by_key(|entry| (entry.kind == Kind::Tunnel, entry.last_started_at));
        let past = Past::from_log(log);
        let open = |entry: &Entry| {
            let Entry { node, kind, last_started_at: last, token, .. } = *entry;
            OpenEntry {
                node,
                kind,
                agent: agents.intern(&entry.agent),
                last_started_at: last,
                token,
            }
        };
        Self {
            owner: newest.map_or(0, |entry| entry.agent.owner_hash()),
            oldest_start: log.entries.iter().map(|entry| entry.first_started_at).min().unwrap_or(0),
            epoch: log.epoch,
            open_entries: log
                .entries
                .iter()
                .filter(|entry| entry.end.is_none())
                .map(open)
                .collect(),
            last_close: of_kind(Kind::Tunnel)
                .filter_map(|entry| Some((entry.end?, entry.cause)))
                .max(),
            has_only_doctor: log.trimmed_until == 0
                && log
                    .entries
                    .iter()
                    .all(|entry| entry.agent.version.starts_with(Agent::DOCTOR_PREFIX)),
            past: (past != Past::default()).then(|| Box::new(past)),
        }
    }

    /// Returns whether the endpoint has had a tunnel.
    pub(super) fn has_served(&self) -> bool {
        self.last_close.is_some() || self.open_tunnels().next().is_some()
    }

    /// Iterates over the addresses of all tunnels. An address can occur more than once.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let former = self.past.iter().flat_map(|past| past.addresses.iter().copied());
        self.open_tunnels().map(|tunnel| tunnel.agent.address).chain(former)
    }

    /// Returns the times of the first and the latest refusal.
    pub(super) fn refusal_times(&self) -> Option<(Millis, Millis)> {
        self.past.as_ref()?.refusal_times
    }

    /// Returns the reason of the latest refusal.
    pub(super) fn last_refusal_cause(&self) -> Option<Cause> {
        self.past.as_ref()?.last_refusal_cause
    }

    /// Returns whether an offline endpoint was only a test of `pico doctor`. Any agent can claim to
    /// be one, so the claim counts only if the endpoint's whole history is short.
    pub(super) const fn is_test(&self, offline_since: Millis) -> bool {
        self.has_only_doctor && offline_since.saturating_sub(self.oldest_start) <= TEST_DURATION_MAX
    }

    /// Iterates over the open entries of live nodes.
    pub(super) fn live_entries<'a>(
        &'a self,
        nodes: &'a Nodes,
    ) -> impl Iterator<Item = &'a OpenEntry> {
        self.open_entries.iter().filter(|entry| nodes.is_live(entry.node))
    }

    /// Returns when and why the last tunnel closed or, without one, an agent was refused. Returns
    /// `None` while a tunnel is recorded as open.
    pub(super) fn last_close_or_refusal(&self, nodes: &Nodes) -> Option<(Millis, Cause)> {
        let mut last = self.last_close;
        for tunnel in self.open_tunnels() {
            last = last.max(Some(nodes.end_of_open(tunnel.node, tunnel.last_started_at)?));
        }
        let (at, cause) =
            last.or_else(|| Some((self.refusal_times()?.0, self.last_refusal_cause())))?;
        Some((at, cause.unwrap_or(Cause::Unknown)))
    }

    /// Returns whether a tunnel was open when all nodes died, after `since`, and no tunnel has
    /// closed since their `restart`. The time of that death is unknown, so another tunnel can seem
    /// to have closed later.
    pub(super) fn was_open_at_outage(&self, nodes: &Nodes, since: Millis, restart: Millis) -> bool {
        let mut tunnels = self.open_tunnels();
        tunnels.any(|tunnel| nodes.has_died_unnoticed(tunnel.node, since))
            && self.last_close.is_none_or(|(at, _)| at < restart)
    }

    /// Returns when the last tunnel closed or, without one, when the first agent was refused. A
    /// tunnel that is still recorded as open counts as closed at `now`.
    pub(super) fn offline_since(&self, nodes: &Nodes, now: Millis) -> Option<Millis> {
        let tunnels = self.open_tunnels();
        let ends = tunnels.map(|entry| {
            nodes.end_of_open(entry.node, entry.last_started_at).map_or(now, |end| end.0)
        });
        ends.chain(self.last_close.map(|end| end.0))
            .max()
            .or_else(|| self.refusal_times().map(|(first, _)| first))
    }

    fn open_tunnels(&self) -> impl Iterator<Item = &OpenEntry> {
        self.open_entries.iter().filter(|entry| entry.kind == Kind::Tunnel)
    }
}

/// The maximum lifetime of a test endpoint.
const TEST_DURATION_MAX: Millis = 60_000;
