//! Starts the agents, services and visitors of the users' sites, in a case with `init`.

use super::boot::PORTS;
use super::{CHECK_INTERVAL, RECOVERY, Run, at};
use crate::actors::{
    ActorClock, SiteArrival, SiteService, UdpArrival, VisitOrder, VisitRecord, Visitor,
};
use crate::case::{Member, Role};
use crate::check::gossipers;
use crate::draw::Draw as _;
use crate::kernel::{Location, MachineId, ProcessId};
use crate::sites::{HostName, Site, SiteAgent, Tenant, Visit, VisitKind};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::agent::{BearerToken, ListenerId, Message};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::{Instant, Seed};
use std::collections::BTreeMap;

/// The state machines of the sites.
#[derive(Debug, Default)]
pub(super) struct Sites {
    /// The latest process of each agent.
    agents: BTreeMap<SiteAgent, MachineId>,
    /// All services, including those that have exited.
    services: Vec<MachineId>,
    /// Those of the services that use UDP, each with its host.
    udp_services: Vec<(Member, MachineId)>,
    /// The visitor on each client's host.
    visitors: Vec<MachineId>,
    visits: u32,
}

impl Run {
    /// Iterates over the visits of sites so far.
    pub fn site_visits(&self) -> impl Iterator<Item = &VisitRecord> {
        self.sites
            .visitors
            .iter()
            .flat_map(|machine| self.world.host::<Visitor>(*machine).records())
    }

    /// Returns the visitor on the host of the client with this index.
    pub fn visitor_of(&self, client: usize) -> MachineId {
        self.sites.visitors[client]
    }

    /// Iterates over everything that has reached the services of sites.
    pub fn site_arrivals(&self) -> impl Iterator<Item = &SiteArrival> {
        self.sites
            .services
            .iter()
            .flat_map(|machine| self.world.host::<SiteService>(*machine).arrivals())
    }

    /// Iterates over the UDP services, with their hosts and the datagrams of players and crowds.
    pub fn udp_arrivals(&self) -> impl Iterator<Item = (Member, &[UdpArrival])> {
        let arrivals = |machine| self.world.host::<SiteService>(machine).udp_arrivals();
        self.sites.udp_services.iter().map(move |(host, machine)| (*host, arrivals(*machine)))
    }

    /// Starts the users' agents that run on a host.
    pub(super) fn add_site_agents(&mut self, host: Member, process: ProcessId) -> Vec<MachineId> {
        let mut machines = Vec::new();
        for agent in self.site_agents_on(host.at) {
            let listeners = agent.listeners(&self.case.shape);
            let listeners =
                listeners.map(|listener| listener.options(self.administration.policy()));
            let name = format!("{}-{agent:?}", host.name()).to_lowercase();
            let mut options = self.agent_options(host, &name, listeners.collect());
            let number = agent as u16 + 1;
            options.instance = options.instance.map(|id| id | u64::from(number) << 48);
            options.token =
                self.administration.tokens.get(&agent.tenant()).cloned().map(BearerToken);
            let machine = self.start_agent(process, WorkerId(number), options);
            self.sites.agents.insert(agent, machine);
            machines.push(machine);
        }
        machines
    }

    /// Starts the services of sites that run on a host.
    pub(super) fn add_site_services(&mut self, host: Member, process: ProcessId) {
        for agent in self.site_agents_on(host.at) {
            for listener in agent.listeners(&self.case.shape) {
                let address = |port| SocketAddr::new(host.ip(), port);
                self.add_site_service(process, address(listener.port), listener.site, false);
                if listener.site.is_udp() {
                    let started = self.sites.services.last().map(|machine| (host, *machine));
                    self.sites.udp_services.extend(started);
                }
                if listener.site == Site::Wiki {
                    self.add_site_service(process, address(listener.port + 1), listener.site, true);
                }
            }
        }
    }

    pub(super) fn add_site_service(
        &mut self,
        process: ProcessId,
        address: SocketAddr,
        site: Site,
        is_routed: bool,
    ) {
        let started = self.world.now();
        let location = Location { process, address: Address::Worker(WorkerId(address.port())) };
        let name = format!("{}:{}", site.endpoint(), address.port());
        let machine = self.world.add_machine(location, &name, |_, now| {
            SiteService::new(ActorClock::new(now, started), site, is_routed)
        });
        if site.is_udp() {
            self.world.bind(address, machine);
        } else {
            self.world.listen(address, Port::Proxy, vec![machine]);
        }
        self.sites.services.push(machine);
    }

    /// Starts the visitor on a client's host.
    pub(super) fn add_visitor(&mut self, host: Member, process: ProcessId) {
        let started = self.world.now();
        let transport = self.transport();
        let location = Location { process, address: Address::Verifier };
        let name = format!("{}/visitor", host.name());
        let machine = self.world.add_machine(location, &name, |_, now| {
            Visitor::new(ActorClock::new(now, started), transport)
        });
        self.world.bind(SocketAddr::new(host.ip(), 5_000), machine);
        self.enable_tls_client(machine);
        self.sites.visitors.push(machine);
    }

    /// Starts the next visit, if one is due.
    pub(super) fn visit_sites(&mut self) {
        let now = self.world.now();
        let due = at(self.case.warm_up) + VISIT_INTERVAL * self.sites.visits;
        if self.sites.visitors.is_empty() || !(due..self.end_of_visits()).contains(&now) {
            return;
        }
        let id = 2 * u64::from(self.sites.visits);
        self.sites.visits += 1;
        if !self.administration.is_set_up() {
            return;
        }
        let mut rng = Seed::from_u64(self.case.seed).fork_at("visit", id).into_rng();
        let client = rng.index(self.sites.visitors.len());
        let node = *rng.pick(&self.nodes_in_dns());
        let visit = Visit::draw(&mut rng, id, client, node);
        self.start_visit(visit);
        if let Some((site, node)) = self.operator_site_to_visit(&mut rng, node) {
            let visit = Visit::draw(&mut rng, id + 1, client, node);
            self.start_visit(Visit {
                host: HostName::Own(site),
                kind: VisitKind::Request,
                ..visit
            });
        }
    }

    fn start_visit(&mut self, visit: Visit) {
        let port = match (visit.kind, visit.host) {
            (VisitKind::PublicPort | VisitKind::Datagram, HostName::Own(site)) => {
                self.administration.ports[&site]
            }
            _ => PORTS[0].1,
        };
        let to = SocketAddr::new(Member { role: Role::Node, at: visit.node }.ip(), port);
        let token = visit.token.map(|tenant| self.administration.tokens[&tenant].clone());
        self.world.send(self.sites.visitors[visit.client], VisitOrder { visit, to, token });
    }

    /// Returns the indexes of the nodes that users connect to. Like DNS with health checks, the list
    /// omits the nodes that are not ready, unless none is.
    pub(super) fn nodes_in_dns(&self) -> Vec<usize> {
        let serving = gossipers::running(self)
            .into_iter()
            .filter(|node| node.stop_requested.is_none() && self.views.ready_at(node).is_some());
        let nodes: Vec<_> = serving.map(|node| node.member.at).collect();
        if nodes.is_empty() { vec![0] } else { nodes }
    }

    /// Replaces the listeners that the latest change affects, as a reload of an agent's file does.
    /// Returns the hosts of their agents.
    pub(super) fn reload_site_agents(&mut self) -> Vec<Member> {
        let mut hosts = Vec::new();
        let [.., old, new] = &self.administration.versions[..] else { return hosts };
        for (agent, machine) in &self.sites.agents {
            for (id, listener) in (0..).zip(agent.listeners(&self.case.shape)) {
                let options = listener.options(&new.policy);
                if options != listener.options(&old.policy) {
                    let message = Message::replace_listener(ListenerId(id), options);
                    self.world.send(*machine, message.expect("the options are valid"));
                    hosts.push(agent.host(&self.case.shape));
                }
            }
        }
        hosts
    }

    /// Gives a tenant's agents a new credential.
    pub(super) fn send_credential(&mut self, tenant: Tenant, token: &str) {
        for (agent, machine) in &self.sites.agents {
            if agent.tenant() == tenant {
                self.world.send(*machine, Message::Token(BearerToken(token.into())));
            }
        }
    }

    /// Runs until all visits have ended, and stops the users' agents. The checks of an idle cluster
    /// then also find whatever those agents have left behind.
    pub(super) fn finish_visits(&mut self) {
        let is_busy = |run: &Self| {
            run.world.now() < run.end_of_visits() + Duration::from_secs(5)
                || run.site_visits().any(|record| record.ended.is_none())
        };
        while self.case.shape.init && self.violation.is_none() && is_busy(self) {
            self.advance(CHECK_INTERVAL);
        }
        for machine in self.sites.agents.values().chain(&self.operator_agents.machines) {
            self.world.send(*machine, Message::Drain);
        }
    }

    /// Returns when the last visit starts, which is well after the recovery from the last fault.
    pub(super) fn end_of_visits(&self) -> Instant {
        at(self.case.heal) + RECOVERY * 2
    }

    fn site_agents_on(&self, index: usize) -> Vec<SiteAgent> {
        let shape = &self.case.shape;
        let is_running = shape.init && self.world.now() < self.end_of_visits();
        SiteAgent::ALL
            .into_iter()
            .filter(|agent| is_running && agent.host(shape).at == index)
            .collect()
    }
}

const VISIT_INTERVAL: Duration = Duration::from_millis(500);
