//! Invariant 16: TLS handshakes are limited in number and duration.

use super::Violation;
use crate::case::Role;
use crate::run::{HANDSHAKES, Run};
use core::time::Duration;
use pico_core::host::Port;

/// Checks the TLS handshakes in progress at each node.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    let nodes = run.instances.alive().filter(|instance| instance.member.role == Role::Node);
    for instance in nodes.filter(|instance| !run.world.is_paused(instance.process)) {
        for machine in instance.workers() {
            // The handshake limit does not apply during shutdown, because a closing port
            // accepts its whole backlog at once.
            for port in [Port::Proxy, Port::Upstream, Port::Admin] {
                let count = run.world.handshakes(*machine, port);
                if count > 0 {
                    run.verdicts.judge();
                }
                // Only a case with TLS lowers the drivers' limit, which also covers prefaces.
                if run.case.shape.tls && count > HANDSHAKES && instance.stop_requested.is_none() {
                    let detail = format!("{count} handshakes are in progress on the {port:?} port");
                    return Err(Violation::new(run, detail).by(*machine));
                }
            }
            let due = run.world.handshake_deadline(*machine);
            if due.is_some_and(|due| due + LATE < run.world.now()) {
                let detail = "a handshake is still in progress after its timeout".to_owned();
                return Err(Violation::new(run, detail).by(*machine));
            }
        }
    }
    Ok(())
}

/// How long after its deadline a handshake may still be open.
const LATE: Duration = Duration::from_secs(1);
