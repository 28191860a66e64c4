//! Steers calls away from unavailable agents and failing services.
//!
//! The worker watches each attempt until its response starts, and passes the result to
//! [outlier detection](Outliers).

use crate::head::ResponseHead;
use crate::http1::rules;
use crate::id::{Boot, ConnId};
use crate::reason::Reason;
use crate::routing::{
    Ejection, EndpointId, Failure, Outliers, Place, Purpose, Rank, Routes, Upstream, Verdict,
};
use crate::rpc::Word;
use crate::server::message::{CallId, PendingCall};
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use http::StatusCode;

/// A worker's view of the health of its targets.
#[derive(Default, Debug)]
pub(super) struct Health {
    outliers: Outliers,
    /// The attempts that await a response and had a choice of targets, by connection and serial
    /// number.
    attempts: BTreeMap<(ConnId, u64), Attempt>,
}

#[derive(Debug)]
struct Attempt {
    endpoint: EndpointId,
    /// The upstream that load balancing chose.
    upstream: (Upstream, Purpose),
    /// The shortcut that carries the call instead of the link to that upstream, if any.
    shortcut: Option<(Place, Purpose)>,
    /// Whether the client is bound to its target. Such a client could provoke errors on one copy of
    /// a service alone, so its errors do not count.
    sticky: bool,
    /// When the head or the latest part of the body was sent.
    sent: Instant,
}

/// The ranks of one call's targets. It is empty, and needs no allocation, if all are healthy.
#[derive(Default, Debug)]
pub(super) struct Ranking {
    /// The targets whose rank is not [`Rank::Normal`].
    ranks: BTreeMap<Place, Rank>,
    /// The number of available tunnels of the nodes that also have unavailable ones.
    weights: BTreeMap<Place, u32>,
    /// The ejected targets that the worker must ping now.
    pub(super) pings: Vec<Place>,
}

impl Ranking {
    /// Iterates over the subsets of `upstreams` that are preferred to the whole, best first.
    pub(super) fn tiers(&self, upstreams: &[Upstream]) -> impl Iterator<Item = Vec<Upstream>> {
        let is_uniform = self.ranks.is_empty() && self.weights.is_empty();
        let tiers: &[Rank] =
            if is_uniform { &[] } else { &[Rank::Probe, Rank::Normal, Rank::Ejected] };
        tiers.iter().map(move |tier| {
            let members = upstreams.iter().filter(|one| self.rank(one.place) == *tier);
            let weight = |one: &Upstream| *self.weights.get(&one.place).unwrap_or(&one.weight);
            members.map(|one| Upstream { weight: weight(one), ..*one }).collect()
        })
    }

    pub(super) fn rank(&self, place: Place) -> Rank {
        self.ranks.get(&place).copied().unwrap_or(Rank::Normal)
    }
}

impl Health {
    /// Ranks the targets of a call. A call that another node `forwarded` can use only local tunnels.
    pub(super) fn rank(
        &mut self,
        now: Instant,
        (call, forwarded): (&PendingCall, bool),
        routes: &Routes,
        is_healthy: impl Fn(Place) -> bool,
    ) -> Ranking {
        let (endpoint, mut ranking) = (&call.endpoint, Ranking::default());
        let available = routes.availability(endpoint);
        if available.is_complete() && !self.outliers.has_suspects(endpoint) {
            return ranking;
        }
        let mut upstreams = routes.get(endpoint).to_vec();
        upstreams.retain(|one| !(forwarded && one.place.is_remote()));
        let shortcuts = routes.substitutes(endpoint).iter().filter(|_| !forwarded);
        let shortcuts = shortcuts.map(|&(place, _)| Upstream { place, weight: 1 }).collect();
        for mut group in [upstreams, shortcuts] {
            group.retain_mut(|one| {
                let tunnels = available.tunnels(*one);
                if tunnels == 0 {
                    ranking.ranks.insert(one.place, Rank::Unavailable);
                    // The agent reports its recovery, which makes a back-off unnecessary.
                    self.outliers.forget(endpoint, one.place);
                } else if tunnels < one.weight {
                    ranking.weights.insert(one.place, tunnels);
                }
                one.weight = tunnels;
                tunnels > 0
            });
            self.outliers.review(now, endpoint, &group, &is_healthy, &mut ranking.ranks);
        }
        if call.tried.is_some() || is_sticky(call) {
            // A retry has already been delayed, and a sticky client would lose its session.
            let probes = ranking.ranks.values_mut().filter(|rank| **rank == Rank::Probe);
            probes.for_each(|rank| *rank = Rank::Ejected);
        }
        for (place, rank) in &mut ranking.ranks {
            if *rank == Rank::Probe && self.outliers.begin_ping(now, endpoint, *place) {
                *rank = Rank::Ejected;
                ranking.pings.push(*place);
            }
        }
        // A node that the call could not reach is a worse choice than any service.
        if let Some(tried) = call.tried.filter(|tried| tried.failure == Failure::Unreached) {
            ranking.ranks.insert(tried.place, Rank::Unavailable);
        }
        ranking
    }

    /// Starts watching an attempt that is sent to `place`. That is either the `chosen` upstream, or
    /// a shortcut that bypasses the node `holder`.
    pub(super) fn watch_attempt(
        &mut self,
        sent: Instant,
        (call, endpoint): (CallId, EndpointId),
        chosen: Upstream,
        (place, holder): (Place, Option<Boot>),
        sticky: bool,
    ) {
        let outliers = &mut self.outliers;
        let upstream = (chosen, outliers.begin(sent, &endpoint, chosen.place));
        let shortcut = holder.map(|_| (place, outliers.begin(sent, &endpoint, place)));
        let attempt = Attempt { endpoint, upstream, shortcut, sticky, sent };
        let before = self.attempts.insert((call.conn, call.serial), attempt);
        debug_assert!(before.is_none(), "a call has one attempt at a time");
    }

    /// Ends the attempt of `call` if this stream event from the callee decides its result.
    pub(super) fn observe_callee(&mut self, now: Instant, call: CallId, word: &Word) {
        if let Word::Response { head, .. } = word
            && (!head.status.is_informational() || head.status == StatusCode::SWITCHING_PROTOCOLS)
        {
            self.end_attempt(now, call, |_| verdict_of_response(head));
        } else if let Word::Reset(reset) = word {
            self.end_attempt(now, call, |_| verdict_of_reset(reset.reason));
        }
    }

    /// Ends the attempt of `call` if this stream event from the caller cancels it.
    pub(super) fn observe_caller(&mut self, now: Instant, call: CallId, word: &Word) {
        if let Word::Reset(reset) = word {
            // If clients are less patient than all timeouts, only their cancellations show that a
            // service hangs.
            self.end_attempt(now, call, |waited| {
                let is_late = reset.reason == Reason::UpstreamTimeout || waited >= PATIENCE_MIN;
                if is_late { Verdict::Failure } else { Verdict::Unknown }
            });
        } else if let Word::Data { .. } = word
            && let Some(attempt) = self.attempts.get_mut(&(call.conn, call.serial))
        {
            // A service is not late while the upload makes progress.
            attempt.sent = now;
        }
    }

    /// Records the result of an attempt, which `judge` derives from the attempt's duration.
    fn end_attempt(&mut self, now: Instant, call: CallId, judge: impl FnOnce(Duration) -> Verdict) {
        let Some(attempt) = self.attempts.remove(&(call.conn, call.serial)) else { return };
        let Attempt { endpoint, upstream: (upstream, purpose), shortcut, sticky, sent } = attempt;
        let outliers = &mut self.outliers;
        let mut verdict = judge(now.since(sent));
        if sticky && verdict == Verdict::Failure {
            verdict = Verdict::Unknown;
        }
        if let Some((place, purpose)) = shortcut {
            outliers.record(now, &endpoint, Upstream { place, weight: 1 }, purpose, verdict);
        }
        // The node may have other agents that can reach their service.
        if upstream.weight > 1 && verdict == Verdict::Unreachable {
            verdict = Verdict::Failure;
        }
        outliers.record(now, &endpoint, upstream, purpose, verdict);
        // TCP has no request that is harmless to every service.
        let has_failed = matches!(verdict, Verdict::Failure | Verdict::Unreachable);
        if has_failed && now.since(sent) >= PATIENCE_MIN && endpoint.tcp_name().is_none() {
            for place in shortcut.map(|(place, _)| place).into_iter().chain([upstream.place]) {
                outliers.mark_silent(&endpoint, place);
            }
        }
    }

    /// Records whether the service behind an ejected target has responded to a ping.
    pub(super) fn record_ping(
        &mut self,
        now: Instant,
        endpoint: &EndpointId,
        place: Place,
        responded: bool,
    ) {
        self.outliers.record_ping(now, endpoint, place, responded);
    }

    /// Returns the next change of an ejection, which the control plane must learn of.
    pub(super) fn poll(&mut self) -> Option<Ejection> {
        self.outliers.poll()
    }

    /// Returns `true` if no attempt is being watched.
    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
    }
}

/// Returns `true` if the request uses connection-bound authentication.
fn is_sticky(call: &PendingCall) -> bool {
    call.head.fields.get(rules::CONNECTION).is_some()
}

fn verdict_of_response(head: &ResponseHead) -> Verdict {
    // A gRPC call that fails at once has status 200, and its error code in the headers.
    let grpc_error =
        || head.fields.get("grpc-status").is_some_and(|one| GRPC_ERRORS.contains(&one));
    if head.status.is_server_error() || grpc_error() { Verdict::Failure } else { Verdict::Success }
}

fn verdict_of_reset(reason: Reason) -> Verdict {
    if matches!(reason, Reason::ServiceUnreachable | Reason::Paused) {
        Verdict::Unreachable
    } else if matches!(reason, Reason::BadResponse | Reason::UpstreamTimeout) {
        Verdict::Failure
    } else {
        Verdict::Unknown
    }
}

/// The gRPC status codes for server errors: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`,
/// `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_ERRORS: [&[u8]; 6] = [b"2", b"4", b"12", b"13", b"14", b"15"];
/// How long a client must have waited for its cancellation to count as a failure of the service.
const PATIENCE_MIN: Duration = Duration::from_millis(500);
