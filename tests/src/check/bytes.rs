//! Invariant 9: the bytes received equal the bytes sent.

use super::{Cursor, Violation};
use crate::actors::{Outcome, Record, Stray};
use crate::run::Run;

/// Checks the records of clients and services for corrupted data and leaked headers.
#[derive(Debug, Default)]
pub(super) struct Checker {
    records: Cursor,
    strays: Cursor,
    /// The requests still in progress at a service. They are checked again because corruption can
    /// appear at any time.
    open: Vec<(crate::kernel::MachineId, usize)>,
    arrivals: Cursor,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        for (machine, client) in super::clients(run) {
            for record in self.records.of(machine, client.records()) {
                run.verdicts.judge();
                if !record.leaked.is_empty() || matches!(record.outcome, Outcome::Wrong(_)) {
                    return Err(Violation::of_record(run, machine, record));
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
            let mut strays = self.strays.of(machine, client.strays()).iter();
            if let Some(stray) = strays.find(|stray| !excused(stray)) {
                let behind = stray.behind.map(|id| format!(" after the response to request {id}"));
                let (behind, what) = (behind.unwrap_or_default(), stray.what.escape_debug());
                let detail = format!("a client received unsolicited bytes{behind}: \"{what}\"");
                let violation = Violation::new(run, detail).seen(format_args!("{stray:?}"));
                return Err(violation.at(stray.at).by(machine));
            }
        }
        for (machine, service) in super::services(run) {
            let all = service.arrivals();
            let before = all.len() - self.arrivals.of(machine, all).len();
            self.open.extend((before..all.len()).map(|at| (machine, at)));
        }
        let open = core::mem::take(&mut self.open);
        for (machine, at) in open {
            let service = run.world.host::<crate::actors::Service>(machine);
            let arrival = &service.arrivals()[at];
            if arrival.wrong.is_some() || !arrival.leaked.is_empty() {
                return Err(Violation::of_arrival(run, machine, arrival).at(run.world.now()));
            }
            if arrival.ended.is_none() {
                self.open.push((machine, at));
            }
        }
        Ok(())
    }
}
