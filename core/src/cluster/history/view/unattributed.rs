//! The events that belong to no endpoint, and the endpoints that they may concern.

use super::lifetime::{Lifetime, Period};
use super::{Item, Page, Participants, View, Window, api, non_empty};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::Cause;
use crate::cluster::history::cause::alert_name;
use crate::cluster::history::summary::Summary;
use crate::cluster::history::unattributed::{FailureSeries, RETENTION, UnattributedFailure};
use crate::routing::EndpointId;
use alloc::collections::{BTreeMap, BTreeSet, btree_map};

type Row = api::UnattributedEvent<Cause>;

impl Row {
    fn new(item: Item, stranger: Option<&UnattributedFailure>) -> Self {
        let alert = stranger.map(|failure| failure.tls_alert).filter(|alert| *alert != 0);
        let claimed =
            stranger.and_then(|failure| failure.endpoint.as_ref()).map(|id| id.as_str().into());
        Self {
            item,
            port: stranger
                .map(|failure| if failure.on_proxy_port { "proxy" } else { "upstream" }.into()),
            server_name: stranger.and_then(|failure| non_empty(&failure.server_name)),
            alert: alert.map(|code| alert_name(code).map_or_else(|| code.to_string(), Into::into)),
            endpoints_total: claimed.iter().len(),
            endpoints: claimed.into_iter().collect(),
        }
    }
}

/// The failures of all nodes that belong to no endpoint, indexed by what links them to one.
#[derive(Default)]
pub(super) struct FailureIndex {
    by_endpoint: BTreeMap<EndpointId, Vec<Item>>,
    by_address: BTreeMap<IpAddr, Vec<Item>>,
}

impl FailureIndex {
    /// Returns whether [`Self::related_to`] can return anything for the endpoint.
    pub(super) fn may_relate_to(&self, id: &EndpointId, summary: &Summary) -> bool {
        self.by_endpoint.contains_key(id)
            || summary.addresses().any(|address| self.by_address.contains_key(&address))
    }

    /// Returns the failures that name the endpoint, and the failed handshakes from an address that
    /// one of its agents had left. Anybody can cause these, so all with one reason are one item.
    pub(super) fn related_to(&self, id: &EndpointId, lifetime: &Lifetime<'_>) -> Vec<Item> {
        let mut items = self.by_endpoint.get(id).cloned().unwrap_or_default();
        let address = |period: &Period<'_>| period.last.entry.agent.address;
        let addresses: BTreeSet<_> = lifetime.tunnels().map(address).collect();
        for (at, failures) in addresses.iter().filter_map(|at| self.by_address.get_key_value(at)) {
            let had_left = |item: &&Item| {
                let own = lifetime.tunnels().filter(|period| address(period) == *at);
                let earlier = own.filter(|period| period.first.start() <= item.last_ms);
                earlier
                    .map(|period| period.last.end_or_max())
                    .max()
                    .is_some_and(|end| end <= item.last_ms)
            };
            items.extend(failures.iter().filter(had_left).cloned());
        }
        items.sort_by_key(|item| item.reason);
        items.dedup_by(|item, kept| {
            let is_same = item.reason == kept.reason;
            if is_same {
                kept.merge(item.clone());
            }
            is_same
        });
        items
    }
}

impl View<'_> {
    /// Returns the failed connections that belong to no endpoint, and the nodes that have stopped.
    pub(crate) fn unattributed(&self, now: Instant, window: Window) -> Page<Row> {
        let (from, now) = self.query_period(now, window);
        let failures =
            self.failures().into_iter().map(|(failure, item)| Row::new(item, Some(failure)));
        let stops =
            self.nodes.stopped().filter(|_| self.tenant.is_all()).map(|(instance, cause)| {
                let who =
                    Participants { node: Some(instance.name.clone()), ..Participants::default() };
                Row::new(Item::with_cause(instance.last_seen, "node_stopped", cause, who), None)
            });
        let rows = failures.chain(stops).filter(|row| row.item.last_ms >= from).collect();
        let mut page = Page::select(now, rows, window, |row| row.item.last_ms);
        let unnamed = |row: &Row| row.item.who.address.filter(|_| row.endpoints.is_empty());
        let seen = self.endpoints_by_address(page.items.iter().filter_map(unnamed));
        for row in &mut page.items {
            // A client at the same address may have asked for another tenant's host name.
            row.server_name.take_if(|_| !self.tenant.is_all());
            if let Some(endpoints) = unnamed(row).and_then(|address| seen.get(&address)) {
                let names = endpoints.iter().map(|(_, id)| id.as_str().into());
                row.endpoints = names.take(ENDPOINTS_SHOWN).collect();
                row.endpoints_total = endpoints.len();
            }
        }
        page
    }

    pub(super) fn failure_index(&self) -> FailureIndex {
        let mut suspects = FailureIndex::default();
        for (stranger, item) in self.failures() {
            let item = Item { source: "unverified".into(), ..item };
            match &stranger.endpoint {
                Some(id) => suspects.by_endpoint.entry(id.clone()).or_default().push(item),
                None => suspects.by_address.entry(stranger.address).or_default().push(item),
            }
        }
        suspects
    }

    /// Returns each failure once, with its repetitions on all nodes.
    fn failures(&self) -> BTreeMap<&UnattributedFailure, Item> {
        let now = self.now().unix;
        let mut items = BTreeMap::<_, Item>::new();
        let own = self.tenant.name.into_iter().flat_map(|_| self.summaries());
        let addresses: BTreeSet<_> = own.flat_map(|(_, summary, _)| summary.addresses()).collect();
        let is_listed = |series: &&FailureSeries| {
            now < series.last_seen + RETENTION
                && !self.store.deletions.concerns_deleted_tenant(series)
                && self.includes(&series.failure, &addresses)
        };
        for (node, strangers) in &self.unattributed {
            for series in strangers.0.iter().filter(is_listed) {
                let UnattributedFailure { address, cause, subject, .. } = &series.failure;
                let node = self.nodes.name(*node).map(String::from);
                let address = Some(*address);
                let subject = non_empty(subject);
                let who = Participants { node, address, subject, ..Participants::default() };
                let mut item = Item::with_cause(series.first_seen, "refused", *cause, who);
                item.last_ms = series.last_seen;
                item.count = series.count;
                if series.failure.on_proxy_port && *cause == Cause::CertificateRejected {
                    item.message = "an agent or a client rejected the node's certificate".into();
                }
                match items.entry(&series.failure) {
                    btree_map::Entry::Occupied(known) => known.into_mut().merge(item),
                    btree_map::Entry::Vacant(new) => _ = new.insert(item),
                }
            }
        }
        items
    }

    /// Returns whether a failure is part of the view. Anybody can ask for a tenant's endpoint, so
    /// the failure must also have the tenant's subject, or one of the `addresses` of its agents.
    fn includes(&self, stranger: &UnattributedFailure, addresses: &BTreeSet<IpAddr>) -> bool {
        let UnattributedFailure { address, endpoint, subject, .. } = stranger;
        let is_own =
            |name: &str| subject == name || subject.is_empty() && addresses.contains(address);
        self.tenant.name.is_none_or(is_own) && endpoint.iter().all(|id| self.tenant.includes(id))
    }

    /// Returns the endpoints that had a tunnel from each address, and whether each is online. The
    /// offline ones come first.
    fn endpoints_by_address(
        &self,
        addresses: impl Iterator<Item = IpAddr>,
    ) -> BTreeMap<IpAddr, Vec<(bool, &EndpointId)>> {
        let mut seen: BTreeMap<_, _> = addresses.map(|at| (at, Vec::new())).collect();
        let count = if seen.is_empty() { 0 } else { usize::MAX };
        for (id, summary, is_online) in self.summaries().take(count) {
            if crate::cluster::history::Agent::is_doctor_endpoint(id.as_str()) {
                continue;
            }
            for address in summary.addresses() {
                if let Some(endpoints) = seen.get_mut(&address) {
                    endpoints.push((is_online, id));
                }
            }
        }
        for endpoints in seen.values_mut() {
            endpoints.sort_unstable();
            endpoints.dedup();
        }
        seen
    }
}

/// The maximum number of endpoints that are named for one address.
const ENDPOINTS_SHOWN: usize = 8;
