//! The results of the load as its clients saw them, which a case's `expect` key can bound.

use super::Run;
use crate::actors::tcp::{TcpOutcome, TcpRecord};
use crate::actors::{Outcome, Record};
use core::time::Duration;
use pico_core::Instant;

/// The failures and latencies of all requests and TCP connections of the load.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// The end time and ID of each that failed although neither end was planned to fail it, sorted.
    pub failed: Vec<(Instant, u64)>,
    /// The latency and ID of each plain request, and the setup time of each TCP connection, sorted.
    latencies: Vec<(Duration, u64)>,
}

impl Outcomes {
    /// Returns a percentile of the latencies and the ID of the request that had it, if there is any.
    pub fn latency(&self, percentile: usize) -> Option<(Duration, u64)> {
        let last = self.latencies.len().checked_sub(1)?;
        Some(self.latencies[last * percentile / 100])
    }

    /// Returns the number of latencies above `limit`.
    pub fn slower_than(&self, limit: Duration) -> usize {
        self.latencies.iter().filter(|(latency, _)| *latency > limit).count()
    }
}

/// A request or TCP connection of the load that has ended at its client.
#[derive(Clone, Copy, Debug)]
pub struct Finished {
    /// The ID.
    pub id: u64,
    /// When it was scheduled to start.
    pub due: Instant,
    /// When it ended.
    pub ended: Instant,
    /// Whether it failed, although neither end was planned to fail it.
    pub has_failed: bool,
    /// The latency of a plain request, or the setup time of a session or TCP connection.
    pub latency: Option<Duration>,
}

impl Run {
    /// Iterates over the requests and TCP connections that have ended.
    pub fn finished(&self) -> impl Iterator<Item = Finished> {
        let requests = self.requests().map(|record| {
            let answered = if self.case.load.sessions {
                record.head.or(Some(record.ended))
            } else {
                self.is_plain(record).then_some(record.ended)
            };
            Finished {
                id: record.id,
                due: record.due,
                ended: record.ended,
                has_failed: self.has_failed_unplanned(record),
                latency: answered.map(|at| at.since(record.due)),
            }
        });
        requests.chain(self.tcp_client_records().map(|(_, _, record)| Finished {
            id: record.id,
            due: record.began,
            ended: record.ended,
            has_failed: self.has_tcp_failed_unplanned(record),
            latency: Some(record.decided.since(record.began)),
        }))
    }

    /// Returns the results of the requests and TCP connections that have ended.
    pub fn outcomes(&self) -> Outcomes {
        let mut outcomes = Outcomes::default();
        for Finished { id, ended, has_failed, latency, .. } in self.finished() {
            if has_failed {
                outcomes.failed.push((ended, id));
            }
            if let Some(latency) = latency {
                outcomes.latencies.push((latency, id));
            }
        }
        outcomes.failed.sort_unstable();
        outcomes.latencies.sort_unstable();
        outcomes
    }

    /// Returns whether a TCP connection failed, other than by a planned reset.
    pub fn has_tcp_failed_unplanned(&self, record: &TcpRecord) -> bool {
        let plan = self.tcp_plans().of(record.id);
        let is_planned = record.is_established && (plan.client.resets || plan.service.resets);
        record.outcome != TcpOutcome::Complete && !is_planned
    }

    /// Returns whether a request failed although neither its client nor its service was planned to
    /// fail.
    pub fn has_failed_unplanned(&self, record: &Record) -> bool {
        !matches!(record.outcome, Outcome::Complete { .. } | Outcome::Aborted)
            && !self.work.plan(record.id).is_failed()
    }

    /// Returns whether a request is plain: it has no special behavior and is not pipelined behind
    /// another request, so its latency contains no intentional delay.
    pub fn is_plain(&self, record: &Record) -> bool {
        self.work.plan(record.id).kinds.is_empty() && record.behind.is_none()
    }
}
