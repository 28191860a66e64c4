//! Records every process that took part in a run. A host that restarts has one record per start.

use crate::case::{Member, Role};
use crate::kernel::{MachineId, NEVER, ProcessId};
use pico_core::Instant;
use std::collections::BTreeMap;

/// The records of all processes of a run, both running and exited.
#[derive(Debug, Default)]
pub struct Instances {
    all: Vec<Instance>,
    /// The index of each state machine's process.
    owners: BTreeMap<MachineId, usize>,
}

/// One lifetime of a simulated host's process, from its start to its exit.
#[derive(Clone, Debug)]
pub struct Instance {
    /// The simulated host on which the process ran.
    pub member: Member,
    /// Number of times that the host's process was started before this one.
    pub number: usize,
    /// The name under which the process ran, which can change at a restart.
    pub name: String,
    /// Whether the process is a node of another cluster that has taken over the host's address.
    pub foreign: bool,
    /// The simulator's ID for the process, which stays the same when the host restarts.
    pub process: ProcessId,
    /// The process's state machines. For a node, the control plane comes first, then the workers.
    /// For an agent's host, the agent of the load comes first, then those of the users' sites.
    pub machines: Vec<MachineId>,
    /// When the process started.
    pub started: Instant,
    /// When the process was asked to shut down gracefully.
    pub stop_requested: Option<Instant>,
    /// When the process exited.
    pub ended: Option<Instant>,
    /// Why the process exited.
    pub exit: Option<Exit>,
}

/// The ways in which a process can exit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// A graceful shutdown has finished.
    Drained,
    /// A fault has killed the process.
    Crash,
    /// The host has lost power.
    PowerLoss,
    /// The process has exited by itself.
    Unrequested,
}

impl Instance {
    /// Returns whether the process is still running.
    pub const fn is_alive(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns when the process was asked to shut down or else exited, or [`NEVER`].
    pub fn stopped_at(&self) -> Instant {
        self.stop_requested.or(self.ended).unwrap_or(NEVER)
    }

    /// Returns whether the process had neither exited nor started to shut down by a time.
    pub fn serves_until(&self, at: Instant) -> bool {
        at < self.stopped_at()
    }

    /// Returns whether the process ran at any time from `from` to `to`.
    pub fn ran_within(&self, from: Instant, to: Instant) -> bool {
        self.started <= to && self.ended.is_none_or(|ended| ended > from)
    }

    /// Returns a node's workers, or an empty slice for other roles.
    pub fn workers(&self) -> &[MachineId] {
        match self.member.role {
            Role::Node => self.machines.get(1..).unwrap_or_default(),
            Role::Agent
            | Role::Service
            | Role::Client
            | Role::Balancer
            | Role::Operator
            | Role::Ca => &[],
        }
    }
}

impl Instances {
    /// Returns all running and exited processes with this role, in start order.
    pub fn of(&self, role: Role) -> impl Iterator<Item = &Instance> {
        self.all.iter().filter(move |instance| instance.member.role == role)
    }

    /// Returns the running processes.
    pub fn alive(&self) -> impl Iterator<Item = &Instance> {
        self.all.iter().filter(|instance| instance.is_alive())
    }

    /// Returns the process that is running on a simulated host, if any.
    pub fn current(&self, member: Member) -> Option<&Instance> {
        self.alive().find(|instance| instance.member == member)
    }

    /// Returns the number of times that a simulated host's process has been started.
    pub fn start_count(&self, member: Member) -> usize {
        self.all.iter().filter(|instance| instance.member == member).count()
    }

    /// Returns the process that owns this state machine.
    pub fn owner_of(&self, machine: MachineId) -> Option<&Instance> {
        self.owners.get(&machine).map(|index| &self.all[*index])
    }

    pub(super) fn begin(&mut self, instance: Instance) {
        self.owners.extend(instance.machines.iter().map(|machine| (*machine, self.all.len())));
        self.all.push(instance);
    }

    pub(super) fn current_mut(&mut self, member: Member) -> Option<&mut Instance> {
        self.all.iter_mut().find(|instance| instance.member == member && instance.is_alive())
    }
}
