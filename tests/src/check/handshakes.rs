//! Invariant 16: TLS handshakes are limited in number and duration.

use super::{Broken, Invariant, Judge};
use crate::case::Role;
use crate::run::{HANDSHAKES, Run};
use core::time::Duration;
use pico_core::host::Port;

/// Checks the TLS handshakes in progress at each node.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 16,
            name: "handshakes",
            sentence: "concurrent TLS handshakes on a port stay within the limit, and no \
                       handshake exceeds its timeout",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        let nodes = run.cast.alive().filter(|life| life.member.role == Role::Node);
        for life in nodes.filter(|life| !run.world.is_paused(life.process)) {
            for seat in life.workers() {
                // The handshake limit does not apply during shutdown, because a closing port
                // accepts its whole backlog at once.
                for port in [Port::Proxy, Port::Upstream, Port::Admin] {
                    let count = run.world.handshakes(*seat, port);
                    if count > HANDSHAKES && life.told.is_none() {
                        let detail =
                            format!("{count} handshakes are in progress on the {port:?} port");
                        return Err(self.broken(run, detail).by(*seat));
                    }
                }
                let due = run.world.handshake_deadline(*seat);
                if due.is_some_and(|due| due + LATE < run.world.now()) {
                    let detail = "a handshake is still in progress after its timeout".to_owned();
                    return Err(self.broken(run, detail).by(*seat));
                }
            }
        }
        Ok(())
    }
}

/// How long after its deadline a handshake may still be open.
const LATE: Duration = Duration::from_secs(1);
