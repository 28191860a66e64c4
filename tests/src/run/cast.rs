//! Records every process that took part in a run. A host that restarts has one record per start.

use crate::case::{Member, Role};
use crate::kernel::{ProcessId, SeatId};
use pico_core::Instant;

/// The records of all processes of a run, both running and exited.
#[derive(Debug, Default)]
pub struct Cast {
    lives: Vec<Life>,
}

/// One lifetime of a simulated host's process, from its start to its exit.
#[derive(Clone, Debug)]
pub struct Life {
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
    /// Other roles have one state machine.
    pub seats: Vec<SeatId>,
    /// When the process started.
    pub born: Instant,
    /// When the process was asked to shut down gracefully.
    pub told: Option<Instant>,
    /// When the process exited.
    pub ended: Option<Instant>,
}

impl Life {
    /// Returns whether the process is still running.
    pub const fn is_alive(&self) -> bool {
        self.ended.is_none()
    }

    /// Returns a node's workers, or an empty slice for other roles.
    pub fn workers(&self) -> &[SeatId] {
        match self.member.role {
            Role::Node => self.seats.get(1..).unwrap_or_default(),
            Role::Agent | Role::Service | Role::Client | Role::Balancer | Role::Operator => &[],
        }
    }
}

impl Cast {
    /// Returns all running and exited processes with this role, in start order.
    pub fn of(&self, role: Role) -> impl Iterator<Item = &Life> {
        self.lives.iter().filter(move |life| life.member.role == role)
    }

    /// Returns the running processes.
    pub fn alive(&self) -> impl Iterator<Item = &Life> {
        self.lives.iter().filter(|life| life.is_alive())
    }

    /// Returns the process that is running on a simulated host, if any.
    pub fn now(&self, member: Member) -> Option<&Life> {
        self.alive().find(|life| life.member == member)
    }

    /// Returns the number of times that a simulated host's process has been started.
    pub fn lives(&self, member: Member) -> usize {
        self.lives.iter().filter(|life| life.member == member).count()
    }

    /// Returns the process that owns this state machine.
    pub fn whose(&self, seat: SeatId) -> Option<&Life> {
        self.lives.iter().find(|life| life.seats.contains(&seat))
    }

    pub(super) fn begin(&mut self, life: Life) {
        self.lives.push(life);
    }

    pub(super) fn now_mut(&mut self, member: Member) -> Option<&mut Life> {
        self.lives.iter_mut().find(|life| life.member == member && life.is_alive())
    }
}
