//! Starts simulated nodes, both full and gossip-only.

use super::boot::{PORTS, StartAs, VALID};
use super::{Instance, Phase, Run};
use crate::case::{Fault, Join, Member, Role};
use crate::gossip::{GENERATION, Order, Peer};
use crate::kernel::{Location, MachineId, ProcessId};
use crate::{defaults, init};
use core::net::SocketAddr;
use pico_core::Seed;
use pico_core::gossip::{self, METADATA_PROGRAM, NodeId};
use pico_core::host::{Address, Port};
use pico_core::id::{InstanceId, WorkerId};
use pico_core::node::{ControlPlane, Message, NodeConfig, PortRange, Trial, Worker};

/// The host name that resolves to all nodes, used when nodes join by DNS.
pub(super) const NAME: &str = "nodes.pico.test";

impl Run {
    pub(super) fn add_node(
        &mut self,
        member: Member,
        process: ProcessId,
        name: &str,
        foreign: bool,
    ) -> Vec<MachineId> {
        if self.case.shape.gossip_only {
            return vec![self.add_gossip_peer(member, process, name, foreign)];
        }
        let (verifier, tokens) = self.verifier(process, name);
        // A node of another cluster runs on another machine.
        let storage = if foreign { None } else { self.open_disk(member, process, name) };
        self.start_login(process, name);
        let mut config = self.node_config(member, name, foreign);
        config.token_ports = tokens;
        config.storage = storage;
        let shape = &self.case.shape;
        let location = Location { process, address: Address::Node };
        let mut restored = None;
        let mut machines = vec![self.world.add_machine(location, name, |seed, now| {
            let mut node = ControlPlane::new(now, &config, seed).expect("a valid configuration");
            restored = node.take_revocation_update();
            node
        })];
        if let Some((verifier, update)) = verifier.zip(restored) {
            self.world.send(verifier, Message::Verifier(update));
        }
        for id in (0..config.workers).map(WorkerId) {
            let location = Location { process, address: Address::Worker(id) };
            let make = |seed: &Seed, now| Worker::new(now, id, &config, seed);
            machines.push(self.world.add_machine(location, &format!("{name}/{}", id.0), make));
        }
        // A node of another cluster that reuses the address does not accept clients or agents.
        let opens = |port| !foreign && (port != Port::Upstream || shape.takes_agents(member));
        for (port, number) in PORTS.into_iter().filter(|(port, _)| opens(*port)) {
            let address = SocketAddr::new(member.ip(), number);
            self.world.listen(address, port, machines[1..].to_vec());
        }
        self.world.listen(gossip_addr(member), Port::Gossip, machines[1..].to_vec());
        self.world.bind(gossip_addr(member), machines[0]);
        for machine in &machines {
            self.world.set_cluster_keys(*machine, &self.keys(foreign), cluster(foreign));
        }
        if !foreign {
            self.start_access((member, process), name, &config, &machines);
            self.open_udp_ports(member, &machines[1..]);
        }
        if config.public_url.is_some() {
            self.start_resolver(process, name);
        }
        if config.acme {
            self.start_acme((member, process), name, &machines);
        }
        self.install_certificates(member, &machines[1..]);
        if config.history.is_some() {
            self.start_webhook(process, name, machines[0]);
        }
        machines
    }

    /// Returns the configuration of a node that starts now, without its tokens and storage.
    fn node_config(&self, member: Member, name: &str, foreign: bool) -> NodeConfig {
        let shape = &self.case.shape;
        let has_restarted = self.instances.start_count(member) > 0;
        let keys = self.case.config.as_ref();
        let keys = keys.map(|keys| if has_restarted { keys.rolled_out() } else { keys.clone() });
        let configured = keys.as_ref().map(|keys| keys.load_server().expect(VALID));
        let mut gossip = self.gossip_settings(member, name, foreign);
        let mut config = match &configured {
            Some(server) => {
                gossip.timing.catch_up = server.join_timeout;
                server.config.clone()
            }
            None if shape.init => init::server().config.clone(),
            None => defaults::node_config(gossip.clone()),
        };
        config.node_id = self.node_name(name);
        config.instance_id = gossip.boot;
        config.gossip = gossip;
        config.seeds = self.join(member);
        config.workers = shape.workers;
        config.limits = self.limits();
        config.memory = self.new_memory_budget();
        config.shortcut_requests = shape.shortcut_requests;
        config.drain_delay = shape.drain_delay.0;
        config.grace_period = shape.grace_period.0;
        config.is_drain_delay_set = shape.is_drain_delay_set();
        config.startup_hold = defaults::STARTUP_HOLD;
        config.proxy_address = Some(SocketAddr::new(member.ip(), PORTS[0].1));
        config.trial = Trial::Never;
        // The simulator replaces the addresses, and runs agents on machines of their own.
        config.local_agent_ports.clear();
        config.is_disposable = !shape.disk;
        // A simulated disk starts empty, without the record that `pico init` writes.
        config.requires_state = false;
        config.endpoint_metrics = usize::MAX;
        pico_io::admin::enable_admin_pages(&mut config);
        if shape.public_ports {
            config.public_ports = Some(PortRange::new(Some(member.ip()), super::ports::RANGE));
        }
        if shape.acme {
            config.https_port = Some(PORTS[0].1);
            config.acme = !foreign;
        }
        config.history = shape.history.then(super::history::options);
        self.configure_access(member, &mut config);
        if let Some((keys, server)) = keys.zip(configured) {
            // These values differ from the simulator's own.
            let shape = keys.apply_to(shape);
            config.workers = shape.workers;
            config.shortcut_requests = shape.shortcut_requests;
            config.drain_delay = shape.drain_delay.0;
            config.grace_period = shape.grace_period.0;
            config.limits = server.config.limits;
            config.quotas.most = server.config.quotas.most;
            config.history = server.config.history.filter(|_| shape.history);
            config.is_drain_delay_set = server.config.is_drain_delay_set
                || shape.drain_delay.0 != server.config.drain_delay;
            if keys.server.contains_key("memory-limit") {
                config.memory = server.config.memory;
            }
        }
        config
    }

    /// Starts a gossip-only node.
    fn add_gossip_peer(
        &mut self,
        member: Member,
        process: ProcessId,
        name: &str,
        foreign: bool,
    ) -> MachineId {
        let settings = self.gossip_settings(member, name, foreign);
        let location = Location { process, address: Address::Node };
        let make = |seed: &Seed, now| Peer::new(gossip::Machine::new(now, settings, seed));
        let machine = self.world.add_machine(location, name, make);
        self.world.listen(gossip_addr(member), Port::Gossip, vec![machine]);
        self.world.bind(gossip_addr(member), machine);
        self.world.set_cluster_keys(machine, &self.keys(foreign), cluster(foreign));
        let seeds = self.seeds().into_iter().map(gossip_addr).collect();
        self.world.send(machine, Order::Seeds(seeds));
        machine
    }

    /// Returns the node ID for a node name, padded to the name length that the case specifies.
    pub(super) fn node_name(&self, name: &str) -> String {
        pad(name, self.case.shape.name_bytes)
    }

    /// Returns the instance ID for a node that starts now.
    fn instance_id(&self, member: Member) -> InstanceId {
        let starts = self.instances.start_count(member) as u64;
        let seed = Seed::from_u64(self.case.seed).fork_at(&member.name(), starts);
        InstanceId(seed.fork("boot").into_rng().next_u64().max(1))
    }

    /// Returns the keys that encrypt traffic between nodes, or none if the case disables them. A
    /// node of another cluster gets different keys.
    fn keys(&self, foreign: bool) -> gossip::Keyring {
        let key = || gossip::Key::new([if foreign { 8 } else { 7 }; 32]);
        self.case.shape.keys.then(key).into_iter().collect()
    }

    /// Returns the gossip settings for a node that starts now.
    fn gossip_settings(&self, member: Member, name: &str, foreign: bool) -> gossip::Settings {
        let id =
            NodeId::parse(self.node_name(name).as_bytes()).expect("the generated name is valid");
        let generation = self.unix_millis(member);
        let mut settings =
            gossip::Settings::new(id, self.instance_id(member), gossip_addr(member), generation);
        settings.cluster = cluster(foreign).into();
        settings.keys = self.keys(foreign);
        settings.timing.gone = self.case.shape.remembered.0;
        if self.case.shape.mixed && member.at % 2 == 1 {
            settings.metadata =
                vec![(METADATA_PROGRAM, "99.0.0".into()), (200, "yet to be invented".into())];
        }
        settings
    }

    /// Returns a node's Unix time in milliseconds, which becomes its gossip generation.
    /// `clock-back` faults make this time earlier.
    fn unix_millis(&self, member: Member) -> u64 {
        let now = self.world.now().as_nanos() / 1_000_000;
        let back = self.case.faults.iter().filter_map(|fault| {
            let Fault::ClockBack { who, at, by } = fault else { return None };
            let over = super::at(*at) <= self.world.now();
            (over && self.case.shape.selects(who, member)).then_some(by.as_nanos() / 1_000_000)
        });
        (GENERATION + now).saturating_sub(back.sum())
    }

    /// Returns the seed nodes through which a node joins.
    pub(crate) fn seeds(&self) -> Vec<Member> {
        let hosts = self.case.shape.hosts();
        let missing =
            self.case.shape.added_node().filter(|node| self.instances.start_count(*node) == 0);
        let nodes =
            hosts.into_iter().filter(|host| host.role == Role::Node && Some(*host) != missing);
        match self.case.shape.join {
            Join::First => nodes.take(3).collect(),
            Join::Name => nodes.collect(),
            Join::One => nodes.take(1).collect(),
        }
    }

    /// Returns whether any seed node is running, so that a new node could join the cluster.
    pub fn can_be_joined(&self) -> bool {
        let seeds = self.seeds();
        let mut instances = self.instances.of(Role::Node);
        instances.any(|instance| {
            instance.is_alive() && !instance.foreign && seeds.contains(&instance.member)
        })
    }

    /// Returns the nodes that a starting node may wait for if it finds no ready peer
    /// (`spec/objects.md#nodes-that-wait`). Only a node with a disk remembers more than its seeds.
    pub(crate) fn needed_nodes(&self, has_restarted: bool) -> Vec<Member> {
        let mut needed = self.seeds();
        if self.case.shape.disk && has_restarted {
            needed.extend(self.instances.of(Role::Node).map(|node| node.member));
        }
        needed
    }

    /// After `heal`, starts the needed nodes that are down if no running node has the cluster's
    /// rules, as an operator must. The nodes would otherwise wait for them forever.
    pub(super) fn restore_needed_seeds(&mut self) {
        if self.phase != Phase::Healed || self.case.shape.gossip_only {
            return;
        }
        let is_waiting = |node: &&Instance| {
            node.stop_requested.is_none() && !self.node(node).is_some_and(ControlPlane::is_ready)
        };
        let nodes = crate::check::gossipers::running(self);
        if nodes.is_empty() || !nodes.iter().all(is_waiting) {
            return;
        }
        for host in self.needed_nodes(true) {
            if self.instances.current(host).is_none() {
                self.boot(host, StartAs::Own);
            }
        }
    }

    fn join(&self, member: Member) -> Vec<(String, u16)> {
        match self.case.shape.join {
            _ if self.seeds() == [member] => Vec::new(),
            Join::First | Join::One => {
                self.seeds().into_iter().map(|node| (node.ip().to_string(), GOSSIP)).collect()
            }
            Join::Name => vec![(NAME.to_owned(), GOSSIP)],
        }
    }
}

/// Returns a node's gossip address.
pub(super) fn gossip_addr(member: Member) -> SocketAddr {
    SocketAddr::new(member.ip(), GOSSIP)
}

/// Pads `name` to at least `bytes` bytes.
pub(super) fn pad(name: &str, bytes: usize) -> String {
    let mut name = name.to_owned();
    while name.len() < bytes {
        name.push(if name.len().is_multiple_of(8) { '-' } else { 'x' });
    }
    name
}

/// Returns the name of the simulated cluster, or a different name for a node of another cluster.
const fn cluster(foreign: bool) -> &'static str {
    if foreign { "other" } else { CLUSTER }
}

/// The name of the simulated cluster.
pub(super) const CLUSTER: &str = "sim";
/// The gossip port of every node.
const GOSSIP: u16 = 8004;
