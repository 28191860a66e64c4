//! This node's backoff after failures that may be its own fault. Other nodes do not share the
//! backoff, so they can take over.

use crate::basics::backoff::Backoff;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(15));
/// The longest that failures of one name delay the others. Some delay is necessary, because the
/// same fault may affect all names.
const SHARED_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Backoffs {
    node: FailureStreak,
    names: BTreeMap<String, FailureStreak>,
}

/// Consecutive failures, and the end of the resulting wait.
#[derive(Default)]
struct FailureStreak {
    failures: u32,
    retry_at: Option<Instant>,
}

impl Backoffs {
    /// Records a failure that would have happened for any name.
    pub(super) fn record_node_failure(&mut self, now: Instant) {
        self.node.retry_at = Some(now + self.node.record_failure());
    }

    /// Records the failure of an attempt that took `elapsed`. The other names get at least as much
    /// time before the next attempt.
    pub(super) fn record_name_failure(&mut self, now: Instant, name: &str, elapsed: Duration) {
        self.node.retry_at = Some(now + self.node.record_failure().min(SHARED_DELAY_MAX));
        let streak = self.names.entry(name.into()).or_default();
        streak.retry_at = Some(now + streak.record_failure() + elapsed);
    }

    /// Ends the backoff of the node and of one name.
    pub(super) fn reset(&mut self, name: &str) {
        self.node = FailureStreak::default();
        self.names.remove(name);
    }

    pub(super) fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| is_wanted(name));
    }

    /// Returns the end of the wait for all names.
    pub(super) fn node_retry_at(&self) -> Instant {
        self.node.retry_at.unwrap_or(Instant::ZERO)
    }

    /// Returns the end of the additional wait for one name.
    pub(super) fn name_retry_at(&self, name: &str) -> Instant {
        self.names.get(name).and_then(|streak| streak.retry_at).unwrap_or(Instant::ZERO)
    }
}

impl FailureStreak {
    /// Counts a failure, and returns the delay after it.
    fn record_failure(&mut self) -> Duration {
        let delay = BACKOFF.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }
}
