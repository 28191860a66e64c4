//! Invariant 9: the bytes received equal the bytes sent.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::{Client, Outcome, Record, Stray};
use crate::case::Role;
use crate::explain::words;
use crate::run::Run;

/// Checks the records of clients and services for corrupted data and leaked headers.
#[derive(Debug, Default)]
pub(super) struct Checker {
    records: Cursor,
    strays: Cursor,
    /// The requests still in progress at a service. They are checked again because corruption can
    /// appear at any time.
    open: Vec<(crate::kernel::SeatId, usize)>,
    arrivals: Cursor,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 9,
            name: "bytes",
            sentence: "every byte and header is correct, a truncated body never looks complete, \
                       and hop-by-hop headers are not forwarded",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        for life in run.cast.of(Role::Client) {
            let seat = life.seats[0];
            let client = run.world.host::<Client>(seat);
            for record in self.records.of(seat, client.records()) {
                if !record.leaked.is_empty() || matches!(record.outcome, Outcome::Wrong(_)) {
                    let plan = run.work.plan(record.id);
                    let broken = self.broken(run, words::verdict(record, &plan));
                    let broken = broken.seen(format_args!("{record:?}, planned as {plan:?}"));
                    let broken = broken.of_request(record.id);
                    return Err(broken.at(record.ended).by(seat));
                }
            }
            // A client may receive unexpected bytes in two cases:
            // - The client sent data ahead of an upgrade that was declined, so the data was parsed
            //   as HTTP.
            // - A HEAD request was incomplete. The node never parsed the method, so its error
            //   response has a body.
            let excuse = |record: &Record| {
                let plan = run.work.plan(record.id);
                let refused = matches!(record.outcome, Outcome::Error { .. });
                plan.eager || (plan.method == "HEAD" && refused)
            };
            let excused = |stray: &Stray| {
                let mut there = client.records().iter().filter(|record| record.conn == stray.conn);
                there.any(excuse)
            };
            let mut strays = self.strays.of(seat, client.strays()).iter();
            if let Some(stray) = strays.find(|stray| !excused(stray)) {
                let behind = stray.behind.map(|id| format!(" after the response to request {id}"));
                let (behind, what) = (behind.unwrap_or_default(), stray.what.escape_debug());
                let detail = format!("a client received unsolicited bytes{behind}: \"{what}\"");
                let broken = self.broken(run, detail).seen(format_args!("{stray:?}"));
                return Err(broken.at(stray.at).by(seat));
            }
        }
        for (seat, service) in super::services(run) {
            let all = service.arrivals();
            let before = all.len() - self.arrivals.of(seat, all).len();
            self.open.extend((before..all.len()).map(|at| (seat, at)));
        }
        let open = core::mem::take(&mut self.open);
        for (seat, at) in open {
            let service = run.world.host::<crate::actors::Service>(seat);
            let arrival = &service.arrivals()[at];
            if arrival.wrong.is_some() || !arrival.leaked.is_empty() {
                let plan = run.work.plan(arrival.id);
                let arrived = words::arrived(&service.served().to_string(), arrival);
                let detail = format!("{arrived}; {}", words::meant(&plan));
                let broken = self.broken(run, detail).of_request(arrival.id);
                let broken = broken.seen(format_args!("{arrival:?}, planned as {plan:?}"));
                return Err(broken.by(seat));
            }
            if arrival.ended.is_none() {
                self.open.push((seat, at));
            }
        }
        Ok(())
    }
}
