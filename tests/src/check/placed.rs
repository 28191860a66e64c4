//! Invariant 8: requests are routed to the correct endpoint.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::{Client, Outcome};
use crate::case::Role;
use crate::explain::words;
use crate::kernel::SeatId;
use crate::run::{Life, Moment, Run};
use pico_core::internal::server::Worker;
use std::collections::BTreeSet;

/// Compares each request's endpoint with the service that received it.
#[derive(Debug, Default)]
pub(super) struct Checker {
    records: Cursor,
    arrivals: Cursor,
    /// Every delivery seen so far, as the request ID and the service that received the request.
    saw: BTreeSet<(u64, SeatId)>,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 8,
            name: "placed",
            sentence: "a request reaches only an upstream registered for its endpoint, over at \
                       most one hop between nodes, and the response comes from a service that \
                       received the request",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        for life in run.cast.of(Role::Service) {
            let seat = life.seats[0];
            let endpoint = life.member.at % run.case.shape.endpoints;
            let service = run.world.host::<crate::actors::Service>(seat);
            for arrival in self.arrivals.of(seat, service.arrivals()) {
                self.saw.insert((arrival.id, seat));
                let plan = run.work.plan(arrival.id);
                if plan.endpoint != endpoint {
                    let arrived = words::arrived(&life.name, arrival);
                    let detail = format!("{arrived}; {}", words::meant(&plan));
                    let broken = self.broken(run, detail).of_request(arrival.id);
                    let broken = broken.seen(format_args!("{arrival:?}, planned as {plan:?}"));
                    return Err(broken.at(arrival.began).by(seat));
                }
            }
        }
        if run.moment == Moment::Rest {
            for seat in run.cast.of(Role::Node).flat_map(Life::workers) {
                // A call may cross at most one link between nodes. If a node forwarded a call a
                // second time, it could send more calls over links than it had client requests and
                // retries.
                let tally = run.world.host::<Worker>(*seat).tally();
                let (asked, sent) = (tally.requests.accepted, tally.calls.by_link);
                if sent > asked + tally.calls.retried {
                    let detail = format!("{sent} calls for {asked} requests: {:?}", tally.calls);
                    return Err(self.broken(run, detail).by(*seat));
                }
            }
        }
        for life in run.cast.of(Role::Client) {
            let seat = life.seats[0];
            for record in self.records.of(seat, run.world.host::<Client>(seat).records()) {
                let Outcome::Complete { service } = &record.outcome else { continue };
                let of_it = (record.id, SeatId(0))..=(record.id, SeatId(usize::MAX));
                let named = |seat: SeatId| {
                    run.world.host::<crate::actors::Service>(seat).served() == service
                };
                if !self.saw.range(of_it).any(|(_, seat)| named(*seat)) {
                    let plan = run.work.plan(record.id);
                    let verdict = words::verdict(record, &plan);
                    let detail = format!("never reached {service}, but {verdict}");
                    let broken = self.broken(run, detail).of_request(record.id);
                    let broken = broken.seen(format_args!("{record:?}, planned as {plan:?}"));
                    return Err(broken.at(record.ended).by(seat));
                }
            }
        }
        Ok(())
    }
}
