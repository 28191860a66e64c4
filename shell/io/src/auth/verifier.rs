//! Adds signatures, the keys of issuers and logging to core's token verifier.

use super::policy::{Policy, Refusal, VerifyContext};
use super::source::{KEY_WAIT_TIMEOUT, WaitSlot};
use super::{AuthPort, FetchCallback};
use crate::log;
use crate::parse::invite;
use pico_core::auth::{Token, TokenName};
use pico_core::host::{App, Event, Input, Io, Port, Raw};
use pico_core::id::ConnId;
use pico_core::internal::Principal;
use pico_core::internal::history::Cause;
use pico_core::internal::invite::TENANT_API_PREFIX;
use pico_core::internal::management::is_credential;
use pico_core::internal::revocations::Index;
use pico_core::internal::server::{ToControlPlane, ToVerifier};
use pico_core::node::{Message, TokenCheck, Verifier as CoreVerifier};
use pico_core::throttle::Throttle;
use pico_core::{Instant, Machine as _};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Verifies the tokens presented to a node. It exchanges messages with the workers and owns no
/// connections.
pub struct Verifier {
    io: Io<Self>,
    /// Holds the revocations and the time, checks credentials, and responds to the workers.
    inner: CoreVerifier,
    ports: Vec<Arc<AuthPort>>,
    /// Each port's token policy as last seen, kept to detect when a reload replaces it.
    last_policies: Vec<Arc<Policy>>,
    fetch: FetchCallback,
    /// Requests that are waiting for a key fetch, with their deadlines, in arrival order.
    waiting: VecDeque<(Instant, VerifyRequest)>,
    /// The issuers that were last reported to the control plane.
    reported_issuers: BTreeSet<TokenName>,
    /// Rate limiters for logging refused tokens, one per port and category of refusal.
    log_throttles: BTreeMap<(Port, String), Throttle>,
}

/// A worker's request to verify a token.
struct VerifyRequest {
    check: TokenCheck,
    /// When the token was presented. Keys fetched after this time need not be fetched again.
    presented_at: Instant,
    /// The request's place among those that wait for the same keys, while it waits.
    wait_slot: Option<WaitSlot>,
}

/// The verifier's timers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Fetches all remote keys again.
    Refresh,
    /// The timeout for tokens that are waiting for a key fetch.
    KeyWait,
    /// Checks whether the wall clock has jumped.
    Clock,
}

impl Verifier {
    /// Creates a verifier for `workers` workers. `fetch` must send `VerifyAgain` when a
    /// fetch finishes.
    pub(crate) fn new(
        now: Instant,
        ports: Vec<Arc<AuthPort>>,
        workers: u16,
        fetch: FetchCallback,
    ) -> Self {
        let mut io = Io::default();
        io.clock.advance(now);
        io.timers.set(Timer::Refresh, now);
        let mut verifier = Self {
            io,
            inner: CoreVerifier::for_workers(now, workers),
            last_policies: ports.iter().map(|port| port.policy.get()).collect(),
            ports,
            fetch,
            waiting: VecDeque::new(),
            reported_issuers: BTreeSet::new(),
            log_throttles: BTreeMap::new(),
        };
        verifier.schedule_clock_check();
        verifier
    }

    /// Creates a verifier that fetches no keys.
    pub fn offline(now: Instant, ports: Vec<Arc<AuthPort>>, workers: u16) -> Self {
        Self::new(now, ports, workers, Arc::new(|_| ()))
    }

    fn schedule_clock_check(&mut self) {
        if let Some(deadline) = self.inner.deadline() {
            self.io.timers.set(Timer::Clock, deadline);
        }
    }

    fn receive(&mut self, message: ToVerifier) {
        let now = self.io.clock.now();
        if let ToVerifier::Verify { worker, port, token, is_recheck, registry } = message {
            let check = TokenCheck::new(worker, port, token, is_recheck, registry);
            self.verify(
                now + KEY_WAIT_TIMEOUT,
                VerifyRequest { check, presented_at: now, wait_slot: None },
            );
        } else if let ToVerifier::VerifyAgain = message {
            self.retry_waiting();
        } else {
            self.forward_to_inner(message);
        }
    }

    fn forward_to_inner(&mut self, message: ToVerifier) {
        self.inner.handle(self.io.clock.now(), Input::Letter(Message::Verifier(message)));
    }

    /// Verifies a token and replies to the worker. If a key fetch could change the result, the
    /// request waits for the fetch, up to the deadline `until`.
    fn verify(&mut self, until: Instant, mut request: VerifyRequest) {
        request.wait_slot = None;
        let now = self.io.clock.now();
        let mut found = self.evaluate(&request.check);
        if let Err(Refusal::KeyNotCached(source)) = &found
            && source.was_fetched_since(request.presented_at)
        {
            found = Err(Refusal::NoSuchKey);
        }
        if let Err(Refusal::KeyNotCached(source) | Refusal::KeysUnavailable(source)) = &found
            && until > now
            // A token in use need not wait, because it is verified again when the fetch finishes.
            && !request.check.is_recheck()
        {
            if source.begin_fetch_on_miss(now) {
                (self.fetch)(source);
            }
            request.wait_slot = source.acquire_wait_slot();
            if request.wait_slot.is_some() {
                self.waiting.push_back((until, request));
                return self.io.timers.set(Timer::KeyWait, self.waiting[0].0);
            }
        }
        self.send_result(request.check, found);
    }

    fn evaluate(&mut self, check: &TokenCheck) -> Result<Principal, Refusal> {
        let token = token_for(check.port(), check.token());
        if is_credential(token.as_bytes()) {
            let result = self.inner.check_credential(check, token.as_bytes());
            return result.map_err(Refusal::Credential);
        }
        let policy = self.policy(check.port()).ok_or(Refusal::Unknown)?;
        let context = VerifyContext { now: self.inner.unix_time(), is_recheck: check.is_recheck() };
        let result = policy.verify(&token, context, self.inner.revocations());
        let cause = match result {
            Err(Refusal::Expired(_)) => Cause::TokenExpired,
            Err(Refusal::Revoked(_)) => Cause::TokenRevoked,
            Ok(_) | Err(_) => return result,
        };
        // A token can be refused for these causes before its signature is checked.
        let lenient = VerifyContext { is_recheck: true, ..context };
        if check.port() == Port::Upstream
            && let Ok(holder) = policy.verify(&token, lenient, &Index::default())
        {
            self.inner.report_former_holder(check, cause, holder);
        }
        result
    }

    fn policy(&self, port: Port) -> Option<Arc<Policy>> {
        match self.ports.iter().find(|configured| configured.port == port) {
            Some(configured) => Some(configured.policy.get()),
            // A token reaches a proxy port that requires none only in place of a login.
            None if port == Port::Proxy => Some(self.policy(Port::Upstream)?.for_clients().into()),
            None => None,
        }
    }

    fn send_result(&mut self, check: TokenCheck, found: Result<Principal, Refusal>) {
        if let Err(why) = &found {
            let throttle = self.log_throttles.entry((check.port(), why.category())).or_default();
            if let Some(suppressed) = throttle.admit(self.io.clock.now(), LOG_INTERVAL) {
                log::token_refused(check.port(), why, suppressed);
            }
        }
        self.inner.respond(check, found.map_err(|why| why.to_token_error()));
    }

    /// Retries the waiting requests after a key fetch or a rule change.
    fn retry_waiting(&mut self) {
        for (until, request) in std::mem::take(&mut self.waiting) {
            self.verify(until, request);
        }
        if self.detect_changes() {
            self.forward_to_inner(ToVerifier::VerifyAgain);
        }
    }

    /// Returns whether any policy or key set has changed since the previous call.
    fn detect_changes(&mut self) -> bool {
        let now: Vec<_> = self.ports.iter().map(|port| port.policy.get()).collect();
        let same = now.iter().zip(&self.last_policies).all(|(now, known)| Arc::ptr_eq(now, known));
        let sources = now.iter().flat_map(|policy| &policy.sources);
        let fetched = sources.fold(false, |any, source| source.take_changed() | any);
        self.last_policies = now;
        if !same {
            // The new rules may name new issuers, so fetch keys now.
            self.io.timers.set(Timer::Refresh, self.io.clock.now());
            // Categories of refusals name rules, which may be gone now.
            self.log_throttles.clear();
        }
        fetched || !same
    }

    fn refresh_remote_keys(&mut self) {
        let now = self.io.clock.now();
        for source in self.last_policies.iter().flat_map(|policy| &policy.sources) {
            if source.begin_fetch(now) {
                (self.fetch)(source);
            }
        }
        self.io.timers.set(Timer::Refresh, now + REFRESH_INTERVAL);
        let rules = self.last_policies.iter().flat_map(|policy| policy.rules.iter());
        let issuers: BTreeSet<_> = rules.map(|rule| TokenName::new(&rule.issuer)).collect();
        if issuers != self.reported_issuers {
            self.reported_issuers.clone_from(&issuers);
            self.io.actions.push_back(ToControlPlane::TrustedIssuers(issuers).send());
        }
    }
}

/// Returns the token for `port` if an invite was presented, and otherwise what was presented.
fn token_for(port: Port, presented: &[u8]) -> Token {
    let from_invite = || {
        let fields = invite::Fields::find(str::from_utf8(presented).ok()?).ok()??;
        // The proxy port forwards `Authorization`, which would give a service the admin token.
        if port == Port::Proxy && fields.text(invite::ADMIN_TOKEN_TAG).is_some() {
            return None;
        }
        let is_admin = port == Port::Admin && !presented.starts_with(TENANT_API_PREFIX);
        let tag = if is_admin { invite::ADMIN_TOKEN_TAG } else { invite::TOKEN_TAG };
        let credential =
            || fields.text(invite::TOKEN_TAG).filter(|token| is_credential(token.as_bytes()));
        Some(Token::new(fields.text(tag).or_else(credential)?.as_bytes()))
    };
    from_invite().unwrap_or_else(|| Token::new(presented))
}

impl App for Verifier {
    type Machine = Raw;
    type Own = ();
    type Key = Timer;
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        if let Input::Letter(Message::Verifier(message)) = input {
            self.receive(message);
        } else {
            self.inner.handle(self.io.clock.now(), input);
        }
    }

    fn settle(&mut self) {
        while let Some(action) = self.inner.poll() {
            self.io.actions.push_back(action);
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Refresh => self.refresh_remote_keys(),
            Timer::Clock => {
                self.inner.tick(self.io.clock.now());
                self.schedule_clock_check();
            }
            Timer::KeyWait => {
                let now = self.io.clock.now();
                while let Some((until, request)) =
                    self.waiting.pop_front_if(|(until, _)| *until <= now)
                {
                    self.verify(until, request);
                }
                if let Some((until, _)) = self.waiting.front() {
                    self.io.timers.set(Timer::KeyWait, *until);
                }
            }
        }
    }
}

/// How often remote keys are refreshed. HTTP cache headers are ignored.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// Minimum interval between log lines for tokens refused on the same port for the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
