//! The agent's DNS cache. Concurrent lookups of the same name are coalesced into one.

use super::calls::CallId;
use super::message::Message;
use super::tunnels::Slot;
use crate::host::{Action, Fault};
use crate::id::AskId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

/// The DNS cache for the names of an agent's server and services.
#[derive(Debug, Default)]
pub(super) struct Names {
    all: BTreeMap<NameId, Name>,
    ids: BTreeMap<(String, u16), NameId>,
    /// The number of calls to [`Names::add`] so far, which is the ID of the next new entry.
    added: u64,
    asks: u64,
    /// A random number that selects the first address to try, so that agents do not all connect to
    /// the same address.
    rotation: u64,
}

/// Identifies an entry in the DNS cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct NameId(u64);

/// An operation that is waiting for a DNS lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Waiter {
    /// A registration that needs the server's addresses to open its tunnel.
    Registration(Slot),
    /// A call that needs its service's addresses.
    Call(CallId),
    /// Shortcuts (direct tunnels to entry nodes) that need the server's addresses.
    Shortcuts,
}

/// On success, whether the resolved addresses differ from the cached ones. An error means that no
/// addresses are available.
pub(super) type Resolved = Result<bool, Fault>;

/// The outcome of a DNS lookup.
#[derive(Debug)]
pub(super) struct Answer {
    /// The operations that waited for the lookup, in arrival order.
    pub(super) waiters: Vec<Waiter>,
    pub(super) result: Resolved,
}

#[derive(Debug)]
struct Name {
    host: String,
    port: u16,
    /// The number of calls to [`Names::add`] that have not been released.
    users: usize,
    addresses: Vec<SocketAddr>,
    /// When the cached addresses expire, or `None` for an IP literal.
    expires: Option<Instant>,
    /// The ID and deadline of the lookup in progress.
    pending: Option<(AskId, Instant)>,
    waiters: Vec<Waiter>,
}

impl Names {
    /// Creates an empty cache. `rotation` is a random number that selects the first address to try.
    pub(super) fn new(rotation: u64) -> Self {
        Self { rotation, ..Self::default() }
    }

    /// Returns the ID of the entry for `host` and `port`, creating the entry if needed.
    pub(super) fn add(&mut self, host: &str, port: u16) -> NameId {
        let id = *self.ids.entry((host.into(), port)).or_insert(NameId(self.added));
        self.added += 1;
        let literal = host.parse::<IpAddr>().ok();
        let name = self.all.entry(id).or_insert_with(|| Name {
            host: host.into(),
            port,
            users: 0,
            addresses: literal.into_iter().map(|ip| SocketAddr::new(ip, port)).collect(),
            expires: literal.is_none().then_some(Instant::ZERO),
            pending: None,
            waiters: Vec::new(),
        });
        name.users += 1;
        id
    }

    /// Undoes one [`add`](Self::add). Returns `true` if that removed the entry.
    pub(super) fn release(&mut self, id: NameId) -> bool {
        let name = self.name_mut(id);
        name.users -= 1;
        if name.users > 0 {
            return false;
        }
        let key = (core::mem::take(&mut name.host), name.port);
        self.ids.remove(&key);
        self.all.remove(&id);
        true
    }

    /// Returns `true` if the addresses of `id` are cached and have not expired.
    pub(super) fn is_cached(&self, now: Instant, id: NameId) -> bool {
        self.name(id).expires.is_none_or(|expires| now < expires)
    }

    /// Records `waiter` to be resumed when the lookup of `id` completes. If none is in progress,
    /// returns the action that starts a lookup, which fails at `deadline`.
    pub(super) fn wait(
        &mut self,
        id: NameId,
        waiter: Waiter,
        deadline: Instant,
    ) -> Option<Action<Message>> {
        let ask = AskId(self.asks);
        let name = self.name_mut(id);
        name.waiters.push(waiter);
        if name.pending.is_some() {
            return None;
        }
        name.pending = Some((ask, deadline));
        let lookup = Action::Resolve { ask, host: name.host.clone(), port: name.port };
        self.asks += 1;
        Some(lookup)
    }

    /// Removes `waiter` from the operations that are waiting for the DNS lookup of the name `id`.
    pub(super) fn leave(&mut self, id: NameId, waiter: Waiter) {
        self.name_mut(id).waiters.retain(|w| *w != waiter);
    }

    /// Invalidates the cached addresses of `id`. They are kept as a fallback and for comparison
    /// with the next lookup.
    pub(super) fn invalidate(&mut self, id: NameId) {
        if let Some(expires) = &mut self.name_mut(id).expires {
            *expires = Instant::ZERO;
        }
    }

    /// Stores the driver's result for a lookup. Returns `None` if that lookup is no longer in
    /// progress.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        ask: AskId,
        result: Result<Vec<SocketAddr>, Fault>,
    ) -> Option<Answer> {
        let open = |name: &&mut Name| name.pending.is_some_and(|(pending, _)| pending == ask);
        self.all.values_mut().find(open).map(|name| name.conclude(now, result))
    }

    /// Fails the DNS lookup of the name `id` if the lookup has timed out.
    pub(super) fn tick(&mut self, now: Instant, id: NameId) -> Option<Answer> {
        let name = self.name_mut(id);
        let due = name.pending.is_some_and(|(_, give_up)| give_up <= now);
        due.then(|| name.conclude(now, Err(Fault::TimedOut)))
    }

    /// Returns the `nth` address to try for `id`, in round-robin order from index `first`. Returns
    /// `None` when all addresses have been tried.
    pub(super) fn address(&self, id: NameId, first: usize, nth: usize) -> Option<SocketAddr> {
        let addresses = &self.name(id).addresses;
        if nth >= addresses.len() {
            return None;
        }
        let at = first.wrapping_add(nth) % addresses.len();
        // Keep the resolver's preferred address family first, and rotate randomly within that
        // family.
        let is_ipv4 = addresses.first()?.is_ipv4();
        let alike = addresses.iter().take_while(|other| other.is_ipv4() == is_ipv4).count();
        let rotation = usize::try_from(self.rotation >> 32).unwrap_or_default();
        let at = if at < alike { at.wrapping_add(rotation) % alike } else { at };
        addresses.get(at).copied()
    }

    /// Returns the deadline of the DNS lookup in progress for the name `id`.
    pub(super) fn deadline(&self, id: NameId) -> Option<Instant> {
        self.name(id).pending.map(|(_, give_up)| give_up)
    }

    fn name(&self, id: NameId) -> &Name {
        self.all.get(&id).expect("a name is released after its last use")
    }

    fn name_mut(&mut self, id: NameId) -> &mut Name {
        self.all.get_mut(&id).expect("a name is released after its last use")
    }
}

impl Name {
    fn conclude(&mut self, now: Instant, result: Result<Vec<SocketAddr>, Fault>) -> Answer {
        self.pending = None;
        let waiters = core::mem::take(&mut self.waiters);
        let result = match result {
            Ok(mut addresses) if !addresses.is_empty() => {
                addresses.truncate(ADDRESSES_MAX);
                let changed = addresses != self.addresses;
                self.addresses = addresses;
                self.expires = Some(now + CACHE_TTL);
                Ok(changed)
            }
            // Fall back to the stale addresses. They stay expired, so the next use starts a new
            // lookup.
            Ok(_) | Err(_) if !self.addresses.is_empty() => Ok(false),
            Ok(_) => Err(Fault::NoSuchHost),
            Err(fault) => Err(fault),
        };
        Answer { waiters, result }
    }
}

/// How long resolved addresses are cached, which is about as long as a typical resolver caches
/// them.
const CACHE_TTL: Duration = Duration::from_secs(30);

/// The maximum number of addresses kept per name. Trying more would take too long to be useful.
const ADDRESSES_MAX: usize = 16;
