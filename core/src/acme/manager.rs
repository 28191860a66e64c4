//! The state machine that keeps a node's certificates current.

use super::crypto::Crypto;
use super::local::Local;
use super::message::{Action, Challenge, Counters, Event, Input, Status};
use super::options::{Method, Options, Wanted};
use super::store::{Certificate, Change};
use super::task::{Outcome, Task};
use crate::backoff::Backoff;
use crate::machine::Machine;
use crate::seed::Seed;
use crate::time::Instant;
use crate::wall::Wall;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

/// The exponential backoff of a node that cannot work with the CA.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(15));
/// How long a new node waits for its cluster. The cluster probably has the certificates, and the
/// CA's validations would reach nodes that do not know this node's challenges.
const JOIN_WAIT: Duration = Duration::from_mins(5);

/// Obtains and renews certificates together with the managers of the other nodes. It runs one
/// order or check at a time.
pub struct Manager {
    local: Local,
    wanted: BTreeMap<String, Method>,
    has_members: bool,
    has_records: bool,
    /// The end of the wait for other nodes after a failed join.
    postponed_until: Instant,
    task: Option<Task>,
    /// The most urgent due work, and since when no node has taken it.
    waiting: Option<(Work, Instant)>,
    /// This node's consecutive failures to work with the CA, and the end of the resulting backoff.
    /// Other nodes do not share the backoff, because the fault may be this node's.
    failures: u32,
    backoff_until: Instant,
    challenges: Vec<Challenge>,
    counters: Counters,
    deadline: Option<Instant>,
}

#[derive(Clone, PartialEq, Eq)]
enum Work {
    Order(Wanted),
    Check(Wanted),
}

impl Manager {
    /// Creates a manager without records.
    pub fn new(options: Options, crypto: Box<dyn Crypto + Send + Sync>, seed: &Seed) -> Self {
        Self {
            local: Local::new(options, crypto, seed.fork("acme").roll()),
            wanted: BTreeMap::new(),
            has_members: false,
            has_records: false,
            postponed_until: Instant::ZERO,
            task: None,
            waiting: None,
            failures: 0,
            backoff_until: Instant::ZERO,
            challenges: Vec::new(),
            counters: Counters::default(),
            deadline: None,
        }
    }

    /// Returns the certificates of the wanted names, including expired ones.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.wanted.keys().filter_map(|name| self.local.store.served(name, self.local.wall()))
    }

    /// Returns the state of each wanted name.
    pub fn status(&self) -> Vec<Status> {
        let peers = self.local.peers();
        let status = |(name, method): (&String, &Method)| {
            let attempts = self.local.store.attempts(name);
            let ordering = peers.ordering().find(|(_, claim)| claim.name == *name);
            Status {
                name: name.clone(),
                method: *method,
                validity: self
                    .local
                    .store
                    .served(name, self.local.wall())
                    .map(|it| (it.not_before, it.not_after)),
                next_attempt: ordering.is_none().then(|| self.next_attempt(name)),
                ordering_node: ordering.map(|(node, _)| node.into()),
                failures: attempts.map_or(0, |attempts| attempts.failures),
                last_error: attempts.and_then(|attempts| attempts.error.clone()),
            }
        };
        self.wanted.iter().map(status).collect()
    }

    /// Returns the results of this node's orders.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    fn next_attempt(&self, name: &str) -> Wall {
        let earliest = self.local.wall_at(self.earliest_start().max(self.local.clock.now()));
        Wall::from_unix(self.local.schedule().order_at(name).max(earliest))
    }

    fn earliest_start(&self) -> Instant {
        self.backoff_until.max(self.postponed_until)
    }

    /// Does everything that the current state allows, and sets the deadline.
    fn advance(&mut self) {
        let wake = loop {
            self.answer_challenges();
            if let Some(task) = &mut self.task {
                if !task.is_due(&self.local) {
                    break Some(task.deadline());
                }
                self.with_task(Task::end_wait);
            } else if let Err(wake) = self.start_task() {
                break wake;
            }
        };
        self.deadline = wake.into_iter().chain(self.local.peers().next_expiry()).min();
    }

    /// Passes the cluster's challenges to the host, and then acknowledges their claims.
    fn answer_challenges(&mut self) {
        let challenges = self.local.peers().challenges();
        if challenges != self.challenges {
            self.challenges.clone_from(&challenges);
            self.local.actions.push_back(Action::Challenges(challenges));
        }
        if let Some(ids) = self.local.peers().to_acknowledge().filter(|_| self.is_ready()) {
            self.local.write(&Change::Acknowledge(&ids));
        }
    }

    const fn is_ready(&self) -> bool {
        self.has_members && self.local.has_wall()
    }

    /// Starts the most urgent work if it is this node's turn. Otherwise returns when to try again.
    fn start_task(&mut self) -> Result<(), Option<Instant>> {
        let waiting = self.waiting.take();
        if !self.is_ready() {
            return Err(None);
        }
        if self.local.peers().ordering().any(|(node, _)| node == self.local.options.node) {
            // The claim is from before a restart.
            self.local.write(&Change::Claim(None));
            return Ok(());
        }
        if self.local.peers().ordering().next().is_some() {
            return Err(None);
        }
        let work = self.due_work()?;
        let now = self.local.clock.now();
        let since = waiting.filter(|(old, _)| *old == work).map_or(now, |(_, since)| since);
        let start = self.earliest_start().max(since + self.local.peers().delay());
        if now < start {
            self.waiting = Some((work, since));
            return Err(Some(start));
        }
        self.task = match work {
            Work::Order(wanted) => Some(Task::order(&mut self.local, wanted)),
            Work::Check(wanted) => Some(Task::check(&self.local, wanted).ok_or(None)?),
        };
        Ok(())
    }

    /// Returns the most urgent work that is due, or else when the next work will be due.
    fn due_work(&self) -> Result<Work, Option<Instant>> {
        let schedule = self.local.schedule();
        let wanted =
            |(name, method): (&String, &Method)| Wanted { name: name.clone(), method: *method };
        let orders = self.wanted.iter().filter(|(name, _)| schedule.order_at(name) <= schedule.now);
        let order = orders.min_by_key(|(name, _)| schedule.priority(name));
        // An order that keeps failing may always be due, and must not starve the checks.
        let is_urgent = order.is_some_and(|(name, _)| schedule.priority(name).0 == 0);
        let is_due = |name: &str| schedule.check_at(name).is_some_and(|at| at <= schedule.now);
        let check = self.wanted.iter().find(|(name, _)| !is_urgent && is_due(name));
        let check = check.map(wanted).map(Work::Check);
        if let Some(work) = check.or_else(|| order.map(wanted).map(Work::Order)) {
            return Ok(work);
        }
        let times = |name| schedule.check_at(name).into_iter().chain([schedule.order_at(name)]);
        Err(self
            .wanted
            .keys()
            .map(String::as_str)
            .flat_map(times)
            .min()
            .map(|at| self.local.instant_of(at)))
    }

    fn conclude(&mut self, outcome: Outcome) {
        let name = self.task.take().map(|task| String::from(task.name())).unwrap_or_default();
        if let Outcome::OrderFailed(failure) | Outcome::CheckFailed(failure) = &outcome
            && failure.is_local()
        {
            self.backoff_until = self.local.clock.now() + BACKOFF.delay(self.failures);
            self.failures = self.failures.saturating_add(1);
        } else if !matches!(outcome, Outcome::Yielded) {
            self.failures = 0;
        }
        match outcome {
            Outcome::Issued => self.counters.issued += 1,
            Outcome::OrderFailed(failure) => {
                self.counters.failed += 1;
                let retry_at = self.next_attempt(&name);
                self.local.log(Event::OrderFailed { name, error: failure.text, retry_at });
            }
            Outcome::CheckFailed(failure) => {
                self.local.log(Event::RenewalInfoFailed { name, error: failure.text });
            }
            Outcome::Checked | Outcome::Yielded => {}
        }
    }

    fn with_task(&mut self, step: impl FnOnce(&mut Task, &mut Local) -> Option<Outcome>) {
        if let Some(outcome) = self.task.as_mut().and_then(|task| step(task, &mut self.local)) {
            self.conclude(outcome);
        }
    }
}

impl Machine for Manager {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.local.clock.advance(now);
        match input {
            Input::Wall(wall) => {
                if !self.local.set_wall(wall) {
                    return;
                }
            }
            Input::Wanted(wanted) => {
                self.wanted = wanted.into_iter().map(|it| (it.name, it.method)).collect();
                self.local.certificates_changed();
            }
            Input::Members(members) => {
                self.local.others = members.into_iter().collect();
                self.local.others.remove(&self.local.options.node);
                self.has_members = true;
                if !self.local.others.is_empty() {
                    self.postponed_until = Instant::ZERO;
                }
            }
            Input::JoinFailed if self.has_records => {}
            Input::JoinFailed => {
                self.postponed_until = self.local.clock.now() + JOIN_WAIT;
                let until = Wall::from_unix(self.local.wall_at(self.postponed_until));
                self.local.log(Event::Postponed { until });
            }
            Input::Record { key, value } => {
                self.has_records = true;
                self.local.receive(key, value);
            }
            Input::Response { id, result } => {
                self.with_task(|task, local| task.response(local, id, result));
            }
            Input::CommandDone { id, result } => {
                self.with_task(|task, local| task.command_done(local, id, result));
            }
        }
        self.advance();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.local.clock.advance(now);
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.advance();
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.local.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

impl fmt::Debug for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").field("wanted", &self.wanted).finish_non_exhaustive()
    }
}
