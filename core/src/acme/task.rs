//! Runs one job on this node: claims it, performs its requests and waits, and records its progress
//! and result for the other nodes.

use super::dates::{DAY, HOUR, MINUTE};
use super::failure::{Cause, Failure};
use super::http::Response;
use super::job::{Job, Next};
use super::local::Local;
use super::message::{Action, Challenge, Event};
use super::options::{Method, Wanted};
use super::peers::CLAIM_LIFETIME;
use super::schedule::{CHECK_INTERVAL_MAX, RETRY_AFTER_MAX};
use super::store::{Account, Budget, Certificate, Change, Claim, Issued, Key, Renewal};
use crate::time::Instant;
use alloc::format;
use alloc::string::String;
use core::time::Duration;

/// How long to wait for nodes that do not acknowledge, such as those without ACME settings.
const ACKNOWLEDGMENT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// A command may wait until a DNS provider has published the record.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(10);

pub(super) struct Task {
    wanted: Wanted,
    /// The serial number of the certificate whose renewal information is checked. Orders have none.
    checked: Option<String>,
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

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    Acknowledgments(u32),
    Response(u64),
    Command(u64),
    Timer,
}

/// How a task ended.
pub(super) enum Outcome {
    Issued,
    Checked,
    /// Another node is doing the work, or has done it.
    Yielded,
    OrderFailed(Failure),
    CheckFailed(Failure),
}

impl Task {
    /// Starts an order by announcing it to the other nodes.
    pub(super) fn order(local: &mut Local, wanted: Wanted) -> Self {
        let mut task = Self::new(local, wanted);
        task.claim(local, None);
        task
    }

    /// Starts a check of a certificate's renewal information. It is harmless if several nodes check
    /// at once, so a check needs no claim.
    pub(super) fn check(local: &Local, wanted: Wanted) -> Option<Self> {
        let certificate = local.store.certificate(&wanted.name)?;
        let job = Some(Job::PrepareCheck(certificate.ari_id.clone()?));
        Some(Self { job, checked: Some(certificate.serial.clone()), ..Self::new(local, wanted) })
    }

    pub(super) fn response(
        &mut self,
        local: &mut Local,
        id: u64,
        result: Result<Response, String>,
    ) -> Option<Outcome> {
        let job = self.job.as_mut().filter(|_| self.wait == Wait::Response(id))?;
        let next = match result {
            Ok(response) => job.receive(&mut local.context(), &response),
            Err(error) => Err(Failure::temporary(format!("cannot reach the CA: {error}"))),
        };
        self.perform(local, next)
    }

    pub(super) fn command_done(
        &mut self,
        local: &mut Local,
        id: u64,
        result: Result<(), String>,
    ) -> Option<Outcome> {
        if self.wait != Wait::Command(id) {
            return None;
        }
        match (self.outcome.take(), result) {
            (Some(outcome), result) => {
                if let Err(error) = result {
                    local.log(Event::CleanupFailed { name: self.name().into(), error });
                }
                self.finish(local, outcome)
            }
            (None, Ok(())) => self.proceed(local),
            (None, Err(error)) => {
                self.fail(local, Failure::temporary(format!("the DNS command failed: {error}")))
            }
        }
    }

    /// Continues after [`Self::is_due`] has returned true.
    pub(super) fn end_wait(&mut self, local: &mut Local) -> Option<Outcome> {
        match self.wait {
            Wait::Acknowledgments(_) | Wait::Timer => self.proceed(local),
            Wait::Response(id) => self.response(local, id, Err("timed out".into())),
            Wait::Command(id) => self.command_done(local, id, Err("timed out".into())),
        }
    }

    /// Returns whether the current wait is over.
    pub(super) fn is_due(&self, local: &Local) -> bool {
        local.clock.now() >= self.wait_until
            || matches!(self.wait, Wait::Acknowledgments(id) if local.peers().have_acknowledged(id))
    }

    pub(super) fn name(&self) -> &str {
        &self.wanted.name
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.wait_until
    }

    fn new(local: &Local, wanted: Wanted) -> Self {
        let now = local.clock.now();
        Self {
            wanted,
            checked: None,
            job: None,
            wait: Wait::Timer,
            wait_until: now,
            started: now,
            txt_record: None,
            outcome: None,
        }
    }

    fn claim(&mut self, local: &mut Local, challenge: Option<Challenge>) {
        let claim = Claim { id: local.rng.word(), name: self.wanted.name.clone(), challenge };
        local.write(&Change::Claim(Some(&claim)));
        self.wait_for(local, Wait::Acknowledgments(claim.id), ACKNOWLEDGMENT_TIMEOUT);
    }

    fn wait_for(&mut self, local: &Local, wait: Wait, timeout: Duration) {
        self.wait = wait;
        self.wait_until = local.clock.now() + timeout;
    }

    fn proceed(&mut self, local: &mut Local) -> Option<Outcome> {
        let next = if let Some(job) = &mut self.job {
            job.proceed(&mut local.context())
        } else if self.must_yield(local) {
            return self.finish(local, Outcome::Yielded);
        } else {
            self.prepare(local).and_then(|job| self.job.insert(job).proceed(&mut local.context()))
        };
        self.perform(local, next)
    }

    /// Returns whether a node of better rank has claimed at the same time, or the acknowledgments
    /// came with records that make the order unnecessary.
    fn must_yield(&self, local: &Local) -> bool {
        let first = local.peers().ordering().next().map(|(node, _)| node);
        first.is_some_and(|node| node != local.options.node)
            || local.schedule().order_at(self.name()) > local.wall()
    }

    fn prepare(&self, local: &mut Local) -> Result<Job, Failure> {
        local.log(Event::Ordering { name: self.name().into() });
        let account = if let Some(account) = local.store.account() {
            account.clone()
        } else {
            // The key is stored before it is registered, because a CA may accept the credentials
            // for external account binding only once.
            let key = Key(local.crypto.generate_key()?);
            let account = Account { key, url: None, created: local.wall() };
            local.write(&Change::Account(&account));
            account
        };
        Ok(Job::Prepare {
            wanted: self.wanted.clone(),
            account,
            open: local.store.attempts(self.name()).and_then(|attempts| attempts.order.clone()),
            replaces: local.store.certificate(self.name()).and_then(|it| it.ari_id.clone()),
        })
    }

    fn perform(&mut self, local: &mut Local, next: Result<Next, Failure>) -> Option<Outcome> {
        self.save_progress(local);
        match next {
            Err(failure) => return self.fail(local, failure),
            Ok(Next::Issued { chain, key }) => {
                return match self.install(local, chain, key) {
                    Ok(()) => self.finish(local, Outcome::Issued),
                    Err(error) => self.fail(local, Failure::rejected(error)),
                };
            }
            Ok(Next::Checked { window, interval }) => {
                self.save_renewal(local, window, interval);
                return Some(Outcome::Checked);
            }
            Ok(_) if local.clock.now() - self.started >= CLAIM_LIFETIME => {
                return self.fail(local, Failure::temporary("the order took too long"));
            }
            Ok(Next::Send(request)) => {
                let id = local.next_id();
                local.actions.push_back(Action::Request { id, request });
                self.wait_for(local, Wait::Response(id), REQUEST_TIMEOUT);
            }
            Ok(Next::Sleep(span)) => self.wait_for(local, Wait::Timer, span),
            Ok(Next::Publish(Challenge::Dns { name, value }))
                if self.wanted.method == Method::Dns01Command =>
            {
                if let Some(earlier) = self.txt_record.replace((name.clone(), value.clone())) {
                    self.run_command(local, false, earlier);
                }
                self.run_command(local, true, (name, value));
            }
            Ok(Next::Publish(challenge)) => self.claim(local, Some(challenge)),
        }
        None
    }

    /// Stores a new account or order as soon as the CA has created it, so that it is not lost with
    /// this node.
    fn save_progress(&self, local: &mut Local) {
        let Some(Job::Order(order)) = &self.job else { return };
        if order.account().url.is_some() && !local.store.has_account(order.account()) {
            local.write(&Change::Account(order.account()));
        }
        let mut attempts = local.store.edit_attempts(self.name());
        if order.open().is_some() && attempts.order.as_ref() != order.open() {
            attempts.order = order.open().cloned();
            local.write(&Change::Attempts(self.name(), &attempts));
            local.write(&Change::Budget(local.schedule().spend()));
        }
    }

    fn install(&self, local: &mut Local, chain: String, key: Key) -> Result<(), String> {
        let mut issued = Issued { chain, key, keep_until: 0 };
        let not_after = Certificate::new(&*local.crypto, self.name(), issued.clone())
            .map_err(|error| format!("the CA issued an unusable certificate: {error}"))?
            .not_after;
        if not_after.as_unix() <= local.wall() {
            return Err(format!("the CA issued a certificate that expired on {not_after}"));
        }
        issued.keep_until = local.schedule().keep_until(not_after.as_unix());
        local.write(&Change::Certificate { name: self.name(), issued: &issued, not_after });
        local.log(Event::Issued { name: self.name().into(), not_after });
        Ok(())
    }

    /// Stores the result of a check. Without a new window, the previous one remains in effect.
    fn save_renewal(&self, local: &mut Local, window: Option<(u64, u64)>, interval: u64) {
        let Some(serial) = self.checked.clone() else { return };
        let window = window.or_else(|| local.store.renewal(self.name())?.window);
        let renewal = Renewal { serial, window, check_at: local.wall() + interval };
        local.write(&Change::Renewal(self.name(), &renewal));
    }

    fn fail(&mut self, local: &mut Local, failure: Failure) -> Option<Outcome> {
        let now = local.wall();
        let retry_after = failure.retry_after.unwrap_or(0).min(RETRY_AFTER_MAX);
        let pause = match failure.cause {
            Cause::Overloaded => retry_after.min(DAY),
            // A response does not tell whether its rate limit also applies to other names.
            Cause::Deferred => retry_after.min(MINUTE),
            Cause::Temporary | Cause::Rejected => 0,
        };
        if pause > 0 {
            let budget = Budget { retry_after: now + pause, ..local.schedule().budget() };
            local.write(&Change::Budget(budget));
        }
        if self.checked.is_some() {
            if matches!(self.job, Some(Job::Check)) {
                self.save_renewal(local, None, retry_after.clamp(HOUR, CHECK_INTERVAL_MAX));
            }
            return Some(Outcome::CheckFailed(failure));
        }
        let mut attempts = local.store.edit_attempts(self.name());
        attempts.failures = attempts.failures.saturating_add(1);
        attempts.error = Some(failure.text.clone());
        if !failure.is_local() {
            attempts.rejections = attempts.rejections.saturating_add(1);
            attempts.rejected_at = now;
            attempts.retry_after = now + retry_after;
        }
        if failure.cause == Cause::Rejected {
            attempts.order = None;
        }
        local.write(&Change::Attempts(self.name(), &attempts));
        self.finish(local, Outcome::OrderFailed(failure))
    }

    /// Releases the claim. If there is a TXT record, it is removed first, because the next order
    /// may use the same name.
    fn finish(&mut self, local: &mut Local, outcome: Outcome) -> Option<Outcome> {
        if let Some(record) = self.txt_record.take() {
            self.outcome = Some(outcome);
            self.run_command(local, false, record);
            return None;
        }
        local.write(&Change::Claim(None));
        Some(outcome)
    }

    fn run_command(&mut self, local: &mut Local, present: bool, (name, value): (String, String)) {
        let id = local.next_id();
        local.actions.push_back(Action::Command { id, present, name, value });
        self.wait_for(local, Wait::Command(id), COMMAND_TIMEOUT);
    }
}
