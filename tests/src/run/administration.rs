//! The operator and the users of a case with `init`, who set up and then change the sites.
//!
//! They make one change at a time, and repeat a request until an undisturbed cluster has confirmed
//! it. The policy therefore has one order. The vendor covers concurrent changes.

use super::Run;
use super::boot::{PORTS, StartAs};
use crate::actors::{ActorClock, Answer, Operator, Query, Request};
use crate::case::{Member, Role};
use crate::check::{disruptions, gossipers};
use crate::draw::Draw as _;
use crate::kernel::{Location, MachineId, ProcessId};
use crate::sites::{Change, Policy, PolicyVersion, Site, Tenant, Visit, covers};
use core::net::SocketAddr;
use core::ops::Range;
use core::time::Duration;
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::node::Message;
use pico_core::{Instant, Rng, Seed};
use serde_json::Value;
use std::collections::BTreeMap;

/// The changes so far, and what the server has returned for them.
#[derive(Debug)]
pub struct Administration {
    /// All policies so far, starting with the empty one.
    pub versions: Vec<PolicyVersion>,
    /// All changes so far, each with the time at which it was first requested.
    pub changes: Vec<(Instant, Change)>,
    /// A valid change that an undisturbed cluster has refused, or a forbidden one that it has not.
    pub wrong_response: Option<(Change, Query)>,
    pub(super) tokens: BTreeMap<Tenant, String>,
    pub(super) ports: BTreeMap<Site, u16>,
    /// The clients of the admin API and of the tenants' API.
    api_clients: Vec<MachineId>,
    pending: Option<PendingChange>,
    next_change: Instant,
    rng: Rng,
}

/// A change that is not yet confirmed.
#[derive(Clone, Debug)]
struct PendingChange {
    change: Change,
    /// The API client that has sent the latest request.
    client: MachineId,
    /// The index of that request among the client's.
    index: usize,
}

impl Administration {
    pub(super) fn new(seed: &Seed) -> Self {
        Self {
            versions: vec![PolicyVersion::new(Policy::default(), Instant::ZERO)],
            changes: Vec::new(),
            wrong_response: None,
            tokens: BTreeMap::new(),
            ports: BTreeMap::new(),
            api_clients: Vec::new(),
            pending: None,
            next_change: Instant::ZERO,
            rng: seed.fork("administration").into_rng(),
        }
    }

    /// Returns the policy with all requested changes.
    pub fn policy(&self) -> &Policy {
        &self.versions[self.versions.len() - 1].policy
    }

    /// Returns whether the users have their credentials and ports.
    pub fn is_set_up(&self) -> bool {
        self.versions.get(Change::SETUP.len()).is_some_and(|version| version.enforced.is_some())
    }

    /// Returns the policies that may have applied to the clients of a node in a period.
    pub fn in_force(&self, node: usize, from: Instant, until: Instant) -> &[PolicyVersion] {
        &self.versions[self.versions_at(node, from, until)]
    }

    /// Like [`Self::in_force`], but returns the indexes of the versions.
    pub fn versions_at(&self, node: usize, from: Instant, until: Instant) -> Range<usize> {
        let is_enforced = |version: &PolicyVersion| version.is_enforced(node, from);
        let first = self.versions.iter().rposition(is_enforced).unwrap_or_default();
        let count = self.versions.partition_point(|version| version.requested <= until.max(from));
        first..count
    }

    /// Returns whether the change that has led to a version states wider access for a visit, or its
    /// author has accepted that as a side effect.
    pub fn grants(&self, version: usize, site: Site, visit: &Visit) -> bool {
        self.changes[version - 1].1.grants(&self.versions[version - 1].policy, site, visit)
            || self.versions[version].accepted.iter().any(|name| covers(name, site.endpoint()))
    }

    /// Returns whether a tenant that owned an endpoint has been deleted, and with it the endpoint's
    /// statistics and history.
    pub fn has_deleted_owner(&self, endpoint: &str) -> bool {
        self.owner_deletions(endpoint).next().is_some()
    }

    /// Iterates over the versions that have deleted a tenant that owned an endpoint.
    pub fn owner_deletions(&self, endpoint: &str) -> impl Iterator<Item = &PolicyVersion> {
        let pairs = self.versions.iter().zip(self.versions.iter().skip(1));
        pairs
            .filter(|(old, new)| old.policy.has_owner(endpoint) && !new.policy.has_owner(endpoint))
            .map(|(_, new)| new)
    }

    fn mark_enforced(&mut self, at: Instant) {
        self.pending = None;
        if let Some(version) = self.versions.last_mut() {
            version.enforced = Some(at);
        }
        if self.is_set_up() {
            self.next_change = at + self.rng.span(Duration::ZERO, INTERVAL_MAX);
        }
    }
}

impl Run {
    /// Starts the clients of the admin API and of the tenants' API.
    pub(super) fn start_api_clients(&mut self, process: ProcessId) {
        for (id, name, port) in [(2, "admin", PORTS[2].1), (3, "alice", PORTS[0].1)] {
            let nodes = (0..self.case.shape.nodes).map(|at| Member { role: Role::Node, at });
            let nodes = nodes.map(|node| (SocketAddr::new(node.ip(), port), node.name())).collect();
            let targets = (nodes, self.transport());
            let token = self.operator_token();
            let started = self.world.now();
            let location = Location { process, address: Address::Worker(WorkerId(id)) };
            let machine = self.world.add_machine(location, name, |seed, now| {
                let clock = ActorClock::new(now, started);
                Operator::new(clock, seed, targets, Duration::ZERO, Instant::ZERO).with_token(token)
            });
            self.enable_tls_client(machine);
            self.administration.api_clients.push(machine);
        }
    }

    /// Follows up on the pending change, and starts the next one if it is due.
    pub(super) fn administer(&mut self) {
        let now = self.world.now();
        if !self.case.shape.init || now >= self.end_of_visits() {
            return;
        }
        if let Some(pending) = self.administration.pending.clone() {
            self.follow_up(pending);
        }
        let may_start = self.administration.is_set_up() || self.is_undisturbed_since(now);
        let state = &mut self.administration;
        if state.pending.is_some() || now < state.next_change || !may_start {
            return;
        }
        let mut policy = state.policy().clone();
        let change = match Change::SETUP.get(state.versions.len() - 1) {
            Some(change) => change.clone(),
            None => Change::draw(&mut state.rng, &policy, self.case.shape.clients),
        };
        change.apply(&mut policy);
        state.versions.push(PolicyVersion::new(policy, now));
        state.changes.push((now, change.clone()));
        if let Some(request) = change.request() {
            self.send_change(change, request);
        } else {
            let hosts = if matches!(change, Change::File(_)) {
                self.reload_endpoints_file()
            } else {
                self.reload_site_agents()
            };
            let applied = hosts.into_iter().map(|host| self.applied_by(host, now)).max();
            self.administration.mark_enforced(applied.unwrap_or(now));
        }
    }

    fn send_change(&mut self, change: Change, mut request: Request) {
        let nodes = self.nodes_in_dns();
        let state = &mut self.administration;
        let is_by_alice = change.is_open_to_alice() && state.rng.chance(1, 2);
        if is_by_alice {
            request.path.insert_str(0, "/pico/v1/api");
            request.token = state.tokens.get(&Tenant::Alice).cloned();
        }
        if state.versions.last().is_some_and(|version| !version.accepted.is_empty()) {
            request.path += "?confirm=true";
        }
        request.to = Some(*state.rng.pick(&nodes));
        let client = state.api_clients[usize::from(is_by_alice)];
        let index = self.world.host::<Operator>(client).queries().len();
        state.pending = Some(PendingChange { change, client, index });
        self.world.send(client, request);
    }

    /// Completes a change whose request has succeeded, or repeats the request.
    fn follow_up(&mut self, PendingChange { change, client, index }: PendingChange) {
        let now = self.world.now();
        let queries = self.world.host::<Operator>(client).queries();
        let Some(query) = queries.get(index).cloned() else { return };
        let Some(ended) = query.ended else { return };
        if query.body["code"] == "confirmation_required"
            && let Some(version) = self.administration.versions.last_mut()
            && let Some(request) = change.request().filter(|_| version.accepted.is_empty())
        {
            let listed = query.body["access_changes"].as_array().into_iter().flatten();
            let opened = listed.filter(|address| address["opened"] == true);
            version.accepted.extend(opened.filter_map(|it| Some(it["endpoint"].as_str()?.into())));
            return self.send_change(change, request);
        }
        if matches!(change, Change::Rule(..) | Change::Exception(..))
            && matches!(query.answer, Answer::Said(200 | 201, _))
            && let Some(version) = self.administration.versions.last_mut()
        {
            version.confirmation.get_or_insert((query.to, ended));
        }
        if self.is_undisturbed_since(query.began) {
            let has_warning = query.body["warning_codes"].to_string().contains("nodes_unreachable");
            let enforced = if has_warning { ended + SPREAD } else { ended };
            let expected = if change.is_forbidden() { 409..=409 } else { 200..=201 };
            if !matches!(query.answer, Answer::Said(status, _) if expected.contains(&status)) {
                self.administration.wrong_response = Some((change, query));
            } else if enforced <= now {
                self.administration.mark_enforced(enforced);
                self.use_response(&change, &query.body);
            }
        } else if self.is_undisturbed_since(now)
            && let Some(request) = change.request()
        {
            self.send_change(change, request);
        }
    }

    fn use_response(&mut self, change: &Change, body: &Value) {
        if let Change::Invite(tenant) = *change {
            let token = body["token"].as_str().expect("a new credential has a token");
            self.administration.tokens.insert(tenant, token.into());
            self.send_credential(tenant, token);
        } else if let Change::OpenPort(site) = *change {
            let port = body["port"].as_u64().and_then(|port| port.try_into().ok());
            self.administration.ports.insert(site, port.expect("a port has a number"));
        }
        if self.administration.versions.len() == Change::SETUP.len() + 1 {
            for at in 0..self.case.shape.agents {
                self.boot(Member { role: Role::Agent, at }, StartAs::Own);
            }
        }
    }

    /// Sends the current endpoints file to the running nodes, and returns their hosts.
    fn reload_endpoints_file(&mut self) -> Vec<Member> {
        let rules = self.administration.policy().load_endpoints_file(self.case.shape.has_login());
        let nodes: Vec<_> =
            gossipers::running(self).iter().map(|node| (node.member, node.machines[0])).collect();
        for (_, machine) in &nodes {
            self.world.send(*machine, Message::set_rules(rules.clone()));
        }
        nodes.into_iter().map(|(host, _)| host).collect()
    }

    /// Returns whether all nodes have been running, and could reach each other, since `from`.
    pub(super) fn is_undisturbed_since(&self, from: Instant) -> bool {
        let is_involved = |host: Member| matches!(host.role, Role::Node | Role::Operator);
        self.instances.of(Role::Node).all(|node| self.instances.current(node.member).is_some())
            && disruptions::among_except(self, is_involved, from..self.world.now(), &[]).is_none()
    }
}

/// The longest time between two changes.
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The time in which gossip delivers a change that a node has missed.
const SPREAD: Duration = Duration::from_secs(5);
