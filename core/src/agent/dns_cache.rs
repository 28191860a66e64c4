//! The agent's DNS cache.
//!
//! A name that is in use is refreshed in the background, and keeps its last addresses while lookups
//! fail (RFC 8767). Concurrent lookups of the same name are coalesced into one.

use super::calls::CallId;
use super::listeners::ListenerKey;
use super::message::Message;
use super::settings::unix_socket_path;
use super::tunnels::RegistrationId;
use crate::basics::id::QueryId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Fault};
use core::net::Ipv4Addr;

/// The DNS cache for the names of an agent's server and services.
#[derive(Debug, Default)]
pub(super) struct DnsCache {
    entries: BTreeMap<NameId, CacheEntry>,
    ids: BTreeMap<(String, u16), NameId>,
    /// The number of calls to [`DnsCache::add`] so far, which is the ID of the next new entry.
    next_id: u64,
    /// The lookups in progress.
    lookups: BTreeMap<QueryId, NameId>,
    lookup_count: u64,
    /// The timeout of a lookup for a name that has no addresses yet.
    lookup_timeout: Duration,
    /// A random number that selects the first address to try, so that agents do not all connect to
    /// the same address.
    address_rotation: u64,
}

/// Identifies an entry in the DNS cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct NameId(u64);

/// An operation that is waiting for a DNS lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Waiter {
    /// A registration that needs the server's addresses to open its tunnel.
    Registration(RegistrationId),
    /// A call that needs its service's addresses.
    Call(CallId),
    /// A health check that needs its service's addresses.
    Health(ListenerKey),
    /// Shortcuts (direct tunnels to entry nodes) that need the server's addresses.
    Shortcuts,
}

/// On success, whether the resolved addresses differ from the cached ones. An error means that no
/// addresses are available.
pub(super) type ResolveResult = Result<bool, Fault>;

/// The outcome of a DNS lookup, or of waiting for one.
#[derive(Debug)]
pub(super) struct LookupOutcome {
    pub(super) name: NameId,
    /// The operations that waited for the lookup, in arrival order.
    pub(super) waiters: Vec<Waiter>,
    pub(super) result: ResolveResult,
    /// The addresses that the name no longer has.
    pub(super) removed_addresses: Vec<SocketAddr>,
    /// The host and the error, if lookups have just begun to fail and old addresses stay in use.
    pub(super) new_outage: Option<(String, Fault)>,
}

#[derive(Default, Debug)]
struct CacheEntry {
    host: String,
    port: u16,
    /// The number of calls to [`DnsCache::add`] that have not been released.
    ref_count: usize,
    addresses: Vec<SocketAddr>,
    /// The index of the address that connections to a service try first.
    first_address_index: usize,
    /// Whether a new connection must wait for a lookup, because the addresses are missing, have all
    /// failed, or are no longer being refreshed.
    stale: bool,
    /// Whether the last lookup failed.
    last_lookup_failed: bool,
    last_used: Instant,
    lookup: LookupState,
    waiters: Vec<Waiter>,
    /// When the waiters continue with the stale addresses, if there are any.
    use_stale_at: Option<Instant>,
}

/// The state of a name's lookups.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum LookupState {
    /// The host is an IP address or a Unix socket.
    Never,
    /// The next use of the name starts a lookup.
    #[default]
    OnDemand,
    /// The name is refreshed at this time, if it is still in use.
    Scheduled(Instant),
    /// A lookup is in progress, and fails at this time.
    Running(QueryId, Instant),
}

impl DnsCache {
    /// Creates an empty cache. `rotation` is a random number that selects the first address to try.
    pub(super) fn new(rotation: u64, timeout: Duration) -> Self {
        Self { lookup_timeout: timeout, address_rotation: rotation, ..Self::default() }
    }

    /// Returns the ID of the entry for `host` and `port`, creating the entry if needed.
    pub(super) fn add(&mut self, host: &str, port: u16) -> NameId {
        let id = *self.ids.entry((host.into(), port)).or_insert(NameId(self.next_id));
        self.next_id += 1;
        let literal = match unix_socket_path(host) {
            // Nothing can listen at this placeholder, in case that a driver ignores the path.
            Some(_) => Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))),
            None => host.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, port)),
        };
        let name = self.entries.entry(id).or_insert_with(|| CacheEntry {
            host: host.into(),
            port,
            addresses: literal.into_iter().collect(),
            stale: literal.is_none(),
            lookup: if literal.is_some() { LookupState::Never } else { LookupState::OnDemand },
            ..CacheEntry::default()
        });
        name.ref_count += 1;
        id
    }

    /// Undoes one [`add`](Self::add). Returns `true` if that removed the entry.
    pub(super) fn release(&mut self, id: NameId) -> bool {
        let name = self.entry_mut(id);
        name.ref_count -= 1;
        if name.ref_count > 0 {
            return false;
        }
        let key = (core::mem::take(&mut name.host), name.port);
        if let LookupState::Running(ask, _) = name.lookup {
            self.lookups.remove(&ask);
        }
        self.ids.remove(&key);
        self.entries.remove(&id);
        true
    }

    /// Records a use of `id`, which keeps it refreshed. Returns the action that starts a lookup, if
    /// the name was not being refreshed.
    pub(super) fn touch(&mut self, now: Instant, id: NameId) -> Option<Action<Message>> {
        let name = self.entry_mut(id);
        name.last_used = now;
        (name.lookup == LookupState::OnDemand).then(|| self.start_lookup(now, id))
    }

    /// Records `waiter` to be resumed when the lookup of `id` completes. If none is in progress,
    /// returns the action that starts one.
    pub(super) fn add_waiter(
        &mut self,
        now: Instant,
        id: NameId,
        waiter: Waiter,
    ) -> Option<Action<Message>> {
        let name = self.entry_mut(id);
        name.waiters.push(waiter);
        if !name.addresses.is_empty() {
            name.use_stale_at.get_or_insert(now + USE_STALE_AFTER);
        }
        (!matches!(name.lookup, LookupState::Running(..))).then(|| self.start_lookup(now, id))
    }

    /// Removes `waiter` from the operations that are waiting for the DNS lookup of the name `id`.
    pub(super) fn remove_waiter(&mut self, id: NameId, waiter: Waiter) {
        self.entry_mut(id).waiters.retain(|w| *w != waiter);
    }

    /// Invalidates the cached addresses of `id`. They are kept as a fallback and for comparison
    /// with the next lookup.
    pub(super) fn invalidate(&mut self, id: NameId) {
        let name = self.entry_mut(id);
        name.stale = name.lookup != LookupState::Never;
    }

    /// Handles a failed dial to the address at `index`. A refusal is immediate and changes nothing,
    /// but an address that does not answer would delay every connection.
    pub(super) fn record_dial_failure(&mut self, id: NameId, index: usize, fault: Fault) {
        if matches!(fault, Fault::TimedOut | Fault::Unreachable) {
            self.skip_address(id, index);
        }
    }

    /// Makes new connections to a service start with the address after the one at `index`.
    pub(super) fn skip_address(&mut self, id: NameId, index: usize) {
        let name = self.entry_mut(id);
        name.first_address_index =
            (index + 1) % name.addresses.len().clamp(1, ADDRESSES_PER_ATTEMPT_MAX);
    }

    /// Stores the driver's result for a lookup. Returns `None` if that lookup is no longer in
    /// progress.
    pub(super) fn on_resolved(
        &mut self,
        now: Instant,
        ask: QueryId,
        result: Result<Vec<SocketAddr>, Fault>,
    ) -> Option<LookupOutcome> {
        let id = self.lookups.remove(&ask)?;
        Some(self.entry_mut(id).finish_lookup(now, id, result))
    }

    /// Fails the lookup of `id` if it has timed out, or stops waiting for a slow lookup.
    pub(super) fn handle_lookup_timeout(
        &mut self,
        now: Instant,
        id: NameId,
    ) -> Option<LookupOutcome> {
        let name = self.entry_mut(id);
        match name.lookup {
            LookupState::Running(ask, give_up) if give_up <= now => {
                self.on_resolved(now, ask, Err(Fault::TimedOut))
            }
            LookupState::Never
            | LookupState::OnDemand
            | LookupState::Scheduled(_)
            | LookupState::Running(..) => name
                .use_stale_at
                .is_some_and(|at| at <= now)
                .then(|| name.resume_waiters(id, Ok(false))),
        }
    }

    /// Returns the action that refreshes `id`, if that is due and the name is still in use.
    pub(super) fn refresh(&mut self, now: Instant, id: NameId) -> Option<Action<Message>> {
        let name = self.entry_mut(id);
        if !matches!(name.lookup, LookupState::Scheduled(at) if at <= now) {
            return None;
        }
        if now.since(name.last_used) >= UNUSED_AFTER {
            name.lookup = LookupState::OnDemand;
            name.stale = true;
            return None;
        }
        Some(self.start_lookup(now, id))
    }

    /// Returns `true` if a new connection can use the addresses of `id` without a lookup.
    pub(super) fn is_cached(&self, id: NameId) -> bool {
        !self.entry(id).stale
    }

    /// Returns `true` if `address` is one of the addresses of `id`.
    pub(super) fn has_address(&self, id: NameId, address: SocketAddr) -> bool {
        self.entry(id).addresses.contains(&address)
    }

    /// Returns the index of the address that a new connection to a service tries first.
    pub(super) fn first_address_index(&self, id: NameId) -> usize {
        self.entry(id).first_address_index
    }

    /// Returns the index at which UDP starts. It cannot race addresses, and most services use IPv4.
    pub(super) fn first_ipv4_index(&self, id: NameId) -> usize {
        self.entry(id)
            .addresses
            .iter()
            .take(ADDRESSES_PER_ATTEMPT_MAX)
            .position(SocketAddr::is_ipv4)
            .unwrap_or(0)
    }

    /// Makes new UDP flows look the name up again, and use the next address if they use the address
    /// that has refused one.
    pub(super) fn on_udp_refused(&mut self, id: NameId, address: SocketAddr) {
        self.invalidate(id);
        if self.nth_address(id, self.first_address_index(id) + self.first_ipv4_index(id), 0)
            == Some(address)
        {
            self.skip_address(id, self.first_address_index(id));
        }
    }

    /// Returns the path of `id`, if it is a Unix socket and has not been released.
    pub(super) fn socket_path(&self, id: NameId) -> Option<&str> {
        unix_socket_path(&self.entries.get(&id)?.host)
    }

    /// Returns the `nth` address to try for `id`, in round-robin order from index `first`. Returns
    /// `None` when all addresses have been tried.
    pub(super) fn nth_address(&self, id: NameId, first: usize, nth: usize) -> Option<SocketAddr> {
        let addresses = &self.entry(id).addresses;
        let addresses = addresses.get(..ADDRESSES_PER_ATTEMPT_MAX).unwrap_or(addresses);
        if nth >= addresses.len() {
            return None;
        }
        let at = first.wrapping_add(nth) % addresses.len();
        // Keep the resolver's preferred address family first, and rotate randomly within that
        // family.
        let is_ipv4 = addresses.first()?.is_ipv4();
        let alike = addresses.iter().take_while(|other| other.is_ipv4() == is_ipv4).count();
        let rotation = usize::try_from(self.address_rotation >> 32).unwrap_or_default();
        let at = if at < alike { at.wrapping_add(rotation) % alike } else { at };
        addresses.get(at).copied()
    }

    /// Returns when [`handle_lookup_timeout`](Self::handle_lookup_timeout) or
    /// [`refresh`](Self::refresh) is due for `id`.
    pub(super) fn deadline(&self, id: NameId) -> Option<Instant> {
        let name = self.entry(id);
        match name.lookup {
            LookupState::Never | LookupState::OnDemand => None,
            LookupState::Scheduled(at) | LookupState::Running(_, at) => {
                Some(name.use_stale_at.map_or(at, |fall_back| fall_back.min(at)))
            }
        }
    }

    fn start_lookup(&mut self, now: Instant, id: NameId) -> Action<Message> {
        let ask = QueryId(self.lookup_count);
        let timeout = self.lookup_timeout;
        self.lookup_count += 1;
        self.lookups.insert(ask, id);
        let name = self.entry_mut(id);
        // Nothing waits long for a refresh, so give the resolver time to try its other servers.
        let timeout =
            if name.addresses.is_empty() { timeout } else { timeout.max(REFRESH_INTERVAL) };
        name.lookup = LookupState::Running(ask, now + timeout);
        Action::Resolve { ask, host: name.host.clone(), port: name.port }
    }

    fn entry(&self, id: NameId) -> &CacheEntry {
        self.entries.get(&id).expect("a name is released after its last use")
    }

    fn entry_mut(&mut self, id: NameId) -> &mut CacheEntry {
        self.entries.get_mut(&id).expect("a name is released after its last use")
    }
}

impl CacheEntry {
    fn finish_lookup(
        &mut self,
        now: Instant,
        id: NameId,
        result: Result<Vec<SocketAddr>, Fault>,
    ) -> LookupOutcome {
        let fault = match result {
            Ok(addresses) if !addresses.is_empty() => {
                return self.update_addresses(now, id, addresses);
            }
            Ok(_) => Fault::NoSuchHost,
            Err(fault) => fault,
        };
        if self.addresses.is_empty() {
            self.lookup = LookupState::OnDemand;
            return self.resume_waiters(id, Err(fault));
        }
        // The system resolver reports an outage like an unknown name, so keep the addresses after
        // any error.
        self.lookup = LookupState::Scheduled(now + REFRESH_RETRY_DELAY);
        let is_new = !core::mem::replace(&mut self.last_lookup_failed, true);
        LookupOutcome {
            new_outage: is_new.then(|| (self.host.clone(), fault)),
            ..self.resume_waiters(id, Ok(false))
        }
    }

    fn update_addresses(
        &mut self,
        now: Instant,
        id: NameId,
        mut addresses: Vec<SocketAddr>,
    ) -> LookupOutcome {
        addresses.truncate(ADDRESSES_MAX);
        self.lookup = LookupState::Scheduled(now + REFRESH_INTERVAL);
        self.last_lookup_failed = false;
        let removed: Vec<_> =
            self.addresses.iter().copied().filter(|old| !addresses.contains(old)).collect();
        // Ignore a new order, which would make an attempt in progress skip addresses. A long list
        // is exempt, so that all of its addresses get a turn.
        let changed = !removed.is_empty() || addresses.len() != self.addresses.len();
        if changed || addresses.len() > ADDRESSES_PER_ATTEMPT_MAX {
            self.addresses = addresses;
        }
        LookupOutcome { removed_addresses: removed, ..self.resume_waiters(id, Ok(changed)) }
    }

    /// Ends the wait for a lookup.
    fn resume_waiters(&mut self, id: NameId, result: ResolveResult) -> LookupOutcome {
        self.stale = result.is_err();
        self.use_stale_at = None;
        let waiters = core::mem::take(&mut self.waiters);
        LookupOutcome { name: id, waiters, result, removed_addresses: Vec::new(), new_outage: None }
    }
}

/// The interval between lookups of a name. The system resolver does not report TTLs, so this is
/// about as long as a typical resolver caches addresses.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before a failed refresh is retried.
const REFRESH_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a name is refreshed after its last use. Idle connections close sooner.
const UNUSED_AFTER: Duration = Duration::from_mins(15);
/// How long an operation waits for a lookup before it continues with stale addresses: the client
/// response timer of RFC 8767.
const USE_STALE_AFTER: Duration = Duration::from_secs(1);
/// The maximum number of addresses kept per name.
const ADDRESSES_MAX: usize = 256;
/// The maximum number of addresses in one attempt. Trying more would take too long to be useful.
const ADDRESSES_PER_ATTEMPT_MAX: usize = 16;
