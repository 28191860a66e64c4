//! The views of the history in the status API. Their fields are those of `openapi.json`.

mod agents;
mod endpoint;
mod lifetime;
mod lost_endpoints;
mod offline;
mod payload;
mod timeline;
mod unattributed;

pub use agents::AgentFilter;
pub(super) use lifetime::Lifetime;
pub(crate) use lost_endpoints::LostEndpoint;
pub use offline::OfflineFilter;
pub(super) use payload::{webhook_body, webhook_text_body};

use super::entry::{Agent, Entry, subject_hash};
use super::nodes::Nodes;
use super::summary::Summary;
use super::{Cause, History, Millis, millis};
use crate::basics::prelude::*;
use crate::basics::shared_map::SharedMap;
use crate::basics::time::Instant;
use crate::cluster::api::history::{self as api, Page, Participants};
use crate::routing::{EndpointId, TenantFilter};
use core::cmp::Reverse;
use core::ops::{Bound, Deref};
use core::str::FromStr;

/// The history of one tenant's endpoints, or of all endpoints.
pub(crate) struct View<'a> {
    history: &'a History,
    tenant: TenantFilter<'a>,
}

/// The part of a list that a query asks for. Lists are sorted from the newest item to the oldest.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// How far the list reaches into the past, or `None` for all that is retained.
    pub since: Option<Duration>,
    /// The end of the previous page.
    pub after: Option<Cursor>,
    /// The maximum number of items.
    pub limit: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { since: None, after: None, limit: usize::MAX }
    }
}

/// A position in a list: a time, and the number of items with that time that precede the position.
#[derive(Clone, Copy, Debug)]
pub struct Cursor(Millis, usize);

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (time, count) = text.split_once('-').ok_or(())?;
        Ok(Self(time.parse().map_err(drop)?, count.parse().map_err(drop)?))
    }
}

impl<T> Page<T> {
    /// Sorts `items` by `time`, keeping the order of equal ones, and selects one page.
    fn select(
        now_ms: Millis,
        mut items: Vec<T>,
        window: Window,
        time: impl Fn(&T) -> Millis,
    ) -> Self {
        items.sort_by_key(|item| Reverse(time(item)));
        let first_at = |at: Millis| items.partition_point(|item| time(item) > at);
        let total = items.len();
        let start = window.after.map_or(0, |Cursor(at, count)| {
            first_at(at).saturating_add(count).min(items.partition_point(|item| time(item) >= at))
        });
        let end = start.saturating_add(window.limit).min(total);
        let last = items.get(end.wrapping_sub(1)).filter(|_| end < total).map(&time);
        let next = last.map(|at| format!("{at}-{}", end - first_at(at)));
        Self { now_ms, total, next, items: items.drain(start..end).collect() }
    }

    fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        let Self { now_ms, total, next, items } = self;
        Page { now_ms, total, next, items: items.into_iter().map(convert).collect() }
    }
}

type Item = api::Item<Cause>;

impl Item {
    /// Creates an item that a node has observed once.
    fn new(at_ms: Millis, event: &'static str, message: &str, who: Participants) -> Self {
        Self {
            at_ms,
            last_ms: at_ms,
            count: 1,
            event: event.into(),
            reason: None,
            message: message.into(),
            hint: None,
            who,
            source: "node".into(),
        }
    }

    fn with_cause(at_ms: Millis, event: &'static str, cause: Cause, who: Participants) -> Self {
        let item = Self::new(at_ms, event, cause.dated_message(), who);
        Self { reason: Some(cause), hint: cause.hint().map(Into::into), ..item }
    }

    /// Adds other occurrences of the same event. The latest one provides the details.
    fn merge(&mut self, other: Self) {
        let at_ms = self.at_ms.min(other.at_ms);
        let count = self.count.saturating_add(other.count);
        if other.last_ms > self.last_ms {
            *self = other;
        }
        self.at_ms = at_ms;
        self.count = count;
    }
}

impl Participants {
    fn from_entry(entry: &Entry, nodes: &Nodes) -> Self {
        let Agent { address, name, version, subject, .. } = &*entry.agent;
        Self {
            node: nodes.name(entry.node).map(String::from),
            agent: non_empty(name),
            address: Some(*address),
            version: non_empty(version),
            subject: non_empty(subject),
        }
    }
}

impl History {
    /// Iterates over the endpoints `tenant` and `tenant-*` that have had a tunnel.
    pub(crate) fn served_endpoints<'a>(
        &'a self,
        tenant: &'a str,
    ) -> impl Iterator<Item = &'a EndpointId> {
        self.served_endpoints_in(TenantFilter::for_tenant(tenant))
    }

    /// Iterates over the selected endpoints that have had a tunnel.
    pub(crate) fn served_endpoints_in<'a>(
        &'a self,
        filter: TenantFilter<'a>,
    ) -> impl Iterator<Item = &'a EndpointId> {
        let all = self.store.iter(filter);
        all.filter(|(_, summary)| summary.has_served()).map(|(endpoint, _)| endpoint)
    }

    /// Returns whether a connected agent, or the latest agent of any endpoint, has this subject.
    pub(crate) fn has_subject(&self, subject: &str) -> bool {
        let owner = subject_hash(subject);
        self.store.iter(TenantFilter::ALL).any(|(_, summary)| {
            summary.owner == owner
                || summary.live_entries(&self.nodes).any(|entry| entry.agent.owner_hash() == owner)
        })
    }

    /// Returns whether the latest agent of an endpoint has this subject.
    pub(crate) fn was_last_served_by(&self, id: &EndpointId, subject: &str) -> bool {
        self.store.summary(id).is_some_and(|(_, summary)| summary.owner == subject_hash(subject))
    }

    /// Returns whether an endpoint has had a tunnel.
    pub(crate) fn has_served(&self, id: &EndpointId) -> bool {
        self.store.has_served(id)
    }

    /// Returns all endpoints that have had a tunnel, and have none now.
    pub(crate) const fn offline_endpoints(&self) -> &SharedMap<()> {
        self.store.offline()
    }

    pub(crate) const fn view<'a>(&'a self, tenant: TenantFilter<'a>) -> View<'a> {
        View { history: self, tenant }
    }

    /// Returns up to `limit` connected agents, sorted by name.
    pub fn agents(&self, now: Instant, filter: &AgentFilter, limit: usize) -> api::Agents {
        self.view(TenantFilter::ALL).agents(now, filter, limit)
    }

    /// Returns the events and the timeline of an endpoint.
    pub fn endpoint(&self, now: Instant, id: &EndpointId, window: Window) -> api::Endpoint<Cause> {
        self.view(TenantFilter::ALL).endpoint(now, id, window)
    }

    /// Returns the offline endpoints, starting with the one that went offline last.
    pub fn offline(
        &self,
        now: Instant,
        filter: &OfflineFilter,
        window: Window,
    ) -> Page<Option<api::OfflineEndpoint<Cause>>> {
        self.view(TenantFilter::ALL).offline(now, filter, window)
    }

    /// Returns the failed connections that belong to no endpoint, and the nodes that have stopped.
    pub fn unattributed(
        &self,
        now: Instant,
        window: Window,
    ) -> Page<api::UnattributedEvent<Cause>> {
        self.view(TenantFilter::ALL).unattributed(now, window)
    }
}

impl Deref for View<'_> {
    type Target = History;

    fn deref(&self) -> &History {
        self.history
    }
}

impl View<'_> {
    /// Iterates over the view's endpoints in order, with whether each is online.
    fn summaries(&self) -> impl Iterator<Item = (&EndpointId, &Summary, bool)> {
        let first = Bound::Included(self.tenant.prefix().unwrap_or_default());
        let mut online = self.store.online().range::<str, _>((first, Bound::Unbounded)).peekable();
        self.store.iter(self.tenant).map(move |(id, summary)| {
            while online.next_if(|other| *other < id).is_some() {}
            (id, summary, online.next_if_eq(&id).is_some())
        })
    }

    /// Returns the start and the end of the period that a query at `now` covers.
    fn query_period(&self, now: Instant, window: Window) -> (Millis, Millis) {
        let now = self.to_unix_millis(now);
        let start = window.since.map_or(0, |since| now.unix.saturating_sub(millis(since)));
        (start.max(self.store.retention_cutoff(now)), now.unix)
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.into())
}
