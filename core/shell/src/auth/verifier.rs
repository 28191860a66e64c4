//! The state machine that verifies tokens on behalf of the workers.

use super::policy::{Policy, Refusal};
use super::revocations::{Revocations, Saved};
use super::source::PATIENCE;
use super::{AuthPort, Fetch};
use crate::log;
use pico_core::Instant;
use pico_core::auth::{Grant, Token};
use pico_core::host::{Action, Address, App, Event, Input, Io, Port, Raw};
use pico_core::id::{ConnId, WorkerId};
use pico_core::server::Letter;
use pico_core::throttle::Throttle;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Verifies the tokens presented to a node. It exchanges messages with the workers and owns no
/// connections.
pub struct Verifier {
    io: Io<Self>,
    ports: Vec<Arc<AuthPort>>,
    /// Each port's policy at the last check for changes.
    known: Vec<Arc<Policy>>,
    workers: u16,
    fetch: Fetch,
    /// The wall-clock time, in Unix seconds.
    wall: u64,
    /// The wall-clock time at which the monotonic clock was zero. A change reveals a clock jump.
    begun: u64,
    /// Requests that are waiting for a key fetch, with their deadlines, in arrival order.
    waiting: VecDeque<(Instant, Question)>,
    /// The revocations currently in effect.
    revocations: Revocations,
    /// The file that revocations are saved to, if configured.
    saved: Option<Saved>,
    /// Rate limiters for logging refused tokens, one per port and reason.
    told: BTreeMap<(Port, String), Throttle>,
}

/// A worker's request to verify a token.
struct Question {
    worker: WorkerId,
    port: Port,
    token: Token,
    /// When the token was presented. Keys fetched after this time need not be fetched again.
    shown: Instant,
}

/// The verifier's timers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// Fetches all remote keys again.
    Refresh,
    /// The timeout for tokens that are waiting for a key fetch.
    Patience,
    /// Checks whether the wall clock has jumped.
    Clock,
}

impl Verifier {
    /// Creates a verifier for `workers` workers. `fetch` must send [`Letter::VerifyAgain`] when a
    /// fetch finishes.
    pub(crate) fn new(
        now: Instant,
        ports: Vec<Arc<AuthPort>>,
        workers: u16,
        fetch: Fetch,
        saved: Option<Saved>,
    ) -> Self {
        let mut io = Io::default();
        io.clock.advance(now);
        io.timers.set(Timer::Refresh, now);
        io.timers.set(Timer::Clock, now + CLOCK);
        let known = ports.iter().map(|port| port.policy.get()).collect();
        let (waiting, told) = (VecDeque::new(), BTreeMap::new());
        let revocations = Revocations::default();
        let (wall, begun) = (0, 0);
        Self { io, ports, known, workers, fetch, wall, begun, waiting, revocations, saved, told }
    }

    /// Creates a verifier that neither fetches keys nor saves revocations.
    pub fn offline(now: Instant, ports: Vec<Arc<AuthPort>>, workers: u16) -> Self {
        Self::new(now, ports, workers, Arc::new(|_| ()), None)
    }

    /// Verifies a token and replies to the worker. If a key fetch could change the result, the
    /// request waits for the fetch, up to the deadline `until`.
    fn verify(&mut self, until: Instant, question: Question) {
        let now = self.io.clock.now();
        let mut found = self.look(&question);
        if let Err(Refusal::Keys(source)) = &found
            && source.is_newer_than(question.shown)
        {
            found = Err(Refusal::NoSuchKey);
        }
        if let Err(Refusal::Keys(source) | Refusal::NoKeys(source)) = &found
            && until > now
            && self.waiting.len() < WAITING_MAX
        {
            if source.miss(now) {
                (self.fetch)(source);
            }
            if source.is_fetching() {
                self.waiting.push_back((until, question));
                return self.io.timers.set(Timer::Patience, self.waiting[0].0);
            }
        }
        self.answer(question, found);
    }

    fn look(&self, question: &Question) -> Result<Grant, Refusal> {
        let port = self.ports.iter().find(|port| port.port == question.port);
        port.map_or(Err(Refusal::Unknown), |port| {
            port.policy.get().verify(&question.token, self.wall, &self.revocations)
        })
    }

    fn answer(&mut self, question: Question, found: Result<Grant, Refusal>) {
        let Question { worker, port, token, .. } = question;
        if let Err(why) = &found {
            let told = self.told.entry((port, why.to_string())).or_default();
            let told = told.tell(self.io.clock.now(), QUIET);
            if let Some(untold) = told {
                log::token_refused(port, why, untold);
            }
        }
        let found = found.map(Arc::new).map_err(|why| why.reason());
        self.write(worker, Letter::Verified { port, token, found });
    }

    fn write(&mut self, to: WorkerId, letter: Letter) {
        self.io.actions.push_back(Action::Letter { to: Address::Worker(to), letter });
    }

    /// Retries the waiting requests after a key fetch or a rule change.
    fn changed(&mut self) {
        for (until, question) in std::mem::take(&mut self.waiting) {
            self.verify(until, question);
        }
        if self.has_changed() {
            self.tell_workers();
        }
    }

    /// Notifies all workers that they must verify their cached tokens again.
    fn tell_workers(&mut self) {
        for worker in (0..self.workers).map(WorkerId) {
            self.write(worker, Letter::VerifyAgain);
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
        }
        fetched || !same
    }

    fn refresh(&mut self) {
        let now = self.io.clock.now();
        for source in self.known.iter().flat_map(|policy| &policy.sources) {
            if source.fetch(now) {
                (self.fetch)(source);
            }
        }
        self.io.timers.set(Timer::Refresh, now + REFRESH);
    }
}

impl App for Verifier {
    type Machine = Raw;
    type Own = ();
    type Key = Timer;
    type Letter = Letter;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Letter>) {
        if let Input::Wall(wall) = input {
            let (now, wall) = (self.io.clock.now().since(Instant::ZERO).as_secs(), wall.as_unix());
            // If the wall clock jumped, earlier results used the wrong time and must be verified
            // again.
            let begun = wall.saturating_sub(now);
            let jumps = self.wall > 0 && begun.abs_diff(self.begun) > JUMP;
            if self.wall == 0 || jumps {
                self.begun = begun;
            }
            self.wall = wall;
            if jumps {
                self.tell_workers();
            }
        } else if let Input::Letter(Letter::Verify { worker, port, token, again }) = input {
            let now = self.io.clock.now();
            // A token that is verified again was valid under earlier keys. If its key is missing
            // now, the key was withdrawn, so no fetch is needed.
            let shown = if again { Instant::ZERO } else { now };
            self.verify(now + PATIENCE, Question { worker, port, token, shown });
        } else if let Input::Letter(Letter::VerifyAgain) = input {
            self.changed();
        } else if let Input::Letter(Letter::Revocations(all)) = input {
            self.revocations = Revocations::new(&all);
            self.tell_workers();
            if let Some(Err(why)) = self.saved.as_ref().map(|saved| saved.write(&all)) {
                log::revocations_unsaved(&why);
            }
        } else if let Input::Letter(Letter::Left) = input {
            self.io.actions.push_back(Action::Done);
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Refresh => self.refresh(),
            // The timer only needs to fire: the driver delivers the wall-clock time when a timer is
            // due.
            Timer::Clock => self.io.timers.set(Timer::Clock, self.io.clock.now() + CLOCK),
            Timer::Patience => {
                let now = self.io.clock.now();
                while let Some((until, question)) =
                    self.waiting.pop_front_if(|(until, _)| *until <= now)
                {
                    self.verify(until, question);
                }
                if let Some((until, _)) = self.waiting.front() {
                    self.io.timers.set(Timer::Patience, *until);
                }
            }
        }
    }
}

/// How often to check for a wall-clock jump.
const CLOCK: Duration = Duration::from_secs(5);
/// Wall-clock drift, in seconds, above which the clock is considered to have jumped.
const JUMP: u64 = 60;
/// Maximum number of tokens waiting for a key fetch.
const WAITING_MAX: usize = 1_024;
/// How often remote keys are refreshed. HTTP cache headers are ignored.
const REFRESH: Duration = Duration::from_mins(5);
/// Minimum interval between log lines for tokens refused on the same port for the same reason.
const QUIET: Duration = Duration::from_secs(10);
