//! Log throttling for refusals, so that unauthenticated peers cannot flood the log.

use crate::host::Port;
use crate::quotas::Quota;
use crate::reason::Reason;
use crate::throttle::Throttle;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

/// The log throttles for refusals: one per port and reason, per endpoint rule and reason, and per
/// quota.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    ports: BTreeMap<(Port, Reason), Throttle>,
    rules: BTreeMap<(String, Reason), Throttle>,
    quotas: BTreeMap<Quota, Throttle>,
    /// The start of the current one-second window, and the number of over-quota requests in it.
    exceeding: (Instant, u32),
}

impl Refusals {
    /// Throttles logging of a refusal on `port`. If the refusal should be logged, returns the
    /// number of refusals suppressed before it.
    pub(super) fn throttle_port(
        &mut self,
        port: Port,
        reason: Reason,
        now: Instant,
    ) -> Option<u64> {
        self.ports.entry((port, reason)).or_default().tell(now, QUIET)
    }

    /// Throttles logging of a refusal by an endpoint rule. Returns the suppressed count if the
    /// refusal should be logged.
    pub(super) fn throttle_rule(
        &mut self,
        rule: &str,
        reason: Reason,
        now: Instant,
    ) -> Option<u64> {
        self.rules.entry((rule.into(), reason)).or_default().tell(now, QUIET)
    }

    /// Throttles logging of an exceeded quota, across all owners. Returns the suppressed count if
    /// the event should be logged.
    pub(super) fn throttle_quota(&mut self, quota: Quota, now: Instant) -> Option<u64> {
        self.quotas.entry(quota).or_default().tell(now, QUIET)
    }

    /// Returns whether to log a request that exceeded a quota. A few are logged each second, so
    /// that they can be found without flooding the log.
    pub(super) fn should_log_request(&mut self, now: Instant) -> bool {
        let (since, count) = &mut self.exceeding;
        if *since + SECOND <= now {
            (*since, *count) = (now, 0);
        }
        *count = count.saturating_add(1);
        *count <= EXCEEDING_MAX
    }

    /// Resets the per-rule throttles after the endpoint rules have changed.
    pub(super) fn forget_rules(&mut self) {
        self.rules.clear();
    }
}

/// How long similar refusals are suppressed after one has been logged.
const QUIET: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of over-quota requests that a worker logs per second.
const EXCEEDING_MAX: u32 = 10;
