//! The state machine that verifies tokens on behalf of the workers.

use super::policy::{Occasion, Policy, Refusal};
use super::source::{KEY_WAIT_TIMEOUT, WaitSlot};
use super::{AuthPort, Fetch};
use crate::log;
use crate::parse::invite;
use pico_core::Instant;
use pico_core::auth::{Grant, RevokedName, Token};
use pico_core::host::{Action, App, Event, Input, Io, Port, Raw};
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::history::Cause;
use pico_core::internal::management::{CredentialCheck, CredentialError, Registry, is_credential};
use pico_core::internal::revocations::Index;
use pico_core::internal::server::{Message, ToNode, ToVerifier, ToWorker};
use pico_core::internal::{Principal, Role};
use pico_core::throttle::Throttle;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Verifies the tokens presented to a node. It exchanges messages with the workers and owns no
/// connections.
pub struct Verifier {
    io: Io<Self>,
    ports: Vec<Arc<AuthPort>>,
    /// Each port's token policy as last seen, kept to detect when a reload replaces it.
    known: Vec<Arc<Policy>>,
    workers: u16,
    fetch: Fetch,
    /// The wall-clock time, in Unix seconds.
    wall: u64,
    /// The difference between the wall clock and the monotonic clock, in seconds. If it changes,
    /// the wall clock has jumped.
    wall_offset: u64,
    /// Requests that are waiting for a key fetch, with their deadlines, in arrival order.
    waiting: VecDeque<(Instant, VerifyRequest)>,
    /// The revocations currently in effect.
    revocations: Index,
    /// The issuers that were last reported to the control plane.
    issuers: BTreeSet<RevokedName>,
    /// Rate limiters for logging refused tokens, one per port and category of refusal.
    log_throttles: BTreeMap<(Port, String), Throttle>,
}

/// A worker's request to verify a token.
struct VerifyRequest {
    worker: WorkerId,
    port: Port,
    token: Token,
    /// When the token was presented. Keys fetched after this time need not be fetched again.
    presented: Instant,
    /// The request's place among those that wait for the same keys, while it waits.
    slot: Option<WaitSlot>,
    /// Whether the token is already in use.
    again: bool,
    registry: Option<Arc<Registry>>,
}

/// The verifier's timers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Fetches all remote keys again.
    Refresh,
    /// The timeout for tokens that are waiting for a key fetch.
    #[doc(alias = "timeout")]
    Patience,
    /// Checks whether the wall clock has jumped.
    Clock,
}

impl Verifier {
    /// Creates a verifier for `workers` workers. `fetch` must send `VerifyAgain` when a
    /// fetch finishes.
    pub(crate) fn new(now: Instant, ports: Vec<Arc<AuthPort>>, workers: u16, fetch: Fetch) -> Self {
        let mut io = Io::default();
        io.clock.advance(now);
        io.timers.set(Timer::Refresh, now);
        io.timers.set(Timer::Clock, now + CLOCK_CHECK_INTERVAL);
        let known = ports.iter().map(|port| port.policy.get()).collect();
        let (waiting, log_throttles) = (VecDeque::new(), BTreeMap::new());
        let revocations = Index::default();
        let (wall, wall_offset) = (0, 0);
        Self {
            io,
            ports,
            known,
            workers,
            fetch,
            wall,
            wall_offset,
            waiting,
            revocations,
            issuers: BTreeSet::new(),
            log_throttles,
        }
    }

    /// Creates a verifier that fetches no keys.
    pub fn offline(now: Instant, ports: Vec<Arc<AuthPort>>, workers: u16) -> Self {
        Self::new(now, ports, workers, Arc::new(|_| ()))
    }

    fn receive(&mut self, message: ToVerifier) {
        match message {
            ToVerifier::Verify { worker, port, token, again, registry } => {
                let now = self.io.clock.now();
                let request = VerifyRequest {
                    worker,
                    port,
                    token,
                    presented: now,
                    again,
                    registry,
                    slot: None,
                };
                self.verify(now + KEY_WAIT_TIMEOUT, request);
            }
            ToVerifier::VerifyAgain => self.changed(),
            ToVerifier::Revocations(all) => {
                self.revocations = Arc::unwrap_or_clone(all).into();
                self.notify_workers();
            }
            ToVerifier::UpdateRevocations(update) => {
                update.changes.iter().for_each(|change| self.revocations.apply(change));
                for worker in (0..self.workers).map(WorkerId) {
                    self.write(worker, ToWorker::UpdateRevocations(Arc::clone(&update)));
                }
            }
            ToVerifier::Stop => self.io.actions.push_back(Action::Done),
            _ => {
                debug_assert!(false, "the verifier does not handle {message:?}");
            }
        }
    }

    /// Verifies a token and replies to the worker. If a key fetch could change the result, the
    /// request waits for the fetch, up to the deadline `until`.
    fn verify(&mut self, until: Instant, mut request: VerifyRequest) {
        request.slot = None;
        let now = self.io.clock.now();
        let mut found = self.evaluate(&request, request.again, &self.revocations);
        if let Err(Refusal::Keys(source)) = &found
            && source.is_newer_than(request.presented)
        {
            found = Err(Refusal::NoSuchKey);
        }
        if let Err(Refusal::Keys(source) | Refusal::NoKeys(source)) = &found
            && until > now
            // A token in use need not wait, because it is verified again when the fetch finishes.
            && !request.again
        {
            if source.begin_fetch_on_miss(now) {
                (self.fetch)(source);
            }
            request.slot = source.wait_slot();
            if request.slot.is_some() {
                self.waiting.push_back((until, request));
                return self.io.timers.set(Timer::Patience, self.waiting[0].0);
            }
        }
        self.answer(request, found);
    }

    fn evaluate(
        &self,
        request: &VerifyRequest,
        again: bool,
        revocations: &Index,
    ) -> Result<Principal, Refusal> {
        let (port, now, token) = (request.port, self.wall, token_for(request.port, &request.token));
        if is_credential(token.as_bytes()) {
            let registry = request.registry.as_deref();
            let check = CredentialCheck { registry, revocations, port, now, again };
            return check.verify(token.as_bytes()).map_err(Refusal::Credential);
        }
        let policy = |port| Some(self.ports.iter().find(|it| it.port == port)?.policy.get());
        // A token reaches a proxy port that requires none only in place of a login.
        let for_login = || Some(policy(Port::Upstream)?.for_clients().into());
        let policy = policy(port).or_else(|| (port == Port::Proxy).then(for_login)?);
        policy.ok_or(Refusal::Unknown)?.verify(&token, Occasion { now, again }, revocations)
    }

    fn answer(&mut self, request: VerifyRequest, found: Result<Principal, Refusal>) {
        let VerifyRequest { worker, port, .. } = request;
        if let Err(why) = &found {
            let throttle = self.log_throttles.entry((port, why.category())).or_default();
            if let Some(suppressed) = throttle.tell(self.io.clock.now(), LOG_INTERVAL) {
                log::token_refused(port, why, suppressed);
            }
        }
        if port == Port::Upstream
            && let Err(why) = &found
            && let Some((cause, grant)) = self.lapsed(&request, why)
        {
            self.write(worker, ToWorker::Lapsed(request.token.clone(), cause, Arc::new(grant)));
        }
        let found = found.map(Arc::new).map_err(|why| why.error());
        self.write(worker, ToWorker::Verified { port, token: request.token, found });
    }

    /// Returns what an agent's token would allow if it had not expired or been revoked. A token can
    /// be refused for these causes before its signature is checked.
    fn lapsed(&self, request: &VerifyRequest, why: &Refusal) -> Option<(Cause, Principal)> {
        use CredentialError::{Deleted, Expired, Revoked};
        if matches!(why, Refusal::Credential(Deleted)) {
            // Without the hash, nothing proves that the token is genuine.
            let nobody = Principal::new(Role::User, Grant::default());
            return Some((Cause::CredentialDeleted, nobody));
        }
        let expired = matches!(why, Refusal::Expired(_) | Refusal::Credential(Expired));
        let revoked = matches!(why, Refusal::Revoked(_) | Refusal::Credential(Revoked));
        let cause =
            expired.then_some(Cause::TokenExpired).or(revoked.then_some(Cause::TokenRevoked))?;
        Some((cause, self.evaluate(request, true, &Index::default()).ok()?))
    }

    fn write(&mut self, to: WorkerId, message: ToWorker) {
        self.io.actions.push_back(message.send(to));
    }

    /// Retries the waiting requests after a key fetch or a rule change.
    fn changed(&mut self) {
        for (until, request) in std::mem::take(&mut self.waiting) {
            self.verify(until, request);
        }
        if self.has_changed() {
            self.notify_workers();
        }
    }

    /// Notifies all workers that they must verify their cached tokens again.
    fn notify_workers(&mut self) {
        for worker in (0..self.workers).map(WorkerId) {
            self.write(worker, ToWorker::VerifyAgain);
        }
    }

    /// Returns whether any policy or key set has changed since the previous call.
    fn has_changed(&mut self) -> bool {
        let now: Vec<_> = self.ports.iter().map(|port| port.policy.get()).collect();
        let same = now.iter().zip(&self.known).all(|(now, known)| Arc::ptr_eq(now, known));
        let sources = now.iter().flat_map(|policy| &policy.sources);
        let fetched = sources.fold(false, |any, source| source.has_changed() | any);
        self.known = now;
        if !same {
            // The new rules may name new issuers, so fetch keys now.
            self.io.timers.set(Timer::Refresh, self.io.clock.now());
            // Categories of refusals name rules, which may be gone now.
            self.log_throttles.clear();
        }
        fetched || !same
    }

    fn refresh(&mut self) {
        let now = self.io.clock.now();
        for source in self.known.iter().flat_map(|policy| &policy.sources) {
            if source.begin_fetch(now) {
                (self.fetch)(source);
            }
        }
        self.io.timers.set(Timer::Refresh, now + REFRESH_INTERVAL);
        let rules = self.known.iter().flat_map(|policy| policy.rules.iter());
        let issuers: BTreeSet<_> = rules.map(|rule| RevokedName::new(&rule.issuer)).collect();
        if issuers != self.issuers {
            self.issuers.clone_from(&issuers);
            self.io.actions.push_back(ToNode::TrustedIssuers(issuers).send());
        }
    }
}

/// Returns the token for `port` if an invite was presented, and otherwise what was presented.
fn token_for(port: Port, presented: &Token) -> Token {
    let from_invite = || {
        let fields = invite::Fields::find(str::from_utf8(presented.as_bytes()).ok()?).ok()??;
        // The proxy port forwards `Authorization`, which would give a service the admin token.
        if port == Port::Proxy && fields.text(invite::ADMIN_TOKEN).is_some() {
            return None;
        }
        let tag = if port == Port::Admin { invite::ADMIN_TOKEN } else { invite::TOKEN };
        let credential = || fields.text(invite::TOKEN).filter(|it| is_credential(it.as_bytes()));
        Some(Token::new(fields.text(tag).or_else(credential)?.as_bytes()))
    };
    from_invite().unwrap_or_else(|| presented.clone())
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
        if let Input::Wall(wall) = input {
            let (now, wall) = (self.io.clock.now().since(Instant::ZERO).as_secs(), wall.as_unix());
            // If the wall clock jumped, earlier results used the wrong time and must be verified
            // again.
            let wall_offset = wall.saturating_sub(now);
            let jumps =
                self.wall > 0 && wall_offset.abs_diff(self.wall_offset) > CLOCK_JUMP_THRESHOLD;
            if self.wall == 0 || jumps {
                self.wall_offset = wall_offset;
            }
            self.wall = wall;
            if jumps {
                self.notify_workers();
            }
        } else if let Input::Letter(message) = input {
            let Message::Verifier(message) = message else { return message.misaddressed() };
            self.receive(message);
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Refresh => self.refresh(),
            // Only restart the timer. The driver passes in the wall-clock time whenever a timer
            // fires, and the check for a clock jump happens then.
            Timer::Clock => {
                self.io.timers.set(Timer::Clock, self.io.clock.now() + CLOCK_CHECK_INTERVAL);
            }
            Timer::Patience => {
                let now = self.io.clock.now();
                while let Some((until, request)) =
                    self.waiting.pop_front_if(|(until, _)| *until <= now)
                {
                    self.verify(until, request);
                }
                if let Some((until, _)) = self.waiting.front() {
                    self.io.timers.set(Timer::Patience, *until);
                }
            }
        }
    }
}

/// How often to check for a wall-clock jump.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Wall-clock drift, in seconds, above which the clock is considered to have jumped.
const CLOCK_JUMP_THRESHOLD: u64 = 60;
/// How often remote keys are refreshed. HTTP cache headers are ignored.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);
/// Minimum interval between log lines for tokens refused on the same port for the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
