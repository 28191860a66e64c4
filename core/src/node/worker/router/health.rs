//! Steers calls away from unavailable agents and failing services.
//!
//! The worker watches each attempt, and passes the result to [outlier detection](OutlierDetector)
//! and to the [limit for targets that end calls early](FastFailureTracker).

use super::outcome::{AttemptEnd, CANCEL_FAILURE_THRESHOLD, Outcome, Stage};
use super::usability::{Signals, Usability};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::http1::rules;
use crate::protocols::resume::handshake::Grant;
use crate::protocols::resume::record::Readers;
use crate::protocols::rpc::StreamEvent;
use crate::routing::{
    AttemptKind, AttemptOutcome, EjectionChange, Failure, FastFailureTracker, OutlierDetector,
    Protocol, Rank, RouteKey, Routes, Target, Upstream,
};

/// A worker's view of the health of its targets.
#[derive(Default, Debug)]
pub(super) struct Health {
    outliers: OutlierDetector,
    fast_failures: FastFailureTracker,
    /// The attempts under observation, which are those that had a choice of targets.
    attempts: BTreeMap<CallId, WatchedAttempt>,
    /// The connections that have opened within [`STABLE_AFTER`], and when that period ends for
    /// each.
    new_connections: VecDeque<(Instant, CallId)>,
}

#[derive(Debug)]
struct WatchedAttempt {
    endpoint: RouteKey,
    /// The upstream that load balancing chose.
    upstream: (Upstream, AttemptKind),
    /// The shortcut that carries the call instead of the link to that upstream, if any.
    shortcut: Option<(Target, AttemptKind)>,
    /// Whether the client is bound to its target. Such a client could provoke errors on one copy of
    /// a service alone, so its errors do not count.
    sticky: bool,
    /// When the head or the latest part of the body was sent.
    last_sent_at: Instant,
    stage: Stage,
    /// The parsers of a resumable connection, whose records must not count as the service's data.
    record_readers: Option<Box<Readers>>,
}

/// A choice among several targets, whose result informs later choices.
#[derive(Debug)]
pub(super) struct WatchedChoice {
    pub(super) endpoint: RouteKey,
    pub(super) upstream: Upstream,
    /// Whether the client is bound to the upstream.
    pub(super) is_sticky: bool,
}

/// The ranks of one call's targets. It is empty, and needs no allocation, if all are healthy.
#[derive(Default, Debug)]
pub(super) struct Ranking {
    /// The targets whose rank is not [`Rank::Normal`].
    ranks: BTreeMap<Target, Rank>,
    /// The number of usable tunnels of the nodes that also have unavailable or silent ones.
    weights: BTreeMap<Target, u32>,
    /// The ejected targets that the worker must ping now.
    targets_to_ping: Vec<Target>,
}

impl Ranking {
    /// Iterates over the subsets of `upstreams` that are preferred to the whole, best first.
    pub(super) fn preference_tiers(
        &self,
        upstreams: &[Upstream],
    ) -> impl Iterator<Item = Vec<Upstream>> {
        let is_uniform = self.ranks.is_empty() && self.weights.is_empty();
        let tiers: &[Rank] = if is_uniform {
            &[]
        } else {
            &[Rank::Probe, Rank::Normal, Rank::Limited, Rank::Silent, Rank::Ejected]
        };
        tiers.iter().map(move |tier| {
            let members = upstreams.iter().filter(|one| self.rank(one.place) == *tier);
            let weight = |one: &Upstream| *self.weights.get(&one.place).unwrap_or(&one.weight);
            members.map(|one| Upstream { weight: weight(one), ..*one }).collect()
        })
    }

    pub(super) fn rank(&self, target: Target) -> Rank {
        self.ranks.get(&target).copied().unwrap_or(Rank::Normal)
    }

    pub(super) fn targets_to_ping(&self) -> &[Target] {
        &self.targets_to_ping
    }

    /// Lowers the rank of a silent upstream, or the weight of a node with some silent tunnels.
    fn account_for_silence(&mut self, upstream: Upstream, usability: Usability) {
        // Load balancing applies `path`, and the caller has applied `available_tunnels`.
        let Usability { path: _, is_silent, available_tunnels: _, responsive_tunnels } = usability;
        if is_silent {
            let rank = match self.rank(upstream.place) {
                Rank::Normal | Rank::Limited | Rank::Silent => Rank::Silent,
                Rank::Probe | Rank::Ejected => Rank::Ejected,
                Rank::Unavailable => Rank::Unavailable,
            };
            self.ranks.insert(upstream.place, rank);
        } else if responsive_tunnels < upstream.weight {
            self.weights.insert(upstream.place, responsive_tunnels);
        }
    }
}

impl Health {
    /// Ranks the targets of a call by their usability, and by the results of earlier calls.
    pub(super) fn rank(
        &mut self,
        call: &PendingCall,
        routes: &Routes,
        signals: &Signals<'_>,
    ) -> Ranking {
        let Signals { now, is_forwarded, .. } = *signals;
        let endpoint = &call.endpoint;
        let mut ranking = Ranking::default();
        if signals.are_all_responsive()
            && !self.outliers.has_suspects(endpoint)
            && !self.fast_failures.has_suspects(now, endpoint)
        {
            debug_assert!(
                signals
                    .route
                    .upstreams
                    .iter()
                    .all(|upstream| !signals.usability(*upstream).affects_rank(*upstream)),
                "are_all_responsive omits a signal"
            );
            return ranking;
        }
        self.record_stable_connections(now);
        let is_healthy = |target| signals.has_healthy_path(target);
        let mut upstreams = signals.route.upstreams.to_vec();
        upstreams.retain(|one| !(is_forwarded && one.place.is_remote()));
        let shortcuts = routes.substitutes(endpoint).iter().filter(|_| !is_forwarded);
        let mut shortcuts =
            shortcuts.map(|&(target, _)| Upstream { place: target, weight: 1 }).collect();
        for group in [&mut upstreams, &mut shortcuts] {
            group.retain_mut(|one| {
                let tunnels = signals.usability(*one).available_tunnels;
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
            self.outliers.update_ejections(now, endpoint, group, is_healthy, &mut ranking.ranks);
        }
        if call.tried.is_some() || is_sticky(call) {
            // A retry has already been delayed, and a sticky client would lose its session.
            let probes = ranking.ranks.values_mut().filter(|rank| **rank == Rank::Probe);
            probes.for_each(|rank| *rank = Rank::Ejected);
        } else {
            self.fast_failures.rank_targets(
                now,
                endpoint,
                &upstreams,
                is_healthy,
                &mut ranking.ranks,
            );
        }
        for upstream in upstreams {
            ranking.account_for_silence(upstream, signals.usability(upstream));
        }
        for (target, rank) in &mut ranking.ranks {
            if *rank == Rank::Probe && self.outliers.begin_ping(now, endpoint, *target) {
                *rank = Rank::Ejected;
                ranking.targets_to_ping.push(*target);
            }
        }
        // A node that the call could not reach is a worse choice than any service.
        if let Some(tried) = call.tried.filter(|tried| tried.failure == Failure::Unreached) {
            ranking.ranks.insert(tried.place, Rank::Unavailable);
        }
        ranking
    }

    /// Starts watching an attempt, which a `shortcut` can carry in place of the chosen upstream.
    pub(super) fn watch_attempt(
        &mut self,
        last_sent_at: Instant,
        call: CallId,
        choice: WatchedChoice,
        shortcut: Option<Target>,
    ) {
        let WatchedChoice { endpoint, upstream: chosen, is_sticky: sticky } = choice;
        let outliers = &mut self.outliers;
        let upstream = (chosen, outliers.begin_attempt(last_sent_at, &endpoint, chosen.place));
        let shortcut = shortcut
            .map(|target| (target, outliers.begin_attempt(last_sent_at, &endpoint, target)));
        self.fast_failures.count_call(&endpoint, chosen);
        let attempt = WatchedAttempt {
            endpoint,
            upstream,
            shortcut,
            sticky,
            last_sent_at,
            stage: Stage::Requested,
            record_readers: None,
        };
        let before = self.attempts.insert(call, attempt);
        debug_assert!(before.is_none(), "a call has one attempt at a time");
    }

    /// Observes a stream event from the callee of `call`.
    #[inline]
    pub(super) fn observe_callee(&mut self, now: Instant, call: CallId, event: &StreamEvent) {
        if !self.is_idle() && !matches!(event, StreamEvent::Credit(_)) {
            self.on_callee_event(now, call, event);
        }
    }

    /// Observes a stream event from the caller of `call`.
    pub(super) fn observe_caller(&mut self, now: Instant, call: CallId, event: &StreamEvent) {
        if matches!(event, StreamEvent::Reset(_) | StreamEvent::Data { .. })
            && let Some(attempt) = self.attempts.get_mut(&call)
        {
            if matches!(event, StreamEvent::Data { .. }) {
                // Restart the response timer, so that upload time does not count as latency.
                attempt.last_sent_at = now;
            }
            let outcome = match (&mut attempt.record_readers, event) {
                (Some(readers), StreamEvent::Data { bytes, .. }) => {
                    attempt.stage.on_caller_records(readers.caller.scan(bytes))
                }
                _ => attempt.stage.on_caller_event(event, now.since(attempt.last_sent_at)),
            };
            if attempt.record_outcome(now, outcome, &mut self.outliers, &mut self.fast_failures) {
                self.attempts.remove(&call);
            }
        }
    }

    fn on_callee_event(&mut self, now: Instant, call: CallId, event: &StreamEvent) {
        self.record_stable_connections(now);
        let Some(attempt) = self.attempts.get_mut(&call) else { return };
        let before = attempt.stage;
        let endpoint = &attempt.endpoint;
        let expects_data = || self.fast_failures.has_sent_data(endpoint);
        let outcome = match (&mut attempt.record_readers, event) {
            (Some(readers), StreamEvent::Data { bytes, .. }) => {
                attempt.stage.on_callee_records(readers.callee.scan(bytes), expects_data)
            }
            _ => attempt.stage.on_callee_event(event, endpoint.protocol, expects_data),
        };
        if attempt.stage.is_open_connection() && attempt.stage != before {
            if before == Stage::Requested {
                self.new_connections.push_back((now + STABLE_AFTER, call));
                if let StreamEvent::Response { head, .. } = event {
                    attempt.record_readers =
                        Grant::from_headers(&head.fields).map(|_| Box::default());
                }
            } else {
                self.fast_failures.record_data(endpoint);
            }
        }
        if attempt.record_outcome(now, outcome, &mut self.outliers, &mut self.fast_failures) {
            self.attempts.remove(&call);
        }
    }

    /// Stops watching an attempt that has lost a race, which shows nothing about its service.
    pub(super) fn abandon_attempt(&mut self, now: Instant, call: CallId) {
        if let Some(attempt) = self.attempts.remove(&call) {
            let outcome = attempt.stage.end(AttemptOutcome::Unknown, AttemptEnd::Other);
            attempt.record_outcome(now, outcome, &mut self.outliers, &mut self.fast_failures);
        }
    }

    /// Counts the connections that have stayed open for [`STABLE_AFTER`] as successes. This needs
    /// no timer, because the results matter only to later calls.
    fn record_stable_connections(&mut self, now: Instant) {
        while let Some((_, call)) = self.new_connections.pop_front_if(|(until, _)| *until <= now) {
            if let Some(attempt) = self.attempts.remove(&call) {
                let outcome = attempt.stage.end(AttemptOutcome::Success, AttemptEnd::Normal);
                attempt.record_outcome(now, outcome, &mut self.outliers, &mut self.fast_failures);
            }
        }
    }

    /// Records whether the service behind an ejected target has responded to a ping.
    pub(super) fn record_ping(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        target: Target,
        responded: bool,
    ) {
        self.outliers.record_ping(now, endpoint, target, responded);
    }

    /// Returns the next change of an ejection, which the control plane must learn of.
    pub(super) fn poll(&mut self) -> Option<EjectionChange> {
        self.outliers.poll()
    }

    /// Returns `true` if no attempt is being watched.
    pub(super) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
    }
}

impl WatchedAttempt {
    /// Records the outcome of a stream event. Returns `true` if the observation is over.
    fn record_outcome(
        &self,
        now: Instant,
        (verdict, end): Outcome,
        outliers: &mut OutlierDetector,
        early_ends: &mut FastFailureTracker,
    ) -> bool {
        if let Some(verdict) = verdict {
            self.record_verdict(now, verdict, outliers);
        }
        let target = self.upstream.0.place;
        match end {
            Some(AttemptEnd::FastFailure) if !self.sticky => {
                early_ends.record_failure(now, &self.endpoint, target);
            }
            Some(AttemptEnd::Normal) => early_ends.end_streak(&self.endpoint, target),
            Some(AttemptEnd::FastFailure | AttemptEnd::Other) | None => {}
        }
        end.is_some()
    }

    fn record_verdict(
        &self,
        now: Instant,
        mut verdict: AttemptOutcome,
        outliers: &mut OutlierDetector,
    ) {
        let Self {
            ref endpoint,
            upstream: (upstream, purpose),
            shortcut,
            sticky,
            last_sent_at,
            ..
        } = *self;
        if sticky && verdict == AttemptOutcome::Failure {
            verdict = AttemptOutcome::Unknown;
        }
        if let Some((target, purpose)) = shortcut {
            outliers.record(now, endpoint, Upstream { place: target, weight: 1 }, purpose, verdict);
        }
        // The node may have other agents that can reach their service.
        if upstream.weight > 1 && verdict == AttemptOutcome::Unreachable {
            verdict = AttemptOutcome::Failure;
        }
        outliers.record(now, endpoint, upstream, purpose, verdict);
        let has_failed = matches!(verdict, AttemptOutcome::Failure | AttemptOutcome::Unreachable);
        // A silent target is pinged, but TCP has no request that is harmless to every service.
        if has_failed
            && now.since(last_sent_at) >= CANCEL_FAILURE_THRESHOLD
            && endpoint.protocol == Protocol::Http
        {
            for target in shortcut.map(|(target, _)| target).into_iter().chain([upstream.place]) {
                outliers.mark_unresponsive(endpoint, target);
            }
        }
    }
}

/// Returns `true` if the request uses connection-bound authentication.
fn is_sticky(call: &PendingCall) -> bool {
    call.head.fields.get(rules::CONNECTION_ID_HEADER).is_some()
}

/// How long a connection must stay open to count as served. A proxy in front of a dead host closes
/// connections after 3 s, when address resolution (ARP) fails.
const STABLE_AFTER: Duration = Duration::from_secs(5);
