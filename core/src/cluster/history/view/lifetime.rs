//! Combines the entries of all nodes into the periods of each agent.

use crate::basics::prelude::*;
use crate::cluster::history::entry::{Entry, Kind};
use crate::cluster::history::log::Log;
use crate::cluster::history::nodes::Nodes;
use crate::cluster::history::{Cause, Millis};

/// The latest occurrence of an entry.
#[derive(Clone, Copy)]
pub(in crate::cluster::history) struct Span<'a> {
    pub(in crate::cluster::history) entry: &'a Entry,
    /// When and why the span ended, or `None` if it lasts. A pause or an unhealthy period that
    /// ended while the agent stayed connected has [`Cause::Unknown`].
    pub(in crate::cluster::history) end: Option<(Millis, Cause)>,
}

impl Span<'_> {
    pub(super) const fn start(&self) -> Millis {
        self.entry.last_started_at
    }

    /// Returns the end, or the latest possible time if the span lasts.
    pub(super) fn end_or_max(&self) -> Millis {
        self.end.map_or(Millis::MAX, |(end, _)| end)
    }
}

/// Overlapping spans of one agent and kind, which different nodes have recorded.
pub(super) struct Period<'a> {
    /// The span that starts first.
    pub(super) first: Span<'a>,
    /// The span that ends last.
    pub(super) last: Span<'a>,
    /// The other spans, which ended while the period went on.
    pub(super) inner_spans: Vec<Span<'a>>,
}

/// The periods in which an endpoint's agents were connected, paused or unhealthy.
pub(in crate::cluster::history) struct Lifetime<'a> {
    /// Sorted by kind, agent and time.
    pub(super) periods: Vec<Period<'a>>,
}

impl<'a> Lifetime<'a> {
    pub(in crate::cluster::history) fn from_log(log: &'a Log, nodes: &Nodes) -> Self {
        let lasting = log.entries.iter().filter(|entry| entry.kind <= Kind::Unhealthy);
        let span = |entry| {
            let end = nodes.end_of(entry).map(|(at, cause)| (at, cause.unwrap_or(Cause::Unknown)));
            Span { entry, end }
        };
        let mut spans: Vec<Span<'a>> = lasting.map(span).collect();
        let group = |span: &Span<'_>| (span.entry.kind, span.entry.agent.process_key());
        spans.sort_by_key(|span| (group(span), span.start(), span.end_or_max()));
        if spans.iter().any(|span| matches!(span.end, Some((_, Cause::AgentKilled)))) {
            correct_abrupt_close_causes(&mut spans);
        }
        let mut periods: Vec<Period<'a>> = Vec::new();
        for mut span in spans {
            let continues = |period: &&mut Period<'_>| {
                group(&period.last) == group(&span) && span.start() <= period.last.end_or_max()
            };
            if let Some(period) = periods.last_mut().filter(continues) {
                if span.end_or_max() >= period.last.end_or_max() {
                    core::mem::swap(&mut span, &mut period.last);
                }
                period.inner_spans.push(span);
            } else {
                periods.push(Period { first: span, last: span, inner_spans: Vec::new() });
            }
        }
        // An agent with a health check is unhealthy until its first check has passed.
        let starts: Vec<_> = of_kind(&periods, Kind::Tunnel).map(|period| period.first).collect();
        periods.retain(|Period { first, last, .. }| {
            let is_short = last.end_or_max() < first.start() + FIRST_HEALTH_CHECK_WINDOW;
            let is_start = |tunnel: &Span<'_>| {
                tunnel.entry.agent.process_key() == first.entry.agent.process_key()
                    && tunnel.start().abs_diff(first.start()) < FIRST_HEALTH_CHECK_WINDOW
            };
            !(first.entry.kind == Kind::Unhealthy && is_short && starts.iter().any(is_start))
        });
        Self { periods }
    }

    pub(super) fn tunnels(&self) -> impl Iterator<Item = &Period<'a>> {
        of_kind(&self.periods, Kind::Tunnel)
    }

    /// Returns whether any tunnel is recorded as open.
    pub(in crate::cluster::history) fn is_connected(&self) -> bool {
        self.last_tunnel().is_some_and(|span| span.end.is_none())
    }

    /// Returns whether any tunnel was open at `time`.
    pub(in crate::cluster::history) fn was_connected_at(&self, time: Millis) -> bool {
        self.tunnels().any(|period| period.first.start() < time && time < period.last.end_or_max())
    }

    /// Returns the tunnel that closed last, or one that is open.
    pub(in crate::cluster::history) fn last_tunnel(&self) -> Option<Span<'a>> {
        self.tunnels()
            .map(|period| period.last)
            .max_by_key(|span| (span.end_or_max(), span.entry.key()))
    }

    /// Returns when the first agent connected after `time`.
    pub(in crate::cluster::history) fn first_connection_after(
        &self,
        time: Millis,
    ) -> Option<Millis> {
        self.tunnels().map(|period| period.first.start()).filter(|start| *start >= time).min()
    }
}

fn of_kind<'a, 'b>(periods: &'b [Period<'a>], kind: Kind) -> impl Iterator<Item = &'b Period<'a>> {
    periods.iter().filter(move |period| period.first.entry.kind == kind)
}

/// Corrects the cause of each connection that closed abruptly although its agent kept running. The
/// node that saw it close could not tell that from the death of the agent.
fn correct_abrupt_close_causes(spans: &mut [Span<'_>]) {
    let mut latest: BTreeMap<_, (Millis, Millis)> = BTreeMap::new();
    for span in spans.iter().filter(|span| span.entry.kind == Kind::Tunnel) {
        let (start, until) = latest.entry(span.entry.agent.process_key()).or_default();
        *start = span.start().max(*start);
        *until = span.end_or_max().max(*until);
    }
    for Span { entry, end } in spans {
        if let Some((at, cause @ Cause::AgentKilled)) = end
            && let Some((start, until)) = latest.get(&entry.agent.process_key())
        {
            // Without an instance ID, a later tunnel may belong to a restarted agent.
            let survived = if entry.agent.has_reported_instance_id() {
                *start > (*at).max(entry.last_started_at)
                    || *until > *at + SIMULTANEOUS_CLOSE_WINDOW
            } else {
                *start < *at && *until > *at + SIMULTANEOUS_CLOSE_WINDOW
            };
            if survived {
                *cause = Cause::ConnectionReset;
            }
        }
    }
}

/// Tunnels that close within this time close for the same reason. Their heartbeats are not aligned.
pub(super) const SIMULTANEOUS_CLOSE_WINDOW: Millis = 30_000;
/// The time after connecting within which a first health check normally passes.
const FIRST_HEALTH_CHECK_WINDOW: Millis = 3_000;
