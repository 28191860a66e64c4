//! An endpoint's traffic within a window, and the diagnosis that follows from it.

use super::cause::{
    DELAYED_REMEDY, PARTLY_DELAYED_REMEDY, RECOVERED_REMEDY, SLOW_REMEDY, UNANSWERED_REMEDY,
};
use super::series::Series;
use super::{Cause, Counts, SparseCounts};
use crate::basics::prelude::*;
use crate::basics::reason::{Blame, Reason};
use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

/// The traffic of an endpoint within a window, at one node or at several.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Activity {
    pub(crate) counts: SparseCounts,
    /// The number of requests in the current step and the one before.
    pub(crate) current: u64,
    /// The number of calls in progress.
    pub(crate) open: u64,
    /// The number of calls whose response is overdue.
    waiting: u64,
    /// The outcomes of the latest requests. A diagnosis from the whole window would be slow to
    /// notice both a failure and a recovery.
    latest: SparseCounts,
    /// How many steps ago the last request was counted.
    age: u64,
    /// Whether the errors among the latest requests have stopped, at every node that had any.
    have_errors_stopped: bool,
    /// Whether a node cannot reach one of the nodes that have the endpoint's tunnels.
    pub(crate) is_cut_off: bool,
}

/// The condition of an endpoint, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum State {
    /// The endpoint has recent traffic, and its last agent has shut down cleanly.
    #[strum(serialize = "offline")]
    Stopped,
    Idle,
    Ok,
    Slow,
    /// Every agent is paused or fails its health check.
    Unhealthy,
    Failing,
    /// The endpoint has recent traffic, but no agent.
    Offline,
}

/// What is wrong with an endpoint or a request.
#[derive(Clone, Debug)]
pub(crate) struct Diagnosis {
    pub(crate) cause: &'static str,
    pub(crate) text: String,
    pub(crate) remedy: &'static str,
}

impl Activity {
    /// Sums the steps of `series` that are at most `window` steps before the step `now`.
    pub(super) fn new(series: &Series, now: u64, window: u64, open: u64, waiting: u64) -> Self {
        let mut activity = Self { open, waiting, ..Self::default() };
        let steps: Vec<_> = series.steps().filter(|(step, _)| step + window >= now).collect();
        let mut sum = Counts::default();
        let mut latest = None;
        for (step, bytes) in steps.into_iter().rev() {
            let age = now.saturating_sub(step);
            if age > DIAGNOSIS_AGE_STEPS {
                latest.get_or_insert_with(|| sum.to_diagnosis_counts());
            } else if sum.requests() + sum.progress() == 0 {
                activity.age = age;
            } else if sum.requests() >= DIAGNOSIS_REQUESTS
                || age > activity.age + DIAGNOSIS_LOOKBACK_STEPS
            {
                latest.get_or_insert_with(|| sum.to_diagnosis_counts());
            }
            sum.add_encoded(bytes);
            if age <= 1 {
                activity.current = sum.requests();
            }
        }
        activity.latest = latest.unwrap_or_else(|| sum.to_diagnosis_counts());
        activity.counts = sum.to_sparse();
        activity
    }

    /// Decides whether the errors have stopped, given the number of `successes` since the last one.
    pub(super) fn detect_recovery(&mut self, successes: u64) {
        let latest = self.latest.counts();
        let errors = latest.errors();
        let earlier_requests = latest.requests().saturating_sub(successes).max(errors);
        // The mean distance between the errors was `earlier_requests / errors`.
        self.have_errors_stopped = errors == 0
            || successes.saturating_mul(errors) >= earlier_requests.saturating_mul(RECOVERY_FACTOR);
    }

    /// Adds the activity at another node.
    pub(crate) fn add(&mut self, other: Self) {
        self.counts.add(&other.counts);
        self.current = self.current.saturating_add(other.current);
        self.open = self.open.saturating_add(other.open);
        self.waiting = self.waiting.saturating_add(other.waiting);
        self.is_cut_off |= other.is_cut_off;
        if other.latest.is_empty() {
            return;
        }
        // What one node saw long before the other's latest requests is outdated.
        if self.latest.is_empty() || other.age.saturating_add(DIAGNOSIS_LOOKBACK_STEPS) < self.age {
            self.latest = other.latest;
            self.age = other.age;
            self.have_errors_stopped = other.have_errors_stopped;
        } else if other.age <= self.age.saturating_add(DIAGNOSIS_LOOKBACK_STEPS) {
            self.latest.add(&other.latest);
            self.age = self.age.min(other.age);
            self.have_errors_stopped &= other.have_errors_stopped;
        }
    }

    /// Excludes the `no_upstream` errors from the diagnosis, but not from the counts.
    pub(crate) fn ignore_missing_upstream(&mut self) {
        self.latest.remove_cause(Cause::Pico(Reason::NoUpstream));
    }

    /// Returns whether there was no traffic at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty() && self.open == 0
    }

    /// Returns whether the latest errors were mainly caused by the lack of an agent.
    pub(crate) fn lacks_upstream(&self) -> bool {
        matches!(self.latest.counts().most_frequent_error(), Some(Cause::Pico(Reason::NoUpstream)))
    }

    /// Returns whether a failing endpoint serves its requests again.
    pub(crate) fn has_recovered(&self) -> bool {
        self.have_errors_stopped && self.waiting == 0 && !is_hanging(&self.latest.counts())
    }

    /// Returns the number of requests in the window that were errors, or that a hanging service has
    /// made their clients abandon.
    pub(crate) fn failed_requests(&self) -> u64 {
        let counts = self.counts.counts();
        let abandoned = if is_hanging(&self.latest.counts()) { counts.abandoned() } else { 0 };
        counts.errors().saturating_add(abandoned)
    }

    /// Returns the state of an endpoint with this many upstreams, of which `available` are neither
    /// paused nor unhealthy.
    pub(crate) fn state(&self, upstreams: u64, available: u64) -> State {
        if upstreams == 0 {
            return State::Offline;
        }
        if self.is_empty() {
            return if available == 0 { State::Unhealthy } else { State::Idle };
        }
        let latest = self.latest.counts();
        // These errors have stopped, and the agent is known to be back.
        let is_resolved = |cause| match cause {
            Some(Cause::Pico(Reason::Paused)) => true,
            Some(Cause::Pico(Reason::NoUpstream)) => self.age > 1,
            Some(_) | None => false,
        };
        let has_errors = is_significant(latest.errors(), latest.requests())
            && !is_resolved(latest.most_frequent_error());
        if has_errors || is_hanging(&latest) {
            State::Failing
        } else if available == 0 {
            State::Unhealthy
        } else if is_significant(self.slow_count(&latest), self.sample_count(&latest)) {
            State::Slow
        } else {
            State::Ok
        }
    }

    /// Explains a state that needs attention. A request is slow from the latency `slow`.
    pub(crate) fn diagnose(&self, state: State, slow: Duration) -> Option<Diagnosis> {
        let latest = self.latest.counts();
        let mut diagnosis = match state {
            State::Idle | State::Ok => return None,
            State::Offline => Diagnosis::from_cause(Cause::Pico(Reason::NoUpstream)),
            State::Stopped => Diagnosis {
                text: "the agent has shut down".into(),
                remedy: "Start the agent if the endpoint is still needed.",
                ..Diagnosis::from_cause(Cause::Pico(Reason::NoUpstream))
            },
            State::Failing if is_hanging(&latest) => Diagnosis {
                cause: "hanging",
                text: "no response arrives before the clients give up".into(),
                remedy: UNANSWERED_REMEDY,
            },
            State::Failing => match latest.most_frequent_error()? {
                Cause::Pico(reason)
                    if self.is_cut_off
                        && (reason.cause().blame == Blame::Route
                            || reason == Reason::UpstreamTimeout) =>
                {
                    Diagnosis::node_unreachable()
                }
                // An endpoint without an agent is offline, not failing.
                cause @ Cause::Pico(Reason::NoUpstream) => Diagnosis {
                    text: "requests found no agent, but an agent is connected now".into(),
                    remedy: "pico status history shows why the agent was disconnected.",
                    ..Diagnosis::from_cause(cause)
                },
                cause @ (Cause::Service5xx | Cause::StreamReset | Cause::Pico(_)) => {
                    Diagnosis::from_cause(cause)
                }
            },
            State::Slow if latest.delayed() > self.slow_count(&latest) / 2 => Diagnosis::delayed(
                "requests were delayed by failed attempts, missing agents or authentication".into(),
            ),
            State::Slow
                if self.waiting.saturating_add(latest.abandoned())
                    > self.slow_count(&latest) / 2 =>
            {
                Diagnosis::unanswered(slow)
            }
            State::Slow if is_significant(latest.delayed(), self.slow_count(&latest)) => {
                let text = "some requests were delayed by failed attempts, missing agents or \
                            authentication, and others waited for the response";
                Diagnosis::partly_delayed(text.into())
            }
            State::Slow => Diagnosis::slow(slow),
            State::Unhealthy => Diagnosis {
                cause: "unavailable",
                text: "every agent is paused or fails its health check".into(),
                remedy: "Check the service and its health check, or resume the agent.",
            },
        };
        if state == State::Failing && self.has_recovered() {
            let cause = diagnosis.cause;
            diagnosis.text =
                format!("the latest requests succeeded, but earlier ones failed with {cause}");
            diagnosis.remedy = RECOVERED_REMEDY;
        }
        let Diagnosis { text, .. } = &diagnosis;
        if state == State::Failing {
            let failed = if is_hanging(&latest) { latest.abandoned() } else { latest.errors() };
            let percent = percent(failed, latest.requests());
            diagnosis.text = format!("{text} ({percent}% of requests)");
        } else if state == State::Slow {
            let percent = percent(self.slow_count(&latest), self.sample_count(&latest));
            let waiting = self.waiting;
            let when =
                if waiting > 0 { format!(", {waiting} still waiting") } else { String::new() };
            diagnosis.text = format!("{text} ({percent}% of requests{when})");
        }
        Some(diagnosis)
    }

    fn slow_count(&self, latest: &Counts) -> u64 {
        latest.slow().saturating_add(self.waiting)
    }

    fn sample_count(&self, latest: &Counts) -> u64 {
        latest.latency_samples().saturating_add(self.waiting)
    }
}

impl State {
    /// All states, from best to worst.
    pub(crate) const ALL: &[Self] = Self::VARIANTS;

    /// Returns whether the endpoint has no agent.
    pub(crate) const fn is_offline(self) -> bool {
        matches!(self, Self::Stopped | Self::Offline)
    }

    /// Returns the name used in the status API.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }
}

impl Diagnosis {
    pub(super) fn from_cause(cause: Cause) -> Self {
        Self { cause: cause.code(), text: cause.describe(), remedy: cause.remedy() }
    }

    fn node_unreachable() -> Self {
        Self {
            cause: "node_unreachable",
            text: "the agent is online, but its node is unreachable from another node".into(),
            remedy: "Repair the connection between the nodes. The list of problems has the cause.",
        }
    }

    pub(super) fn slow(threshold: Duration) -> Self {
        let text = format!("the service took longer than {threshold:?} to respond");
        Self { cause: "slow", text, remedy: SLOW_REMEDY }
    }

    pub(super) fn unanswered(threshold: Duration) -> Self {
        let text = format!("no response arrived within {threshold:?}");
        Self { cause: "slow", text, remedy: UNANSWERED_REMEDY }
    }

    pub(super) const fn delayed(text: String) -> Self {
        Self { cause: "slow", text, remedy: DELAYED_REMEDY }
    }

    pub(super) const fn partly_delayed(text: String) -> Self {
        Self { cause: "slow", text, remedy: PARTLY_DELAYED_REMEDY }
    }
}

/// Returns whether `part` is at least 5% of `whole`.
const fn is_significant(part: u64, whole: u64) -> bool {
    part > 0 && part.saturating_mul(20) >= whole
}

/// Returns whether nearly all clients have left after a slow wait. Long polling has more responses.
fn is_hanging(latest: &Counts) -> bool {
    let abandoned = latest.abandoned();
    abandoned >= HANGING_REQUESTS_MIN && percent(abandoned, latest.requests()) >= 90
}

/// Returns a share in percent. A stream can fail long after it was counted, so `part` can be larger.
fn percent(part: u64, whole: u64) -> u64 {
    (part.saturating_mul(100) / whole.max(1)).min(100)
}

/// The number of abandoned requests from which a service can count as hanging.
const HANGING_REQUESTS_MIN: u64 = 3;
/// How many times longer than the mean distance between errors a run of successes must be to count
/// as a recovery. With random errors, the chance of such a run is below e^-3, or 5%.
const RECOVERY_FACTOR: u64 = 3;
/// The number of requests that suffices for a diagnosis.
const DIAGNOSIS_REQUESTS: u64 = 100;
/// How many steps a diagnosis looks back from the last request, if there are fewer requests.
const DIAGNOSIS_LOOKBACK_STEPS: u64 = 3;
/// The age of the oldest step that describes the present. That step began at most a minute ago.
const DIAGNOSIS_AGE_STEPS: u64 = 5;
