//! The state machine that keeps a node's certificates current.

use super::backoffs::Backoffs;
use super::crypto::Crypto;
use super::message::{Action, Challenge, Counters, Event, Input, RenewalState, Status};
use super::node_state::NodeState;
use super::options::{CertificateSpec, Options};
use super::parked::ParkedTask;
use super::store::{Certificate, Change, RenewalRequest};
use super::task::{Outcome, Task};
use crate::basics::machine::Machine;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;

/// How long a new node waits for its cluster. The cluster probably has the certificates, and the
/// CA's validations would reach nodes that do not know this node's challenges.
const JOIN_WAIT: Duration = Duration::from_mins(5);
/// How long a tenant's last order counts, even if the tenant deletes its domains.
const LAST_ORDER_RETENTION: Duration = Duration::from_hours(24);

/// Obtains and renews certificates together with the managers of the other nodes. It runs one
/// order or check at a time, besides one order that waits for a slow DNS command.
pub struct Manager {
    state: NodeState,
    specs: BTreeMap<String, CertificateSpec>,
    has_members: bool,
    has_records: bool,
    /// The end of the wait for other nodes after a failed join.
    postponed_until: Instant,
    task: Option<Task>,
    parked: Option<ParkedTask>,
    /// The most urgent due work, and since when no node has taken it.
    unclaimed_work: Option<(Work, Instant)>,
    /// When any node last worked on an order for each tenant, or for a name without a tenant.
    last_order_by_tenant: BTreeMap<Option<Arc<str>>, Instant>,
    backoffs: Backoffs,
    challenges: Vec<Challenge>,
    counters: Counters,
    deadline: Option<Instant>,
}

#[derive(Clone, PartialEq, Eq)]
enum Work {
    Order(CertificateSpec),
    CheckRenewalInfo(CertificateSpec),
}

impl Manager {
    /// Creates a manager without records.
    pub fn new(options: Options, crypto: Box<dyn Crypto + Send + Sync>, seed: &Seed) -> Self {
        Self {
            state: NodeState::new(options, crypto, seed.fork("acme").into_rng()),
            specs: BTreeMap::new(),
            has_members: false,
            has_records: false,
            postponed_until: Instant::ZERO,
            task: None,
            parked: None,
            unclaimed_work: None,
            last_order_by_tenant: BTreeMap::new(),
            backoffs: Backoffs::default(),
            challenges: Vec::new(),
            counters: Counters::default(),
            deadline: None,
        }
    }

    /// Returns the certificates of the wanted names, including expired ones.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.specs
            .keys()
            .filter_map(|name| self.state.store.served_certificate(name, self.state.unix_time()))
    }

    /// Returns the state of each wanted name.
    pub fn status(&self) -> Vec<Status> {
        let peers = self.state.peers();
        let status = |(name, wanted): (&String, &CertificateSpec)| {
            let attempts = self.state.store.attempts(name);
            let ordering = peers.ordering_nodes().find(|(_, claim)| claim.name == *name);
            Status {
                name: name.clone(),
                method: self.state.store.challenge_type(wanted),
                validity: self
                    .state
                    .store
                    .served_certificate(name, self.state.unix_time())
                    .map(|certificate| (certificate.not_before, certificate.not_after)),
                next_attempt: ordering.is_none().then(|| self.next_attempt(name)),
                ordering_node: ordering.map(|(node, _)| node.into()),
                failures: attempts.map_or(0, |attempts| attempts.failures),
                last_error: attempts.and_then(|attempts| attempts.error.clone()),
                renewal: self.state.store.renewal_state(name),
            }
        };
        self.specs.iter().map(status).collect()
    }

    /// Returns the results of this node's orders.
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    fn next_attempt(&self, name: &str) -> UnixTime {
        let earliest = self.earliest_start().max(self.backoffs.name_retry_at(name));
        let earliest = self.state.unix_time_at(earliest.max(self.state.clock.now()));
        let due =
            self.specs.get(name).map_or(0, |wanted| self.state.schedule().order_due_at(wanted));
        UnixTime::from_unix(due.max(earliest))
    }

    fn earliest_start(&self) -> Instant {
        self.backoffs.node_retry_at().max(self.postponed_until)
    }

    fn request_renewal(&mut self, name: &str) {
        if !self.specs.contains_key(name) {
            return;
        }
        self.backoffs.reset(name);
        self.postponed_until = Instant::ZERO;
        let serial = self.state.store.serial(name).into();
        let node = self.state.options.node.clone();
        let request = RenewalRequest { serial, node, state: RenewalState::Requested };
        self.state.write(&Change::Request(name, &request));
    }

    /// Does everything that the current state allows, and sets the deadline.
    fn advance(&mut self) {
        let now = self.state.clock.now();
        let wake = loop {
            self.answer_challenges();
            if let Some(task) = &self.task {
                let park_at = task.park_at().filter(|_| self.parked.is_none());
                if task.is_due(&self.state) {
                    self.with_task(Task::end_wait);
                } else if park_at.is_some_and(|at| at <= now) {
                    self.parked =
                        self.task.take().map(|task| ParkedTask::new(&mut self.state, task));
                } else {
                    break Some(park_at.unwrap_or(task.deadline()));
                }
            } else if let Some(parked) = self.parked.take_if(|parked| parked.deadline() <= now) {
                match parked.resume(&mut self.state) {
                    (task, Some(outcome)) => self.finish_task(&task, outcome),
                    (task, None) => self.task = Some(task),
                }
            } else if let Err(wake) = self.start_task() {
                break wake.into_iter().chain(self.parked.as_ref().map(ParkedTask::deadline)).min();
            }
        };
        for (_, claim) in self.state.peers().ordering_nodes() {
            if let Some(wanted) = self.specs.get(&claim.name) {
                self.last_order_by_tenant.insert(wanted.tenant.clone(), now);
            }
        }
        self.deadline = wake.into_iter().chain(self.state.peers().next_expiry()).min();
    }

    /// Passes the cluster's challenges to the host, and then acknowledges their claims.
    fn answer_challenges(&mut self) {
        let challenges = self.state.peers().challenges();
        if challenges != self.challenges {
            self.challenges.clone_from(&challenges);
            self.state.actions.push_back(Action::SetChallenges(challenges));
        }
        if let Some(ids) = self.state.peers().claims_to_acknowledge().filter(|_| self.is_ready()) {
            self.state.write(&Change::Acknowledge(&ids));
        }
    }

    const fn is_ready(&self) -> bool {
        self.has_members && self.state.has_unix_time()
    }

    /// Starts the most urgent work if it is this node's turn. Otherwise returns when to try again.
    fn start_task(&mut self) -> Result<(), Option<Instant>> {
        let waiting = self.unclaimed_work.take();
        if !self.is_ready() {
            return Err(None);
        }
        let me = self.state.options.node.as_str();
        if self.parked.is_none() && self.state.peers().ordering_nodes().any(|(node, _)| node == me)
        {
            // The claim is from before a restart.
            self.state.write(&Change::OrderClaim(None));
            return Ok(());
        }
        if self.state.peers().ordering_nodes().any(|(node, _)| node != me) {
            return Err(None);
        }
        let work = self.due_work()?;
        let now = self.state.clock.now();
        let since = waiting.filter(|(old, _)| *old == work).map_or(now, |(_, since)| since);
        let (Work::Order(wanted) | Work::CheckRenewalInfo(wanted)) = &work;
        // The claim of a parked order keeps the other nodes from taking the work.
        let delay = self.parked.is_none().then(|| self.state.peers().rank_delay(&wanted.name));
        let start = self.earliest_start().max(since + delay.unwrap_or_default());
        if now < start {
            self.unclaimed_work = Some((work, since));
            return Err(Some(start));
        }
        self.task = match work {
            Work::Order(wanted) => Some(Task::new_order(&mut self.state, wanted)),
            Work::CheckRenewalInfo(wanted) => {
                Some(Task::new_renewal_check(&self.state, wanted).ok_or(None)?)
            }
        };
        Ok(())
    }

    /// Returns the most urgent work that is due, or else when the next work will be due.
    fn due_work(&self) -> Result<Work, Option<Instant>> {
        let schedule = self.state.schedule();
        let is_blocked = |spec: &CertificateSpec| {
            self.parked.as_ref().is_some_and(|parked| parked.blocks(&self.state, spec))
        };
        let names = self.specs.values().filter(|spec| !is_blocked(spec));
        let orders = names.clone().filter(|spec| {
            schedule.order_due_at(spec) <= schedule.now
                && self.backoffs.name_retry_at(&spec.name) <= self.state.clock.now()
        });
        let order = orders.min_by_key(|spec| {
            schedule.priority(spec, self.last_order_by_tenant.get(&spec.tenant).copied())
        });
        // Orders that keep failing may always be due, and must not starve the checks.
        let is_urgent = order.is_some_and(|spec| schedule.is_urgent(spec));
        let is_due =
            |name: &str| schedule.renewal_check_at(name).is_some_and(|at| at <= schedule.now);
        let check = names.clone().find(|spec| !is_urgent && is_due(&spec.name));
        let check = check.cloned().map(Work::CheckRenewalInfo);
        if let Some(work) = check.or_else(|| order.cloned().map(Work::Order)) {
            return Ok(work);
        }
        let due_at = |wanted: &CertificateSpec| {
            let order = self.state.instant_of(schedule.order_due_at(wanted));
            let order = order.max(self.backoffs.name_retry_at(&wanted.name));
            schedule
                .renewal_check_at(&wanted.name)
                .map_or(order, |at| order.min(self.state.instant_of(at)))
        };
        Err(names.map(due_at).min())
    }

    fn finish_task(&mut self, task: &Task, outcome: Outcome) {
        let name = String::from(task.name());
        let now = self.state.clock.now();
        if let Outcome::OrderFailed(failure) | Outcome::CheckFailed(failure) = &outcome
            && failure.is_local()
        {
            if task.has_reached_ca() {
                self.backoffs.record_name_failure(now, &name, now - task.started());
            } else {
                self.backoffs.record_node_failure(now);
            }
        } else if !matches!(outcome, Outcome::Yielded) {
            self.backoffs.reset(&name);
        }
        match outcome {
            Outcome::Issued => self.counters.issued += 1,
            Outcome::OrderFailed(failure) => {
                self.counters.failed += 1;
                let retry_at = self.next_attempt(&name);
                self.state.log(Event::OrderFailed { name, error: failure.text, retry_at });
            }
            Outcome::CheckFailed(failure) => {
                self.state.log(Event::RenewalInfoFailed { name, error: failure.text });
            }
            Outcome::Checked | Outcome::Yielded | Outcome::Suspended => {}
        }
    }

    fn with_task(&mut self, step: impl FnOnce(&mut Task, &mut NodeState) -> Option<Outcome>) {
        if let Some(outcome) = self.task.as_mut().and_then(|task| step(task, &mut self.state))
            && let Some(task) = self.task.take()
        {
            self.finish_task(&task, outcome);
        }
    }
}

impl Machine for Manager {
    type Input = Input;
    type Action = Action;

    fn handle(&mut self, now: Instant, input: Input) {
        self.state.clock.advance(now);
        match input {
            Input::UnixTime(unix_time) => {
                if !self.state.set_unix_time(unix_time) {
                    return;
                }
            }
            Input::WantedCertificates(wanted) => {
                self.specs = wanted.into_iter().map(|spec| (spec.name.clone(), spec)).collect();
                self.last_order_by_tenant.retain(|_, at| *at + LAST_ORDER_RETENTION > now);
                self.backoffs.retain(|name| self.specs.contains_key(name));
                self.state.certificates_changed();
            }
            Input::Members(members) => {
                self.state.live_nodes = members.into_iter().collect();
                self.state.live_nodes.remove(&self.state.options.node);
                self.has_members = true;
                if !self.state.live_nodes.is_empty() {
                    self.postponed_until = Instant::ZERO;
                }
            }
            Input::JoinFailed if self.has_records => {}
            Input::JoinFailed => {
                self.postponed_until = self.state.clock.now() + JOIN_WAIT;
                let until = UnixTime::from_unix(self.state.unix_time_at(self.postponed_until));
                self.state.log(Event::Postponed { until });
            }
            Input::Renew(name) => self.request_renewal(&name),
            Input::Record { key, value } => {
                self.has_records = true;
                self.state.receive_record(key, value);
            }
            Input::Response { id, result } => {
                self.with_task(|task, local| task.on_response(local, id, result));
            }
            Input::Flushed { id, success } => {
                self.with_task(|task, local| task.on_flushed(local, id, success));
            }
            Input::CommandDone { id, result } => {
                if let Some(parked) = &mut self.parked {
                    parked.on_command_done(id, &result);
                }
                self.with_task(|task, local| task.on_command_done(local, id, result));
            }
        }
        self.advance();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.state.clock.advance(now);
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            self.advance();
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.state.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

impl fmt::Debug for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager").field("specs", &self.specs).finish_non_exhaustive()
    }
}
