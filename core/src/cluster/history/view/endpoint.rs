//! The history of one endpoint.

use super::lifetime::{Lifetime, Period, SIMULTANEOUS_CLOSE_WINDOW};
use super::{Item, Page, Participants, View, Window, api, timeline};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::entry::{Entry, Kind};
use crate::cluster::history::log::Log;
use crate::cluster::history::nodes::Nodes;
use crate::cluster::history::{Cause, Millis};
use crate::routing::EndpointId;
use core::fmt::Write as _;

impl View<'_> {
    /// Returns the events and the timeline of an endpoint, which must be part of the view.
    pub(crate) fn endpoint(
        &self,
        now: Instant,
        id: &EndpointId,
        window: Window,
    ) -> api::Endpoint<Cause> {
        let (from, now) = self.query_period(now, window);
        let log = self.store.get(id).unwrap_or_default();
        let lifetime = Lifetime::from_log(&log, &self.nodes);
        let mut items = Vec::new();
        for period in &lifetime.periods {
            add_period(&mut items, period, &self.nodes);
        }
        items.extend(repetition_items(&log, &lifetime, &self.nodes));
        items.extend(refusal_items(&log, &self.nodes));
        items.extend(outage_items(&log, &self.nodes));
        items.extend(self.failure_index().related_to(id, &lifetime));
        items.retain(|item| item.last_ms >= from);
        // Of items with the same time, the one that was added last comes first.
        items.reverse();
        let is_online = self.store.online().contains(id);
        let timeline = timeline::segments(&log, &lifetime, is_online, (from, now));
        api::Endpoint {
            endpoint: id.as_str().into(),
            state: match (is_online, timeline.is_empty() && items.is_empty()) {
                (true, _) => "online".into(),
                (false, false) => "offline".into(),
                (false, true) => "unknown".into(),
            },
            availability: timeline::availability(&timeline),
            timeline,
            page: Page::select(now, items, window, |item| item.at_ms),
        }
    }
}

/// Returns the events and messages for the start and the end of a period.
const fn event_labels(kind: Kind) -> [(&'static str, &'static str); 2] {
    match kind {
        Kind::Paused => [("paused", "the agent was paused"), ("resumed", "the agent was resumed")],
        Kind::Unhealthy => [
            ("unhealthy", "the service fails its health check"),
            ("healthy", "the service passes its health check"),
        ],
        Kind::Tunnel | Kind::Refused | Kind::Outage => {
            [("connected", "the agent connected"), ("disconnected", "")]
        }
    }
}

fn add_period(
    items: &mut Vec<Item>,
    Period { first, last, inner_spans: inner }: &Period<'_>,
    nodes: &Nodes,
) {
    let [start, stop] = event_labels(first.entry.kind);
    items.push(Item::new(
        first.start(),
        start.0,
        start.1,
        Participants::from_entry(first.entry, nodes),
    ));
    let who = Participants::from_entry(last.entry, nodes);
    if first.entry.kind != Kind::Tunnel {
        let end = last.end.filter(|(_, cause)| *cause == Cause::Unknown);
        return items.extend(end.map(|(at, _)| Item::new(at, stop.0, stop.1, who)));
    }
    for span in inner {
        let Some((at, cause)) = span.end else { continue };
        let is_same =
            last.end.is_some_and(|end| end.1 == cause && end.0 <= at + SIMULTANEOUS_CLOSE_WINDOW);
        // An agent closes the tunnels that it has replaced or no longer needs. A span of no length
        // only ends a series of repetitions.
        if cause != Cause::Shutdown && !is_same && (span.entry.count == 1 || at > span.start()) {
            items.push(tunnel_closed_item(at, cause, Participants::from_entry(span.entry, nodes)));
        }
    }
    items.extend(last.end.map(|(at, cause)| Item::with_cause(at, stop.0, cause, who)));
}

fn tunnel_closed_item(at: Millis, cause: Cause, who: Participants) -> Item {
    let message = format!("{}; another tunnel kept serving", cause.dated_message());
    Item { message, hint: None, ..Item::with_cause(at, "tunnel_closed", cause, who) }
}

/// Returns one item for each series of short periods. Two nodes usually record the same series.
fn repetition_items(log: &Log, lifetime: &Lifetime<'_>, nodes: &Nodes) -> Vec<Item> {
    let series =
        log.entries.iter().filter(|entry| entry.kind <= Kind::Unhealthy && entry.count > 1);
    let item = |entry: &Entry| {
        let at = entry.first_started_at;
        let who = Participants::from_entry(entry, nodes);
        let is_steady = |period: &Period<'_>| {
            period.first.entry.agent.process_key() == entry.agent.process_key()
                && period.first.start() <= entry.first_started_at
                && period.last.end_or_max() >= entry.last_started_at
        };
        let [start, stop] = event_labels(entry.kind);
        let mut item = match entry.cause.filter(|_| entry.kind == Kind::Tunnel) {
            Some(Cause::AgentKilled) if lifetime.tunnels().any(is_steady) => {
                tunnel_closed_item(at, Cause::ConnectionReset, who)
            }
            Some(cause) if lifetime.tunnels().any(is_steady) => tunnel_closed_item(at, cause, who),
            Some(cause) => Item::with_cause(at, stop.0, cause, who),
            None => Item::new(at, start.0, start.1, who),
        };
        if item.reason.is_some() {
            // The entry does not store when its earlier occurrences ended.
            item.message.push_str("; dated by the start of a connection that lasted under 1m");
        }
        Item { last_ms: entry.last_started_at, count: entry.count - 1, ..item }
    };
    without_duplicates(series.map(item).collect())
}

/// Returns the refusals. Those of one subject and cause are one item until the subject connects.
pub(super) fn refusal_items(log: &Log, nodes: &Nodes) -> Vec<Item> {
    let mut entries: Vec<_> =
        log.entries.iter().filter(|entry| entry.kind == Kind::Refused).collect();
    entries.sort_by_key(|entry| (&entry.agent.subject, entry.cause, entry.first_started_at));
    let mut items: Vec<Item> = Vec::new();
    for entry in entries {
        let cause = entry.cause.unwrap_or(Cause::Unknown);
        let who = Participants::from_entry(entry, nodes);
        let item = Item::with_cause(entry.first_started_at, "refused", cause, who);
        let item = Item { last_ms: entry.last_started_at, count: entry.count, ..item };
        let continues = |before: &&mut Item| {
            let connects = |other: &Entry| {
                (other.kind, &other.agent.subject) == (Kind::Tunnel, &entry.agent.subject)
                    && (before.last_ms..entry.first_started_at).contains(&other.last_started_at)
            };
            (before.reason, &before.who.subject) == (item.reason, &item.who.subject)
                && !log.entries.iter().any(connects)
        };
        match items.last_mut().filter(continues) {
            Some(before) => before.merge(item),
            None => items.push(item),
        }
    }
    items
}

/// Returns the agents' own accounts of their outages.
fn outage_items(log: &Log, nodes: &Nodes) -> Vec<Item> {
    let item = |entry: &Entry| {
        let end = entry.end.unwrap_or(entry.last_started_at);
        let length = format_duration(end - entry.first_started_at);
        let mut message = match entry.count {
            1 => format!("the agent reports {length} offline"),
            count => format!("the agent reports {count} outages in {length}"),
        };
        for (index, (cause, count)) in entry.errors.iter().enumerate() {
            _ = write!(message, "{} {}", if index == 0 { ":" } else { ", then" }, cause.message());
            if *count > 1 {
                _ = write!(message, " ({count} times)");
            }
        }
        let item = Item::new(end, "reported", &message, Participants::from_entry(entry, nodes));
        let reason = entry.errors.last().map(|(cause, _)| *cause);
        Item { reason, count: entry.count, source: "agent".into(), ..item }
    };
    let outages = log.entries.iter().filter(|entry| entry.kind == Kind::Outage);
    without_duplicates(outages.map(item).collect())
}

/// Of overlapping items that different nodes recorded for one agent, keeps the most frequent.
fn without_duplicates(mut items: Vec<Item>) -> Vec<Item> {
    items.sort_by(|a, b| (&a.event, &a.who.agent, a.at_ms).cmp(&(&b.event, &b.who.agent, b.at_ms)));
    items.dedup_by(|item, kept| {
        let is_same = (&item.event, &item.who.agent) == (&kept.event, &kept.who.agent)
            && item.who.node != kept.who.node
            && item.at_ms <= kept.last_ms + 1_000;
        if is_same {
            kept.last_ms = kept.last_ms.max(item.last_ms);
            kept.count = kept.count.max(item.count);
        }
        is_same
    });
    items
}

fn format_duration(length: Millis) -> String {
    let seconds = length / 1_000;
    match seconds {
        0 => format!("{length}ms"),
        1..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        _ => format!("{}h", seconds / 3_600),
    }
}
