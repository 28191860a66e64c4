//! Log throttling for refusals, so that unauthenticated peers cannot flood the log.

use crate::access::quotas::{Limit, Quota, TenantLimit};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::throttle::Throttle;
use crate::basics::time::Instant;
use crate::basics::token_bucket::TokenBucket;
use crate::interface::host::Port;
use crate::interface::log_event::LogEvent;

/// The log throttles for refusals: one per port and reason, per endpoint rule and reason, and per
/// quota.
#[derive(Debug, Default)]
pub(super) struct RefusalLogThrottles {
    ports: BTreeMap<(Port, Reason), Throttle>,
    rules: BTreeMap<(String, Reason), Throttle>,
    limits: BTreeMap<Limit, Throttle>,
    suspensions: Throttle,
    /// The start of the current one-second window, and the number of over-quota requests in it.
    over_quota_window: (Instant, u32),
    malformed: TokenBucket,
    /// The number of malformed requests since the last one that was logged.
    suppressed_malformed: u64,
}

impl RefusalLogThrottles {
    /// Returns whether to log `event`. In a refusal that is logged, also sets the number of similar
    /// refusals that were suppressed before it.
    pub(super) fn throttle(&mut self, now: Instant, event: &mut LogEvent) -> bool {
        let (skipped, suppressed) =
            if let LogEvent::Refused { port, reason, suppressed, .. } = event {
                (self.throttle_port(*port, *reason, now), suppressed)
            } else if let LogEvent::AgentRefused { reason, suppressed, .. } = event {
                (self.throttle_port(Port::Upstream, *reason, now), suppressed)
            } else if let LogEvent::MalformedRequest { suppressed, .. } = event {
                (self.throttle_malformed(now), suppressed)
            } else if let LogEvent::Denied { rule, reason, suppressed, .. } = event {
                (
                    self.rules
                        .entry((rule.clone(), *reason))
                        .or_default()
                        .admit(now, SUPPRESSION_PERIOD),
                    suppressed,
                )
            } else {
                return true;
            };
        *suppressed = skipped.unwrap_or(0);
        skipped.is_some()
    }

    fn throttle_port(&mut self, port: Port, reason: Reason, now: Instant) -> Option<u64> {
        // Exceeded quotas are logged separately, under the quota's name.
        if reason == Reason::QuotaExceeded {
            return None;
        }
        self.ports.entry((port, reason)).or_default().admit(now, SUPPRESSION_PERIOD)
    }

    /// Throttles logging of an exceeded limit, across all owners. Returns the suppressed count if
    /// the event should be logged.
    pub(super) fn throttle_limit(&mut self, limit: Limit, now: Instant) -> Option<u64> {
        // A tenant's limit shares the throttle of the node's quota on the same resource, if any.
        let group = match limit {
            Limit::Tenant(TenantLimit::Requests) => Limit::Node(Quota::EndpointRequests),
            Limit::Tenant(TenantLimit::Tunnels) => Limit::Node(Quota::TokenTunnels),
            Limit::Tenant(TenantLimit::Endpoints) => Limit::Node(Quota::TokenEndpoints),
            Limit::Node(_) => limit,
        };
        self.limits.entry(group).or_default().admit(now, SUPPRESSION_PERIOD)
    }

    /// Throttles logging of suspended tenants' agents, whose retries must not hide other refusals.
    pub(super) fn throttle_suspension(&mut self, now: Instant) -> Option<u64> {
        self.suspensions.admit(now, SUPPRESSION_PERIOD)
    }

    /// Returns whether to log a request that exceeded a quota. A few are logged each second, so
    /// that they can be found without flooding the log.
    pub(super) fn should_log_over_quota(&mut self, now: Instant) -> bool {
        let (since, count) = &mut self.over_quota_window;
        if *since + SECOND <= now {
            *since = now;
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count <= OVER_QUOTA_LOGS_MAX
    }

    /// Throttles logging of malformed requests to one per second, after a burst of
    /// [`MALFORMED_BURST`]. Returns the suppressed count if the request should be logged.
    fn throttle_malformed(&mut self, now: Instant) -> Option<u64> {
        if self.malformed.is_empty(now, SECOND * MALFORMED_BURST) {
            self.suppressed_malformed = self.suppressed_malformed.saturating_add(1);
            return None;
        }
        self.malformed.take(now, SECOND);
        Some(core::mem::take(&mut self.suppressed_malformed))
    }

    /// Drops the throttles of the rules that no longer exist.
    pub(super) fn retain_rules(&mut self, exists: impl Fn(&str) -> bool) {
        self.rules.retain(|(rule, _), _| exists(rule));
    }

    /// Resets the per-rule throttles after the endpoint rules have changed.
    pub(super) fn forget_rules(&mut self) {
        self.rules.clear();
    }
}

/// How long similar refusals are suppressed after one has been logged.
const SUPPRESSION_PERIOD: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of over-quota requests that a worker logs per second.
const OVER_QUOTA_LOGS_MAX: u32 = 10;
/// The maximum number of malformed requests that a worker logs at once.
const MALFORMED_BURST: u32 = 100;
