//! Runs one job on this node: claims it, performs its requests and waits, and records its progress
//! and result for the other nodes.

use super::account::AccountSelector;
use super::attempt;
use super::dates::HOUR;
use super::failure::{Cause, Failure};
use super::http::{Request, Response};
use super::job::{Job, NextStep};
use super::message::{Action, Challenge, Event};
use super::node_state::NodeState;
use super::options::{CertificateSpec, ChallengeType};
use super::peers::CLAIM_LIFETIME;
use super::schedule::CHECK_INTERVAL_MAX;
use super::store::{Certificate, Change, IssuedCertificate, Key, OrderClaim, Renewal};
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// How long to wait for nodes that do not acknowledge, such as those without ACME settings.
const ACKNOWLEDGMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a resolver can keep an earlier response of the DNS responder: its TTL, and a second for
/// rounding. A domain and its wildcard share one TXT name, so the CA may just have queried it.
const RESOLVER_CACHE_TIME: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// A command may wait until a DNS provider has published the record.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(10);
/// How long other names wait for a command.
const SLOW_COMMAND_THRESHOLD: Duration = Duration::from_secs(5);
const FLUSH_TIMEOUT: Duration = Duration::from_mins(1);
/// The uptime from which a node renews an expiring certificate that it cannot store. Let's Encrypt
/// allows five certificates per name and week, or one in 34 hours.
const STABLE_UPTIME: Duration = Duration::from_hours(36);

pub(super) struct Task {
    spec: CertificateSpec,
    /// The serial number of the certificate that is checked or replaced.
    serial: String,
    accounts: AccountSelector,
    /// The conversation with the CA. An order has none until its claim is acknowledged.
    job: Option<Job>,
    wait: Wait,
    wait_until: Instant,
    started: Instant,
    /// The name and text of the TXT record that the command has been asked to create.
    txt_record: Option<(String, String)>,
    /// The outcome, while the command removes the TXT record.
    outcome: Option<Outcome>,
}

#[derive(PartialEq, Eq)]
enum Wait {
    Acknowledgments(u32),
    /// The acknowledgments of a DNS challenge, after which the resolvers' caches must expire.
    DnsAcknowledgments(u32),
    Response(u64),
    /// The command counts as slow from the given time.
    Command(u64, Instant),
    /// The request follows when the records are on disk.
    Flush(u64, Request),
    Timer,
}

/// How a task ended.
pub(super) enum Outcome {
    Issued,
    Checked,
    /// Another node is doing the work, or has done it.
    Yielded,
    /// The CA is still working on the order, which a later task resumes.
    Suspended,
    OrderFailed(Failure),
    CheckFailed(Failure),
}

impl Task {
    /// Starts an order by announcing it to the other nodes.
    pub(super) fn new_order(local: &mut NodeState, wanted: CertificateSpec) -> Self {
        let mut task = Self::new(local, wanted);
        task.claim(local, None);
        task
    }

    /// Starts a check of a certificate's renewal information. It is harmless if several nodes check
    /// at once, so a check needs no claim.
    pub(super) fn new_renewal_check(local: &NodeState, wanted: CertificateSpec) -> Option<Self> {
        let certificate = local.store.certificate(&wanted.name)?;
        let job = Some(Job::PrepareCheck(certificate.ari_id.clone()?));
        Some(Self { job, ..Self::new(local, wanted) })
    }

    pub(super) fn on_response(
        &mut self,
        local: &mut NodeState,
        id: u64,
        result: Result<Response, String>,
    ) -> Option<Outcome> {
        let job = self.job.as_mut().filter(|_| self.wait == Wait::Response(id))?;
        let next = match result {
            Ok(response) => job.receive(&mut local.context(), &response),
            Err(error) => job.retry(Failure::temporary(format!("cannot reach the CA: {error}"))),
        };
        self.perform_step(local, next)
    }

    pub(super) fn on_command_done(
        &mut self,
        local: &mut NodeState,
        id: u64,
        result: Result<(), String>,
    ) -> Option<Outcome> {
        if !self.awaits_command(id) {
            return None;
        }
        match (self.outcome.take(), result) {
            (Some(outcome), result) => {
                if let Err(error) = result {
                    local.log(Event::CleanupFailed { name: self.name().into(), error });
                }
                self.finish(local, outcome)
            }
            (None, Ok(())) => self.advance(local),
            (None, Err(error)) => self.fail(
                local,
                Failure::new(Cause::Command, format!("the DNS command failed: {error}")),
            ),
        }
    }

    pub(super) fn on_flushed(
        &mut self,
        local: &mut NodeState,
        id: u64,
        success: bool,
    ) -> Option<Outcome> {
        let Wait::Flush(awaited, request) = &self.wait else { return None };
        let request = (*awaited == id).then(|| request.clone())?;
        let is_last_resort =
            local.uptime() >= STABLE_UPTIME && local.schedule().is_expiring(self.name());
        if success || is_last_resort {
            return self.perform_step(local, Ok(NextStep::Send(request)));
        }
        let text = format!(
            "node {} cannot store its state, so a restart could lose the certificate; check that \
             state-dir and any cluster.revocations-file are writable and have free space",
            local.options.node
        );
        self.fail(local, Failure::temporary(text))
    }

    /// Continues after [`Self::is_due`] has returned true.
    pub(super) fn end_wait(&mut self, local: &mut NodeState) -> Option<Outcome> {
        match self.wait {
            Wait::Acknowledgments(_) | Wait::Timer => self.advance(local),
            Wait::DnsAcknowledgments(_) => {
                self.wait_for(local, Wait::Timer, RESOLVER_CACHE_TIME);
                None
            }
            Wait::Response(id) => self.on_response(local, id, Err("timed out".into())),
            Wait::Flush(id, _) => self.on_flushed(local, id, false),
            Wait::Command(id, _) => self.on_command_done(local, id, Err("timed out".into())),
        }
    }

    /// Returns whether the current wait is over.
    pub(super) fn is_due(&self, local: &NodeState) -> bool {
        local.clock.now() >= self.wait_until
            || matches!(self.wait, Wait::Acknowledgments(id) | Wait::DnsAcknowledgments(id)
                if local.peers().have_acknowledged(id))
    }

    pub(super) const fn awaits_command(&self, id: u64) -> bool {
        matches!(self.wait, Wait::Command(awaited, _) if awaited == id)
    }

    /// Returns when to turn to other names, if the task waits for the DNS command.
    pub(super) const fn park_at(&self) -> Option<Instant> {
        if let Wait::Command(_, at) = self.wait { Some(at) } else { None }
    }

    pub(super) fn name(&self) -> &str {
        &self.spec.name
    }

    /// Returns whether the task has read the CA's directory, which is the same for all names.
    pub(super) const fn has_reached_ca(&self) -> bool {
        matches!(self.job, Some(Job::Order(_) | Job::CheckRenewalInfo))
    }

    pub(super) const fn started(&self) -> Instant {
        self.started
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.wait_until
    }

    fn new(local: &NodeState, spec: CertificateSpec) -> Self {
        let now = local.clock.now();
        Self {
            serial: local.store.serial(&spec.name).into(),
            spec,
            accounts: AccountSelector::default(),
            job: None,
            wait: Wait::Timer,
            wait_until: now,
            started: now,
            txt_record: None,
            outcome: None,
        }
    }

    fn claim(&mut self, local: &mut NodeState, challenge: Option<Challenge>) {
        let claim =
            OrderClaim { id: local.rng.next_u32(), name: self.spec.name.clone(), challenge };
        local.write(&Change::OrderClaim(Some(&claim)));
        let wait = match claim.challenge {
            Some(Challenge::Dns { .. }) => Wait::DnsAcknowledgments(claim.id),
            Some(Challenge::Http { .. }) | None => Wait::Acknowledgments(claim.id),
        };
        self.wait_for(local, wait, ACKNOWLEDGMENT_TIMEOUT);
    }

    fn wait_for(&mut self, local: &NodeState, wait: Wait, timeout: Duration) {
        self.wait = wait;
        self.wait_until = local.clock.now() + timeout;
    }

    fn advance(&mut self, local: &mut NodeState) -> Option<Outcome> {
        let next = if let Some(job) = &mut self.job {
            job.advance(&mut local.context())
        } else if self.must_yield(local) {
            return self.finish(local, Outcome::Yielded);
        } else {
            local.log(Event::Ordering { name: self.name().into() });
            attempt::start_requested_renewal(local, self.name());
            self.txt_record = self.existing_txt_record(local);
            self.start_order(local)
        };
        self.perform_step(local, next)
    }

    /// Returns whether a node of better rank has claimed at the same time, or the acknowledgments
    /// came with records that make the order unnecessary.
    fn must_yield(&self, local: &NodeState) -> bool {
        let first = local.peers().ordering_nodes().next().map(|(node, _)| node);
        first.is_some_and(|node| node != local.options.node)
            || local.schedule().order_due_at(&self.spec) > local.unix_time()
    }

    fn start_order(&mut self, local: &mut NodeState) -> Result<NextStep, Failure> {
        let attempts = local.store.clone_attempts(self.name());
        let job = Job::PrepareOrder {
            spec: CertificateSpec {
                challenge_type: local.store.challenge_type(&self.spec),
                ..self.spec.clone()
            },
            account: self.accounts.choose(local)?.into(),
            open: attempts.order.filter(|_| !self.accounts.is_replacing()),
            replaces: local
                .store
                .certificate(self.name())
                .and_then(|certificate| certificate.ari_id.clone()),
            suspensions: attempts.suspensions,
        };
        self.job.insert(job).advance(&mut local.context())
    }

    fn perform_step(
        &mut self,
        local: &mut NodeState,
        next: Result<NextStep, Failure>,
    ) -> Option<Outcome> {
        if local.store.serial(self.name()) != self.serial {
            return self.finish(local, Outcome::Yielded);
        }
        self.save_progress(local);
        match next {
            Err(failure) => return self.fail(local, failure),
            Ok(NextStep::Suspend { retry_after, failure }) => {
                attempt::suspend(local, self.name(), retry_after);
                return match failure {
                    Some(failure) => self.fail(local, failure),
                    None => self.finish(local, Outcome::Suspended),
                };
            }
            Ok(NextStep::Issued { chain, key }) => {
                return match self.install_certificate(local, chain, key) {
                    Ok(()) => self.finish(local, Outcome::Issued),
                    Err(error) => self.fail(local, Failure::rejected(error)),
                };
            }
            Ok(NextStep::Checked { window, interval }) => {
                self.save_renewal_info(local, window, interval);
                return Some(Outcome::Checked);
            }
            Ok(_) if local.clock.now() - self.started >= CLAIM_LIFETIME => {
                return self.fail(local, Failure::temporary("the order took too long"));
            }
            Ok(NextStep::Send(request)) => {
                let id = local.next_id();
                local.actions.push_back(Action::Request { id, request });
                self.wait_for(local, Wait::Response(id), REQUEST_TIMEOUT);
            }
            Ok(NextStep::SendRateLimited(request)) => {
                let id = local.next_id();
                local.actions.push_back(Action::Flush(id));
                self.wait_for(local, Wait::Flush(id, request), FLUSH_TIMEOUT);
            }
            Ok(NextStep::Sleep(span)) => self.wait_for(local, Wait::Timer, span),
            Ok(NextStep::PublishChallenge(Challenge::Dns { name, value }))
                if self.has_command() =>
            {
                let record = (name, value);
                match self.txt_record.replace(record.clone()) {
                    Some(earlier) if earlier == record => return self.advance(local),
                    Some(earlier) => self.run_command(local, false, earlier),
                    None => {}
                }
                self.run_command(local, true, record);
            }
            Ok(NextStep::PublishChallenge(challenge)) => self.claim(local, Some(challenge)),
        }
        None
    }

    /// Stores a new account or order as soon as the CA has created it, so that it is not lost with
    /// this node.
    fn save_progress(&mut self, local: &mut NodeState) {
        let Some(Job::Order(order)) = &self.job else { return };
        self.accounts.save(local, order.account(), order.resumable_state().is_some());
        let mut attempts = local.store.clone_attempts(self.name());
        if let Some(open) =
            order.resumable_state().filter(|open| attempts.order.as_ref() != Some(open))
        {
            let is_new = attempts.order.replace(open.clone()).is_none_or(|old| old.key != open.key);
            local.write(&Change::Attempts(self.name(), &attempts));
            if is_new {
                local.write(&Change::OrderBudget(local.schedule().budget_after_order()));
            }
        }
    }

    fn install_certificate(
        &self,
        local: &mut NodeState,
        chain: String,
        key: Key,
    ) -> Result<(), String> {
        let mut issued = IssuedCertificate { chain, key, keep_until: 0 };
        let Certificate { not_after, serial, .. } =
            Certificate::new(&*local.crypto, self.name(), issued.clone())
                .map_err(|error| format!("the CA issued an unusable certificate: {error}"))?;
        if serial == self.serial {
            return Err("the CA sent the current certificate instead of a new one".into());
        }
        if not_after.as_unix() <= local.unix_time() {
            return Err(format!("the CA issued a certificate that expired on {not_after}"));
        }
        issued.keep_until = local.schedule().earliest_renewal(not_after.as_unix());
        local.write(&Change::Certificate { name: self.name(), issued: &issued, not_after });
        local.log(Event::Issued { name: self.name().into(), not_after });
        Ok(())
    }

    /// Stores the result of a check. Without a new window, the previous one remains in effect.
    fn save_renewal_info(&self, local: &mut NodeState, window: Option<(u64, u64)>, interval: u64) {
        let serial = self.serial.clone();
        let window = window.or_else(|| local.store.renewal_info(self.name())?.window);
        let renewal = Renewal { serial, window, check_at: local.unix_time() + interval };
        local.write(&Change::Renewal(self.name(), &renewal));
    }

    fn fail(&mut self, local: &mut NodeState, mut failure: Failure) -> Option<Outcome> {
        attempt::pause_other_names(local, &failure);
        match &self.job {
            Some(Job::PrepareCheck(_)) => return Some(Outcome::CheckFailed(failure)),
            Some(Job::CheckRenewalInfo) => {
                let interval = failure.retry_after.unwrap_or(0).clamp(HOUR, CHECK_INTERVAL_MAX);
                self.save_renewal_info(local, None, interval);
                return Some(Outcome::CheckFailed(failure));
            }
            Some(Job::Order(order)) if failure.cause == Cause::Deactivated => {
                self.accounts.mark_refused(order.account());
                self.job = None;
                let next = self.start_order(local);
                return self.perform_step(local, next);
            }
            Some(Job::Order(order))
                if self.accounts.is_replacing() && order.account().url.is_none() =>
            {
                failure.text = format!(
                    "cannot replace the account, which the CA has deactivated: {}; if the CA \
                     requires external account binding, set a new acme.eab.key-id and its key",
                    failure.text
                );
            }
            Some(Job::Order(_) | Job::PrepareOrder { .. }) | None => {}
        }
        attempt::record_failure(local, &self.spec, &failure);
        self.finish(local, Outcome::OrderFailed(failure))
    }

    /// Releases the claim. A TXT record that the CA no longer needs is removed first, because the
    /// next order may use the same name.
    fn finish(&mut self, local: &mut NodeState, outcome: Outcome) -> Option<Outcome> {
        let needed = self.existing_txt_record(local);
        if let Some(record) =
            self.txt_record.take().filter(|record| Some(record) != needed.as_ref())
        {
            self.outcome = Some(outcome);
            self.run_command(local, false, record);
            return None;
        }
        let remaining = local.parked_claim.clone();
        local.write(&Change::OrderClaim(remaining.as_ref()));
        Some(outcome)
    }

    /// Returns the TXT record that the command has created for the open order, on any node.
    fn existing_txt_record(&self, local: &NodeState) -> Option<(String, String)> {
        let Challenge::Dns { name, value } = local.store.challenge(self.name())? else {
            return None;
        };
        self.has_command().then(|| (name.clone(), value.clone()))
    }

    fn has_command(&self) -> bool {
        [Some(self.spec.challenge_type), self.spec.fallback]
            .contains(&Some(ChallengeType::Dns01Command))
    }

    fn run_command(
        &mut self,
        local: &mut NodeState,
        present: bool,
        (name, value): (String, String),
    ) {
        let id = local.next_id();
        local.actions.push_back(Action::RunDnsCommand { id, present, name, value });
        self.wait_for(
            local,
            Wait::Command(id, local.clock.now() + SLOW_COMMAND_THRESHOLD),
            COMMAND_TIMEOUT,
        );
    }
}
