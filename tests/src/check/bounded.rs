//! Invariant 10: buffers are bounded, and a stalled stream does not block other streams.

use super::{Broken, Cursor, Invariant, Judge};
use crate::actors::Client;
use crate::case::{Kind, Role};
use crate::explain::words;
use crate::run::Run;
use core::time::Duration;
use pico_core::Limits;

/// Checks the size of send buffers and the gaps between response bytes.
#[derive(Debug, Default)]
pub(super) struct Checker {
    new: Cursor,
}

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 10,
            name: "bounded",
            sentence: "buffers stay within their windows, and a stalled stream never blocks \
                       another stream for a second",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        let limits = run.limits();
        let most = waiting_max(&limits);
        for life in run.cast.alive() {
            if !matches!(life.member.role, Role::Node | Role::Agent) {
                continue;
            }
            for seat in &life.seats {
                let waiting = run.world.waiting_max(*seat);
                if waiting > most {
                    let detail = format!(
                        "{waiting} bytes are buffered on one connection; the limit is {most}"
                    );
                    return Err(self.broken(run, detail).by(*seat));
                }
            }
        }
        if !run.is_calm() {
            return Ok(());
        }
        for life in run.cast.of(Role::Client) {
            let seat = life.seats[0];
            for record in self.new.of(seat, run.world.host::<Client>(seat).records()) {
                let plan = run.work.plan(record.id);
                // Two causes of a stall are legitimate: the request's own client or service is
                // slow, or the link is slow, so that all streams queue in the tunnel's send buffer.
                let own = plan.is(Kind::SlowReader) || plan.is(Kind::ServiceHangs);
                if record.gap > GAP_MAX && !own && run.case.link.is_fast() {
                    let verdict = words::verdict(record, &plan);
                    let detail = format!("stalled for {:.1?} and {verdict}", record.gap);
                    let broken = self.broken(run, detail).of_request(record.id);
                    let broken = broken.seen(format_args!("{record:?}"));
                    return Err(broken.at(record.ended).by(seat));
                }
            }
        }
        Ok(())
    }
}

/// Returns the maximum number of bytes that may be buffered on one connection. A write may exceed
/// the configured limit by a frame and its headers, and control frames are always queued.
fn waiting_max(limits: &Limits) -> usize {
    limits.outbox_bytes * 4 + limits.message_bytes * 2
}

const GAP_MAX: Duration = Duration::from_secs(1);
