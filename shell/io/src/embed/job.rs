//! One tunnel or one outgoing connection of a client, from its first attempt until it has closed.

use super::connection::{self, LazyForwardConfig, NO_ADDRESS};
use super::events::Event;
use super::watch::Watch;
use super::worker::{Inbox, Input};
use super::{Error, ErrorKind};
use crate::config::Agent;
use crate::driver::in_process::{self, Stream};
use crate::driver::mail::Mailboxes;
use crate::driver::process::Task;
use crate::log;
use crate::run::agent::Plan;
use crate::sys::platform::Platform;
use pico_core::Instant;
use pico_core::agent;
use pico_core::agent::BearerToken;
use pico_core::internal::forward;
use pico_core::log_event::LogEvent;
use pico_core::routing::EndpointId;
use std::sync::Arc;

/// The state of a job that its handle can see.
#[derive(Default, Debug)]
pub(super) struct Status {
    /// The result of opening, until the handle takes it. A connection yields its stream.
    pub(super) open_result: Option<Result<Option<Stream>, Error>>,
    pub(super) urls: Vec<String>,
    pub(super) closed: bool,
}

/// What a job runs.
pub(super) enum JobKind {
    /// An agent with one listener.
    Tunnel(Box<Agent>),
    /// A connection to a TCP endpoint.
    Connection(Arc<LazyForwardConfig>, EndpointId),
}

/// The state of a job on the client's thread. Dropping it reports the job as closed.
pub(super) struct Job {
    id: u64,
    endpoint: String,
    status: Arc<Watch<Status>>,
    /// A tunnel's work is consumed by its only attempt, because an agent retries by itself.
    kind: Option<JobKind>,
    running: Option<Running>,
    /// Distinguishes an in-process listener from the client's others for the same endpoint.
    replica_number: Option<u64>,
    /// The state of opening, until it has succeeded or failed.
    pub(super) opening: Option<Opening>,
    /// Whether a tunnel has come online or changed its URLs since this was last published.
    has_pending_event: bool,
    draining: bool,
    /// Whether any event has been published about the job.
    published: bool,
}

/// The state of a job whose handle is waiting.
#[derive(Default)]
pub(super) struct Opening {
    pub(super) deadline: Option<Instant>,
    /// Why the last attempt failed.
    pub(super) error: Option<Error>,
    /// The token of the last attempt.
    pub(super) token: Option<String>,
    /// Whether the job has needed a new token. It fails if that token is rejected too.
    pub(super) token_renewed: bool,
    pub(super) awaits_token: bool,
}

/// The mailbox of a job's state machine.
enum Running {
    Tunnel(Mailboxes<agent::Message>),
    /// A connection, with its stream until the service has accepted it.
    Connection(Mailboxes<forward::Message>, Option<Stream>),
}

impl Job {
    pub(super) fn new(id: u64, endpoint: &str, work: JobKind, status: Arc<Watch<Status>>) -> Self {
        Self {
            id,
            endpoint: endpoint.to_owned(),
            status,
            kind: Some(work),
            running: None,
            replica_number: None,
            opening: Some(Opening::default()),
            has_pending_event: false,
            draining: false,
            published: false,
        }
    }

    /// Makes an in-process listener a replica of its own. Such listeners have no address that
    /// differs, so each takes the lowest free number, which a restarted program assigns again.
    pub(super) fn number_replica<'a>(&mut self, others: impl Iterator<Item = &'a Self>) {
        let Some(JobKind::Tunnel(agent)) = &mut self.kind else { return };
        if agent.options.listeners.iter().all(|listener| listener.in_process.is_none()) {
            return;
        }
        let siblings = others.filter(|other| other.endpoint == self.endpoint);
        let taken: Vec<u64> = siblings.filter_map(|sibling| sibling.replica_number).collect();
        let mut number = 0;
        while taken.contains(&number) {
            number += 1;
        }
        self.replica_number = Some(number);
        agent.options.host_id = agent.options.host_id.map(|id| id.wrapping_add(number));
    }

    pub(super) const fn id(&self) -> u64 {
        self.id
    }

    pub(super) const fn is_tunnel_running(&self) -> bool {
        matches!(self.running, Some(Running::Tunnel(_)))
    }

    /// Starts an attempt with `token`, and returns its task. Returns `None` for a tunnel that is
    /// already running.
    pub(super) fn start_attempt<P: Platform>(
        &mut self,
        token: Option<&str>,
        inbox: &Inbox,
    ) -> Result<Option<Task<'static>>, Error> {
        let id = self.id;
        let token = token.map(str::to_owned);
        let inbox = inbox.clone();
        if let Some(opening) = &mut self.opening {
            opening.token.clone_from(&token);
            opening.awaits_token = false;
        }
        match self.kind.take() {
            None => Ok(None),
            Some(JobKind::Tunnel(mut config)) => {
                config.set_token(token);
                let own = inbox.clone();
                let log_sink =
                    Arc::new(move |log_event| own.send(Input::Log(id, Box::new(log_event))));
                let plan = Plan::new(*config, log_sink)?;
                self.running = Some(Running::Tunnel(plan.mailboxes()));
                let agent = plan.start::<P>()?;
                Ok(Some(Box::pin(async move {
                    agent.await;
                    inbox.send(Input::Ended(id, Error::closed()));
                })))
            }
            Some(JobKind::Connection(lazy, endpoint)) => {
                let mut config = lazy.load()?;
                config.token = token;
                let mailboxes = Mailboxes::new(1);
                let (end, stream) = in_process::pair(NO_ADDRESS);
                let driver =
                    connection::forwarder::<P>(&config, &endpoint, (&mailboxes, 0), Vec::new())?;
                let server = config.server_name();
                let name = self.endpoint.clone();
                self.running = Some(Running::Connection(mailboxes, Some(stream)));
                self.kind = Some(JobKind::Connection(lazy, endpoint));
                Ok(Some(Box::pin(async move {
                    let on_report = |report: &forward::Report| {
                        if let forward::Report::Opened(_) = report {
                            inbox.send(Input::Opened(id));
                        } else if *report == forward::Report::TokenRejected {
                            inbox.send(Input::TokenRejected);
                        }
                    };
                    let ended = connection::run(driver, end, on_report).await;
                    let error =
                        ended.err().map(|why| Error::from_connect_failure(&why, &server, &name));
                    inbox.send(Input::Ended(id, error.unwrap_or_else(Error::closed)));
                })))
            }
        }
    }

    /// Passes a new token to a running tunnel, or to a connection, which needs it to resume.
    pub(super) fn set_token(&self, token: &str) {
        let token = BearerToken(token.to_owned());
        match &self.running {
            Some(Running::Tunnel(mailboxes)) => {
                mailboxes.send_to_workers(agent::Message::Token(token));
            }
            Some(Running::Connection(mailboxes, _)) => {
                mailboxes.send_to_workers(forward::Message::Token(token));
            }
            None => {}
        }
    }

    /// Starts a graceful shutdown.
    pub(super) fn drain(&mut self) {
        self.draining = true;
        match &self.running {
            Some(Running::Tunnel(mailboxes)) => mailboxes.send_to_workers(agent::Message::Drain),
            Some(Running::Connection(mailboxes, _)) => {
                mailboxes.send_to_workers(forward::Message::Drain);
            }
            None => {}
        }
    }

    /// Resets a connection whose `connect` was canceled after it had opened.
    pub(super) fn reset_unclaimed(&self) {
        self.status.update(|status| {
            if let Some(Ok(Some(stream))) = &status.open_result {
                stream.reset();
            }
        });
    }

    /// Reports to the handle that the job is open.
    pub(super) fn mark_open(&mut self) {
        let stream = match &mut self.running {
            Some(Running::Connection(_, stream)) => stream.take(),
            Some(Running::Tunnel(_)) | None => None,
        };
        if self.opening.take().is_some() {
            self.status.update(|status| status.open_result = Some(Ok(stream)));
        }
    }

    /// Ends the job. If the handle is still waiting, it receives `error`. Returns the last event.
    pub(super) fn end(mut self, error: Error) -> Option<Event> {
        if self.opening.take().is_some() {
            self.status.update(|status| status.open_result = Some(Err(error)));
        }
        self.published.then(|| Event::Closed { endpoint: self.endpoint.clone() })
    }

    /// Returns the error for a job that has not opened in time.
    pub(super) fn timeout_error(&mut self) -> Error {
        let Opening { error, awaits_token, .. } = self.opening.get_or_insert_default();
        let (kind, cause) = if *awaits_token {
            (ErrorKind::Token, "the token callback")
        } else {
            (ErrorKind::Unreachable, "the server")
        };
        let message = format!("{}: timed out waiting for {cause}", self.endpoint);
        error.take().unwrap_or_else(|| Error::new(kind, &message))
    }

    /// Handles an event of a tunnel's agent. Returns the event to publish, and the error if the
    /// agent failed to connect.
    pub(super) fn on_log_event(&mut self, log_event: LogEvent) -> (Option<Event>, Option<Error>) {
        // A listener that has been dropped refuses calls on purpose.
        if !(self.draining && matches!(log_event, LogEvent::ServiceUnreachable { .. })) {
            log::event(&log_event);
        }
        let endpoint = self.endpoint.clone();
        #[expect(clippy::wildcard_enum_match_arm, reason = "other events are only logged")]
        let (event, error) = match log_event {
            LogEvent::Online { .. } => {
                self.has_pending_event = true;
                (None, None)
            }
            LogEvent::PublicUrls { urls, .. } => {
                self.status.update(|status| status.urls = urls);
                self.has_pending_event = true;
                (None, None)
            }
            LogEvent::Offline { server, why, retry: retry_in, .. } => {
                self.has_pending_event = false;
                let error = Error::from_outage(why, &server, &endpoint);
                let event = Event::Reconnecting { endpoint, error: error.clone(), retry_in };
                (Some(event), Some(error))
            }
            LogEvent::Rejected { status, code, .. } => {
                (None, Some(Error::from_rejection(status, &code, &endpoint)))
            }
            LogEvent::Draining { calls: in_flight } => {
                self.has_pending_event = false;
                (Some(Event::Draining { endpoint, in_flight }), None)
            }
            _ => (None, None),
        };
        self.published |= event.is_some();
        (event, error)
    }

    /// Returns the `Online` event if one is due. The agent reports the URLs separately, so call this
    /// after all of its pending log events.
    pub(super) fn take_online_event(&mut self) -> Option<Event> {
        std::mem::take(&mut self.has_pending_event).then(|| {
            self.published = true;
            let urls = self.status.read(|status| status.urls.clone());
            Event::Online { endpoint: self.endpoint.clone(), urls }
        })
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.status.update(|status| status.closed = true);
    }
}
