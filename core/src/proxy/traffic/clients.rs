//! The clients that have recently used each endpoint.

use super::Sample;
use crate::basics::occupancy::Occupancy;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::{EndpointId, RouteKey, TenantFilter};
use core::net::Ipv4Addr;

/// Who has made a call.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    pub(crate) user: Option<Box<str>>,
}

/// What one client has done at one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Visits {
    pub(crate) requests: u64,
    pub(crate) refused: u64,
    /// The number of open calls or, in a worker's reading, its change.
    pub(crate) open: i32,
    pub(crate) last_at: Instant,
}

/// The recent clients of all endpoints at one node.
#[derive(Debug, Default)]
pub(crate) struct RecentClients {
    entries: BTreeMap<(RouteKey, Client), Visits>,
    by_endpoint: Occupancy,
    by_tenant: Occupancy,
}

impl Client {
    const FIRST: Self = Self { address: IpAddr::V4(Ipv4Addr::UNSPECIFIED), user: None };

    pub(crate) fn new(address: IpAddr, user: Option<&str>) -> Self {
        let shorten =
            |name: &str| name.get(..name.floor_char_boundary(USER_BYTES_MAX)).map(Box::from);
        Self { address, user: user.and_then(shorten) }
    }
}

impl Visits {
    #[inline]
    pub(super) fn add_sample(&mut self, now: Instant, sample: &Sample, is_refused: bool) {
        self.requests += u64::from(sample.counts_request);
        self.refused += u64::from(sample.counts_request && is_refused);
        self.open += i32::from(sample.open_delta);
        self.last_at = now;
    }

    /// Returns whether the client is still listed.
    fn is_recent(&self, now: Instant) -> bool {
        self.open > 0 || now.since(self.last_at) < LIFETIME
    }

    /// Returns a value that is greater for the clients that are listed first, and dropped last.
    pub(crate) const fn rank(&self) -> (bool, Instant) {
        (self.open > 0, self.last_at)
    }
}

impl RecentClients {
    /// Adds what a worker has seen of an endpoint's clients.
    pub(super) fn add(&mut self, endpoint: &RouteKey, clients: BTreeMap<Client, Visits>) {
        let before = self.entries.len();
        for (client, more) in clients {
            let visits = self.entries.entry((endpoint.clone(), client)).or_default();
            visits.requests = visits.requests.saturating_add(more.requests);
            visits.refused = visits.refused.saturating_add(more.refused);
            visits.open = visits.open.saturating_add(more.open).max(0);
            visits.last_at = visits.last_at.max(more.last_at);
        }
        let id = &endpoint.id;
        let added = self.entries.len() - before;
        if added > 0 {
            self.by_endpoint.add(id.as_str(), added);
            self.by_tenant.add(id.tenant_name(), added);
        }
        if self.by_endpoint.amount_of(id.as_str()) > 2 * ENDPOINT_CLIENTS {
            self.keep_latest(ranked(self.of_endpoint(id)), ENDPOINT_CLIENTS);
        }
        while let Some(name) = self.by_tenant.largest_above(0).filter(|_| self.entries.len() > MAX)
        {
            let own = ranked(self.of_tenant(TenantFilter::for_tenant(name)));
            let kept = own.len() * 3 / 4;
            self.keep_latest(own, kept);
        }
    }

    /// Iterates over the current clients of the endpoints that `tenant` selects, or of one of them.
    pub(crate) fn iter<'a>(
        &'a self,
        now: Instant,
        tenant: TenantFilter<'a>,
        endpoint: Option<&'a EndpointId>,
    ) -> impl Iterator<Item = Entry<'a>> {
        let one = endpoint.filter(|id| tenant.includes(id)).map(|id| self.of_endpoint(id));
        let all = endpoint.is_none().then(|| self.of_tenant(tenant));
        let entries = one.into_iter().flatten().chain(all.into_iter().flatten());
        entries.filter(move |(_, visits)| visits.is_recent(now))
    }

    pub(super) fn erase_tenant(&mut self, tenant: TenantFilter<'_>) {
        self.keep_latest(ranked(self.of_tenant(tenant)), 0);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let expired = self.entries.iter().filter(|(_, visits)| !visits.is_recent(now));
        self.keep_latest(ranked(expired), 0);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn of_endpoint<'a>(&'a self, id: &'a EndpointId) -> impl Iterator<Item = Entry<'a>> {
        first_keys(id).into_iter().flat_map(move |first| {
            let endpoint = first.0.clone();
            self.entries.range(first..).take_while(move |((key, _), _)| *key == endpoint)
        })
    }

    fn of_tenant<'a>(&'a self, tenant: TenantFilter<'a>) -> impl Iterator<Item = Entry<'a>> {
        tenant.entries(&self.entries, first_keys, |(key, _)| &key.id)
    }

    /// Removes the entries of `keys`, except for the last `count`.
    fn keep_latest(&mut self, keys: Vec<(RouteKey, Client)>, count: usize) {
        let excess = keys.len().saturating_sub(count);
        for key in keys.into_iter().take(excess) {
            self.entries.remove(&key);
            self.by_endpoint.subtract(key.0.id.as_str(), 1);
            self.by_tenant.subtract(key.0.id.tenant_name(), 1);
        }
    }
}

type Entry<'a> = (&'a (RouteKey, Client), &'a Visits);

/// Returns the least key of each protocol of an endpoint.
fn first_keys(id: &EndpointId) -> [(RouteKey, Client); 3] {
    RouteKey::for_all_protocols(id).map(|key| (key, Client::FIRST))
}

/// Returns the keys of `entries` in the order in which they are dropped.
fn ranked<'a>(entries: impl Iterator<Item = Entry<'a>>) -> Vec<(RouteKey, Client)> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|(_, visits)| visits.rank());
    entries.into_iter().map(|(key, _)| key.clone()).collect()
}

/// How long a client without an open call is listed after its last activity.
const LIFETIME: Duration = Duration::from_hours(1);
/// The number of clients that a busy endpoint keeps. It has up to twice as many between evictions.
const ENDPOINT_CLIENTS: usize = 1_000;
/// The maximum number of entries. Each takes 200 to 500 bytes.
const MAX: usize = 25_000;
const USER_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn visit(clients: &mut RecentClients, endpoint: &str, number: u32, open: i32) {
        let visits = Visits { requests: 1, refused: 0, open, last_at: at(number.into()) };
        let client = Client::new(Ipv4Addr::from(number).into(), None);
        clients.add(&endpoint.parse().unwrap(), BTreeMap::from([(client, visits)]));
    }

    fn count(clients: &RecentClients, now: Instant, endpoint: &str) -> usize {
        clients.iter(now, TenantFilter::ALL, Some(&endpoint.parse().unwrap())).count()
    }

    #[test]
    fn flood_displaces_neither_open_connections_nor_the_clients_of_other_tenants() {
        let mut clients = RecentClients::default();
        visit(&mut clients, "ann-shop", 1, 0);
        visit(&mut clients, "bob-0", 1, 1);
        for number in 2..60_000 {
            visit(&mut clients, &format!("bob-{}", number % 20), number, 0);
            assert!(clients.entries.len() <= MAX);
        }
        assert_eq!(count(&clients, at(2), "ann-shop"), 1);
        assert_eq!(count(&clients, at(1_000_000), "bob-0"), 1);
        for number in 0..5_000 {
            visit(&mut clients, "cy-shop", number, 0);
        }
        assert!((1_000..=2_000).contains(&count(&clients, at(0), "cy-shop")));
    }

    #[test]
    fn entries_expire_after_an_hour_and_with_their_tenant() {
        let mut clients = RecentClients::default();
        for (endpoint, open) in [("ann", 0), ("ann-db", 1), ("bob", 1)] {
            visit(&mut clients, endpoint, 0, open);
        }
        assert_eq!([3_599, 3_600].map(|now| count(&clients, at(now), "ann")), [1, 0]);
        clients.expire(at(3_600));
        assert_eq!(clients.entries.len(), 2);
        clients.erase_tenant(TenantFilter::for_tenant("ann"));
        assert_eq!((clients.entries.len(), clients.by_tenant.holder_count()), (1, 1));
    }
}
