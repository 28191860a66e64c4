//! How long the long-lived connections of a deployment stay open.

use super::pace::Pace;
use crate::case::Case;
use core::time::Duration;

/// Keeps connections open until the end of the load. Real WebSockets, event streams and SSH sessions
/// outlast any grace period, so a shorter connection would hide that a restart cuts it.
#[derive(Clone, Copy, Debug)]
pub struct Lifetimes {
    load_time: Duration,
    every: Duration,
    clients: u64,
}

impl Lifetimes {
    /// The pace of each direction: a short message every 5 s.
    pub(super) const PACE: Pace = Pace::new(16, Duration::from_secs(5));

    /// Returns the lifetimes of a case, or `None` if all its connections are short.
    pub fn of(case: &Case) -> Option<Self> {
        (case.is_deployment() || case.load.sessions).then(|| Self {
            load_time: case.heal.0.saturating_sub(case.warm_up.0),
            every: case.load.every.0,
            clients: case.shape.clients as u64,
        })
    }

    /// Returns the duration of the load.
    pub(super) const fn load_time(self) -> Duration {
        self.load_time
    }

    /// Returns the number of bytes that keep connection `id` open until the load has ended.
    pub(super) fn bytes(self, id: u64) -> usize {
        let start = self.every.saturating_mul((id / self.clients).try_into().unwrap_or(u32::MAX));
        let remaining = self.load_time.saturating_sub(start).as_nanos();
        let pauses = remaining.div_ceil(Self::PACE.pause.as_nanos());
        (usize::try_from(pauses).expect("a load lasts for at most 30 days") + 1) * Self::PACE.every
    }
}
