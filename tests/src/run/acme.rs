//! Automatic certificates in a run: starts the CA and the nodes' ACME clients.

use super::{Instance, Run};
use crate::acme::{AcmeDriver, Ca, CaServer, DNS_PORT, FakeCrypto, HTTP_PORT, ORIGIN};
use crate::case::{Member, Role};
use crate::kernel::{Location, MachineId, ProcessId, START_UNIX_SECS};
use crate::rules::{Rule, host_name};
use crate::sites;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Seed;
use pico_core::host::{Address, Port};
use pico_core::internal::acme::{ChallengeType, Manager, Options, RenewalState};
use pico_core::internal::certificates::{AcmeClient, NamePolicy};
use pico_core::internal::host::Recipient;
use pico_core::node::ControlPlane;
use std::collections::BTreeSet;

impl Run {
    pub(super) fn add_ca(&mut self, process: ProcessId, name: &str) -> MachineId {
        let nodes = (0..self.case.shape.nodes).map(|at| Member { role: Role::Node, at }.ip());
        let quirks = self.case.shape.ca_quirks.clone();
        let make = |seed: &Seed, _| CaServer::new(nodes.collect(), quirks, seed.clone().into_rng());
        let machine =
            self.world.add_machine(Location { process, address: Address::Node }, name, make);
        self.world.listen(ca_address(), Port::Proxy, vec![machine]);
        self.world.bind(ca_address(), machine);
        machine
    }

    /// Starts the ACME client of a node that has not run yet, and opens its ports for challenges.
    pub(super) fn start_acme(
        &mut self,
        (member, process): (Member, ProcessId),
        name: &str,
        machines: &[MachineId],
    ) {
        let seed = Seed::from_u64(self.case.seed).fork_at("acme", machines[0].0 as u64);
        let options = Options::new(format!("{ORIGIN}/directory"), self.node_name(name));
        let manager =
            Manager::new(options, Box::new(FakeCrypto(seed.fork("keys").into_rng())), &seed);
        let names = NamePolicy {
            domains: DOMAINS.map(String::from).into(),
            has_public_ca: false,
            has_http_port: true,
            dns_challenge_type: Some(ChallengeType::Dns01),
            name_server: None,
        };
        let clocks = (self.world.local(process), self.world.unix_time(process));
        let node = self.world.host::<ControlPlane>(machines[0]);
        let client = AcmeClient::new(
            clocks,
            manager,
            names,
            vec!["proxy".into()],
            node.snapshot(),
            node.records(),
        );
        let location = Location { process, address: Recipient::Acme.address() };
        let mut driver = AcmeDriver::new(client, ca_address());
        let shape = &self.case.shape;
        let starts_last = self.acme_drivers.len() + 1 == shape.nodes;
        driver.to_renew = (shape.acme_renewal && starts_last).then_some(DOMAINS[1]);
        let make = |_: &Seed, _| driver;
        let driver = self.world.add_machine(location, &format!("{name}/acme"), make);
        self.world.bind(SocketAddr::new(member.ip(), DNS_PORT), driver);
        let redirect = SocketAddr::new(member.ip(), HTTP_PORT);
        self.world.listen(redirect, Port::Redirect, machines[1..].to_vec());
        self.acme_drivers.insert(machines[0], driver);
    }

    /// Returns the CA, if the case has one.
    pub fn ca(&self) -> Option<&Ca> {
        let instance = self.instances.of(Role::Ca).next()?;
        Some(&self.world.host::<CaServer>(instance.machines[0]).ca)
    }

    /// Runs until the nodes have their certificates, or the backoff after failed orders has passed.
    pub(super) fn await_certificates(&mut self) {
        let latest = self.world.now() + BACKOFF_MAX;
        while self.violation.is_none()
            && self.missing_certificate().is_some()
            && self.world.now() < latest
        {
            self.advance(super::RECOVERY);
        }
    }

    /// Describes a running node whose valid certificates are not those that its rules require, or
    /// that still waits for a requested renewal.
    /// Nodes that cannot find each other fail each other's validations, so they are not judged.
    pub fn missing_certificate(&self) -> Option<String> {
        let now = START_UNIX_SECS + self.world.now().as_nanos() / 1_000_000_000;
        self.instances.alive().filter(|_| self.can_be_joined()).find_map(|node| {
            let driver = self.world.host::<AcmeDriver>(*self.acme_drivers.get(&node.machines[0])?);
            let valid = driver.installed.iter().filter(|(_, expiry)| expiry.as_unix() > now);
            let valid: BTreeSet<_> = valid.map(|(name, _)| name.clone()).collect();
            let wanted = self.wanted_names(node);
            let status = driver.client.manager().status();
            let is_renewing =
                status.iter().filter_map(|it| it.renewal).any(|it| it != RenewalState::Issued);
            (valid != wanted || is_renewing).then(|| {
                format!("{} needs {wanted:?}, but serves {valid:?}: {status:?}", node.name)
            })
        })
    }

    fn wanted_names(&self, node: &Instance) -> BTreeSet<String> {
        let version = self.rules_version(node.member);
        let custom = self.work.endpoints.iter().enumerate().filter_map(|(index, endpoint)| {
            let rule = Rule::of(&self.case, version, index);
            (rule.has_domain && !rule.passthrough).then(|| host_name(endpoint, true))
        });
        // A wildcard domain gets no certificate, because its owner has not delegated the challenge.
        let registry = self.node(node).map(|node| &node.snapshot().registry);
        let is_assigned =
            registry.is_some_and(|registry| registry.domains.get(sites::DOMAIN).is_some());
        let managed = is_assigned.then(|| sites::DOMAIN.to_owned());
        custom.chain(managed).chain(DOMAINS.map(String::from)).collect()
    }
}

fn ca_address() -> SocketAddr {
    SocketAddr::new(Member { role: Role::Ca, at: 0 }.ip(), 443)
}

/// The names in `acme.domains`. The CA validates the first by HTTP and the second by DNS.
const DOMAINS: [&str; 2] = ["pico.test", "*.pico.test"];
/// The backoff after the third failed validation of a name, and time for the earlier attempts.
const BACKOFF_MAX: Duration = Duration::from_mins(30);
