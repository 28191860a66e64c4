//! The record of every process instance that took part in a run.

use crate::case::{Member, Role};
use crate::kernel::{ProcessId, SeatId};
use pico_core::Instant;

/// All process instances of a run, both running and exited.
#[derive(Debug, Default)]
pub struct Cast {
    lives: Vec<Life>,
}

/// One instance of a member's process, from its start to its exit.
#[derive(Clone, Debug)]
pub struct Life {
    /// The member that this is an instance of.
    pub member: Member,
    /// Number of earlier instances of the same member.
    pub number: usize,
    /// The name that this instance used.
    pub name: String,
    /// Whether this is a node of another cluster that has taken over the member's address.
    pub foreign: bool,
    /// The simulated process, which is the same for all instances of a member.
    pub process: ProcessId,
    /// The instance's state machines. A node has its control plane first, then its workers. Other
    /// roles have one.
    pub seats: Vec<SeatId>,
    /// When the instance started.
    pub born: Instant,
    /// When the instance was asked to shut down gracefully.
    pub told: Option<Instant>,
    /// When the instance exited.
    pub ended: Option<Instant>,
}

impl Life {
    /// Returns whether the instance is still running.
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
    /// Returns all process instances with this role, in start order.
    pub fn of(&self, role: Role) -> impl Iterator<Item = &Life> {
        self.lives.iter().filter(move |life| life.member.role == role)
    }

    /// Returns the running process instances.
    pub fn alive(&self) -> impl Iterator<Item = &Life> {
        self.lives.iter().filter(|life| life.is_alive())
    }

    /// Returns a member's running instance, if any.
    pub fn now(&self, member: Member) -> Option<&Life> {
        self.alive().find(|life| life.member == member)
    }

    /// Returns the number of times a member has been started.
    pub fn lives(&self, member: Member) -> usize {
        self.lives.iter().filter(|life| life.member == member).count()
    }

    /// Returns the process instance that owns this state machine.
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
