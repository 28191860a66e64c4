//! Reconstructs where nodes forwarded a request: over an agent's tunnel, or over a link to another
//! node.

use super::request_path::{RequestPath, backend_connections};
use crate::case::Role;
use crate::kernel::{Entry, MachineId, Step};
use crate::run::{Instance, Run};
use core::time::Duration;
use pico_core::Instant;
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::routing::Target;
use std::collections::{BTreeMap, BTreeSet};

/// One hop on which a node forwarded a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Hop {
    /// The time at which the request was forwarded.
    pub(super) at: Instant,
    /// The name of the worker that forwarded the request.
    pub(super) by: String,
    /// The name of the agent or node that the request was forwarded to.
    pub(super) to: String,
    /// The serial number of the trace step that forwarded the request, if known.
    pub(super) turn: Option<u64>,
    /// The forwarding node's end of the tunnel or link.
    pub(super) on: (MachineId, ConnId),
}

/// Extracts the call ID from the `Debug` text of a message between workers.
pub(crate) fn call(text: &str) -> Option<&str> {
    let from = text.find("call: CallId {")?;
    let rest = &text[from..];
    rest.split_once(", event:").map(|(call, _)| call)
}

impl RequestPath {
    /// Follows request `id` from the nodes that read it, and records each hop.
    pub(super) fn follow(&mut self, run: &Run, id: u64) {
        let target = format!(" /r/{id}?");
        let mut turns: BTreeSet<u64> = BTreeSet::new();
        // For each worker whose last read contained only the traced request, the time of that read.
        let mut read: BTreeMap<MachineId, Instant> = BTreeMap::new();
        for step in run.world.trace().steps() {
            if !(self.from..=self.to).contains(&step.at) {
                continue;
            }
            let Some(instance) = run.instances.owner_of(step.machine) else { continue };
            if instance.member.role != Role::Node {
                continue;
            }
            self.follow_worker_message(run, step, instance, &target, &mut turns);
            let idle = !step.inputs.iter().any(|entry| is_read(entry) || is_message(entry));
            let soon = read.get(&step.machine).is_some_and(|at| step.at.since(*at) <= SOON);
            if self.follow_read(run, step, &mut turns) {
                read.insert(step.machine, step.at);
            } else if idle && soon {
                self.record_writes(run, step, &mut turns);
            } else {
                read.remove(&step.machine);
            }
        }
        self.follow_access_log(run, id);
    }

    /// Records a hop in which a worker passes the request to the worker that owns the tunnel or
    /// link.
    fn follow_worker_message(
        &mut self,
        run: &Run,
        step: &Step,
        instance: &Instance,
        target: &str,
        turns: &mut BTreeSet<u64>,
    ) {
        for entry in step.actions.iter().filter(|entry| entry.text.contains(target)) {
            let Some(call) = call(&entry.text) else { continue };
            let said = |what| entry.text.split_once(what).map(|(_, rest)| rest);
            let asks = said("letter: CallerEvent { to: ConnId {");
            let asks = asks.or_else(|| said("letter: RelayedRequest { to: ConnId {"));
            let worker = entry.text.split_once("to: Worker(WorkerId(").map(|(_, rest)| rest);
            let worker = worker.and_then(|rest| rest.split(')').next()?.parse().ok());
            let (Some(rest), Some(worker)) = (asks, worker) else { continue };
            let named = rest.split_once('}').map(|(conn, _)| format!("ConnId {{{conn}}}"));
            let machine = instance.workers().get::<usize>(worker).copied();
            let on = machine.zip(named).and_then(|(machine, named)| {
                let is = |conn: &ConnId| format!("{conn:?}") == named;
                Some((machine, run.world.net().conns_of(machine).find(is)?))
            });
            let Some(on) = on else { continue };
            self.calls.insert((instance.machines[0], call.to_owned()));
            turns.insert(step.serial);
            self.record_hop(run, step.at, step.machine, Some(step.serial), on);
        }
        // A worker that receives the call from another worker writes the request to its tunnel or
        // link in this trace step or the next.
        let about = |entry: &Entry| {
            let is = |(node, call): &(MachineId, String)| {
                *node == instance.machines[0] && entry.text.contains(call)
            };
            self.calls.iter().any(is)
        };
        let mut messages = step.inputs.iter().filter(|entry| is_message(entry));
        let own = messages.clone().any(about);
        let all = messages.all(about) && !step.inputs.iter().any(is_read);
        if own {
            turns.insert(step.serial);
        }
        // The call failed on another worker, and this worker retries it.
        if own && all {
            self.record_writes(run, step, turns);
        }
    }

    /// Checks whether every read in the trace step belongs to the traced request, and returns the
    /// result. If so, records the step's writes to tunnels and links as hops.
    fn follow_read(&mut self, run: &Run, step: &Step, turns: &mut BTreeSet<u64>) -> bool {
        let mut reads = step.inputs.iter().filter(|entry| is_read(entry)).peekable();
        if reads.peek().is_none() {
            return false;
        }
        let own = |entry: &Entry| {
            let Some(conn) = entry.conn else { return false };
            let on = (step.machine, conn);
            let came = entry.cause.is_some_and(|cause| turns.contains(&cause));
            self.conns.contains_key(&on) || (came && self.links.contains(&on))
        };
        let own = reads.all(own);
        if own {
            self.record_writes(run, step, turns);
        }
        own
    }

    /// Records each tunnel or link that the worker writes to in `step` as a hop of the request.
    fn record_writes(&mut self, run: &Run, step: &Step, turns: &mut BTreeSet<u64>) {
        turns.insert(step.serial);
        for entry in step.actions.iter().filter(|entry| entry.text.starts_with("Write")) {
            let Some(conn) = entry.conn else { continue };
            if !self.conns.contains_key(&(step.machine, conn)) {
                self.record_hop(
                    run,
                    step.at,
                    step.machine,
                    Some(step.serial),
                    (step.machine, conn),
                );
            }
        }
    }

    /// Looks up in the node's access log which tunnel the request was last sent on, and records
    /// that as a hop.
    fn follow_access_log(&mut self, run: &Run, id: u64) {
        let path = format!("/r/{id}");
        for (at, machine, event) in run.world.log_events() {
            let LogEvent::Request(request) = event else { continue };
            let Some(Target::Tunnel { worker, conn }) = request.upstream else { continue };
            let within = (self.from..=self.to).contains(at);
            let instance =
                run.instances.owner_of(*machine).filter(|_| within && request.path == path);
            let worker =
                instance.and_then(|instance| instance.workers().get(usize::from(worker.0)));
            if let Some(worker) = worker {
                self.record_hop(run, self.from, *machine, None, (*worker, conn));
            }
        }
    }

    fn record_hop(
        &mut self,
        run: &Run,
        at: Instant,
        by: MachineId,
        turn: Option<u64>,
        on: (MachineId, ConnId),
    ) {
        if self.hops.iter().any(|hop| hop.on == on) {
            return;
        }
        let Some(far) = remote_end(run, on) else { return };
        let Some(to) = run.instances.owner_of(far.0) else { return };
        match to.member.role {
            Role::Agent => {
                self.tunnels.extend([(far, "its tunnel"), (on, "the agent's tunnel")]);
            }
            Role::Node => {
                self.tunnels.extend([(far, "the other node's link"), (on, "its link")]);
                self.links.insert(far);
            }
            Role::Service | Role::Client | Role::Balancer | Role::Operator | Role::Ca => return,
        }
        self.machines.extend([by, on.0, far.0]);
        let by = name(run, by);
        self.hops.push(Hop { at, by, to: to.name.clone(), turn, on });
    }
}

fn is_read(entry: &Entry) -> bool {
    entry.text.starts_with("Received")
}

fn is_message(entry: &Entry) -> bool {
    entry.text.starts_with("Letter")
}

/// Returns the display name of a state machine, such as `agent-1`, or `node-0/1` for a worker.
pub(super) fn name(run: &Run, machine: MachineId) -> String {
    let Some(instance) = run.instances.owner_of(machine) else { return String::new() };
    match instance.workers().iter().position(|worker| *worker == machine) {
        Some(worker) => format!("{}/{worker}", instance.name),
        None => instance.name.clone(),
    }
}

/// Returns the remote end of a node's connection, looking through a load balancer if there is one.
fn remote_end(run: &Run, on: (MachineId, ConnId)) -> Option<(MachineId, ConnId)> {
    let (machine, conn) = run.world.net().other_end(on.0, on.1)?;
    if run.instances.owner_of(machine)?.member.role != Role::Balancer {
        return Some((machine, conn));
    }
    let proxied_conns = run.world.host::<crate::actors::Balancer>(machine).proxied_conns();
    let mut mine = proxied_conns.iter().filter(|proxied| {
        let mut ends = backend_connections(run, machine, proxied.front).into_iter();
        ends.any(|(_, node, front)| (node, front) == on)
    });
    run.world.net().other_end(machine, mine.next()?.front)
}

/// The longest delay between a worker's read and a write for which the write is attributed to the
/// read.
const SOON: Duration = Duration::from_micros(500);
