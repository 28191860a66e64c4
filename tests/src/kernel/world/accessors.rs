//! Read-only accessors for the state of a simulation.

use super::World;
use crate::kernel::driver::Driver;
use crate::kernel::net::Net;
use crate::kernel::trace::Trace;
use crate::kernel::{Capture, MachineId, ProcessId};
use pico_core::host::{Host, Port};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::{Instant, UnixTime};

impl World {
    /// Returns the host on which a process runs.
    pub fn member(&self, process: ProcessId) -> crate::case::Member {
        self.processes[process.0].member
    }

    /// Returns the current simulation time.
    pub const fn now(&self) -> Instant {
        self.now
    }

    /// Returns the state machine with ID `machine`, which must be of type `H`. The state machine
    /// remains available after its process exits.
    pub fn host<H: Host + 'static>(&self, machine: MachineId) -> &H {
        let machine = self.machines[machine.0].driver.any().downcast_ref::<Driver<H>>();
        &machine.expect("the state machine has the requested type").host
    }

    /// Returns the number of connections that a state machine's driver holds. For a finished state
    /// machine, returns the number held when it finished.
    pub fn connections(&self, machine: MachineId) -> usize {
        self.machines[machine.0].driver.connections()
    }

    /// Returns the number of TLS handshakes in progress on one port of a state machine's driver.
    pub fn handshakes(&self, machine: MachineId, port: Port) -> usize {
        self.machines[machine.0].driver.handshakes().count(port)
    }

    /// Returns the earliest deadline among the handshakes in progress in a state machine's driver.
    pub fn handshake_deadline(&self, machine: MachineId) -> Option<Instant> {
        self.machines[machine.0].driver.handshakes().deadline()
    }

    /// Returns the IDs of the connections that a state machine's driver holds.
    pub fn conns(&self, machine: MachineId) -> Vec<ConnId> {
        self.machines[machine.0].driver.conns()
    }

    /// Returns the size in bytes of the send buffer of each of a state machine's connections.
    pub fn outbox_sizes(&self, machine: MachineId) -> Vec<usize> {
        self.machines[machine.0].driver.outbox_sizes()
    }

    /// Returns whether a state machine has finished or its process has exited.
    pub fn is_done(&self, machine: MachineId) -> bool {
        self.machines[machine.0].driver.is_done()
    }

    /// Returns whether a process is running, that is, has not crashed or lost power.
    pub fn is_running(&self, process: ProcessId) -> bool {
        self.processes[process.0].running
    }

    /// Returns whether a process is currently paused by a fault.
    pub fn is_paused(&self, process: ProcessId) -> bool {
        self.processes[process.0].cpu.resumes_at(self.now) > self.now
    }

    /// Returns the current time on a process's monotonic clock.
    pub fn local(&self, process: ProcessId) -> Instant {
        self.processes[process.0].clock.local(self.now)
    }

    /// Returns the current time on the wall clock of a process's host.
    pub fn unix_time(&self, process: ProcessId) -> UnixTime {
        self.plan.wall_clock(self.processes[process.0].member).read(self.now)
    }

    /// Returns the events that the state machines have reported for logging.
    pub fn log_events(&self) -> &[(Instant, MachineId, LogEvent)] {
        &self.out.log_events
    }

    /// Returns the evictions and refusals in the tables of UDP flows, each with its worker.
    pub fn flow_decisions(&self) -> &[(MachineId, crate::kernel::FlowDecision)] {
        &self.out.flow_decisions
    }

    /// Iterates over the times at which these state machines stopped listening on the proxy port.
    /// The time is `NEVER` for one that has not.
    pub fn proxy_port_closures(&self, machines: &[MachineId]) -> impl Iterator<Item = Instant> {
        let closures = &self.out.proxy_port_closures;
        machines
            .iter()
            .map(|machine| closures.get(machine).copied().unwrap_or(crate::kernel::NEVER))
    }

    /// Returns when a control plane was last pending, which can last for less than a round of checks.
    pub fn last_pending(&self, machine: MachineId) -> Option<Instant> {
        self.out.last_pending.get(&machine).copied()
    }

    /// Iterates over the public ports of a state machine, with their protocols and endpoints.
    pub fn public_ports(&self, machine: MachineId) -> impl Iterator<Item = (u16, &str, &str)> {
        let own = self.out.public_ports.iter().filter(move |(key, _)| key.0 == machine);
        own.map(|((_, port, protocol), endpoint)| (*port, protocol.name(), endpoint.as_str()))
    }

    /// Returns the trace of the run so far.
    pub const fn trace(&self) -> &Trace {
        &self.out.trace
    }

    /// Returns what nodes and agents have sent on tunnels and links.
    pub const fn capture(&self) -> &Capture {
        &self.out.capture
    }

    /// Returns the simulated network.
    pub const fn net(&self) -> &Net {
        &self.out.net
    }

    /// Returns the number of simulation events processed so far.
    pub const fn events(&self) -> u64 {
        self.handled
    }
}
