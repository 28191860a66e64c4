//! The invariants that every run must satisfy. `catalog.rs` lists them.

mod acknowledged;
mod answered;
mod authorized;
mod avoided;
mod bounded;
mod budgeted;
mod bytes;
mod catalog;
mod certified;
mod cleared;
mod cluster_queries;
mod connections;
mod conserved;
mod counted;
mod diagnosed;
pub(crate) mod disruptions;
mod evicted;
mod excuse;
mod expected;
mod fair;
mod ghosts;
pub mod gossipers;
mod granted;
mod handshakes;
mod history;
mod isolated;
mod limited;
mod logged_in;
mod managed;
mod moved;
mod once;
mod outages;
mod path;
mod placed;
mod ports;
mod prefix;
mod problems;
mod protection;
mod quiet;
mod recovered;
mod replicas;
mod replicated;
mod requests;
mod rest;
mod restarted;
mod resumed;
mod returned;
mod revoked;
mod routes;
mod ruled;
mod running;
mod sessions;
mod streams;
mod survived;
mod told;
mod truth;
mod unharmed;
mod verdicts;
mod visited;
mod visits;
mod withdrawn;

pub use catalog::{checkers, invariants};
pub(crate) use disruptions::Disruption;
pub use excuse::{Excuse, KnownFailure};
pub use expected::EXPECTATION;
pub(crate) use expected::unmet_expectation;
pub use verdicts::{VerdictCounter, VerdictReport, Verdicts};

use crate::actors::{Arrival, Client, Record, Service};
use crate::case::Role;
use crate::explain::describe;
use crate::kernel::MachineId;
use crate::run::Run;
use core::fmt;
use pico_core::Instant;
use std::collections::BTreeMap;

/// A property that every run must satisfy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Invariant {
    /// The number by which the documentation refers to the invariant.
    pub number: u8,
    /// The short name of the invariant.
    pub name: &'static str,
    /// A one-sentence description of the invariant.
    pub description: &'static str,
}

/// An invariant and its check, which the simulator calls periodically during a run.
pub struct Checker {
    /// The invariant that the check verifies.
    pub invariant: Invariant,
    pub(crate) check: Box<Check>,
}

/// Checks the current state of a run, and returns the first violation.
type Check = dyn FnMut(&Run) -> Result<(), Violation>;

impl Checker {
    /// Creates the checker of a user's invariant, whose errors are a request's ID and a description.
    pub(crate) fn custom(
        name: &'static str,
        check: impl Fn(&Run) -> Result<(), (Option<u64>, String)> + 'static,
    ) -> Self {
        Self::new(u8::MAX, name, "the user's invariant holds", move |run| {
            check(run).map_err(|(request, why)| Violation { request, ..Violation::new(run, why) })
        })
    }

    fn new(
        number: u8,
        name: &'static str,
        description: &'static str,
        check: impl FnMut(&Run) -> Result<(), Violation> + 'static,
    ) -> Self {
        Self { invariant: Invariant { number, name, description }, check: Box::new(check) }
    }
}

impl fmt::Debug for Checker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.invariant.fmt(f)
    }
}

/// An invariant violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The time of the violation if known, and otherwise the time at which it was detected.
    pub at: Instant,
    /// The state machine at which the violation occurred, if any.
    pub machine: Option<MachineId>,
    /// The ID of the affected request, if any.
    pub request: Option<u64>,
    /// A description of the violation.
    pub detail: String,
    /// The `Debug` output of the records that show the violation, for Pico developers.
    pub dump: Box<str>,
}

impl Violation {
    /// Creates a violation of the invariant that is being checked, at the current simulated time.
    fn new(run: &Run, detail: String) -> Self {
        let invariant = run.verdicts.selected();
        let at = run.world.now();
        Self { invariant, at, machine: None, request: None, detail, dump: "".into() }
    }

    /// Creates a violation from what a client has recorded about a request.
    fn of_record(run: &Run, client: MachineId, record: &Record) -> Self {
        let plan = run.work.plan(record.id);
        let violation = Self::new(run, describe::verdict(record, &plan));
        let violation = violation.seen(format_args!("{record:?}, planned as {plan:?}"));
        violation.of_request(record.id).at(record.ended).by(client)
    }

    /// Creates a violation from what a service has recorded about a request.
    fn of_arrival(run: &Run, service: MachineId, arrival: &Arrival) -> Self {
        let plan = run.work.plan(arrival.id);
        let name = run.world.host::<Service>(service).served().to_string();
        let arrived = describe::arrived(&name, arrival);
        let violation = Self::new(run, format!("{arrived}; {}", describe::plan_summary(&plan)));
        let violation = violation.seen(format_args!("{arrival:?}, planned as {plan:?}"));
        violation.of_request(arrival.id).at(arrival.began).by(service)
    }

    /// Starts the description with what is wrong.
    fn because(self, what: &str) -> Self {
        Self { detail: format!("{what} and {}", self.detail), ..self }
    }

    /// Sets the time at which the violation occurred.
    fn at(self, at: Instant) -> Self {
        Self { at, ..self }
    }

    /// Sets the state machine at which the violation occurred.
    fn by(self, machine: MachineId) -> Self {
        Self { machine: Some(machine), ..self }
    }

    /// Attaches the `Debug` output of the records that show the violation.
    fn seen(self, dump: fmt::Arguments<'_>) -> Self {
        Self { dump: dump.to_string().into(), ..self }
    }

    /// Sets the affected request.
    fn of_request(self, id: u64) -> Self {
        Self { request: Some(id), ..self }
    }

    /// Returns the invariant's number, name and description and the time of the violation, without
    /// the details.
    pub fn headline(&self) -> String {
        let Invariant { number, name, description } = self.invariant;
        if number == EXPECTATION {
            return format!("{name} is not met");
        }
        let secs = self.at.since(Instant::ZERO).as_secs_f64();
        format!("invariant {number} ({name}) violated at {secs:.6} s\n  expected: {description}")
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline())?;
        if let Some(request) = self.request.filter(|_| self.invariant.number != EXPECTATION) {
            write!(f, "  request {request}: ")?;
        } else {
            write!(f, "  found: ")?;
        }
        write!(f, "{}", self.detail)
    }
}

/// Tracks, for each state machine, how much of its append-only list of records has been checked.
#[derive(Debug, Default)]
struct Cursor(BTreeMap<MachineId, usize>);

impl Cursor {
    /// Returns the entries of the list `all` that were appended since the last call for the same
    /// state machine.
    fn of<'a, T>(&mut self, machine: MachineId, all: &'a [T]) -> &'a [T] {
        let seen = self.0.insert(machine, all.len()).unwrap_or_default();
        all.get(seen..).unwrap_or_default()
    }
}

/// Returns every client process of the run.
fn clients(run: &Run) -> impl Iterator<Item = (MachineId, &Client)> {
    let machines = run.instances.of(Role::Client).map(|instance| instance.machines[0]);
    machines.map(|machine| (machine, run.world.host::<Client>(machine)))
}

/// Returns every service process of the run, including those that have exited.
fn services(run: &Run) -> impl Iterator<Item = (MachineId, &Service)> {
    let machines = run.instances.of(Role::Service).map(|instance| instance.machines[0]);
    machines.map(|machine| (machine, run.world.host::<Service>(machine)))
}

/// Iterates over the deliveries of a request to services.
fn arrivals(run: &Run, id: u64) -> impl Iterator<Item = &Arrival> {
    services(run).flat_map(|(_, service)| service.arrivals()).filter(move |it| it.id == id)
}
