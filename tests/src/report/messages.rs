//! Collects the network messages that the HTML report draws as arrows between the hosts' timelines.

use super::{Lanes, secs};
use crate::actors::{Client, Service};
use crate::case::Role;
use crate::kernel::{Entry, MachineId, Step};
use crate::run::Run;
use pico_core::Instant;
use pico_core::id::ConnId;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// For each connection, the time ranges in which it carried a request, with the request's ID.
type Uses = BTreeMap<(MachineId, ConnId), Vec<(Instant, Instant, u64)>>;

/// Returns the messages as `[sent, from, received, to, bytes, kind, request]`, and the number of
/// messages omitted because of the size limit.
pub(super) fn of(run: &Run, lanes: &Lanes) -> (Vec<Value>, usize) {
    let uses = uses(run);
    let steps = run.world.trace().steps();
    // Maps each trace step to the request that it handled, where known.
    let mut turns: BTreeMap<u64, u64> = BTreeMap::new();
    let (mut messages, mut dropped) = (Vec::new(), 0);
    let mut calls = Calls::default();
    let mut before: BTreeMap<MachineId, u64> = BTreeMap::new();
    for step in steps {
        // A trace step that only reports sent bytes belongs to the same request as the state
        // machine's previous step, which read that data.
        let last = before.insert(step.machine, step.serial);
        let moves = |entry: &&Entry| entry.text.starts_with("Sent");
        if step.inputs.iter().all(|entry| moves(&entry))
            && let Some(request) = last.and_then(|last| turns.get(&last)).copied()
        {
            turns.insert(step.serial, request);
        }
        let all = step.inputs.iter().chain(&step.actions);
        let of = all.filter_map(|entry| {
            own(&uses, step, entry).or_else(|| calls.request(run, step, entry))
        });
        if let Some(request) = of.last() {
            turns.insert(step.serial, request);
        }
        for entry in &step.inputs {
            let Some(cause) = entry.cause.filter(|cause| *cause != step.serial) else { continue };
            let request = own(&uses, step, entry).or_else(|| turns.get(&cause).copied());
            if let Some(request) = request {
                turns.entry(step.serial).or_insert(request);
            }
            let Some(kind) = kind(entry) else { continue };
            let far = entry.conn.and_then(|conn| run.world.net().other_end(step.machine, conn));
            let Some((peer, _)) = far else { continue };
            let Ok(place) = steps.binary_search_by_key(&cause, |step| step.serial) else {
                continue;
            };
            if messages.len() == MESSAGES_MAX {
                dropped += 1;
                continue;
            }
            messages.push(json!([
                secs(steps[place].at),
                lanes.lane(peer),
                secs(step.at),
                lanes.lane(step.machine),
                entry.bytes,
                kind,
                request,
            ]));
        }
    }
    (messages, dropped)
}

/// Maps the call IDs that a node's workers use to request IDs.
#[derive(Default)]
struct Calls(BTreeMap<(MachineId, String), u64>);

impl Calls {
    /// Returns the ID of the request that a message between workers concerns.
    fn request(&mut self, run: &Run, step: &Step, entry: &Entry) -> Option<u64> {
        if !entry.text.starts_with("Letter") {
            return None;
        }
        let call = crate::explain::call(&entry.text)?;
        let key = (run.instances.owner_of(step.machine)?.machines[0], call.to_owned());
        let target = entry.text.split_once(" /r/").and_then(|(_, rest)| rest.split_once('?'));
        if let Some(id) = target.and_then(|(id, _)| id.parse().ok()) {
            self.0.insert(key, id);
            return Some(id);
        }
        self.0.get(&key).copied()
    }
}

fn uses(run: &Run) -> Uses {
    let mut uses = Uses::new();
    let mut put = |machine, conn, from, to, id| {
        let far = run.world.net().other_end(machine, conn);
        for end in [Some((machine, conn)), far].into_iter().flatten() {
            uses.entry(end).or_default().push((from, to, id));
        }
    };
    for instance in run.instances.of(Role::Client) {
        let machine = instance.machines[0];
        for record in run.world.host::<Client>(machine).records() {
            put(machine, record.conn, record.began, record.ended, record.id);
        }
    }
    for instance in run.instances.of(Role::Service) {
        let machine = instance.machines[0];
        for arrival in run.world.host::<Service>(machine).arrivals() {
            let ended = arrival.ended.unwrap_or(run.world.now());
            put(machine, arrival.conn, arrival.began, ended, arrival.id);
        }
    }
    for (_, machine, record) in run.tcp_client_records() {
        put(machine, record.conn, record.began, record.ended, record.id);
    }
    for (id, forwarding) in &run.forwarders {
        for (machine, conn) in run.world.net().history().sockets_of(forwarding.machine) {
            put(machine, conn, Instant::ZERO, run.world.now(), *id);
        }
    }
    for (_, machine, arrival) in run.tcp_arrivals() {
        put(machine, arrival.conn, arrival.began, run.world.now(), arrival.id);
    }
    uses
}

/// Returns the ID of the request that was using a trace entry's connection at the time of its step.
fn own(uses: &Uses, step: &Step, entry: &Entry) -> Option<u64> {
    let spans = uses.get(&(step.machine, entry.conn?))?;
    let mut on = spans.iter().filter(|(from, to, _)| (*from..=*to).contains(&step.at));
    on.next_back().map(|(_, _, id)| *id)
}

fn kind(entry: &Entry) -> Option<u8> {
    let kinds = [("Received", 0), ("Accepted", 1), ("Eof", 2), ("Lost", 3)];
    kinds.iter().find(|(name, _)| entry.text.starts_with(name)).map(|(_, kind)| *kind)
}

/// The maximum number of messages in a report, which keeps the page usable.
const MESSAGES_MAX: usize = 100_000;
