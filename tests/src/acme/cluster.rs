//! The simulated nodes, their network and the event queue.

use super::ca::{Ca, MAC_KEY, ORIGIN, Policy};
use super::crypto::FakeCrypto;
use super::replica::Replica;
use crate::draw::Draw as _;
use core::time::Duration;
use pico_core::internal::acme::{
    Action, CertificateSpec, Challenge, ChallengeType, ExternalAccount, Input, Manager, Options,
    Request,
};
use pico_core::{Instant, Machine as _, Rng, Seed, UnixTime};
use std::collections::{BTreeMap, BTreeSet};

/// The wall-clock time at which a simulation starts.
const START: u64 = 1_800_000_000;
/// How long nodes take to notice a change of membership.
const DETECTION: Duration = Duration::from_secs(3);
/// How long a resolver caches a response of the DNS responder.
const DNS_TTL: Duration = Duration::from_secs(1);

/// A cluster and its CA. Times are in seconds.
pub struct Cluster {
    /// The CA.
    pub ca: Ca,
    /// Names whose DNS records do not point to the cluster, and TXT records for which the DNS
    /// command fails.
    pub misdirected: BTreeSet<String>,
    /// The TXT records that the DNS command has created.
    pub txt_records: BTreeSet<(String, String)>,
    /// How long the DNS command runs.
    pub command_time: u64,
    /// The percentage of the CA's responses that are lost.
    pub loss: u64,
    /// The log of all nodes.
    pub log: Vec<String>,
    pub(super) rng: Rng,
    seed: Seed,
    nodes: Vec<Node>,
    wanted: Vec<CertificateSpec>,
    /// When a DNS responder first answered with each value.
    dns_values_since: BTreeMap<String, Instant>,
    now: Instant,
    queue: BTreeMap<(Instant, u64), Event>,
    events: u64,
}

#[derive(Default)]
struct Node {
    manager: Option<Manager>,
    /// The number of starts. Events for an earlier run are dropped.
    run: u32,
    has_joined: bool,
    replica: Replica,
    /// While the disk is full, the records that it held when it filled up.
    full_disk: Option<Replica>,
    /// The position in each other node's log, by node and run.
    cursors: BTreeMap<(usize, u32), u64>,
    challenges: Vec<Challenge>,
    is_isolated: bool,
    is_offline: bool,
    clock_offset: i64,
}

enum Event {
    Deliver {
        node: usize,
        run: u32,
        input: Input,
    },
    Request {
        node: usize,
        run: u32,
        id: u64,
        request: Request,
    },
    /// The other nodes pull this node's changes.
    Replicate(usize),
    DetectMembers,
}

impl Cluster {
    /// Starts a cluster without names.
    pub fn new(seed: u64, nodes: usize, policy: Policy) -> Self {
        let seed = Seed::from_u64(seed);
        let mut cluster = Self {
            ca: Ca::default(),
            misdirected: BTreeSet::new(),
            txt_records: BTreeSet::new(),
            dns_values_since: BTreeMap::new(),
            command_time: 0,
            loss: 0,
            log: Vec::new(),
            rng: seed.fork("network").into_rng(),
            seed,
            nodes: (0..nodes).map(|_| Node::default()).collect(),
            wanted: Vec::new(),
            now: Instant::ZERO,
            queue: BTreeMap::new(),
            events: 0,
        };
        cluster.ca.policy = policy;
        (0..nodes).for_each(|node| cluster.start(node));
        cluster
    }

    /// Adds a custom domain on all nodes.
    pub fn want(&mut self, name: &str, method: ChallengeType) {
        self.add(CertificateSpec {
            name: name.into(),
            challenge_type: method,
            fallback: None,
            is_server_name: false,
            tenant: None,
        });
    }

    /// Adds a tenant's custom domain on all nodes.
    pub fn want_for(&mut self, tenant: &str, name: &str) {
        let (name, tenant) = (name.into(), Some(tenant.into()));
        self.add(CertificateSpec {
            name,
            challenge_type: ChallengeType::Http01,
            fallback: None,
            is_server_name: false,
            tenant,
        });
    }

    /// Adds one of the server's own names on all nodes.
    pub fn want_own(&mut self, name: &str, method: ChallengeType, fallback: Option<ChallengeType>) {
        self.add(CertificateSpec {
            name: name.into(),
            challenge_type: method,
            fallback,
            is_server_name: true,
            tenant: None,
        });
    }

    /// Asks a node to renew a certificate now.
    pub fn renew(&mut self, index: usize, name: &str) {
        self.send(index, Input::Renew(name.into()));
    }

    /// Fills a node's disk, or frees it.
    pub fn set_disk_full(&mut self, index: usize, is_full: bool) {
        let node = &mut self.nodes[index];
        node.full_disk = is_full.then(|| node.replica.clone());
    }

    /// Starts or restarts a node with its stored records.
    pub fn start(&mut self, index: usize) {
        self.kill(index);
        let node = &mut self.nodes[index];
        node.run += 1;
        if let Some(stored) = &node.full_disk {
            node.replica = stored.clone();
            node.cursors.clear();
        }
        let seed = self.seed.fork_at(&name(index), node.run.into());
        let mut options = Options::new(format!("{ORIGIN}/directory"), name(index));
        let external = ExternalAccount { key_id: "id".into(), hmac_key: MAC_KEY.into() };
        options.external_account = self.ca.policy.needs_binding.then_some(external);
        node.manager =
            Some(Manager::new(options, Box::new(FakeCrypto(seed.clone().into_rng())), &seed));
        self.send(index, Input::UnixTime(UnixTime::from_unix(self.unix_time_of(index))));
        self.send(index, Input::WantedCertificates(self.wanted.clone()));
        for record in self.nodes[index].replica.changes(&mut 0) {
            self.send(index, Input::Record { key: record.key, value: record.value });
        }
    }

    /// Stops a node without warning.
    pub fn kill(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        (node.manager, node.has_joined) = (None, false);
        node.challenges.clear();
        self.schedule(DETECTION, Event::DetectMembers);
    }

    /// Replaces a node by one with an empty disk.
    pub fn replace(&mut self, index: usize) {
        self.nodes[index] = Node { run: self.nodes[index].run, ..Node::default() };
        self.start(index);
    }

    /// Moves a node to the other side of a partition, or back. Both sides can reach the CA.
    pub fn isolate(&mut self, index: usize, is_isolated: bool) {
        self.nodes[index].is_isolated = is_isolated;
        self.schedule(DETECTION, Event::DetectMembers);
    }

    /// Reports to a starting node that it has found none of its seeds.
    pub fn fail_join(&mut self, index: usize) {
        self.send(index, Input::JoinFailed);
    }

    /// Cuts a node off from the CA, or connects it again.
    pub fn set_offline(&mut self, index: usize, is_offline: bool) {
        self.nodes[index].is_offline = is_offline;
    }

    /// Sets the error of a node's clock.
    pub fn set_clock(&mut self, index: usize, offset: i64) {
        self.nodes[index].clock_offset = offset;
        self.send(index, Input::UnixTime(UnixTime::from_unix(self.unix_time_of(index))));
    }

    /// Overwrites one of the first node's records.
    pub fn corrupt_record(&mut self, index: usize, value: Vec<u8>) {
        let records = self.nodes[0].replica.changes(&mut 0);
        if let Some(record) = records.iter().cycle().nth(index) {
            self.write(0, record.key.clone(), Some(value.into()));
        }
    }

    /// Runs the simulation for a time.
    pub fn run(&mut self, seconds: u64) {
        self.run_until_request(seconds, |_| false);
    }

    /// Runs until the CA has handled a request whose URL satisfies `has_suspended_connections`, and
    /// returns the node that sent the request. That node has not received the response yet.
    pub fn run_until_request(
        &mut self,
        seconds: u64,
        mut is_awaited: impl FnMut(&str) -> bool,
    ) -> Option<usize> {
        let end = self.now + Duration::from_secs(seconds);
        loop {
            let timers = self.nodes.iter().enumerate();
            let timer =
                timers.filter_map(|(i, it)| Some((it.manager.as_ref()?.deadline()?, i))).min();
            let event = self.queue.first_key_value().map(|((at, _), _)| *at);
            let next = event.into_iter().chain(timer.map(|(at, _)| at)).min();
            self.now = self.now.max(next.unwrap_or(end).min(end));
            if next.is_none_or(|next| next > end) {
                return None;
            }
            if let Some((_, node)) = timer.filter(|(at, _)| *at <= self.now) {
                self.step(node, Manager::tick);
            } else if let Some((_, event)) = self.queue.pop_first() {
                let mut sender = None;
                if let Event::Request { node, request, .. } = &event {
                    sender = is_awaited(&request.url).then_some(*node);
                }
                self.handle(event);
                if sender.is_some() {
                    return sender;
                }
            }
        }
    }

    /// Returns the correct time.
    pub fn unix_time(&self) -> u64 {
        START + (self.now - Instant::ZERO).as_secs()
    }

    /// Returns the number of nodes, running or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the manager of a running node.
    pub fn manager(&self, index: usize) -> Option<&Manager> {
        self.nodes[index].manager.as_ref()
    }

    /// Returns whether every member of the cluster has a valid certificate for `name`.
    pub fn serves(&self, name: &str) -> bool {
        let members = self.nodes.iter().filter(|node| node.has_joined);
        members.filter_map(|node| node.manager.as_ref()).all(|manager| {
            manager
                .certificates()
                .any(|it| it.name == name && it.not_after.as_unix() > self.unix_time())
        })
    }

    /// Returns whether every node answers all challenges that the CA is validating.
    pub fn answers_validations(&self) -> bool {
        self.ca.validating().all(|it| self.nodes.iter().all(|node| node.challenges.contains(&it)))
    }

    fn add(&mut self, wanted: CertificateSpec) {
        self.wanted.push(wanted);
        (0..self.nodes.len())
            .for_each(|node| self.send(node, Input::WantedCertificates(self.wanted.clone())));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Deliver { node, run, input } if self.nodes[node].run == run => {
                self.send(node, input);
            }
            Event::Deliver { .. } => {}
            Event::Request { node, run, id, request } => {
                let result = if self.nodes[node].is_offline {
                    Err("connection refused".into())
                } else {
                    Ok(self.ask_ca(&request))
                };
                if !self.rng.chance(self.loss, 100) {
                    let input = Input::Response { id, result };
                    self.schedule_soon(Event::Deliver { node, run, input });
                }
            }
            Event::Replicate(node) => self.replicate(node),
            Event::DetectMembers => {
                // A node joins only after it has caught up.
                (0..self.nodes.len()).for_each(|node| self.replicate(node));
                for node in 0..self.nodes.len() {
                    self.nodes[node].has_joined = self.nodes[node].manager.is_some();
                    self.send(
                        node,
                        Input::Members(self.side_of(node).into_iter().map(name).collect()),
                    );
                }
            }
        }
    }

    fn ask_ca(&mut self, request: &Request) -> pico_core::internal::acme::Response {
        let unix_time = self.unix_time();
        let members: Vec<&Node> = self.nodes.iter().filter(|node| node.has_joined).collect();
        // A load balancer passes the CA's request to any member.
        let asked = members.get(self.rng.index(members.len()));
        let is_answered =
            |challenge: &Challenge| asked.is_some_and(|it| it.challenges.contains(challenge));
        let has_command = |record: &str| {
            let domain = record.trim_start_matches("_acme-challenge.");
            let mut names =
                self.wanted.iter().filter(|it| it.name.trim_start_matches("*.") == domain);
            names.any(|it| it.fallback.unwrap_or(it.challenge_type) == ChallengeType::Dns01Command)
        };
        self.ca.respond(unix_time, request, &mut |challenge| match challenge {
            Challenge::Http { host, .. } => {
                Some(is_answered(challenge) && !self.misdirected.contains(host))
            }
            Challenge::Dns { name, value } if has_command(name) => {
                Some(self.txt_records.contains(&(name.clone(), value.clone())))
            }
            Challenge::Dns { name, value } => {
                let age = self.dns_values_since.get(value).map(|since| self.now.since(*since));
                assert!(age.is_none_or(|age| age > DNS_TTL), "{name} may still be cached");
                Some(is_answered(challenge) && !self.misdirected.contains(name))
            }
        })
    }

    fn set_challenges(&mut self, node: usize, challenges: Vec<Challenge>) {
        for challenge in &challenges {
            if let Challenge::Dns { value, .. } = challenge {
                self.dns_values_since.entry(value.clone()).or_insert(self.now);
            }
        }
        self.nodes[node].challenges = challenges;
    }

    fn replicate(&mut self, from: usize) {
        for to in self.side_of(from).into_iter().filter(|to| *to != from) {
            let source = (from, self.nodes[from].run);
            let mut cursor = self.nodes[to].cursors.get(&source).copied().unwrap_or(0);
            let records = self.nodes[from].replica.changes(&mut cursor);
            self.nodes[to].cursors.insert(source, cursor);
            let replica = &mut self.nodes[to].replica;
            let new: Vec<_> = records.into_iter().filter(|it| replica.merge(it.clone())).collect();
            if !new.is_empty() {
                self.schedule_soon(Event::Replicate(to));
            }
            for record in new {
                self.send(to, Input::Record { key: record.key, value: record.value });
            }
        }
    }

    /// Returns the running nodes that a running node can reach, including itself.
    fn side_of(&self, index: usize) -> Vec<usize> {
        let side = |index: usize| self.manager(index).map(|_| self.nodes[index].is_isolated);
        (0..self.nodes.len()).filter(|it| side(*it).is_some() && side(*it) == side(index)).collect()
    }

    fn send(&mut self, node: usize, input: Input) {
        self.step(node, |manager, now| manager.handle(now, input));
    }

    fn step(&mut self, node: usize, step: impl FnOnce(&mut Manager, Instant)) {
        let run = self.nodes[node].run;
        let Some(manager) = &mut self.nodes[node].manager else { return };
        step(manager, self.now);
        manager.tick(self.now);
        assert!(manager.deadline().is_none_or(|at| at > self.now), "the manager makes no progress");
        for action in core::iter::from_fn(|| manager.poll()).collect::<Vec<_>>() {
            match action {
                Action::Request { id, request } => {
                    self.schedule_soon(Event::Request { node, run, id, request });
                }
                Action::Write { key, value, .. } => self.write(node, key, value),
                Action::Flush(id) => {
                    let input =
                        Input::Flushed { id, success: self.nodes[node].full_disk.is_none() };
                    self.schedule_soon(Event::Deliver { node, run, input });
                }
                Action::RunDnsCommand { id, present, name, value } => {
                    let result = if self.misdirected.contains(&name) {
                        Err("no such zone".into())
                    } else {
                        Ok(())
                    };
                    if present {
                        self.txt_records.insert((name, value));
                    } else {
                        self.txt_records.remove(&(name, value));
                    }
                    let input = Input::CommandDone { id, result };
                    let delay = Duration::from_secs(self.command_time) + self.latency();
                    self.schedule(delay, Event::Deliver { node, run, input });
                }
                Action::SetChallenges(challenges) => self.set_challenges(node, challenges),
                Action::CertificatesChanged => {}
                Action::Event(event) => {
                    self.log.push(format!(
                        "{} {}: {event:?}",
                        UnixTime::from_unix(self.unix_time()),
                        name(node)
                    ));
                }
            }
        }
    }

    fn write(&mut self, node: usize, key: bytes::Bytes, value: Option<bytes::Bytes>) {
        let (unix_time, run) = (self.unix_time_of(node), self.nodes[node].run);
        self.nodes[node].replica.write(key.clone(), value.clone(), unix_time);
        self.schedule(
            Duration::ZERO,
            Event::Deliver { node, run, input: Input::Record { key, value } },
        );
        self.schedule_soon(Event::Replicate(node));
    }

    fn unix_time_of(&self, node: usize) -> u64 {
        self.unix_time().saturating_add_signed(self.nodes[node].clock_offset)
    }

    fn schedule_soon(&mut self, event: Event) {
        let delay = self.latency();
        self.schedule(delay, event);
    }

    fn latency(&mut self) -> Duration {
        self.rng.span(Duration::from_millis(1), Duration::from_millis(200))
    }

    fn schedule(&mut self, delay: Duration, event: Event) {
        self.events += 1;
        self.queue.insert((self.now + delay, self.events), event);
    }
}

fn name(node: usize) -> String {
    format!("node-{node}")
}
