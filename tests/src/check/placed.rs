//! Invariant 8: requests are routed to the correct endpoint.

use super::{Cursor, Violation};
use crate::actors::{Outcome, Service};
use crate::case::Role;
use crate::kernel::MachineId;
use crate::run::{Instance, Phase, Run};
use pico_core::node::Worker;
use std::collections::BTreeSet;

/// Compares each request's endpoint with the service that received it.
#[derive(Debug, Default)]
pub(super) struct Checker {
    records: Cursor,
    arrivals: Cursor,
    /// Every delivery seen so far, as the request ID and the service that received the request.
    saw: BTreeSet<(u64, MachineId)>,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for instance in run.instances.of(Role::Service) {
            let machine = instance.machines[0];
            let endpoint = instance.member.at % run.case.shape.endpoints;
            let service = run.world.host::<Service>(machine);
            for arrival in self.arrivals.of(machine, service.arrivals()) {
                run.verdicts.judge();
                self.saw.insert((arrival.id, machine));
                if run.work.plan(arrival.id).endpoint != endpoint {
                    return Err(Violation::of_arrival(run, machine, arrival));
                }
            }
        }
        if run.phase == Phase::Idle {
            for machine in run.instances.of(Role::Node).flat_map(Instance::workers) {
                // A call may cross at most one link between nodes. If a node forwarded a call a
                // second time, it could send more calls over links than it had client requests and
                // retries.
                let counters = run.world.host::<Worker>(*machine).counters();
                let (asked, sent) = (counters.requests.accepted, counters.calls.by_link);
                if sent > asked + counters.calls.retried {
                    let detail = format!("{sent} calls for {asked} requests: {:?}", counters.calls);
                    return Err(Violation::new(run, detail).by(*machine));
                }
            }
        }
        for (machine, client) in super::clients(run) {
            for record in self.records.of(machine, client.records()) {
                let Outcome::Complete { service } = &record.outcome else { continue };
                let of_it = (record.id, MachineId(0))..=(record.id, MachineId(usize::MAX));
                let named =
                    |machine: MachineId| run.world.host::<Service>(machine).served() == service;
                if !self.saw.range(of_it).any(|(_, machine)| named(*machine)) {
                    let what = format!("never reached {service}");
                    return Err(Violation::of_record(run, machine, record).because(&what));
                }
            }
        }
        Ok(())
    }
}
