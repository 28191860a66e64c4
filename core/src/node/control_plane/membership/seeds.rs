//! Seed discovery: periodically resolves the names in `cluster.join`, and records why contacting
//! their addresses failed.

use crate::basics::backoff::Backoff;
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::Fault;
use crate::interface::log_event::{JoinError, LogEvent};

/// The names in `cluster.join` and the addresses that they resolve to.
#[derive(Default, Debug)]
pub(super) struct Seeds {
    names: Vec<SeedName>,
    /// The most recent failure for each seed address.
    failures: BTreeMap<SocketAddr, JoinError>,
    /// The instance that last responded at each seed address, which need not be the address that
    /// the instance advertises.
    responders: BTreeMap<SocketAddr, InstanceId>,
    /// The seed addresses at which a member of the cluster has been.
    known: BTreeSet<SocketAddr>,
    /// Since when the attempts at each seed address have failed although a node could be running
    /// there. A refused connection shows that none is.
    doubtful_since: BTreeMap<SocketAddr, Instant>,
    /// The seed addresses that [`Self::poll_untried`] has returned.
    probed: BTreeSet<SocketAddr>,
    /// While no other node has been found: the time of the next warning, and the current backoff.
    next_warning: Option<(Instant, Duration)>,
}

#[derive(Default, Debug)]
struct SeedName {
    host: String,
    port: u16,
    addresses: Vec<SocketAddr>,
    /// The error of the last DNS lookup, if it failed.
    lookup_error: Option<Fault>,
    /// The time of the next DNS lookup, which starts even if the last one has no result yet.
    next_lookup_at: Instant,
    /// The IDs of the lookups since the last result. Any of them may answer, so that a resolver
    /// that is slower than [`LOOKUP_TIMEOUT`] still works.
    lookup_ids: Vec<QueryId>,
    /// The number of consecutive failed lookups.
    failed_lookups: u32,
}

impl SeedName {
    fn to_text(&self) -> String {
        let Self { host, port, .. } = self;
        match port {
            0 => host.clone(),
            _ if host.contains(':') => format!("[{host}]:{port}"),
            _ => format!("{host}:{port}"),
        }
    }

    /// Returns whether every host of this name has answered. A name with equally many addresses of
    /// both IP versions lists each host twice, so one version is enough.
    fn is_covered(&self, has_answered: &dyn Fn(&SocketAddr) -> bool) -> bool {
        let mut ipv4 = self.addresses.iter().filter(|addr| addr.is_ipv4());
        let mut ipv6 = self.addresses.iter().filter(|addr| addr.is_ipv6());
        if self.addresses.is_empty() {
            false
        } else if ipv4.clone().count() == ipv6.clone().count() {
            ipv4.all(has_answered) || ipv6.all(has_answered)
        } else {
            self.addresses.iter().all(has_answered)
        }
    }
}

impl Seeds {
    pub(super) fn new(now: Instant, join: Vec<(String, u16)>) -> Self {
        let name =
            |(host, port)| SeedName { host, port, next_lookup_at: now, ..SeedName::default() };
        Self { names: join.into_iter().map(name).collect(), ..Self::default() }
    }

    /// Returns whether no seeds are configured, which makes this the first node of its cluster.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the host and port of a seed whose DNS lookup is due, and records `ask` as the ID of
    /// that lookup.
    pub(super) fn next_lookup(&mut self, now: Instant, ask: QueryId) -> Option<(String, u16)> {
        let name = self.names.iter_mut().find(|name| name.next_lookup_at <= now)?;
        if !name.lookup_ids.is_empty() {
            name.lookup_error = Some(Fault::TimedOut);
        }
        name.lookup_ids.truncate(LOOKUPS_MAX - 1);
        name.lookup_ids.insert(0, ask);
        name.next_lookup_at = now + LOOKUP_TIMEOUT;
        Some((name.host.clone(), name.port))
    }

    /// Handles the result of a DNS lookup. On success, returns the addresses of all seeds.
    pub(super) fn on_resolved(
        &mut self,
        now: Instant,
        ask: QueryId,
        result: Result<Vec<SocketAddr>, Fault>,
    ) -> Option<Vec<SocketAddr>> {
        let name = self.names.iter_mut().find(|name| name.lookup_ids.contains(&ask))?;
        name.lookup_ids.clear();
        match result {
            Ok(found) if !found.is_empty() => {
                name.addresses = found;
                name.lookup_error = None;
                name.next_lookup_at = now + LOOKUP_INTERVAL;
                name.failed_lookups = 0;
            }
            // After a failed lookup, keep the previous addresses.
            Ok(_) | Err(_) => {
                name.lookup_error = Some(result.err().unwrap_or(Fault::NoSuchHost));
                name.next_lookup_at = now + BACKOFF.delay(name.failed_lookups);
                name.failed_lookups = name.failed_lookups.saturating_add(1);
                return None;
            }
        }
        let all: Vec<SocketAddr> =
            self.names.iter().flat_map(|name| &name.addresses).copied().collect();
        self.failures.retain(|addr, _| all.contains(addr));
        self.responders.retain(|addr, _| all.contains(addr));
        self.known.retain(|addr| all.contains(addr));
        self.doubtful_since.retain(|addr, _| all.contains(addr));
        self.probed.retain(|addr| all.contains(addr));
        Some(all)
    }

    /// Records that no member of this cluster responded at `addr`.
    pub(super) fn record_failure(&mut self, now: Instant, addr: SocketAddr, why: JoinError) {
        if self.names.iter().any(|name| name.addresses.contains(&addr)) {
            if matches!(why, JoinError::Silent(Fault::Refused) | JoinError::Oneself) {
                self.doubtful_since.remove(&addr);
            } else {
                self.doubtful_since.entry(addr).or_insert(now);
            }
            self.failures.insert(addr, why);
        }
    }

    pub(super) fn record_responder(&mut self, addr: SocketAddr, instance: InstanceId) {
        if self.names.iter().any(|name| name.addresses.contains(&addr)) {
            self.responders.insert(addr, instance);
            self.doubtful_since.remove(&addr);
        }
    }

    /// Records the address of a member, whose fate gossip reports from now on.
    pub(super) fn record_member(&mut self, addr: SocketAddr) {
        if self.names.iter().any(|name| name.addresses.contains(&addr)) {
            self.known.insert(addr);
            self.doubtful_since.remove(&addr);
        }
    }

    /// Returns a seed address about which nothing is known yet. Each address is returned only once.
    pub(super) fn poll_untried(&mut self) -> Option<SocketAddr> {
        let mut all = self.names.iter().flat_map(|name| &name.addresses);
        let addr = *all.find(|addr| {
            !self.probed.contains(addr)
                && !self.known.contains(addr)
                && !self.responders.contains_key(addr)
                && !self.failures.contains_key(addr)
        })?;
        self.probed.insert(addr);
        Some(addr)
    }

    /// Iterates over the seed addresses whose member has left or been dropped, and at which a node
    /// may since have been running without contact to this one.
    pub(super) fn lost(&self, now: Instant) -> impl Iterator<Item = SocketAddr> {
        let lost = self.doubtful_since.iter().filter(move |(addr, since)| {
            self.known.contains(addr) && **since + RETURN_PERIOD <= now
        });
        lost.map(|(addr, _)| *addr)
    }

    /// Returns the seed addresses at which attempts have failed and no member has ever answered, and
    /// the names that have never resolved.
    pub(super) fn silent(&self, is_member: impl Fn(SocketAddr) -> bool) -> Vec<String> {
        let is_silent = |addr: &SocketAddr| {
            self.failures.get(addr).is_some_and(|why| *why != JoinError::Oneself)
                && !self.responders.contains_key(addr)
                && !self.known.contains(addr)
                && !is_member(*addr)
        };
        let mut silent = Vec::new();
        for name in &self.names {
            if name.addresses.is_empty() && name.lookup_error.is_some() {
                silent.push(name.to_text());
            } else if !name.is_covered(&|addr| !is_silent(addr)) {
                let addresses = name.addresses.iter().filter(|addr| is_silent(addr));
                silent.extend(addresses.map(ToString::to_string));
            }
        }
        silent
    }

    /// Returns whether the operator has forgotten every node that the entry `seed` names.
    pub(super) fn is_forgotten(
        &self,
        seed: &str,
        me: SocketAddr,
        is_vacated: impl Fn(&str) -> bool,
    ) -> bool {
        let is_gone = |addr: &SocketAddr| *addr == me || is_vacated(&addr.to_string());
        is_vacated(seed)
            || self.names.iter().any(|name| name.to_text() == seed && name.is_covered(&is_gone))
    }

    /// Iterates over the entries of `cluster.join` that may name a node outside the known members.
    /// `is_member` receives an address and the instance that last responded there.
    pub(super) fn unanswered(
        &self,
        is_member: impl Fn(SocketAddr, Option<InstanceId>) -> bool,
    ) -> impl Iterator<Item = String> {
        let has_answered =
            move |addr: &SocketAddr| is_member(*addr, self.responders.get(addr).copied());
        self.names.iter().filter(move |name| !name.is_covered(&has_answered)).map(SeedName::to_text)
    }

    /// Returns warnings about unreachable seeds, at exponentially growing intervals, for as long as
    /// no other node has been found (`alone`). A seed that resolves to this node causes no warning,
    /// because all nodes may share one seed list.
    pub(super) fn poll_warnings(
        &mut self,
        now: Instant,
        alone: bool,
        me: SocketAddr,
    ) -> Vec<LogEvent> {
        if !alone || self.names.is_empty() {
            self.next_warning = None;
            return Vec::new();
        }
        let (due, pause) =
            *self.next_warning.get_or_insert((now + WARN_INTERVAL_MIN, WARN_INTERVAL_MIN));
        if now < due {
            return Vec::new();
        }
        let pause = pause.saturating_mul(2).min(WARN_INTERVAL_MAX);
        self.next_warning = Some((now + pause, pause));
        let mut log_events = self.failure_log_events(me);
        log_events
            .retain(|event| !matches!(event, LogEvent::SeedFailed { why: JoinError::Oneself, .. }));
        log_events
    }

    /// Returns whether any seed resolves, or may resolve, to another node.
    pub(super) fn may_reach_other_node(&self, me: SocketAddr) -> bool {
        self.names.iter().any(|name| self.join_error(name, me) != JoinError::Oneself)
    }

    /// Returns whether every seed has been tried without success.
    pub(super) fn have_all_failed(&self, me: SocketAddr) -> bool {
        let has_failed = |addr: &SocketAddr| *addr == me || self.failures.contains_key(addr);
        self.names.iter().all(|name| {
            if name.addresses.is_empty() {
                return name.lookup_error.is_some();
            }
            name.addresses.iter().all(has_failed)
        })
    }

    /// Returns one log event per seed that explains why no node was found there.
    pub(super) fn failure_log_events(&self, me: SocketAddr) -> Vec<LogEvent> {
        self.failures(me).map(|(seed, why)| LogEvent::SeedFailed { seed, why }).collect()
    }

    /// Iterates over the entries of `cluster.join`, each with the reason why joining it failed.
    pub(super) fn failures(&self, me: SocketAddr) -> impl Iterator<Item = (String, JoinError)> {
        self.names.iter().map(move |name| (name.to_text(), self.join_error(name, me)))
    }

    fn join_error(&self, name: &SeedName, me: SocketAddr) -> JoinError {
        if let (Some(fault), true) = (name.lookup_error, name.addresses.is_empty()) {
            return JoinError::Name(fault);
        }
        let is_own =
            |addr: &SocketAddr| *addr == me || self.failures.get(addr) == Some(&JoinError::Oneself);
        let (own, others): (Vec<_>, Vec<_>) = name.addresses.iter().copied().partition(is_own);
        // A name with one address of each IP version, such as localhost, is one host.
        let is_dual_stack = matches!((&own[..], &others[..]), ([own], [other])
            if own.is_ipv4() != other.is_ipv4() && own.port() == other.port());
        if !own.is_empty() && others.is_empty() || is_dual_stack {
            return JoinError::Oneself;
        }
        let answers: Vec<_> = others.iter().filter_map(|addr| self.failures.get(addr)).collect();
        // If one of the seed's addresses responded but is not a node of this cluster, report that.
        // It is more informative than an address that did not respond.
        let foreign = answers.iter().find(|why| !matches!(why, JoinError::Silent(_)));
        let report = foreign.or(answers.first()).copied();
        report.cloned().unwrap_or(JoinError::Silent(Fault::TimedOut))
    }

    /// Returns the time of the next DNS lookup or warning.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let names = self.names.iter().map(|name| name.next_lookup_at);
        names.chain(self.next_warning.map(|(due, _)| due)).min()
    }
}

/// The interval between DNS lookups of a seed.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// How long a seed that has left may be unreachable, as during a reboot. It exceeds the time in which
/// a lookup drops the address of a replaced node.
const RETURN_PERIOD: Duration = Duration::from_mins(1);
/// The time after which a lookup without a result is repeated.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of unanswered lookups of a seed whose results are still accepted.
const LOOKUPS_MAX: usize = 32;
/// The delay before retrying a failed DNS lookup.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), LOOKUP_INTERVAL);
/// The delay before the first warning that no other node was found. The delay doubles after each
/// warning.
pub(super) const WARN_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The maximum interval between warnings that no other node was found.
const WARN_INTERVAL_MAX: Duration = Duration::from_mins(5);
