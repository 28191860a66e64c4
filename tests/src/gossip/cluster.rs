//! A simulated cluster of gossip-only nodes.

use super::peer::{HEADERS, Order, Peer, Told};
use crate::case::{Case, Member, Role};
use crate::kernel::{Location, MachineId, Trace, World};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::gossip::{self, NodeId, Settings, State, Timing};
use pico_core::host::{Address, Port};
use pico_core::id::InstanceId;
use pico_core::routing::EndpointId;
use std::collections::{BTreeMap, BTreeSet};

/// A simulated cluster of gossip-only nodes ([`Peer`]s).
pub struct Cluster {
    /// The simulated world that the peers run in.
    pub world: World,
    /// For each peer index, the ID of the state machine that was most recently started for that
    /// peer.
    pub machines: BTreeMap<usize, MachineId>,
    /// The ground truth: the endpoints and weights that each peer process was configured to serve,
    /// by instance ID.
    pub truth: BTreeMap<InstanceId, BTreeMap<EndpointId, u8>>,
    timing: Timing,
    /// The cluster keys given to peers that start from now on.
    pub keys: gossip::Keyring,
    starts: u64,
}

impl Cluster {
    /// Creates a cluster for `case` with no peers started.
    pub fn new(case: &Case, timing: Timing) -> Self {
        let world = World::new(case, Trace::default());
        let (machines, truth, keys) =
            (BTreeMap::new(), BTreeMap::new(), gossip::Keyring::default());
        Self { world, machines, truth, timing, keys, starts: 0 }
    }

    /// Starts all peers with the first three as seed nodes, and runs until membership converges.
    pub fn whole(case: &Case, timing: Timing) -> Self {
        let mut cluster = Self::new(case, timing);
        let seeds: Vec<usize> = (0..case.shape.nodes.min(3)).collect();
        for at in 0..case.shape.nodes {
            cluster.start(at, &seeds);
        }
        let met = cluster.until(Duration::from_mins(5), Cluster::agrees);
        assert!(met.is_some(), "the cluster of {} peers did not converge", case.shape.nodes);
        cluster
    }

    /// Starts the peer with index `at`, or restarts it after its process has exited.
    pub fn start(&mut self, at: usize, seeds: &[usize]) -> InstanceId {
        self.start_as(at, &format!("node-{at}"), seeds, GENERATION + self.millis())
    }

    /// Starts or restarts the peer with index `at`, using the given node ID and gossip generation.
    pub fn start_as(
        &mut self,
        at: usize,
        id: &str,
        seeds: &[usize],
        generation: u64,
    ) -> InstanceId {
        let member = Member { role: Role::Node, at };
        let process = self.world.process(member);
        if self.machines.contains_key(&at) {
            self.world.restart(process);
        }
        self.starts += 1;
        let instance = InstanceId(self.starts.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let addr = door(at);
        let settings = Settings {
            cluster: "test".into(),
            keys: self.keys.clone(),
            boot: instance,
            generation,
            id: NodeId::parse(id.as_bytes()).expect("the generated name is valid"),
            addr,
            metadata: Vec::new(),
            timing: self.timing.clone(),
        };
        let location = Location { process, address: Address::Node };
        let make = |seed: &_, now| Peer::new(gossip::Machine::new(now, settings, seed));
        let machine = self.world.add_machine(location, id, make);
        self.world.listen(addr, Port::Gossip, vec![machine]);
        self.world.bind(addr, machine);
        self.world.set_cluster_keys(machine, &self.keys, "test");
        self.machines.insert(at, machine);
        self.truth.insert(instance, BTreeMap::new());
        let seeds = seeds.iter().map(|seed| door(*seed)).collect();
        self.world.send(machine, Order::Seeds(seeds));
        instance
    }

    /// Sets the number of upstreams that a peer has for an endpoint.
    pub fn serve(&mut self, at: usize, endpoint: &str, upstreams: u32) {
        let endpoint = EndpointId::parse(endpoint.as_bytes()).expect("the generated name is valid");
        let truth = self.truth.entry(self.instance_id(at)).or_default();
        match gossip::directory::weight_of(upstreams) {
            0 => truth.remove(&endpoint),
            weight => truth.insert(endpoint.clone(), weight),
        };
        self.order(at, Order::Serve(endpoint, upstreams));
    }

    /// Sends a command to a peer.
    pub fn order(&mut self, at: usize, order: Order) {
        self.world.send(self.machines[&at], order);
    }

    /// Crashes a peer's process, so that it does not announce its departure.
    pub fn crash(&mut self, at: usize) {
        let process = self.world.process(Member { role: Role::Node, at });
        self.world.crash(process);
    }

    /// Returns the peer with index `at`.
    pub fn peer(&self, at: usize) -> &Peer {
        self.world.host(self.machines[&at])
    }

    /// Returns a peer's instance ID.
    pub fn instance_id(&self, at: usize) -> InstanceId {
        self.peer(at).gossip.me().boot
    }

    /// Returns the indexes of the running peers.
    pub fn up(&self) -> Vec<usize> {
        let up = |at: &&usize| !self.world.is_done(self.machines[*at]);
        self.machines.keys().filter(up).copied().collect()
    }

    /// Runs the simulation for `span`.
    pub fn pass(&mut self, span: Duration) {
        self.world.run(self.world.now() + span, |_| false);
    }

    /// Runs the simulation until `holds` is true, checking every 5 ms. Returns the elapsed time, or
    /// `None` if `most` passes first.
    pub fn until(&mut self, most: Duration, holds: impl Fn(&Self) -> bool) -> Option<Duration> {
        let begun = self.world.now();
        while !holds(self) {
            if self.world.now() >= begun + most {
                return None;
            }
            self.pass(POLL_INTERVAL);
        }
        Some(self.world.now().since(begun))
    }

    /// Returns whether the cluster has converged. Every running peer must consider exactly the
    /// running peers live. Its replicated directories and its reported routes must also match the
    /// endpoints that those peers serve.
    pub fn agrees(&self) -> bool {
        self.differs().is_none()
    }

    /// Describes the first difference between a peer's view and the actual state of the cluster, if
    /// any.
    pub fn differs(&self) -> Option<String> {
        let up = self.up();
        let instances: BTreeSet<InstanceId> = up.iter().map(|at| self.instance_id(*at)).collect();
        let nothing = BTreeMap::new();
        for at in up {
            let peer = self.peer(at);
            let held = peer.gossip.held();
            if held.members - held.gone + 1 != instances.len() {
                return Some(format!(
                    "node-{at} has {} members, with {} running",
                    held.members,
                    instances.len()
                ));
            }
            let mut live: BTreeSet<InstanceId> = peer
                .gossip
                .members()
                .filter(|member| member.state.is_live())
                .map(|member| member.boot)
                .collect();
            live.insert(peer.gossip.me().boot);
            if live != instances {
                let missing = instances.difference(&live).count();
                let more = live.difference(&instances).count();
                return Some(format!(
                    "node-{at} has {missing} missing and {more} extra live members"
                ));
            }
            for instance in &instances {
                let truth = self.truth.get(instance).unwrap_or(&nothing);
                let entries = || truth.iter().map(|(endpoint, weight)| (endpoint, *weight));
                let held = peer.gossip.directory(*instance);
                if !held.is_some_and(|replica| replica.iter().eq(entries())) {
                    return Some(format!("node-{at} has the wrong directory for {instance:?}"));
                }
                let told = peer.routes.get(instance).unwrap_or(&nothing);
                if *instance != peer.gossip.me().boot && told != truth {
                    return Some(format!("node-{at} reported the wrong routes for {instance:?}"));
                }
            }
        }
        None
    }

    /// Returns whether no running peer suspects another member.
    pub fn trusts(&self) -> bool {
        self.up()
            .into_iter()
            .all(|at| self.peer(at).gossip.members().all(|member| member.state != State::Suspect))
    }

    /// Returns how many times a peer declared a running peer dead.
    pub fn false_deaths(&self) -> usize {
        let up: BTreeSet<InstanceId> = self.up().iter().map(|at| self.instance_id(*at)).collect();
        let wrong = |told: &Told| {
            matches!(told, Told::Member(instance, State::Dead)
                if up.contains(instance))
        };
        let of = |at: usize| self.peer(at).told.iter().filter(|(_, told)| wrong(told)).count();
        self.up().into_iter().map(of).sum()
    }

    /// Returns the total number of endpoints that the first running peer holds in its per-node
    /// directories.
    pub fn endpoints(&self) -> usize {
        let up = self.up();
        let Some(peer) = up.first().map(|at| self.peer(*at)) else { return 0 };
        let instances = up.iter().map(|at| self.instance_id(*at));
        instances
            .filter_map(|instance| peer.gossip.directory(instance))
            .map(gossip::directory::Replica::len)
            .sum()
    }

    /// Returns the average datagram bytes sent per running peer, including IP and UDP headers.
    pub fn bytes_each(&self) -> u64 {
        let up = self.up();
        let of = |at: &usize| {
            let counts = self.peer(*at).gossip.counts();
            counts.sent_bytes + counts.sent * HEADERS
        };
        up.iter().map(of).sum::<u64>() / (up.len() as u64).max(1)
    }

    fn millis(&self) -> u64 {
        self.world.now().as_nanos() / 1_000_000
    }
}

/// Returns the gossip address of the peer with index `at`.
pub fn door(at: usize) -> SocketAddr {
    SocketAddr::new(Member { role: Role::Node, at }.ip(), 8004)
}

/// The gossip generation (a node's start time) at the start of a simulation, in milliseconds since
/// the Unix epoch.
pub const GENERATION: u64 = 1_700_000_000_000;
/// How often `Cluster::until` evaluates its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
