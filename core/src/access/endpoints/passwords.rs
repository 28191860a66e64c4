//! Requests that wait for a password hash, and the cache of results (`spec/access.md`).
//!
//! A hash can take seconds, so workers and agents send a [`PasswordCheck`] to another thread and
//! receive a [`PasswordResult`].

use super::hashes::PasswordHash;
use crate::access::auth::EndpointPattern;
use crate::basics::occupancy::Occupancy;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use blake2::{Blake2s256, Digest as _};
use core::{fmt, mem};

/// A digest of secret data. Its `Debug` output omits the value, which would allow fast guessing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Digest(pub(super) [u8; 32]);

impl Digest {
    pub(super) fn of(parts: &[&[u8]]) -> Self {
        let mut digest = Blake2s256::new();
        for part in parts {
            digest.update(crate::basics::varint::to_u64(part.len()).to_le_bytes());
            digest.update(part);
        }
        Self(digest.finalize().into())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest")
    }
}

/// A request to compare a password with a hash. Its `Debug` output omits both.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordCheck {
    /// Covers the credentials and the hash, so a result never applies to a changed or removed user.
    cache_key: Digest,
    /// Whether the hash belongs to the user. Otherwise it is computed only to take the same time.
    pub(super) hash_belongs_to_user: bool,
    /// The endpoint pattern of the rule. Capacity is shared by rule and not by endpoint, because a
    /// client can invent any number of endpoints that match a wildcard.
    #[doc(hidden)]
    pub rule: Arc<str>,
    /// The tenant that owns the rule. All of its rules have one share of the capacity together.
    #[doc(hidden)]
    pub tenant: Option<Arc<str>>,
    /// The password that the client presented.
    #[doc(hidden)]
    pub password: Box<[u8]>,
    /// The hash to compare the password with.
    #[doc(hidden)]
    pub hash: PasswordHash,
    /// When the sender stops waiting for the result.
    #[doc(hidden)]
    pub deadline: Instant,
}

/// The answer to a [`PasswordCheck`]. It is valid for every worker of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PasswordResult {
    cache_key: Digest,
    accepted: bool,
}

impl PasswordCheck {
    pub(super) fn new(
        rule: &EndpointPattern,
        name: &[u8],
        password: &[u8],
        hash: &PasswordHash,
        is_own: bool,
    ) -> Self {
        let rule = rule.as_str();
        let text = hash.text.as_bytes();
        Self {
            cache_key: Digest::of(&[rule.as_bytes(), name, password, text, &[is_own.into()]]),
            hash_belongs_to_user: is_own,
            rule: rule.into(),
            tenant: None,
            password: password.into(),
            hash: hash.clone(),
            deadline: Instant::ZERO,
        }
    }

    /// Returns the password that the client presented. It is untrusted input.
    pub fn password(&self) -> &[u8] {
        &self.password
    }

    /// Returns the hash as `htpasswd` writes it: bcrypt (`$2y$`, `$2a$` or `$2b$`) or Apache's MD5
    /// (`$apr1$`). Computing it can take seconds, so use another thread than the event loop's.
    pub fn hash(&self) -> &str {
        &self.hash.text
    }

    /// Returns `true` if one result answers both checks.
    #[doc(hidden)]
    pub fn is_same(&self, other: &Self) -> bool {
        self.cache_key == other.cache_key
    }

    /// Creates the answer, given whether the password matches the hash.
    #[doc(hidden)]
    pub const fn result(&self, matches: bool) -> PasswordResult {
        PasswordResult { cache_key: self.cache_key, accepted: matches && self.hash_belongs_to_user }
    }
}

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordCheck").field("rule", &self.rule).finish_non_exhaustive()
    }
}

impl PasswordResult {
    /// Returns `true` if the credentials are valid.
    pub const fn is_accepted(&self) -> bool {
        self.accepted
    }

    /// Returns the decision for the requests that presented the credentials.
    pub(crate) const fn decision(&self) -> Result<(), Reason> {
        if self.accepted { Ok(()) } else { Err(Reason::Unauthenticated) }
    }
}

/// The password checks of one worker or agent. `W` identifies a waiting request.
#[derive(Debug)]
pub(crate) struct PasswordChecker<W> {
    accepted_cache: LruSet,
    /// Separate from `accepted`, so that wrong passwords cannot evict correct ones.
    rejected_cache: LruSet,
    pending: BTreeMap<Digest, Pending<W>>,
    timeouts: TimerQueue<Digest>,
    /// The usage of each rule that has pending checks.
    usage_by_rule: BTreeMap<Arc<str>, Usage>,
    /// The number of pending checks of each tenant.
    checks_by_tenant: Occupancy,
}

#[derive(Debug)]
struct Pending<W> {
    rule: Arc<str>,
    tenant: Option<Arc<str>>,
    waiting: Vec<W>,
}

#[derive(Clone, Copy, Default, Debug)]
struct Usage {
    checks: usize,
    requests: usize,
}

/// What the owner of [`PasswordChecker`] must do with a request.
#[derive(Debug)]
pub(crate) enum CheckStatus {
    /// Admit or refuse the request now.
    Decided(Result<(), Reason>),
    /// Suspend the request, and send this check unless an identical one is pending.
    Waiting(Option<Box<PasswordCheck>>),
}

impl<W> PasswordChecker<W> {
    pub(crate) const fn new() -> Self {
        Self {
            accepted_cache: LruSet::new(ACCEPTED_MAX),
            rejected_cache: LruSet::new(REJECTED_MAX),
            pending: BTreeMap::new(),
            timeouts: TimerQueue::new(),
            usage_by_rule: BTreeMap::new(),
            checks_by_tenant: Occupancy::new(),
        }
    }

    /// Decides a request from the cache, or makes it wait for the result of `check`.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        mut check: Box<PasswordCheck>,
        request: W,
    ) -> CheckStatus {
        if self.accepted_cache.touch(check.cache_key) {
            return CheckStatus::Decided(Ok(()));
        }
        if self.rejected_cache.touch(check.cache_key) {
            return CheckStatus::Decided(Err(Reason::Unauthenticated));
        }
        let is_new = !self.pending.contains_key(&check.cache_key);
        let used = self.usage_by_rule.get(&check.rule).copied().unwrap_or_default();
        let tenant = check.tenant.clone();
        let has_capacity = self.pending.len() < CHECKS_MAX
            && tenant
                .as_ref()
                .is_none_or(|name| self.checks_by_tenant.amount_of(name) < TENANT_CHECKS_MAX);
        let checks_max = if has_capacity { RULE_CHECKS_MAX } else { 1 };
        if used.requests >= RULE_REQUESTS_MAX || is_new && used.checks >= checks_max {
            return CheckStatus::Decided(Err(Reason::Overloaded));
        }
        let usage =
            Usage { checks: used.checks + usize::from(is_new), requests: used.requests + 1 };
        self.usage_by_rule.insert(Arc::clone(&check.rule), usage);
        if let Some(name) = &tenant {
            self.checks_by_tenant.add(name, is_new.into());
        }
        let pending = || Pending { rule: Arc::clone(&check.rule), tenant, waiting: Vec::new() };
        self.pending.entry(check.cache_key).or_insert_with(pending).waiting.push(request);
        check.deadline = now + TIMEOUT;
        self.timeouts.schedule(check.cache_key, Some(check.deadline));
        CheckStatus::Waiting(is_new.then_some(check))
    }

    /// Caches a result, even a late one, and returns the requests that waited for it.
    pub(crate) fn complete(&mut self, result: PasswordResult) -> Vec<W> {
        let cache =
            if result.accepted { &mut self.accepted_cache } else { &mut self.rejected_cache };
        cache.insert(result.cache_key);
        self.timeouts.forget(result.cache_key);
        self.remove(result.cache_key)
    }

    /// Returns the requests whose check has timed out.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<W> {
        let mut expired = Vec::new();
        while let Some(key) = self.timeouts.pop(now) {
            expired.append(&mut self.remove(key));
        }
        expired
    }

    /// Returns when [`expire`](Self::expire) must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.timeouts.deadline()
    }

    fn remove(&mut self, key: Digest) -> Vec<W> {
        let Some(Pending { rule, tenant, waiting }) = self.pending.remove(&key) else {
            return Vec::new();
        };
        if let Some(name) = tenant {
            self.checks_by_tenant.subtract(&name, 1);
        }
        if let Some(used) = self.usage_by_rule.remove(&rule).filter(|used| used.checks > 1) {
            let requests = used.requests - waiting.len();
            self.usage_by_rule.insert(rule, Usage { checks: used.checks - 1, requests });
        }
        waiting
    }
}

/// A bounded set that approximates LRU eviction with two generations.
#[derive(Debug)]
struct LruSet {
    young: BTreeSet<Digest>,
    old: BTreeSet<Digest>,
    capacity: usize,
}

impl LruSet {
    const fn new(capacity: usize) -> Self {
        Self { young: BTreeSet::new(), old: BTreeSet::new(), capacity }
    }

    /// Returns `true` if the set contains `key`, and marks the key as recently used.
    fn touch(&mut self, key: Digest) -> bool {
        let is_old = self.old.remove(&key);
        if is_old {
            self.insert(key);
        }
        is_old || self.young.contains(&key)
    }

    fn insert(&mut self, key: Digest) {
        if self.young.len() >= self.capacity / 2 {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(key);
    }
}

/// How long a check may take, including its time in the queue.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of pending checks for one rule.
const RULE_CHECKS_MAX: usize = 64;
/// The maximum number of requests that wait for the checks of one rule, including canceled ones.
const RULE_REQUESTS_MAX: usize = 4_096;
/// The number of pending checks from which each rule is limited to one.
const CHECKS_MAX: usize = 1_024;
/// The same threshold for the rules of one tenant.
const TENANT_CHECKS_MAX: usize = 128;
/// The maximum number of valid credentials in the cache.
const ACCEPTED_MAX: usize = 32_768;
/// The maximum number of invalid credentials in the cache.
const REJECTED_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::endpoints::hashes::Scheme;

    fn login(rule: usize, password: usize) -> PasswordCheck {
        let rule = EndpointPattern::parse(&rule.to_string()).unwrap();
        let hash = PasswordHash { scheme: Scheme::Apr1, text: "hash".into() };
        PasswordCheck::new(&rule, b"ann", &password.to_le_bytes(), &hash, true)
    }

    /// Returns how many of the logins are made to wait.
    fn queued(
        all: &mut PasswordChecker<()>,
        logins: impl Iterator<Item = (usize, usize)>,
    ) -> usize {
        let progress =
            logins.map(|(rule, guess)| all.check(Instant::ZERO, login(rule, guess).into(), ()));
        progress.filter(|progress| matches!(progress, CheckStatus::Waiting(_))).count()
    }

    #[test]
    fn rules_of_one_tenant_do_not_fill_the_queue() {
        let mut all = PasswordChecker::new();
        for number in 0..2_000 {
            let check = PasswordCheck { tenant: Some("a".into()), ..login(number % 100, number) };
            all.check(Instant::ZERO, check.into(), ());
        }
        assert_eq!(queued(&mut all, (0..70).map(|guess| (100, guess))), RULE_CHECKS_MAX);
        all.expire(Instant::ZERO + TIMEOUT);
        assert_eq!(all.checks_by_tenant.holder_count(), 0);
    }

    #[test]
    fn the_queue_is_bounded_and_always_has_room_for_another_rule() {
        let mut all = PasswordChecker::new();
        for rule in 0..CHECKS_MAX / RULE_CHECKS_MAX {
            assert_eq!(queued(&mut all, (0..70).map(|guess| (rule, guess))), RULE_CHECKS_MAX);
        }
        assert_eq!(queued(&mut all, (0..5).map(|guess| (100, guess))), 1);
        assert_eq!(queued(&mut all, (0..5_000).map(|_| (101, 0))), RULE_REQUESTS_MAX);
        assert_eq!(all.expire(Instant::ZERO + TIMEOUT).len(), CHECKS_MAX + 1 + RULE_REQUESTS_MAX);
        assert!(all.pending.is_empty() && all.usage_by_rule.is_empty() && all.deadline().is_none());
    }

    #[test]
    fn failed_logins_do_not_evict_successful_logins_from_the_cache() {
        let mut all = PasswordChecker::new();
        for password in 0..2 * REJECTED_MAX {
            all.complete(login(0, password).result(password == 0));
        }
        assert!(all.rejected_cache.young.len() + all.rejected_cache.old.len() <= REJECTED_MAX);
        assert!(matches!(
            all.check(Instant::ZERO, login(0, 0).into(), ()),
            CheckStatus::Decided(Ok(()))
        ));
        assert!(matches!(
            all.check(Instant::ZERO, login(0, 1).into(), ()),
            CheckStatus::Waiting(Some(_))
        ));
    }
}
