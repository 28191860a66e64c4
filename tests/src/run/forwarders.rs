//! Runs the state machine of `pico forward` between TCP clients and the nodes.

use super::Run;
use super::boot::PORTS;
use crate::actors::tcp::Opening;
use crate::case::TcpWay;
use crate::kernel::{Location, MachineId, ProcessId};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Limits;
use pico_core::agent::{BearerToken, Server};
use pico_core::host::{Address, Port, Transport};
use pico_core::id::WorkerId;
use pico_core::internal::forward::{Failure, Forwarder, Options, Outcome, Report};
use pico_core::internal::memory::MemoryBudget;
use std::sync::Arc;

/// The forwarder of one connection. Connections differ in their tokens, so each has its own.
#[derive(Debug)]
pub struct Forwarding {
    /// The forwarder's state machine.
    pub machine: MachineId,
    /// The forwarder's memory for buffers.
    pub budget: MemoryBudget,
    /// What the forwarder has reported, as of the end of its client's connections.
    pub reports: Vec<Report>,
}

impl Forwarding {
    /// Returns the result of the connection, if it has ended.
    pub fn outcome(&self) -> Option<&Outcome> {
        if let Report::Closed(outcome) = self.reports.last()? { Some(outcome) } else { None }
    }

    /// Returns whether the connection was suspended, and later ended cleanly.
    pub fn has_survived(&self) -> bool {
        self.reports.iter().any(|report| matches!(report, Report::Resumed(..)))
            && self.outcome().is_some_and(|outcome| outcome.failure.is_none())
    }

    /// Returns the status with which a node refused to open the connection.
    pub(super) fn refusal(&self) -> Option<u16> {
        let Some(Failure::Refused { status, .. }) = self.outcome()?.failure else { return None };
        Some(status)
    }
}

impl Run {
    /// Starts a forwarder for a connection, and returns how its client connects to it.
    pub(super) fn add_forwarder(&mut self, process: ProcessId, id: u64) -> Opening {
        let number = u16::try_from(self.forwarders.len() + 1).expect("there are few connections");
        let endpoint = self.tcp_plans().of(id).endpoint;
        let is_starved = id.is_multiple_of(4) && !self.case.is_deployment();
        let budget = MemoryBudget::new(if is_starved { 0 } else { 32 << 20 });
        let token =
            self.tcp_credentials(id).map(|header| BearerToken(header.replace("Bearer ", "")));
        let host = self.client_of(id);
        let name = format!("{}/forward-{id}", host.name());
        let location = Location { process, address: Address::Worker(WorkerId(number)) };
        let machine = self.start_forwarder(location, &name, endpoint, token, budget.clone());
        let to = SocketAddr::new(host.ip(), 10_000 + number);
        self.world.listen(to, Port::Proxy, vec![machine]);
        self.forwarders.insert(id, Forwarding { machine, budget, reports: Vec::new() });
        // To a client, the forwarder's port behaves like a fixed port.
        let way = TcpWay::FixedPort;
        let transport = Transport::Plain;
        Opening { id, way, to: vec![to], transport, bytes: Vec::new(), host: String::new() }
    }

    /// Starts a forwarder for the endpoint with the index `endpoint`.
    pub(super) fn start_forwarder(
        &mut self,
        location: Location,
        name: &str,
        endpoint: usize,
        token: Option<BearerToken>,
        memory_budget: MemoryBudget,
    ) -> MachineId {
        let options = Options {
            endpoint: self.work.endpoints[endpoint].parse().expect("the generated name is valid"),
            full_name: None,
            server: Server {
                host: self.server_name(self.world.member(location.process)),
                port: PORTS[0].1,
                prefix: String::new(),
            },
            transport: self.transport(),
            proxy: None,
            token,
            grace_period: Duration::ZERO,
            memory_budget,
        };
        let handshake_timeout = Duration::from_secs(30);
        // The configuration of a deployment's servers does not apply to `pico forward`.
        let limits = if self.case.is_deployment() { Arc::default() } else { self.limits() };
        let limits = Arc::new(Limits { handshake_timeout, ..(*limits).clone() });
        let machine = self
            .world
            .add_machine(location, name, |seed, _| Forwarder::new(options, seed.clone(), limits));
        self.enable_tls_client(machine)
    }

    /// Runs until the forwarders have delivered what their clients left behind, or have given up.
    pub(super) fn until_forwarders_are_done(&mut self) {
        let latest = self.world.now() + super::RETRANSMIT_MAX;
        loop {
            let mut is_done = true;
            for it in self.forwarders.values_mut().filter(|it| it.outcome().is_none()) {
                let forwarder = self.world.host_mut::<Forwarder>(it.machine);
                it.reports.extend(core::iter::from_fn(|| forwarder.poll_report()));
                is_done &= it.reports.is_empty() || it.outcome().is_some();
            }
            if is_done || self.violation.is_some() || self.world.now() >= latest {
                return;
            }
            self.advance(super::RECOVERY);
        }
    }
}
