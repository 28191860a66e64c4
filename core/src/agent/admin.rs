//! An agent's admin port, which serves `/health`, `/ready` and `/metrics` (`spec/agent.md`).

use super::message::Message;
use super::status::Status;
use crate::access::rebinding;
use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::host::{Action, Address, App, Input, Io};
use crate::protocols::head::RequestHead;
use crate::protocols::http1::server as http1;
use crate::proxy::exposition::{BuildInfo, Format, RenderedPage, negotiate_format};
use crate::proxy::local_response::{self, Reply};
use http::Method;

/// The state machine of an agent's admin port.
///
/// It runs at [`Address::Node`], and answers each request with a fresh [`Status`] from every worker.
/// It finishes on [`Message::Drain`], which must follow the last worker's exit.
#[derive(Debug)]
pub struct AdminPort {
    io: Io<Self>,
    options: AdminOptions,
    workers: Vec<WorkerState>,
}

/// The configuration of an [`AdminPort`].
#[derive(Clone, Debug)]
pub struct AdminOptions {
    /// The number of workers.
    pub worker_count: u16,
    /// If set, `/metrics` accepts only IP addresses, `localhost` and these names in `Host`.
    pub allowed_hosts: Option<Vec<String>>,
    /// Facts about the process, for the metrics.
    pub build_info: BuildInfo,
    /// Formats the metrics.
    pub render_metrics: fn(&BuildInfo, &Status, Format) -> RenderedPage,
}

/// What the admin port knows about a worker.
#[derive(Clone, Default, Debug)]
struct WorkerState {
    status: Status,
    /// Whether a status request is unanswered.
    is_status_pending: bool,
}

/// The state of a connection to the admin port.
#[derive(Debug)]
pub struct Client {
    /// The time of the accept or of the last request.
    last_active: Instant,
    /// The request that waits for the workers.
    pending_request: Option<Route>,
}

#[derive(Clone, Copy, Debug)]
enum Route {
    Health,
    Ready,
    Metrics(Format),
}

impl AdminPort {
    /// Creates the state machine.
    pub fn new(options: AdminOptions) -> Self {
        let workers = alloc::vec![WorkerState::default(); options.worker_count.into()];
        Self { io: Io::default(), options, workers }
    }

    fn on_request(&mut self, conn: ConnId, head: &RequestHead) {
        let route = match self.route(head) {
            Ok(route) => route,
            Err(refusal) => return self.respond(conn, refusal),
        };
        let now = self.io.clock.now();
        if let Some(client) = self.io.conns.get_mut(conn) {
            client.own = Client { last_active: now, pending_request: Some(route) };
        }
        for (id, worker) in (0..).map(WorkerId).zip(&mut self.workers) {
            if !worker.status.finished && !core::mem::replace(&mut worker.is_status_pending, true) {
                let to = Address::Worker(id);
                let message = Message::StatusRequest;
                self.io.actions.push_back(Action::Letter { to, letter: message });
            }
        }
    }

    fn route(&self, head: &RequestHead) -> Result<Route, Reply> {
        let route = match head.target().split(|byte| *byte == b'?').next().unwrap_or_default() {
            b"/health" => Route::Health,
            b"/ready" => Route::Ready,
            b"/metrics" => Route::Metrics(negotiate_format(head)),
            _ => return Err(local_response::error_response(Reason::NotFound, "")),
        };
        if head.method != Method::GET && head.method != Method::HEAD {
            let (mut head, body) = local_response::error_response(Reason::MethodNotAllowed, "");
            head.fields.set(b"allow", b"GET, HEAD");
            return Err((head, body));
        }
        let allowed = self
            .options
            .allowed_hosts
            .as_ref()
            .is_none_or(|names| rebinding::is_host_allowed(head, names));
        if !allowed && matches!(route, Route::Metrics(_)) {
            return Err(local_response::error_with_message(
                Reason::Forbidden,
                &UNKNOWN_HOST_MESSAGE,
                "",
            ));
        }
        Ok(route)
    }

    /// Returns a request that can be answered, because all workers have responded or it has waited
    /// long enough.
    fn next_answerable_request(&self) -> Option<(ConnId, Route)> {
        let complete = self.workers.iter().all(|worker| !worker.is_status_pending);
        self.io.conns.iter().find_map(|(conn, client)| {
            let is_due =
                complete || client.last_active + WORKER_STATUS_TIMEOUT <= self.io.clock.now();
            Some((conn, client.pending_request.filter(|_| is_due)?))
        })
    }

    fn build_reply(&self, route: Route) -> Reply {
        let mut status = Status::default();
        for worker in &self.workers {
            status.add(&worker.status);
            status.unresponsive_workers += usize::from(worker.is_status_pending);
        }
        match (route, status.not_ready_reason()) {
            (Route::Health, _) if status.unresponsive_workers == 0 => {
                local_response::plain_text(200, "ok\n")
            }
            (Route::Health, _) => local_response::plain_text(503, "a worker is not responding\n"),
            (Route::Ready, None) => local_response::plain_text(200, "ready\n"),
            (Route::Ready, Some(why)) => {
                local_response::plain_text(503, &format!("not ready: {why}\n"))
            }
            (Route::Metrics(format), _) => {
                local_response::admin_page(&(self.options.render_metrics)(
                    &self.options.build_info,
                    &status,
                    format,
                ))
            }
        }
    }

    fn respond(&mut self, conn: ConnId, (head, bytes): Reply) {
        self.stop_waiting(conn);
        self.io.say(conn, http1::Input::Respond { head, end: false });
        self.io.say(conn, http1::Input::Data { bytes, end: true });
    }

    fn stop_waiting(&mut self, conn: ConnId) {
        if let Some(client) = self.io.conns.get_mut(conn) {
            client.pending_request = None;
        }
    }
}

impl App for AdminPort {
    type Machine = http1::Machine;
    type Own = Client;
    type Key = ();
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        if let Input::Accepted { conn, .. } = input {
            let client = Client { last_active: self.io.clock.now(), pending_request: None };
            accept_http(self, conn, client, |client| client.last_active);
        } else if let Input::Letter(Message::Drain) = input {
            self.io.actions.push_back(Action::Done);
        } else if let Input::Letter(Message::Status(id, status)) = input
            && let Some(worker) = self.workers.get_mut(usize::from(id.0))
        {
            *worker = WorkerState { status: *status, is_status_pending: false };
        }
    }

    fn act(&mut self, conn: ConnId, action: http1::Action) {
        match action {
            http1::Action::Request(request) => self.on_request(conn, &request.head),
            http1::Action::Malformed(reason) => {
                self.respond(conn, local_response::error_response(reason, ""));
            }
            http1::Action::Data { bytes, .. } => {
                self.io.say(conn, http1::Input::Credit(bytes.len()));
            }
            http1::Action::Canceled(_) => self.stop_waiting(conn),
            http1::Action::Trailers(_)
            | http1::Action::Taken(_)
            | http1::Action::Finished
            | http1::Action::Finish
            | http1::Action::Closed(_) => {}
        }
    }

    fn settle(&mut self) {
        while let Some((conn, route)) = self.next_answerable_request() {
            self.respond(conn, self.build_reply(route));
            self.run(conn);
        }
        let waiting = self.io.conns.iter().filter(|(_, client)| client.pending_request.is_some());
        if let Some(since) = waiting.map(|(_, client)| client.last_active).min() {
            self.io.timers.set((), since + WORKER_STATUS_TIMEOUT);
        }
    }
}

/// Accepts an HTTP/1 connection on one of an agent's local ports. At the limit, it replaces the
/// least recently `active` connection, so that idle connections cannot lock out other clients.
pub fn accept_http<A: App<Machine = http1::Machine>>(
    app: &mut A,
    conn: ConnId,
    client: A::Own,
    active: fn(&A::Own) -> Instant,
) {
    if app.io().conns.len() >= CONNECTIONS_MAX
        && let Some((oldest, _)) = app.io().conns.iter().min_by_key(|(_, held)| active(held))
    {
        app.close(oldest);
    }
    let http = http1::Machine::new(app.io().clock.now(), Arc::default());
    app.io_mut().accept(conn, http, client);
}

/// The maximum number of connections to the admin port, and to the inspector.
const CONNECTIONS_MAX: usize = 64;
/// How long a request waits for the status of the workers.
const WORKER_STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The error message for a request to a host name that the admin port does not accept.
const UNKNOWN_HOST_MESSAGE: &str =
    "the admin port does not accept this host name: use an IP address or localhost";
