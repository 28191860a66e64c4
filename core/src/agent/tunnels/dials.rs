//! Limits the number of concurrent connection attempts to the server.
//!
//! If an agent with many endpoints dialed for all of them at once, it would overflow the server's
//! accept queue and most attempts would time out. Registrations therefore wait in a FIFO queue, and
//! one whose attempt fails rejoins at the back.
//!
//! The queue also acts as a circuit breaker for proxy authentication. Repeated wrong passwords can
//! lock the user's account, and not only at the proxy. A single trial attempt therefore checks the
//! credentials before other attempts start. While the proxy rejects them, the agent makes only an
//! occasional attempt, however many endpoints it has.

use super::RegistrationId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// The queue of registrations that are waiting to dial, and the count of attempts in progress.
#[derive(Default, Debug)]
pub(super) struct DialQueue {
    /// The state of proxy authentication, or `None` if no proxy is configured.
    proxy_auth: Option<ProxyAuth>,
    in_progress: usize,
    /// The registrations that are waiting to dial. Each is queued once, here or in
    /// `waiting_redundant`.
    waiting: VecDeque<RegistrationId>,
    /// Waiting registrations whose endpoints are already online through another node. They have
    /// lower priority.
    waiting_redundant: VecDeque<RegistrationId>,
    /// The addresses that are working off a queue of connections, and when that assumption expires.
    backlogged_addresses: BTreeMap<SocketAddr, Instant>,
}

/// Whether the proxy accepts the agent's credentials.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ProxyAuth {
    /// It is not known whether the proxy accepts the credentials, so only one connection attempt
    /// runs at a time.
    Unknown,
    Granted,
    /// The proxy rejected the credentials. No attempt is made before `until`, and `count` counts
    /// the earlier consecutive rejections.
    Refused {
        count: u32,
        until: Instant,
    },
}

impl DialQueue {
    /// Creates an empty queue. `by_proxy` is set if the agent connects through a proxy.
    pub(super) fn new(by_proxy: bool) -> Self {
        Self { proxy_auth: by_proxy.then_some(ProxyAuth::Unknown), ..Self::default() }
    }

    /// Adds a registration to the back of the queue.
    pub(super) fn queue(&mut self, at: RegistrationId, is_spare: bool) {
        if is_spare { &mut self.waiting_redundant } else { &mut self.waiting }.push_back(at);
    }

    /// Dequeues the next registration, if fewer than `limit` attempts are in progress and proxy
    /// authentication allows another.
    pub(super) fn next(&mut self, now: Instant, limit: usize) -> Option<RegistrationId> {
        let limit = if !self.remaining_proxy_backoff(now).is_zero() {
            0
        } else if self.is_proxy_auth_unconfirmed() {
            1
        } else {
            limit
        };
        let free = self.in_progress < limit;
        free.then(|| self.waiting.pop_front().or_else(|| self.waiting_redundant.pop_front()))
            .flatten()
    }

    /// Returns `true` if the proxy has not accepted the credentials, so attempts must run one at a
    /// time.
    pub(super) fn is_proxy_auth_unconfirmed(&self) -> bool {
        self.proxy_auth.is_some_and(|access| access != ProxyAuth::Granted)
    }

    /// Records that a connection reached the server, which proves that any proxy accepts the
    /// credentials. Returns `true` if attempts were limited to one at a time until now.
    pub(super) fn on_proxy_accepted(&mut self) -> bool {
        let news = self.is_proxy_auth_unconfirmed();
        self.proxy_auth = self.proxy_auth.map(|_| ProxyAuth::Granted);
        news
    }

    /// Limits connection attempts to one at a time again after a lost connection, because the proxy
    /// may have stopped accepting the credentials.
    pub(super) fn reconfirm_proxy_auth(&mut self) {
        if self.proxy_auth == Some(ProxyAuth::Granted) {
            self.proxy_auth = Some(ProxyAuth::Unknown);
        }
    }

    /// Records that the proxy rejected the credentials, and returns the time of the next attempt.
    ///
    /// The delay starts at `least` and quadruples with each rejection. That keeps the agent below
    /// five attempts in 15 minutes, the lockout threshold of many directory services.
    pub(super) fn on_proxy_refused(&mut self, now: Instant, least: Duration) -> Instant {
        let times = match self.proxy_auth {
            // This attempt started before the previous rejection, so do not extend the delay.
            Some(ProxyAuth::Refused { until, .. }) if now < until => return until,
            Some(ProxyAuth::Refused { count: times, .. }) => times + 1,
            Some(ProxyAuth::Unknown | ProxyAuth::Granted) | None => 0,
        };
        let times = times.min(PROXY_BACKOFF_STEPS_MAX);
        let until = now + least.saturating_mul(4_u32.pow(times));
        self.proxy_auth = Some(ProxyAuth::Refused { count: times, until });
        until
    }

    /// Returns how long dialing remains suspended because the proxy rejected the credentials.
    pub(super) fn remaining_proxy_backoff(&self, now: Instant) -> Duration {
        match self.proxy_auth {
            Some(ProxyAuth::Refused { until, .. }) => until.since(now),
            Some(ProxyAuth::Unknown | ProxyAuth::Granted) | None => Duration::ZERO,
        }
    }

    /// Counts a new attempt toward the concurrency limit.
    pub(super) fn begin_attempt(&mut self) {
        self.in_progress += 1;
    }

    /// Stops counting an attempt that has succeeded, failed or become slow.
    pub(super) fn finish_attempt(&mut self) {
        self.in_progress = self.in_progress.saturating_sub(1);
    }

    /// Records that `address` has accepted a slow attempt.
    pub(super) fn record_backlog(&mut self, now: Instant, address: SocketAddr) {
        self.backlogged_addresses.retain(|_, until| now < *until);
        self.backlogged_addresses.insert(address, now + BACKLOG_LIFETIME);
    }

    /// Returns until when attempts at `address` keep waiting, if it is working off a queue.
    pub(super) fn backlogged_until(&self, now: Instant, address: SocketAddr) -> Option<Instant> {
        self.backlogged_addresses.get(&address).copied().filter(|until| now < *until)
    }

    /// Removes the waiting registrations that do not satisfy `keep`.
    pub(super) fn retain(&mut self, keep: impl Fn(&RegistrationId) -> bool) {
        self.waiting.retain(&keep);
        self.waiting_redundant.retain(keep);
    }
}

/// Caps the exponential backoff while an outbound HTTP proxy rejects the credentials: the retry
/// delay is multiplied by four at most this many times.
const PROXY_BACKOFF_STEPS_MAX: u32 = 3;
/// How long pending attempts to an address are exempt from their timeout after a slow attempt to
/// that address has succeeded. The success shows that the accept queue is advancing.
const BACKLOG_LIFETIME: Duration = Duration::from_secs(2);
