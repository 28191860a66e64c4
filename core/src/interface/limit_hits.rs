//! Remembers which limits a host has reached recently, for its log and the list of problems.

use super::log_event::LogEvent;
use super::resource_limit::ResourceLimit;
use crate::basics::prelude::*;
use crate::basics::throttle::Throttle;
use crate::basics::time::Instant;
use crate::routing::EndpointId;

/// The limits that have refused or dropped something.
#[derive(Default, Debug)]
pub(crate) struct LimitHits {
    by_limit: BTreeMap<ResourceLimit, Hits>,
}

#[derive(Default, Debug)]
struct Hits {
    log_throttle: Throttle,
    /// The time of the latest hit for each endpoint. `None` stands for the whole process.
    latest: BTreeMap<Option<EndpointId>, Instant>,
}

impl LimitHits {
    /// Records a hit, and returns an event for the log unless the limit was logged recently.
    #[cold]
    pub(crate) fn report(
        &mut self,
        now: Instant,
        limit: ResourceLimit,
        endpoint: Option<&EndpointId>,
    ) -> Option<LogEvent> {
        self.record(now, limit, endpoint);
        let throttle = &mut self.by_limit.entry(limit).or_default().log_throttle;
        let suppressed = throttle.admit(now, LOG_INTERVAL)?;
        Some(LogEvent::LimitReached { limit, endpoint: endpoint.cloned(), suppressed })
    }

    /// Records a hit of a limit that has a log event of its own.
    pub(crate) fn record(
        &mut self,
        now: Instant,
        limit: ResourceLimit,
        endpoint: Option<&EndpointId>,
    ) {
        let latest = &mut self.by_limit.entry(limit).or_default().latest;
        latest.insert(endpoint.cloned(), now);
        if latest.len() > ENDPOINTS_MAX
            && let Some((oldest, _)) = latest.iter().min_by_key(|(_, at)| **at)
        {
            let oldest = oldest.clone();
            latest.remove(&oldest);
        }
    }

    /// Forgets the hits of the endpoints that match a predicate.
    pub(crate) fn forget_endpoints(&mut self, is_match: impl Fn(&EndpointId) -> bool) {
        for hits in self.by_limit.values_mut() {
            hits.latest.retain(|endpoint, _| !endpoint.as_ref().is_some_and(&is_match));
        }
    }

    /// Iterates over the limits and endpoints with a recent hit, each with the age of that hit.
    pub(crate) fn recent(
        &self,
        now: Instant,
    ) -> impl Iterator<Item = (ResourceLimit, Option<&EndpointId>, Duration)> {
        let all = self.by_limit.iter().flat_map(move |(limit, hits)| {
            hits.latest
                .iter()
                .map(move |(endpoint, at)| (*limit, endpoint.as_ref(), now.since(*at)))
        });
        all.filter(|(_, _, age)| *age < QUIET_PERIOD)
    }
}

/// The minimum interval between log lines about one limit.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// How long a limit stays in the list of problems after its last hit.
const QUIET_PERIOD: Duration = Duration::from_mins(5);
/// The maximum number of endpoints that are remembered for one limit.
const ENDPOINTS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_logged_once_per_interval_and_keeps_the_latest_endpoints() {
        let mut hits = LimitHits::default();
        let mut events = Vec::new();
        let mut now = Instant::ZERO;
        for number in 0..=100 {
            now = Instant::ZERO + LOG_INTERVAL * number / 100;
            let endpoint = format!("e{number}").parse().unwrap();
            events.extend(hits.report(now, ResourceLimit::UdpReplies, Some(&endpoint)));
        }
        let suppressed = events.into_iter().map(|event| {
            let LogEvent::LimitReached { suppressed, .. } = event else { panic!("{event:?}") };
            suppressed
        });
        assert!(suppressed.eq([0, 99]));
        assert_eq!(hits.recent(now).count(), ENDPOINTS_MAX);
        assert!(hits.recent(now).all(|(_, _, age)| age < LOG_INTERVAL / 2));
        assert_eq!(hits.recent(now + QUIET_PERIOD).count(), 0);
    }
}
