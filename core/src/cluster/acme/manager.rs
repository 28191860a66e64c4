//! The state machine that keeps a node's certificates current.

use super::backoffs::Backoffs;
use super::crypto::Crypto;
use super::local::Local;
use super::message::{Action, Challenge, Counters, Event, Input, RenewalState, Status};
use super::options::{Options, Wanted};
use super::parked::Parked;
use super::store::{Certificate, Change, RenewalRequest};
use super::task::{Outcome, Task};
use crate::basics::machine::Machine;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::sorted_map::SortedMap;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;

/// How long a new node waits for its cluster. The cluster probably has the certificates, and the
/// CA's validations would reach nodes that do not know this node's challenges.
const JOIN_WAIT: Duration = Duration::from_mins(5);
/// How long a tenant's last order counts, even if the tenant deletes its domains.
const TURN_MEMORY: Duration = Duration::from_hours(24);

/// Obtains and renews certificates together with the managers of the other nodes. It runs one
/// order or check at a time, besides one order that waits for a slow DNS command.
pub struct Manager {
    local: Local,
    wanted: SortedMap<String, Wanted>,
    has_members: bool,
    has_records: bool,
    /// The end of the wait for other nodes after a failed join.
    postponed_until: Instant,
    task: Option<Task>,
    parked: Option<Parked>,
    /// The most urgent due work, and since when no node has taken it.
    waiting: Option<(Work, Instant)>,
    /// When any node last worked on an order for each tenant, or for a name without a tenant.
    last_orders: SortedMap<Option<Arc<str>>, Instant>,
    backoffs: Backoffs,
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
            local: Local::new(options, crypto, seed.fork("acme").into_rng()),
            wanted: SortedMap::new(),
            has_members: false,
            has_records: false,
            postponed_until: Instant::ZERO,
            task: None,
            parked: None,
            waiting: None,
            last_orders: SortedMap::new(),
            backoffs: Backoffs::default(),
            challenges: Vec::new(),
            counters: Counters::default(),
            deadline: None,
        }
    }

    /// Returns the certificates of the wanted names, including expired ones.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.wanted.keys().filter_map(|name| self.local.store.served(name, self.local.unix_time()))
    }

    /// Returns the state of each wanted name.
    pub fn status(&self) -> Vec<Status> {
        let peers = self.local.peers();
        let status = |(name, wanted): (&String, &Wanted)| {
            let attempts = self.local.store.attempts(name);
            let ordering = peers.ordering().find(|(_, claim)| claim.name == *name);
            Status {
                name: name.clone(),
                method: self.local.store.method(wanted),
                validity: self
                    .local
                    .store
                    .served(name, self.local.unix_time())
                    .map(|it| (it.not_before, it.not_after)),
                next_attempt: ordering.is_none().then(|| self.next_attempt(name)),
                ordering_node: ordering.map(|(node, _)| node.into()),
                failures: attempts.map_or(0, |attempts| attempts.failures),
                last_error: attempts.and_then(|attempts| attempts.error.clone()),
                renewal: self.local.store.renewal_state(name),
            }
        };
        self.wanted.iter().map(status).collect()
    }

    /// Returns the results of this node's orders.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    fn next_attempt(&self, name: &str) -> UnixTime {
        let earliest = self.earliest_start().max(self.backoffs.name_until(name));
        let earliest = self.local.unix_time_at(earliest.max(self.local.clock.now()));
        let due = self.wanted.get(name).map_or(0, |wanted| self.local.schedule().order_at(wanted));
        UnixTime::from_unix(due.max(earliest))
    }

    fn earliest_start(&self) -> Instant {
        self.backoffs.node_until().max(self.postponed_until)
    }

    fn request_renewal(&mut self, name: &str) {
        if !self.wanted.contains_key(name) {
            return;
        }
        self.backoffs.reset(name);
        self.postponed_until = Instant::ZERO;
        let (serial, node) =
            (self.local.store.serial(name).into(), self.local.options.node.clone());
        let request = RenewalRequest { serial, node, state: RenewalState::Requested };
        self.local.write(&Change::Request(name, &request));
    }

    /// Does everything that the current state allows, and sets the deadline.
    fn advance(&mut self) {
        let now = self.local.clock.now();
        let wake = loop {
            self.answer_challenges();
            if let Some(task) = &self.task {
                let park_at = task.park_at().filter(|_| self.parked.is_none());
                if task.is_due(&self.local) {
                    self.with_task(Task::end_wait);
                } else if park_at.is_some_and(|at| at <= now) {
                    self.parked = self.task.take().map(|task| Parked::new(&mut self.local, task));
                } else {
                    break Some(park_at.unwrap_or(task.deadline()));
                }
            } else if let Some(parked) = self.parked.take_if(|it| it.deadline() <= now) {
                match parked.resume(&mut self.local) {
                    (task, Some(outcome)) => self.conclude(&task, outcome),
                    (task, None) => self.task = Some(task),
                }
            } else if let Err(wake) = self.start_task() {
                break wake.into_iter().chain(self.parked.as_ref().map(Parked::deadline)).min();
            }
        };
        for (_, claim) in self.local.peers().ordering() {
            if let Some(wanted) = self.wanted.get(&claim.name) {
                self.last_orders.insert(wanted.tenant.clone(), now);
            }
        }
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
        self.has_members && self.local.has_unix_time()
    }

    /// Starts the most urgent work if it is this node's turn. Otherwise returns when to try again.
    fn start_task(&mut self) -> Result<(), Option<Instant>> {
        let waiting = self.waiting.take();
        if !self.is_ready() {
            return Err(None);
        }
        let me = self.local.options.node.as_str();
        if self.parked.is_none() && self.local.peers().ordering().any(|(node, _)| node == me) {
            // The claim is from before a restart.
            self.local.write(&Change::Claim(None));
            return Ok(());
        }
        if self.local.peers().ordering().any(|(node, _)| node != me) {
            return Err(None);
        }
        let work = self.due_work()?;
        let now = self.local.clock.now();
        let since = waiting.filter(|(old, _)| *old == work).map_or(now, |(_, since)| since);
        let (Work::Order(wanted) | Work::Check(wanted)) = &work;
        // The claim of a parked order keeps the other nodes from taking the work.
        let delay = self.parked.is_none().then(|| self.local.peers().delay(&wanted.name));
        let start = self.earliest_start().max(since + delay.unwrap_or_default());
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
        let is_blocked =
            |it: &Wanted| self.parked.as_ref().is_some_and(|parked| parked.blocks(&self.local, it));
        let names = self.wanted.values().filter(|it| !is_blocked(it));
        let orders = names.clone().filter(|it| {
            schedule.order_at(it) <= schedule.now
                && self.backoffs.name_until(&it.name) <= self.local.clock.now()
        });
        let order = orders
            .min_by_key(|it| schedule.priority(it, self.last_orders.get(&it.tenant).copied()));
        // Orders that keep failing may always be due, and must not starve the checks.
        let is_urgent = order.is_some_and(|it| schedule.is_urgent(it));
        let is_due = |name: &str| schedule.check_at(name).is_some_and(|at| at <= schedule.now);
        let check = names.clone().find(|it| !is_urgent && is_due(&it.name));
        let check = check.cloned().map(Work::Check);
        if let Some(work) = check.or_else(|| order.cloned().map(Work::Order)) {
            return Ok(work);
        }
        let due_at = |wanted: &Wanted| {
            let order = self.local.instant_of(schedule.order_at(wanted));
            let order = order.max(self.backoffs.name_until(&wanted.name));
            schedule.check_at(&wanted.name).map_or(order, |at| order.min(self.local.instant_of(at)))
        };
        Err(names.map(due_at).min())
    }

    fn conclude(&mut self, task: &Task, outcome: Outcome) {
        let (name, now) = (String::from(task.name()), self.local.clock.now());
        if let Outcome::OrderFailed(failure) | Outcome::CheckFailed(failure) = &outcome
            && failure.is_local()
        {
            if task.has_reached_ca() {
                self.backoffs.fail_name(now, &name, now - task.started());
            } else {
                self.backoffs.fail_node(now);
            }
        } else if !matches!(outcome, Outcome::Yielded) {
            self.backoffs.reset(&name);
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
            Outcome::Checked | Outcome::Yielded | Outcome::Suspended => {}
        }
    }

    fn with_task(&mut self, step: impl FnOnce(&mut Task, &mut Local) -> Option<Outcome>) {
        if let Some(outcome) = self.task.as_mut().and_then(|task| step(task, &mut self.local))
            && let Some(task) = self.task.take()
        {
            self.conclude(&task, outcome);
        }
    }
}

impl Machine for Manager {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.local.clock.advance(now);
        match input {
            Input::UnixTime(unix_time) => {
                if !self.local.set_unix_time(unix_time) {
                    return;
                }
            }
            Input::Wanted(wanted) => {
                self.wanted = wanted.into_iter().map(|it| (it.name.clone(), it)).collect();
                self.last_orders.retain(|_, at| *at + TURN_MEMORY > now);
                self.backoffs.retain(|name| self.wanted.contains_key(name));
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
                let until = UnixTime::from_unix(self.local.unix_time_at(self.postponed_until));
                self.local.log(Event::Postponed { until });
            }
            Input::Renew(name) => self.request_renewal(&name),
            Input::Record { key, value } => {
                self.has_records = true;
                self.local.receive(key, value);
            }
            Input::Response { id, result } => {
                self.with_task(|task, local| task.response(local, id, result));
            }
            Input::Flushed { id, success } => {
                self.with_task(|task, local| task.flushed(local, id, success));
            }
            Input::CommandDone { id, result } => {
                if let Some(parked) = &mut self.parked {
                    parked.command_done(id, &result);
                }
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
