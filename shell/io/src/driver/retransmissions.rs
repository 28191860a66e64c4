//! Schedules the two ways of limiting TCP's retransmission backoff during an outage. With exponential
//! backoff, a connection can stay silent for as long again as the outage lasted.

use pico_core::Instant;
use pico_core::id::ConnId;
use std::collections::BTreeSet;
use std::time::Duration;

/// Schedules the checks of each socket's [`RetransmitLimit`](crate::sys::retransmit_limit).
#[derive(Default)]
pub(super) struct RetransmitMonitor {
    watched: BTreeSet<ConnId>,
    deadline: Option<Instant>,
}

impl RetransmitMonitor {
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(super) fn watch(&mut self, now: Instant, conn: ConnId) {
        self.watched.insert(conn);
        self.deadline.get_or_insert(now + UPDATE_INTERVAL);
    }

    /// If a check is due, calls `check` for each connection, and keeps those that need another.
    pub(super) fn poll(&mut self, now: Instant, mut check: impl FnMut(ConnId) -> bool) {
        if self.deadline.is_some_and(|due| due <= now) {
            self.watched.retain(|conn| check(*conn));
            self.deadline = (!self.watched.is_empty()).then(|| now + UPDATE_INTERVAL);
        }
    }
}

/// Schedules the updates of the retired tunnels' user timeouts, for kernels before Linux 6.15.
///
/// Linux never schedules a retransmission beyond `TCP_USER_TIMEOUT` (`tcp_clamp_rto_to_user_timeout`
/// in the kernel), so a timeout that is always about to expire, but never does, bounds the interval.
#[derive(Default)]
pub(super) struct UserTimeoutUpdater {
    deadline: Option<Instant>,
}

impl UserTimeoutUpdater {
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// If an update is due, calls `set` with the user timeout for each of the `retired` tunnels.
    pub(super) fn update(
        &mut self,
        now: Instant,
        retired: impl FnOnce() -> Vec<(ConnId, Option<Instant>)>,
        set: impl Fn(ConnId, Option<Duration>),
    ) {
        if self.deadline.is_some_and(|due| now < due) {
            return;
        }
        self.deadline = None;
        for (conn, undelivered_since) in retired() {
            self.deadline = Some(now + UPDATE_INTERVAL);
            set(conn, undelivered_since.map(|since| now.since(since) + USER_TIMEOUT_MARGIN));
        }
    }
}

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The least time by which the timeout lies ahead. If the driver does not run for that long during
/// an outage, the kernel may close the connection.
const USER_TIMEOUT_MARGIN: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::id::{ConnIds, Side};
    use std::cell::Cell;

    #[test]
    fn user_timeout_stays_ahead_of_the_outage_and_is_then_removed() {
        let conn = ConnIds::new(Side::Dialed).issue();
        let timeout = Cell::new(None);
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        let mut all = UserTimeoutUpdater::default();
        for (now, since, expected) in [(30, Some(10), Some(24)), (31, None, None)] {
            all.update(at(now), || vec![(conn, since.map(at))], |_, new| timeout.set(new));
            assert_eq!(timeout.get(), expected.map(Duration::from_secs));
            assert_eq!(all.deadline(), Some(at(now + 1)));
        }
        all.update(at(32), Vec::new, |_, new| timeout.set(new));
        assert_eq!(all.deadline(), None);
    }
}
