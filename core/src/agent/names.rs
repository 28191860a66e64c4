//! The agent's DNS cache. Concurrent lookups of the same name are coalesced into one.

use super::call::CallId;
use super::{Agent, Alarm};
use crate::host::{Action, Fault};
use crate::id::AskId;
use crate::time::Instant;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

/// The DNS cache for the names of an agent's server and services.
#[derive(Debug, Default)]
pub(super) struct Names {
    all: Vec<Name>,
    ids: BTreeMap<(String, u16), NameId>,
    asks: u64,
    /// A random number that selects the first address to try, so that agents do not all connect to
    /// the same address.
    rotation: u64,
}

/// The index of a name in the DNS cache. Names are never removed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct NameId(usize);

/// An operation that is waiting for a DNS lookup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Waiter {
    /// A registration that needs the server's addresses to open its tunnel.
    Registration(usize),
    /// A call that needs its service's addresses.
    Call(CallId),
    /// Shortcuts (direct tunnels to entry nodes) that need the server's addresses.
    Shortcuts,
}

/// The result of looking up a name in the DNS cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lookup {
    /// The addresses are cached and available from [`Names::address`].
    Known,
    /// A DNS lookup is already in progress, and the operation will be resumed when it completes.
    Waiting,
    /// The name is not cached. The caller must start a DNS lookup with this ID and deadline, and
    /// the operation will be resumed when it completes.
    Ask(AskId, Instant),
}

/// The outcome of a DNS lookup.
#[derive(Debug)]
pub(super) struct Answer {
    /// The operations that waited for the lookup, in arrival order.
    pub(super) waiters: Vec<Waiter>,
    /// On success, whether the resolved addresses differ from the cached ones. An error means that
    /// no addresses are available.
    pub(super) result: Result<bool, Fault>,
}

#[derive(Debug)]
struct Name {
    host: String,
    port: u16,
    addresses: Vec<SocketAddr>,
    /// When the cached addresses expire.
    expiry: Expiry,
    /// The ID and deadline of the lookup in progress.
    pending: Option<(AskId, Instant)>,
    waiters: Vec<Waiter>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Expiry {
    /// The name is an IP literal, which never expires.
    Never,
    Time(Instant),
    /// No addresses are cached, or the cached addresses have been invalidated.
    Expired,
}

impl Names {
    /// Creates an empty cache. `rotation` is a random number that selects the first address to try.
    pub(super) fn new(rotation: u64) -> Self {
        Self { rotation, ..Self::default() }
    }

    /// Returns the ID of the entry for `host` and `port`, creating the entry if needed.
    pub(super) fn add(&mut self, host: &str, port: u16) -> NameId {
        let new = NameId(self.all.len());
        let id = *self.ids.entry((host.into(), port)).or_insert(new);
        if id != new {
            return id;
        }
        let literal = host.parse::<IpAddr>().ok();
        self.all.push(Name {
            host: host.into(),
            port,
            addresses: literal.into_iter().map(|ip| SocketAddr::new(ip, port)).collect(),
            expiry: if literal.is_some() { Expiry::Never } else { Expiry::Expired },
            pending: None,
            waiters: Vec::new(),
        });
        new
    }

    /// Checks the cache for the addresses of `id`. On a miss, records `waiter` to be resumed when
    /// the lookup completes.
    pub(super) fn lookup(
        &mut self,
        now: Instant,
        id: NameId,
        waiter: Waiter,
        timeout: Duration,
    ) -> Lookup {
        let name = self.name_mut(id);
        match name.expiry {
            Expiry::Never => return Lookup::Known,
            Expiry::Time(until) if now < until => return Lookup::Known,
            Expiry::Time(_) | Expiry::Expired => name.waiters.push(waiter),
        }
        if name.pending.is_some() {
            return Lookup::Waiting;
        }
        let ask = AskId(self.asks);
        self.asks += 1;
        let give_up = now + timeout;
        self.name_mut(id).pending = Some((ask, give_up));
        Lookup::Ask(ask, give_up)
    }

    /// Removes `waiter` from the operations that are waiting for the DNS lookup of the name `id`.
    pub(super) fn leave(&mut self, id: NameId, waiter: Waiter) {
        self.name_mut(id).waiters.retain(|w| *w != waiter);
    }

    /// Invalidates the cached addresses of `id`. They are kept as a fallback and for comparison
    /// with the next lookup.
    pub(super) fn invalidate(&mut self, id: NameId) {
        let name = self.name_mut(id);
        if name.expiry != Expiry::Never {
            name.expiry = Expiry::Expired;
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
        self.all.iter_mut().find(open).map(|name| name.conclude(now, result))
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
        let alike = |other: &&SocketAddr| Some(other.is_ipv4()) == self.first_is_ipv4(id);
        let alike = addresses.iter().take_while(alike).count();
        let rotation = usize::try_from(self.rotation >> 32).unwrap_or_default();
        let at = if at < alike { at.wrapping_add(rotation) % alike } else { at };
        addresses.get(at).copied()
    }

    /// Returns whether the first address of a name is IPv4, or `None` if there are no addresses.
    fn first_is_ipv4(&self, id: NameId) -> Option<bool> {
        self.name(id).addresses.first().map(SocketAddr::is_ipv4)
    }

    /// Returns the configured host and port of the cache entry `id`.
    pub(super) fn host_port(&self, id: NameId) -> (&str, u16) {
        let name = self.name(id);
        (&name.host, name.port)
    }

    /// Returns the deadline of the DNS lookup in progress for the name `id`.
    pub(super) fn give_up(&self, id: NameId) -> Option<Instant> {
        self.name(id).pending.map(|(_, give_up)| give_up)
    }

    fn name(&self, id: NameId) -> &Name {
        self.all.get(id.0).expect("names are never removed")
    }

    fn name_mut(&mut self, id: NameId) -> &mut Name {
        self.all.get_mut(id.0).expect("names are never removed")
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
                self.expiry = Expiry::Time(now + CACHE_TTL);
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

impl Agent {
    /// Handles the result of a DNS lookup from the driver.
    pub(super) fn resolved(&mut self, ask: AskId, result: Result<Vec<SocketAddr>, Fault>) {
        if let Some(answer) = self.names.answered(self.clock.now(), ask, result) {
            self.resume_waiters(answer);
        }
    }

    /// Resumes all operations that waited for a DNS lookup.
    pub(super) fn resume_waiters(&mut self, answer: Answer) {
        for waiter in answer.waiters {
            match waiter {
                Waiter::Registration(at) => self.server_resolved(at, answer.result),
                Waiter::Call(id) => self.service_resolved(id, answer.result),
                Waiter::Shortcuts => self.shortcuts_resolved(),
            }
        }
    }

    /// Looks up a name for `waiter`, and starts a DNS lookup on a cache miss.
    pub(super) fn lookup(&mut self, name: NameId, waiter: Waiter) -> Lookup {
        let now = self.clock.now();
        let found = self.names.lookup(now, name, waiter, self.limits.dial_timeout);
        if let Lookup::Ask(ask, give_up) = found {
            let (host, port) = self.names.host_port(name);
            let host = host.to_string();
            self.actions.push_back(Action::Resolve { ask, host, port });
            self.agenda.want(Alarm::Name(name), Some(give_up));
        }
        found
    }
}

/// How long resolved addresses are cached, which is about as long as a typical resolver caches
/// them.
const CACHE_TTL: Duration = Duration::from_secs(30);

/// The maximum number of addresses kept per name. Trying more would take too long to be useful.
const ADDRESSES_MAX: usize = 16;
