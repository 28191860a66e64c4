//! Outlier detection: ejects a target that fails much more often than the endpoint's other targets.
//!
//! Without it, a service that fails quickly has few calls in flight, so load balancing prefers it.
//! The mechanism resembles Envoy's: an ejection lasts for a growing back-off period, after which one
//! call probes the target. Instead of limiting the share of ejected targets, the detector compares
//! each target with the best other one, the *reference*. The reference is never ejected, and errors
//! that occur on every copy of a service raise the threshold for all of them.

use super::key::RouteKey;
use super::routes::{Target, Upstream};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// One worker's recent results from the targets that have failed.
///
/// A remote node is tracked for each endpoint separately. That node's own detector chooses among the
/// tunnels behind it.
#[derive(Default, Debug)]
pub(crate) struct OutlierDetector {
    /// A target has a history only after a failure, so healthy endpoints use no memory.
    histories: BTreeMap<RouteKey, BTreeMap<Target, History>>,
    /// The total number of histories.
    history_count: usize,
    /// When old histories were last removed.
    last_sweep: Option<Instant>,
    ejection_events: VecDeque<EjectionChange>,
}

/// What one attempt of a call shows about its target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AttemptOutcome {
    Success,
    /// The service responded with a server error, or did not respond properly or in time.
    Failure,
    /// The call did not reach a service, which no request can provoke.
    Unreachable,
    /// The attempt ended for a reason that is unrelated to the service.
    Unknown,
}

/// The state of a target when an attempt was sent to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AttemptKind {
    /// The target was not ejected.
    Regular,
    /// The target's back-off had expired, and the attempt tests whether it has recovered.
    Probe,
    /// The target was ejected, but the call had no other.
    LastResort,
}

/// How strongly load balancing prefers a target, from most to least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Rank {
    /// The target is ejected, and should receive the next call as a probe.
    Probe,
    Normal,
    /// The target keeps ending calls early, and has had its share of them.
    Limited,
    /// The link to the target, or all its tunnels, have stopped responding. Congestion can cause
    /// that too, so the target is preferred to those that are known to fail.
    Silent,
    Ejected,
    /// All agents behind the target are paused or unhealthy.
    Unavailable,
}

/// The start or end of an ejection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EjectionChange {
    pub(crate) endpoint: RouteKey,
    pub(crate) target: Target,
    /// The cause if a back-off period starts, or `None` if the ejection has ended.
    pub(crate) cause: Option<EjectionCause>,
}

/// Why an upstream was ejected from load balancing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EjectionCause {
    /// Its requests failed much more often than those of another upstream.
    Errors,
    /// It refused a request, because the agent could not connect to its service or was paused.
    Unreachable,
}

impl EjectionCause {
    /// Returns the name used in logs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Errors => "errors",
            Self::Unreachable => "unreachable",
        }
    }
}

/// The recent results of one target, and its ejection.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct History {
    /// One bit for each of the last 32 results, with the latest in the lowest bit. 1 is a failure.
    result_bits: u32,
    /// Whether the service was unreachable and has not responded since.
    unreachable: bool,
    /// Whether an attempt has waited in vain, and the service has not responded since.
    is_unresponsive: bool,
    /// The time of the latest result.
    updated: Instant,
    ejected: bool,
    /// Whether the start of an ejection has been reported, but not its end.
    ejection_reported: bool,
    /// The length of the latest back-off period.
    backoff: Duration,
    /// The earliest time for the next probe.
    next_probe_at: Instant,
    /// The number of calls that have bypassed the target in this back-off period.
    bypassed_calls: u32,
    /// The number of probes that have failed since this back-off period.
    failed_probes: u32,
}

impl OutlierDetector {
    /// Returns `true` if a target of `endpoint` is ejected or has failed often enough that it could
    /// be. If not, [`update_ejections`](Self::update_ejections) has no effect.
    pub(crate) fn has_suspects(&self, endpoint: &RouteKey) -> bool {
        let is_suspect = |history: &History| history.ejected || history.is_outlier(1, 0);
        self.histories.get(endpoint).is_some_and(|all| all.values().any(is_suspect))
    }

    /// Decides which of the targets in `group` are ejected, before a call is routed among them.
    /// Adds the ejected targets to `ranks`.
    ///
    /// `is_usable` returns whether a target could take over the calls of another.
    pub(crate) fn update_ejections(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        group: &[Upstream],
        is_usable: impl Fn(Target) -> bool,
        ranks: &mut BTreeMap<Target, Rank>,
    ) {
        let Some(histories) = self.histories.get_mut(endpoint) else { return };
        let usable =
            group.iter().map(|upstream| upstream.place).filter(|target| is_usable(*target));
        let reference = usable
            .filter_map(|target| match histories.get(&target) {
                // Old results still decide between targets that have no recent failures.
                Some(history) => {
                    let old = (history.unreachable, history.result_bits.count_ones());
                    Some((history.failures_as_reference(now)?, old, target))
                }
                None => Some((0, (false, 0), target)),
            })
            .min();
        for &Upstream { place: target, weight } in group {
            let Some(history) = histories.get_mut(&target) else { continue };
            let is_outlier = reference.is_some_and(|(failures, _, best)| {
                best != target && history.is_outlier(weight, failures)
            });
            let starts = is_outlier && !history.ejected && history.next_probe_at <= now;
            history.ejected = is_outlier;
            if starts {
                history.back_off(now);
            }
            if starts || !is_outlier {
                self.ejection_events.extend(history.report_ejection_change(endpoint, target));
            }
            if is_outlier {
                let probes = history.is_probe_due(now) && is_usable(target);
                ranks.insert(target, if probes { Rank::Probe } else { Rank::Ejected });
                history.bypassed_calls = history.bypassed_calls.saturating_add(u32::from(!probes));
            }
        }
    }

    /// Registers an attempt that is sent to `target`. Pass the result to [`record`](Self::record).
    pub(crate) fn begin_attempt(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        target: Target,
    ) -> AttemptKind {
        match self.history(endpoint, target) {
            Some(history) if history.ejected && history.is_probe_due(now) => {
                // Send no other probe, unless this one is a long poll or hangs.
                history.next_probe_at = now + BACKOFF_MAX;
                AttemptKind::Probe
            }
            Some(history) if history.ejected => AttemptKind::LastResort,
            Some(_) | None => AttemptKind::Regular,
        }
    }

    /// Records the result of an attempt.
    pub(crate) fn record(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        Upstream { place: target, weight }: Upstream,
        purpose: AttemptKind,
        verdict: AttemptOutcome,
    ) {
        if matches!(verdict, AttemptOutcome::Failure | AttemptOutcome::Unreachable) {
            self.ensure_history(now, endpoint, target);
        }
        let Some(history) = self.histories.get_mut(endpoint).and_then(|all| all.get_mut(&target))
        else {
            return;
        };
        if history.record(now, weight, purpose, verdict) {
            self.ejection_events.extend(history.report_ejection_change(endpoint, target));
        }
        if history.result_bits == 0 {
            self.forget(endpoint, target);
        }
    }

    /// Records that the target's latest failure has kept a client waiting.
    pub(crate) fn mark_unresponsive(&mut self, endpoint: &RouteKey, target: Target) {
        if let Some(history) = self.history(endpoint, target) {
            history.is_unresponsive = true;
        }
    }

    /// Returns `true` if a target whose probe is due must respond to a ping first. The probe then
    /// waits for [`record_ping`](Self::record_ping).
    pub(crate) fn begin_ping(&mut self, now: Instant, endpoint: &RouteKey, target: Target) -> bool {
        let is_silent =
            |one: &&mut History| one.is_unresponsive && now < one.updated + PROBE_POSTPONEMENT_MAX;
        let history = self.history(endpoint, target).filter(is_silent);
        history.map(|history| history.next_probe_at = now + BACKOFF_MAX).is_some()
    }

    /// Allows the probe of a target that has responded to a ping, and otherwise backs off.
    pub(crate) fn record_ping(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        target: Target,
        responded: bool,
    ) {
        let Some(history) = self.history(endpoint, target) else { return };
        history.next_probe_at = now;
        history.is_unresponsive = history.is_unresponsive && !responded;
        if history.ejected && history.is_unresponsive {
            history.back_off(now);
            let report = history.report_ejection_change(endpoint, target);
            self.ejection_events.extend(report);
        }
    }

    /// Removes the history of a target, which ends its ejection.
    pub(crate) fn forget(&mut self, endpoint: &RouteKey, target: Target) {
        let Some(histories) = self.histories.get_mut(endpoint) else { return };
        let Some(mut history) = histories.remove(&target) else { return };
        if histories.is_empty() {
            self.histories.remove(endpoint);
        }
        self.history_count -= 1;
        history.ejected = false;
        self.ejection_events.extend(history.report_ejection_change(endpoint, target));
    }

    /// Returns the next start or end of an ejection.
    pub(crate) fn poll(&mut self) -> Option<EjectionChange> {
        self.ejection_events.pop_front()
    }

    fn history(&mut self, endpoint: &RouteKey, target: Target) -> Option<&mut History> {
        self.histories.get_mut(endpoint)?.get_mut(&target)
    }

    /// Creates a history for a target, if it has none and there is room.
    fn ensure_history(&mut self, now: Instant, endpoint: &RouteKey, target: Target) {
        if self.last_sweep.is_none_or(|swept| swept + SWEEP_INTERVAL <= now) {
            self.sweep(now);
        }
        if self.history_count < HISTORIES_MAX {
            self.histories.entry(endpoint.clone()).or_default().entry(target).or_insert_with(
                || {
                    self.history_count += 1;
                    History::new(now)
                },
            );
        }
    }

    /// Removes old histories, such as those of closed tunnels. If the table is full, keeps only the
    /// ejected targets that are still being probed, so that other endpoints get room.
    fn sweep(&mut self, now: Instant) {
        let is_full = self.history_count >= HISTORIES_MAX;
        let lifetime = if is_full { BACKOFF_MAX * 2 } else { HISTORY_LIFETIME };
        self.histories.retain(|_, all| {
            all.retain(|_, one| now < one.updated + lifetime && (one.ejected || !is_full));
            !all.is_empty()
        });
        self.history_count = self.histories.values().map(BTreeMap::len).sum();
        self.last_sweep = Some(now);
    }
}

impl History {
    fn new(now: Instant) -> Self {
        Self { updated: now, next_probe_at: now, ..Self::default() }
    }

    /// Adds a result. Returns `true` if it ends the ejection or starts another back-off period.
    fn record(
        &mut self,
        now: Instant,
        weight: u32,
        purpose: AttemptKind,
        verdict: AttemptOutcome,
    ) -> bool {
        if purpose == AttemptKind::Probe {
            self.next_probe_at = now;
        }
        match verdict {
            AttemptOutcome::Unknown => false,
            // A slow response to an earlier call does not show that the service has recovered.
            AttemptOutcome::Success if self.ejected && purpose == AttemptKind::Regular => false,
            AttemptOutcome::Success => {
                let recovered = core::mem::take(&mut self.ejected);
                // Keep one failure after a recovery. The history then stays for a whole window, so
                // the back-off keeps growing if the target fails again soon.
                self.result_bits = if recovered { 1 } else { self.result_bits } << 1;
                self.unreachable = false;
                self.is_unresponsive = false;
                self.updated = now;
                if recovered {
                    self.next_probe_at = now;
                }
                recovered
            }
            AttemptOutcome::Failure | AttemptOutcome::Unreachable => {
                self.result_bits = self.result_bits << 1 | 1;
                // A probe that gets an error response leaves the target ejected.
                self.unreachable =
                    verdict == AttemptOutcome::Unreachable || self.unreachable && self.ejected;
                self.updated = now;
                if purpose != AttemptKind::Probe || !self.ejected {
                    return false;
                }
                // A node may have used the probe to test one of its own ejected tunnels.
                self.failed_probes += 1;
                let is_last = self.failed_probes >= weight.min(WEIGHT_MAX);
                if is_last {
                    self.back_off(now);
                }
                is_last
            }
        }
    }

    /// Starts a back-off period that is twice as long as the previous one.
    fn back_off(&mut self, now: Instant) {
        self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.next_probe_at = now + self.backoff;
        self.bypassed_calls = 0;
        self.failed_probes = 0;
    }

    /// Returns the report of the current state, or `None` if no ejection has started or ended.
    fn report_ejection_change(
        &mut self,
        endpoint: &RouteKey,
        target: Target,
    ) -> Option<EjectionChange> {
        let was_reported = core::mem::replace(&mut self.ejection_reported, self.ejected);
        let cause =
            if self.unreachable { EjectionCause::Unreachable } else { EjectionCause::Errors };
        let cause = self.ejected.then_some(cause);
        (self.ejected || was_reported).then(|| EjectionChange {
            endpoint: endpoint.clone(),
            target,
            cause,
        })
    }

    /// Returns `true` if the target should be ejected, given the number of failures of the reference.
    fn is_outlier(&self, weight: u32, reference: u32) -> bool {
        // Give a node with several tunnels the time to eject the failing ones itself.
        let others = weight.clamp(1, WEIGHT_MAX) - 1;
        let margin = 2 * reference + others * CONSECUTIVE_FAILURES;
        self.unreachable
            || self.result_bits.trailing_ones() >= CONSECUTIVE_FAILURES + margin
            || self.result_bits.count_ones() >= FAILURES_IN_WINDOW + margin
    }

    /// Returns the number of recent failures, or `None` if the target cannot be the reference.
    fn failures_as_reference(&self, now: Instant) -> Option<u32> {
        if self.ejected {
            None
        } else if self.updated + REFERENCE_LIFETIME <= now {
            // The target gets no calls, so only using it can show whether it is better.
            Some(0)
        } else {
            (!self.unreachable).then_some(self.result_bits.count_ones())
        }
    }

    fn is_probe_due(&self, now: Instant) -> bool {
        self.next_probe_at <= now && self.bypassed_calls >= CALLS_PER_PROBE
    }
}

/// The number of consecutive failures that ejects a target if the reference has none. This is
/// Envoy's default.
const CONSECUTIVE_FAILURES: u32 = 5;
/// The number of failures among the last 32 results that ejects a target if the reference has none.
/// If all targets fail at the same rate, such a difference occurs less than once in 10,000 calls.
const FAILURES_IN_WINDOW: u32 = 12;
/// The number of tunnels behind a node above which its thresholds and probes no longer increase.
const WEIGHT_MAX: u32 = 3;
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The minimum number of calls that bypass an ejected target before each probe. Otherwise every
/// call to a rarely used endpoint would be a probe.
const CALLS_PER_PROBE: u32 = 10;
/// How long a target's results count when other targets are compared with it.
const REFERENCE_LIFETIME: Duration = Duration::from_secs(10);
/// How long unanswered pings postpone a probe. A working service might ignore pings.
const PROBE_POSTPONEMENT_MAX: Duration = Duration::from_mins(5);
/// How long a history is kept without a new result.
const HISTORY_LIFETIME: Duration = Duration::from_mins(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of histories per worker.
const HISTORIES_MAX: usize = 8_192;

#[cfg(test)]
mod tests;
