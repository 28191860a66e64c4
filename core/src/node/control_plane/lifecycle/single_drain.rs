//! Decides when a single server closes its ports.
//!
//! No other node can take its clients, so they wait from the moment that the ports close until the
//! next process has started. The server therefore keeps serving until the requests in flight are
//! likely to finish at once. Their age is the only predictor of that.

use crate::basics::time::{Instant, SHORT_REQUEST};
use crate::node::message::{Activity, SURVEY_INTERVAL};

/// The first step of a single server's shutdown, in which it surveys its workers.
#[derive(Debug)]
pub(super) struct SingleDrain {
    workers: u16,
    grace_end: Instant,
    survey: Survey,
    /// From when the ports may close. This is `None` during the drain delay.
    earliest_close: Option<Instant>,
}

#[derive(Debug)]
enum Survey {
    Due(Instant),
    Running { missing_workers: u16, activity: Activity },
}

/// What the control plane must ask of all workers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    ReportActivity,
    ClosePorts,
}

impl SingleDrain {
    pub(super) const fn new(now: Instant, workers: u16, grace_end: Instant) -> Self {
        Self { workers, grace_end, survey: Survey::Due(now), earliest_close: None }
    }

    pub(super) fn tick(&mut self, now: Instant) -> Option<Step> {
        if self.grace_end <= now {
            return Some(Step::ClosePorts);
        }
        if !matches!(self.survey, Survey::Due(at) if at <= now) {
            return None;
        }
        self.survey =
            Survey::Running { missing_workers: self.workers, activity: Activity::default() };
        Some(Step::ReportActivity)
    }

    /// Adds one worker's response to the survey.
    pub(super) fn on_activity(&mut self, now: Instant, reported: Activity) -> Option<Step> {
        let Survey::Running { missing_workers, activity } = &mut self.survey else { return None };
        activity.is_in_drain_delay |= reported.is_in_drain_delay;
        activity.oldest_request = activity.oldest_request.max(reported.oldest_request);
        *missing_workers = missing_workers.saturating_sub(1);
        if *missing_workers > 0 {
            return None;
        }
        let activity = *activity;
        self.survey = Survey::Due(now + SURVEY_INTERVAL);
        self.may_close(now, activity).then_some(Step::ClosePorts)
    }

    pub(super) fn deadline(&self) -> Instant {
        match self.survey {
            Survey::Due(at) => at.min(self.grace_end),
            Survey::Running { .. } => self.grace_end,
        }
    }

    fn may_close(&mut self, now: Instant, activity: Activity) -> bool {
        if activity.oldest_request > Some(SHORT_REQUEST) {
            // A long-polling client repeats its request at once. That request needs time to turn
            // out long as well.
            self.earliest_close = Some(now + SHORT_REQUEST + SURVEY_INTERVAL);
            return false;
        }
        if activity.is_in_drain_delay {
            return false;
        }
        let earliest = *self.earliest_close.get_or_insert(now);
        // A busy server is never idle, so the tolerated age grows. It grows more slowly than the
        // age of a request, so every request from before `earliest` finishes while the ports are
        // open.
        let tolerated = now.since(earliest) / 2;
        earliest <= now && activity.oldest_request.is_none_or(|age| age < tolerated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    /// Returns when the ports close, in milliseconds, given the age of the oldest request over
    /// time.
    fn closing_time(oldest: impl Fn(u64) -> Option<u64>) -> u64 {
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        let mut drain = SingleDrain::new(Instant::ZERO, 2, at(60_000));
        let closes = |now: &u64| match drain.tick(at(*now)) {
            Some(Step::ReportActivity) => {
                let activity = Activity {
                    is_in_drain_delay: *now < 1_000,
                    oldest_request: oldest(*now).map(Duration::from_millis),
                };
                assert_eq!(drain.on_activity(at(*now), activity), None);
                drain.on_activity(at(*now), Activity::default()).is_some()
            }
            step => step.is_some(),
        };
        (0..).step_by(10).find(closes).unwrap()
    }

    #[test]
    fn ports_close_once_the_requests_in_flight_are_likely_short() {
        assert_eq!(closing_time(|_| None), 1_000);
        assert_eq!(closing_time(|_| Some(5)), 1_100);
        assert_eq!(closing_time(|_| Some(900)), 2_900);
    }

    #[test]
    fn ports_stay_open_for_a_long_request_that_starts_late_in_the_drain_delay() {
        assert_eq!(closing_time(|now| now.checked_sub(990).filter(|_| now < 9_000)), 10_000);
    }

    #[test]
    fn ports_stay_open_between_long_polls_until_the_grace_period_ends() {
        assert_eq!(closing_time(|now| (now % 5_000).checked_sub(50)), 60_000);
    }
}
