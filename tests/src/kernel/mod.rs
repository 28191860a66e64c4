//! The simulator's kernel: a single-threaded, deterministic discrete-event simulation.
//!
//! A [`World`] contains state machines, the [`Net`] between them, and one event queue ordered by
//! time and sequence number. A state machine is any [`pico_core::host::Host`], driven by
//! [`pico_core::drive`] exactly as in a real driver. One such call is a *turn*. Each process has a
//! drifting clock, and its turns consume simulated CPU time.
//!
//! All randomness derives from one seed, forked by name, and the [`Case`](crate::case::Case) lists
//! the faults. A running hash of all inputs and actions shows whether two runs were identical.
//!
//! The kernel itself injects clock, CPU, DNS and network faults. The caller injects process faults
//! (crash, power loss, shutdown) with [`World::crash`], [`World::power_off`] and [`World::restart`],
//! because only the caller can create new state machines after a restart.

mod clock;
mod cpu;
mod driver;
mod events;
mod faults;
mod flow_log;
mod net;
mod ports;
mod rng;
mod scheduled;
mod slab;
mod tap;
mod trace;
mod turn;
mod udp;
mod walk;
mod world;

pub use clock::START_UNIX_SECS;
pub use flow_log::{FlowDecision, ObservedFlow};
pub use net::history::{Connection, History, NEVER, SocketId};
pub use net::{CapturedDatagram, Counts, Incident, Net};
pub use tap::{Call, Capture};
pub use trace::{Entry, Step, Trace};
pub use udp::SMALL_FLOW_TABLE;
pub use world::{Location, World};

/// Identifies one state machine in the simulation. IDs are assigned in order of creation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MachineId(pub usize);

/// Identifies a simulated process: state machines that share an IP address and can send each other
/// messages. The ID stays the same across restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProcessId(pub usize);
