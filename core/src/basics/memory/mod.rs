//! The memory budget of a process.
//!
//! The budget tracks two quantities, in total and for each tenant:
//!
//! - [`Growth`] is flow-control credit beyond the initial windows. Credit cannot be revoked, so it
//!   is reserved before it is granted.
//! - *Buffered* bytes are the data that connections hold. Each worker's [`Ledger`] measures them,
//!   and selects the calls to reset if there are too many.

mod growth;
mod ledger;

pub(crate) use growth::Growth;
pub(crate) use ledger::{Buffer, BufferOwner, Ledger};

use crate::basics::prelude::*;
use crate::basics::seed::splitmix64;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The memory that all workers of a process may use for data in transit. Clones share the budget.
#[derive(Clone)]
pub struct MemoryBudget(Arc<Shared>);

struct Shared {
    limit: Arc<AtomicUsize>,
    total: Usage,
    accounts: Box<[Usage]>,
    /// The bytes that each endpoint has buffered, by the hash of its ID.
    endpoints: Box<[AtomicUsize]>,
}

#[derive(Default)]
struct Usage {
    growth: AtomicUsize,
    buffered: AtomicUsize,
}

/// The part of a budget to which the calls of a tenant, or of an endpoint without a tenant, are charged.
///
/// Their names are hashed to a fixed number of accounts, as in stochastic fair queueing,
/// so that workers need neither a lock nor messages to share them. The endpoint has a counter
/// of the same kind, which decides among the endpoints of one tenant.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Account {
    party: u16,
    endpoint: u16,
}

/// How much of a budget the buffered data takes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Pressure {
    Normal,
    /// The stalled calls of the largest tenants are reset.
    High,
    /// The new calls of those tenants are refused too.
    Severe,
    /// Their other calls are reset too.
    Critical,
}

impl MemoryBudget {
    /// Creates the budget of a process that may use `limit` bytes of memory in total.
    pub fn new(limit: usize) -> Self {
        Self::with_changing_limit(Arc::new(AtomicUsize::new(limit)))
    }

    /// Creates a budget whose limit the caller can change while the budget is in use.
    pub fn with_changing_limit(limit: Arc<AtomicUsize>) -> Self {
        let accounts = (0..ACCOUNTS).map(|_| Usage::default()).collect();
        let endpoints = (0..ACCOUNTS).map(|_| AtomicUsize::new(0)).collect();
        Self(Arc::new(Shared { limit, total: Usage::default(), accounts, endpoints }))
    }

    /// Returns the memory limit of the process, in bytes.
    pub fn limit(&self) -> usize {
        self.0.limit.load(Relaxed)
    }

    /// Returns the number of bytes that connections held when they were last measured.
    pub fn buffered_bytes(&self) -> usize {
        self.0.total.buffered.load(Relaxed)
    }

    /// Returns the number of buffered bytes from which stalled calls are reset.
    pub fn buffered_bytes_max(&self) -> usize {
        self.threshold(Pressure::High)
    }

    /// Returns the total by which flow-control windows exceed their initial size, in bytes.
    pub fn growth_bytes(&self) -> usize {
        self.0.total.growth.load(Relaxed)
    }

    /// Returns the limit on [`growth_bytes`](Self::growth_bytes).
    pub fn growth_bytes_max(&self) -> usize {
        (self.limit() / 4).min(GROWTH_MAX)
    }

    /// Returns `true` if so much data is buffered that saving memory is worth some CPU time.
    pub(crate) fn is_tight(&self) -> bool {
        self.buffered_bytes() > self.buffered_bytes_max() / 4
    }

    /// Returns `true` if a new call for this account must be refused.
    #[inline]
    pub(crate) fn refuses(&self, account: impl FnOnce() -> Account) -> bool {
        self.buffered_bytes() > self.threshold(Pressure::Severe)
            && self.is_among_largest(account(), self.largest())
    }

    fn pressure(&self) -> Pressure {
        let buffered = self.buffered_bytes();
        [Pressure::Critical, Pressure::Severe, Pressure::High]
            .into_iter()
            .find(|pressure| buffered > self.threshold(*pressure))
            .unwrap_or(Pressure::Normal)
    }

    /// Returns the number of buffered bytes above which `pressure` applies. The rest of the limit
    /// is left for connection state, routes, records and the allocator's overhead.
    fn threshold(&self, pressure: Pressure) -> usize {
        let sixteenths = match pressure {
            Pressure::Normal => 7,
            Pressure::High => 8,
            Pressure::Severe => 9,
            Pressure::Critical => 10,
        };
        self.limit() / 16 * sixteenths
    }

    /// Returns the number of bytes that the largest account has buffered.
    #[cold]
    fn largest(&self) -> usize {
        self.0.accounts.iter().map(|usage| usage.buffered.load(Relaxed)).max().unwrap_or(0)
    }

    fn is_among_largest(&self, account: Account, largest: usize) -> bool {
        // If most data belongs to no account, even the largest account can be blameless.
        let negligible = self.buffered_bytes_max() / usize::from(ACCOUNTS);
        let of_tenant = self.usage(account).buffered.load(Relaxed);
        of_tenant > negligible.max(largest / 2) && !self.is_minor_endpoint(account, of_tenant)
    }

    /// Returns whether an endpoint, together with all that hold no more, has at most half as much
    /// as its tenant. Sparing such endpoints always leaves half of the tenant's data to be freed,
    /// however many endpoints the tenant has.
    fn is_minor_endpoint(&self, account: Account, of_tenant: usize) -> bool {
        let own = self.endpoint_bytes(account).load(Relaxed);
        let all = self.0.endpoints.iter().map(|bytes| bytes.load(Relaxed));
        all.filter(|bytes| *bytes <= own).sum::<usize>() <= of_tenant / 2
    }

    fn usage(&self, account: Account) -> &Usage {
        self.0.accounts.get(usize::from(account.party)).expect("every hash is below `ACCOUNTS`")
    }

    fn endpoint_bytes(&self, account: Account) -> &AtomicUsize {
        self.0.endpoints.get(usize::from(account.endpoint)).expect("every hash is below `ACCOUNTS`")
    }

    /// Replaces a charge of `old` buffered bytes with one of `new` bytes.
    fn recharge_buffered(&self, account: Option<Account>, old: usize, new: usize) {
        replace_amount(&self.0.total.buffered, old, new);
        if let Some(account) = account {
            replace_amount(&self.usage(account).buffered, old, new);
            replace_amount(self.endpoint_bytes(account), old, new);
        }
    }
}

impl Default for MemoryBudget {
    /// Creates the budget of a process that may use 2 GiB.
    fn default() -> Self {
        Self::new(2 << 30)
    }
}

/// Budgets are compared as settings, regardless of their use.
impl PartialEq for MemoryBudget {
    fn eq(&self, other: &Self) -> bool {
        self.limit() == other.limit()
    }
}

impl Eq for MemoryBudget {}

impl fmt::Debug for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemoryBudget").field(&self.limit()).finish()
    }
}

impl Account {
    /// Returns the account of a tenant, or of an endpoint without a tenant, from its name.
    pub fn for_party(name: &[u8]) -> Self {
        let party = slot(name);
        Self { party, endpoint: party }
    }

    /// Returns the same account, for the calls of one of its tenant's endpoints.
    pub(crate) fn with_endpoint(self, name: &[u8]) -> Self {
        Self { endpoint: slot(name), ..self }
    }
}

fn slot(name: &[u8]) -> u16 {
    let hash = name.iter().fold(0, |hash, byte| splitmix64(hash ^ u64::from(*byte)));
    u16::try_from(hash % u64::from(ACCOUNTS)).unwrap_or_default()
}

fn replace_amount(counter: &AtomicUsize, old: usize, new: usize) {
    if new > old {
        counter.fetch_add(new - old, Relaxed);
    } else if new < old {
        counter.fetch_sub(old - new, Relaxed);
    }
}

const ACCOUNTS: u16 = 1024;
/// The limit on window growth, however much memory there is. It sustains 20 Gbit/s at a round-trip
/// time of 100 ms, and leaves the memory of a large machine to other programs.
const GROWTH_MAX: usize = 1 << 30;
