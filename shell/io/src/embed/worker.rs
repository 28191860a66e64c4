//! The thread of a client, which runs a driver for each of its jobs and renews its token.

use super::events::{Event, Publisher, Subscriber};
use super::job::Job;
use super::tokens::{RenewalStep, TokenRefresher};
use super::{Error, ErrorKind};
use crate::driver::DeadlineTimer;
use crate::driver::process::Task;
use crate::driver::ready::{ReadyQueue, SourceWaker};
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A message to a client's thread, from a handle or from one of the thread's own tasks.
pub(super) enum Input {
    Start(Box<Job>),
    Drain(u64),
    Subscribe(Subscriber),
    Shutdown,
    Log(u64, Box<LogEvent>),
    /// The service has accepted a connection.
    Opened(u64),
    /// A node has denied an attempt to resume a connection.
    TokenRejected,
    /// A job's task has finished, with this error for a handle that is still waiting.
    Ended(u64, Error),
    Token(Result<String, String>),
}

/// Sends messages to a client's thread.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    sender: Sender<Input>,
    waker: Waker,
}

/// The receiving side of an [`Inbox`].
pub(super) struct Mailbox {
    inputs: Receiver<Input>,
    ready: Arc<ReadyQueue<WakeSource>>,
}

/// What has woken a client's thread.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum WakeSource {
    /// The inbox or the timer.
    Control,
    TokenCallback,
    Job(u64),
}

pub(super) fn mailbox() -> (Inbox, Mailbox) {
    let (sender, inputs) = channel();
    let ready = Arc::<ReadyQueue<_>>::default();
    (Inbox { sender, waker: ready.waker(WakeSource::Control) }, Mailbox { inputs, ready })
}

impl Inbox {
    /// Sends a message, or drops it if the thread has exited.
    pub(super) fn send(&self, input: Input) {
        _ = self.sender.send(input);
        self.waker.wake_by_ref();
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.ready.close();
    }
}

/// The state of a client's thread. Jobs are declared after tasks, so that they are reported as
/// closed after their sockets are.
struct Worker<P: Platform> {
    tasks: BTreeMap<WakeSource, (Task<'static>, Waker)>,
    jobs: BTreeMap<u64, Job>,
    /// The jobs that have received log events since the inbox was last empty.
    updated_jobs: Vec<u64>,
    tokens: TokenRefresher,
    /// The last failure to renew the token, so that a broken file is reported only once.
    token_error: Option<Error>,
    events: Publisher,
    /// How long a job may take to open.
    open_timeout: Duration,
    stopping: bool,
    clock: Clock,
    timer: DeadlineTimer<P>,
    inbox: Inbox,
    mailbox: Mailbox,
}

/// Runs a client until it has shut down.
pub(super) async fn run<P: Platform>(
    (inbox, mailbox): (Inbox, Mailbox),
    tokens: TokenRefresher,
    timeout: Duration,
) {
    inbox.waker.wake_by_ref();
    let mut worker = Worker::<P> {
        tasks: BTreeMap::new(),
        jobs: BTreeMap::new(),
        updated_jobs: Vec::new(),
        tokens,
        token_error: None,
        events: Publisher::default(),
        open_timeout: timeout,
        stopping: false,
        clock: Clock::start(),
        timer: DeadlineTimer::new(inbox.waker.clone()),
        inbox,
        mailbox,
    };
    let mut woken = Vec::new();
    poll_fn(|cx| worker.poll(cx, &mut woken)).await;
}

impl<P: Platform> Worker<P> {
    fn poll(
        &mut self,
        cx: &Context<'_>,
        woken: &mut Vec<Arc<SourceWaker<WakeSource>>>,
    ) -> Poll<()> {
        self.mailbox.ready.take_ready(cx.waker(), woken);
        for source in woken.drain(..).map(|source| source.take_token()) {
            if source == WakeSource::Control {
                self.process_inbox();
            } else if let Some((task, waker)) = self.tasks.get_mut(&source)
                && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
            {
                self.tasks.remove(&source);
            }
        }
        if self.stopping && self.jobs.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Handles the inbox and all expired deadlines.
    fn process_inbox(&mut self) {
        self.timer.poll();
        let now = self.clock.now();
        while let Ok(input) = self.mailbox.inputs.try_recv() {
            self.handle(now, input);
        }
        for id in std::mem::take(&mut self.updated_jobs) {
            let Some(job) = self.jobs.get_mut(&id) else { continue };
            if let Some(event) = job.take_online_event() {
                self.events.publish(Some(id), event);
                job.mark_open();
            }
        }
        match self.tokens.tick(now) {
            Some(RenewalStep::Start(token)) => {
                let inbox = self.inbox.clone();
                let task = async move { inbox.send(Input::Token(token.await)) };
                self.spawn(WakeSource::TokenCallback, Box::pin(task));
            }
            Some(RenewalStep::Finish(result)) => self.on_token(now, result),
            None => {}
        }
        let deadline = |job: &Job| job.opening.as_ref()?.deadline;
        for id in self.matching_job_ids(|job| deadline(job).is_some_and(|at| at <= now)) {
            if let Some(error) = self.jobs.get_mut(&id).map(Job::timeout_error) {
                self.end_job(id, error);
            }
        }
        let next = self.jobs.values().filter_map(deadline).chain(self.tokens.deadline()).min();
        if !self.timer.set(next, self.clock) {
            self.inbox.waker.wake_by_ref();
        }
    }

    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::Start(_) if self.stopping => {}
            Input::Start(job) => self.start(now, *job),
            Input::Drain(id) => {
                self.jobs.get(&id).into_iter().for_each(Job::reset_unclaimed);
                self.drain(id);
            }
            Input::Subscribe(subscriber) => self.events.subscribe(subscriber),
            Input::Shutdown => {
                self.stopping = true;
                self.matching_job_ids(|_| true).into_iter().for_each(|id| self.drain(id));
            }
            Input::Log(id, log_event) => {
                let Some(job) = self.jobs.get_mut(&id) else { return };
                let is_final = matches!(*log_event, LogEvent::Rejected { .. });
                // The agent retries at once if the rejected token has already been replaced.
                let is_outdated =
                    matches!(*log_event, LogEvent::Offline { retry: Duration::ZERO, .. });
                let (event, error) = job.on_log_event(*log_event);
                let error = error.filter(|error| !(is_outdated && error.is_token_error()));
                self.updated_jobs.push(id);
                if let Some(event) = event {
                    self.events.publish(Some(id), event);
                }
                if let Some(error) = error {
                    self.on_failure(now, id, error, is_final);
                }
            }
            Input::Opened(id) => self.jobs.get_mut(&id).into_iter().for_each(Job::mark_open),
            Input::TokenRejected => self.tokens.renew_before(now, None),
            Input::Ended(id, error) => self.on_failure(now, id, error, true),
            Input::Token(result) => self.on_token(now, result),
        }
    }

    fn start(&mut self, now: Instant, mut job: Job) {
        let id = job.id();
        let is_missing = self.tokens.awaits_first_token();
        let opening = job.opening.get_or_insert_default();
        let deadline = (self.open_timeout < FOREVER).then(|| now + self.open_timeout);
        opening.deadline = deadline;
        opening.awaits_token = is_missing;
        opening.token_renewed = is_missing;
        job.number_replica(self.jobs.values());
        self.jobs.insert(id, job);
        if is_missing { self.tokens.renew_before(now, deadline) } else { self.start_attempt(id) }
    }

    fn start_attempt(&mut self, id: u64) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        match job.start_attempt::<P>(self.tokens.current(), &self.inbox) {
            Ok(task) => task.into_iter().for_each(|task| self.spawn(WakeSource::Job(id), task)),
            Err(error) => self.end_job(id, error),
        }
    }

    fn drain(&mut self, id: u64) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        // A tunnel can have calls before it is reported as online.
        if job.opening.is_some() && !job.is_tunnel_running() {
            return self.end_job(id, Error::closed());
        }
        job.drain();
    }

    /// Handles a failed attempt. `is_final` is set unless the job's agent retries by itself.
    fn on_failure(&mut self, now: Instant, id: u64, error: Error, is_final: bool) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        // Some gateways verify tokens too.
        let may_renew =
            (error.is_token_error() || error.is_denied_by_gateway()) && self.tokens.is_renewable();
        // An agent also retries after these errors, but a caller that is waiting receives them.
        let ends_opening = is_final || error.is_token_error() || error.kind() == ErrorKind::Tls;
        match &mut job.opening {
            Some(opening)
                if ends_opening
                    && may_renew
                    && (!opening.token_renewed || opening.awaits_token) =>
            {
                opening.token_renewed = true;
                opening.awaits_token = true;
                opening.error = Some(error);
                if opening.token.as_deref() == self.tokens.current() {
                    self.tokens.renew_before(now, opening.deadline);
                } else {
                    self.start_attempt(id);
                }
            }
            _ if is_final => self.end_job(id, error),
            Some(_) if ends_opening => self.end_job(id, error),
            opening => {
                if let Some(opening) = opening {
                    opening.error = Some(error);
                }
                if may_renew {
                    self.tokens.request_renewal(now);
                }
            }
        }
    }

    /// Handles the result of renewing the token.
    fn on_token(&mut self, now: Instant, result: Result<String, String>) {
        self.tasks.remove(&WakeSource::TokenCallback);
        let result = self.tokens.finish_renewal(now, result);
        if let (Ok(true), Some(token)) = (&result, self.tokens.current()) {
            self.jobs.values().for_each(|job| job.set_token(token));
        }
        let before = std::mem::replace(&mut self.token_error, result.clone().err());
        if let Some(error) = self.token_error.clone().filter(|error| Some(error) != before.as_ref())
        {
            log::token_renewal_failed(&error);
            self.events.publish(None, Event::TokenFailed { error });
        }
        for id in self.matching_job_ids(|job| {
            job.opening.as_ref().is_some_and(|opening| opening.awaits_token)
        }) {
            let rejection = self.jobs.get(&id).and_then(|job| job.opening.as_ref()?.error.clone());
            match (result.clone(), rejection) {
                // A captive portal also blocks the issuer of tokens.
                (Err(_), Some(error)) if error.is_denied_by_gateway() => self.end_job(id, error),
                (Err(error), _) | (Ok(false), Some(error)) => self.end_job(id, error),
                (Ok(_), _) => self.start_attempt(id),
            }
        }
    }

    /// Removes a job and closes its sockets. A handle that is still waiting receives `error`.
    fn end_job(&mut self, id: u64, error: Error) {
        self.tasks.remove(&WakeSource::Job(id));
        if let Some(event) = self.jobs.remove(&id).and_then(|job| job.end(error)) {
            self.events.publish(Some(id), event);
        }
    }

    fn spawn(&mut self, source: WakeSource, task: Task<'static>) {
        let waker = self.mailbox.ready.waker(source);
        waker.wake_by_ref();
        self.tasks.insert(source, (task, waker));
    }

    fn matching_job_ids(&self, wanted: impl Fn(&Job) -> bool) -> Vec<u64> {
        self.jobs.values().filter(|job| wanted(job)).map(Job::id).collect()
    }
}

/// Timeouts of this length or more never expire.
const FOREVER: Duration = Duration::from_hours(100 * 365 * 24);
