//! A harness for the histories of several nodes, in which the test decides when records replicate.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use pico_core::id::{ConnIds, InstanceId, Side, WorkerId};
use pico_core::internal::history::{
    Action, Agent, AgentFilter, Cause, Delivery, History, Input, Observation, OfflineFilter,
    Options, Outcome, PeerState, TunnelChange, Window,
};
use pico_core::internal::records::{Kind, Record};
use pico_core::routing::{EndpointId, Target};
use pico_core::rpc::Identity;
use pico_core::{Instant, Machine as _, Seed};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const START_MS: u64 = 1_800_000_000_000;

pub(crate) struct Net {
    pub(crate) now: Instant,
    pub(crate) nodes: Vec<Member>,
    /// The nodes that exchange no records with the others.
    pub(crate) isolated: BTreeSet<usize>,
    /// The attempts of the webhook: the time in seconds, the node and the request.
    pub(crate) attempts: Vec<(u64, usize, Delivery)>,
    /// The result of each attempt of the webhook.
    pub(crate) outcome: Outcome,
    /// The result for endpoints named `preview-*`, or `None` if their attempts never finish.
    pub(crate) preview_outcome: Option<Outcome>,
    /// The number of writes to the records of endpoints.
    pub(crate) writes: usize,
    pub(crate) events: Vec<pico_core::log_event::LogEvent>,
    tunnels: BTreeMap<(String, Target), usize>,
    ids: ConnIds,
}

pub(crate) struct Member {
    pub(crate) history: History,
    pub(crate) records: BTreeMap<(Kind, Arc<[u8]>), Record>,
    is_alive: bool,
}

/// A tunnel's node, endpoint and connection.
pub(crate) type Tunnel = (usize, String, Target);

/// Returns an agent at the address 192.0.2.`instance`, whose token's subject is its name.
pub(crate) fn agent(name: &str, instance: u8) -> Agent {
    let identity = Identity { id: name.into(), agent: "pico/9.9.9".into() };
    Agent::new(Some(u64::from(instance) * 2), [192, 0, 2, instance].into(), &identity, name)
}

pub(crate) fn id(endpoint: &str) -> EndpointId {
    endpoint.parse().unwrap()
}

pub(crate) fn instance_id(node: usize) -> InstanceId {
    InstanceId(node as u64 + 1)
}

impl Net {
    pub(crate) fn new(count: usize, options: Options) -> Self {
        let member = move |node: usize| {
            let (me, seed) =
                ((instance_id(node), &*format!("n{node}")), Seed::from_u64(node as u64));
            let mut history = History::new(Instant::ZERO, START_MS, me, options.clone(), &seed);
            for other in (0..count).filter(|other| *other != node) {
                history.handle(Instant::ZERO, Input::Peer(instance_id(other), PeerState::Alive));
            }
            history.handle(Instant::ZERO, Input::Ready);
            Member { history, records: BTreeMap::new(), is_alive: true }
        };
        let mut net = Self {
            now: Instant::ZERO,
            nodes: (0..count).map(member).collect(),
            isolated: BTreeSet::new(),
            attempts: Vec::new(),
            outcome: Outcome::Accepted,
            preview_outcome: Some(Outcome::Accepted),
            writes: 0,
            events: Vec::new(),
            tunnels: BTreeMap::new(),
            ids: ConnIds::new(Side::Accepted),
        };
        net.pass(1);
        net
    }

    pub(crate) fn input(&mut self, node: usize, input: Input) {
        self.nodes[node].history.handle(self.now, input);
    }

    pub(crate) fn open(&mut self, node: usize, endpoint: &str, agent: Agent) -> Tunnel {
        self.open_with(node, endpoint, TunnelChange::Opened(agent, None, None))
    }

    pub(crate) fn open_with(&mut self, node: usize, endpoint: &str, how: TunnelChange) -> Tunnel {
        let target = Target::Tunnel { worker: WorkerId(0), conn: self.ids.issue() };
        let tunnel = (node, endpoint.to_owned(), target);
        self.tunnels.insert((endpoint.into(), target), node);
        self.change(&tunnel, how);
        self.route(endpoint);
        tunnel
    }

    pub(crate) fn change(&mut self, (node, endpoint, target): &Tunnel, change: TunnelChange) {
        self.input(*node, Input::Observed(Observation::Tunnel(id(endpoint), *target, change)));
    }

    pub(crate) fn close(&mut self, tunnel: &Tunnel, cause: Cause) {
        self.change(tunnel, TunnelChange::Closed(cause));
        self.tunnels.remove(&(tunnel.1.clone(), tunnel.2));
        self.route(&tunnel.1);
    }

    pub(crate) fn refuse(&mut self, node: usize, endpoint: &str, agent: Agent, is_named: bool) {
        let (endpoint, cause) = (id(endpoint), Cause::TokenExpired);
        self.input(
            node,
            Input::Observed(Observation::Refused { endpoint, agent, cause, is_named }),
        );
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node].is_alive = false;
        self.announce(node, PeerState::Dead);
        let lost: Vec<_> = self.tunnels.extract_if(.., |_, at| *at == node).collect();
        for ((endpoint, _), _) in lost {
            self.route(&endpoint);
        }
    }

    /// Reports the state of `node` to the other nodes.
    pub(crate) fn announce(&mut self, node: usize, state: PeerState) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.input(other, Input::Peer(instance_id(node), state));
        }
    }

    fn route(&mut self, endpoint: &str) {
        let is_online = self.tunnels.keys().any(|(name, _)| name == endpoint);
        for node in 0..self.nodes.len() {
            self.input(node, Input::Online(id(endpoint), is_online));
        }
    }

    /// Runs all timers for this many seconds. Writes in the same instant are concurrent.
    pub(crate) fn pass(&mut self, seconds: u64) {
        let until = self.now + Duration::from_secs(seconds);
        loop {
            (0..self.nodes.len()).for_each(|node| self.run(node));
            self.replicate();
            if self.now == until {
                return;
            }
            let alive = self.nodes.iter().filter(|member| member.is_alive);
            let next = alive.filter_map(|member| member.history.deadline()).min();
            self.now = next.unwrap_or(until).clamp(self.now, until);
        }
    }

    fn run(&mut self, node: usize) {
        let (member, now) = (&mut self.nodes[node], self.now);
        if !member.is_alive {
            return;
        }
        member.history.tick(now);
        let second = now.since(Instant::ZERO).as_secs();
        while let Some(action) = member.history.poll() {
            match action {
                Action::Write { kind, key, value, expires } => {
                    let key: Arc<[u8]> = key.as_bytes().into();
                    let old = member.records.get(&(kind, Arc::clone(&key)));
                    let version = old.map_or(0, |old| old.version + 1).max(second * 1_000);
                    member.merge(now, &Record { kind, key, version, expires, value: Some(value) });
                    self.writes += usize::from(kind != Kind::NODE_HISTORY);
                }
                Action::DeliverWebhook(delivery) => {
                    let endpoint = delivery.endpoint.clone();
                    let is_preview = endpoint.as_str().starts_with("preview-");
                    let outcome =
                        if is_preview { self.preview_outcome } else { Some(self.outcome) };
                    if let Some(outcome) = outcome {
                        member.history.handle(now, Input::Delivered(endpoint, outcome));
                    }
                    self.attempts.push((second, node, delivery));
                }
                Action::Log(event) => self.events.push(event),
            }
        }
    }

    fn replicate(&mut self) {
        let is_linked = |node: &usize| self.nodes[*node].is_alive && !self.isolated.contains(node);
        let linked: Vec<usize> = (0..self.nodes.len()).filter(is_linked).collect();
        let all = linked.iter().flat_map(|node| self.nodes[*node].records.values().cloned());
        for record in all.filter(|_| linked.len() > 1).collect::<Vec<_>>() {
            for node in &linked {
                self.nodes[*node].merge(self.now, &record);
            }
        }
    }

    pub(crate) fn history(&self, node: usize, endpoint: &str) -> Value {
        json!(self.nodes[node].history.endpoint(self.now, &id(endpoint), Window::default()))
    }

    /// Returns an endpoint's events from the oldest to the newest, as in `refused token_expired x3`.
    pub(crate) fn story(&self, node: usize, endpoint: &str) -> Vec<String> {
        story(&self.history(node, endpoint))
    }

    pub(crate) fn offline(&self, node: usize) -> Value {
        let (filter, window) = (OfflineFilter::default(), Window::default());
        json!(self.nodes[node].history.offline(self.now, &filter, window))["items"].take()
    }

    pub(crate) fn agents(&self, node: usize, filter: &AgentFilter) -> Value {
        json!(self.nodes[node].history.agents(self.now, filter, 2))
    }
}

impl Member {
    pub(crate) fn merge(&mut self, now: Instant, record: &Record) {
        let key = (record.kind, Arc::clone(&record.key));
        if self.records.get(&key).is_none_or(|old| record.supersedes(old)) {
            self.records.insert(key, record.clone());
            self.history.handle(now, Input::Record(record.clone()));
        }
    }
}

pub(crate) fn story(page: &Value) -> Vec<String> {
    let line = |item: &Value| {
        let count = (item["count"] != 1).then(|| format!("x{}", item["count"]));
        let words = [item["event"].as_str(), item["reason"].as_str(), count.as_deref()];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    };
    page["items"].as_array().unwrap().iter().rev().map(line).collect()
}

/// Returns one field of each item in a list.
pub(crate) fn column(items: &Value, field: &str) -> Value {
    items.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}
