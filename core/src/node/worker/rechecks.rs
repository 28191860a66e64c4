//! Applies a change of access to the calls in flight (`spec/access.md`).
//!
//! A pass over the connections runs in batches, so that closing thousands of them does not delay
//! other requests. An index by endpoint would shorten the pass, but every request would pay for it.

use super::connections::{Connections, Kind};
use super::io::Io;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The progress of a worker in checking its clients against the latest snapshot.
#[derive(Default, Debug)]
pub(super) struct Rechecks {
    /// The connections that the current pass has yet to visit.
    remaining: Vec<ConnId>,
    /// The serial number of the registry with which the current pass has started.
    pass_serial: u64,
    /// Whether access has changed since then. Restarting the pass instead could keep it from ever
    /// reaching the last connections.
    needs_pass: bool,
    next_batch: Option<Instant>,
}

impl Rechecks {
    /// Records that some calls may have lost their access.
    pub(super) const fn request_pass(&mut self) {
        self.needs_pass = true;
    }

    /// Checks the next connections, unless the pause after a batch still lasts. Returns the serial
    /// number of a registry once all calls comply with it.
    pub(super) fn run_batch(&mut self, io: &Io, conns: &mut Connections) -> Option<u64> {
        let now = io.now();
        let snapshot = &io.snapshot;
        if self.next_batch.is_some_and(|due| now < due) {
            return None;
        }
        if self.remaining.is_empty() && core::mem::take(&mut self.needs_pass) {
            let clients = conns.iter().filter(|(_, entry)| {
                matches!(entry.kind, Kind::Http1(_) | Kind::Http2(_) | Kind::Tcp(_))
            });
            self.remaining = clients.map(|(conn, _)| conn).collect();
            self.pass_serial = snapshot.registry.serial;
        }
        let mut cost = 0;
        while cost < BATCH_COST_MAX
            && let Some(conn) = self.remaining.pop()
        {
            let Some(entry) = conns.get_mut(conn) else { continue };
            let connection = entry.refreshed_connection(io);
            cost += connection.calls_in_flight().max(1);
            let ended = connection.recheck_access(now);
            if ended > 0 {
                cost += ended * ENDED_CALL_COST;
                conns.mark_dirty(conn);
            }
        }
        if self.remaining.is_empty() && !self.needs_pass {
            *self = Self::default();
            return Some(snapshot.registry.serial);
        }
        self.next_batch = Some(now + BATCH_INTERVAL);
        self.remaining.is_empty().then_some(self.pass_serial)
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_batch
    }
}

/// The work of one batch, in checked calls. A check takes in the order of a microsecond.
const BATCH_COST_MAX: usize = 1_024;
/// The work of ending a call, which closes a socket here and another at the agent.
const ENDED_CALL_COST: usize = 32;
/// The time between the starts of two batches, which is the resolution of the runtimes' timers.
const BATCH_INTERVAL: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::worker::test_kit::{config, io};

    #[test]
    fn change_without_clients_is_confirmed_at_once() {
        let io = io(&config());
        let mut rechecks = Rechecks::default();
        rechecks.request_pass();
        assert_eq!(
            rechecks.run_batch(&io, &mut Connections::new()),
            Some(io.snapshot.registry.serial)
        );
        assert_eq!(rechecks.deadline(), None);
    }
}
