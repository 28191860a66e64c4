//! The admin API: health, readiness, metrics, status and revocation (`spec/admin.md`).
//!
//! An [`Intake`] finds the route of a request, authorizes the caller and reads the body. The
//! worker answers probes and static pages itself. Any other [`Request`] waits in its
//! [`OpenRequests`] for the control plane, which runs it with [`queries::Queries`] or makes a change.

mod intake;
mod open_requests;
pub(super) mod queries;
mod request;
mod routes;
mod scopes;
mod tenant_rates;

pub(super) use intake::{Intake, Next};
pub use open_requests::Renderer;
pub(super) use open_requests::{Asker, OpenRequests};
pub use request::{Caller, Operation, Request, RequestId, Response};
pub(super) use routes::peer_request;
pub(super) use tenant_rates::TenantRates;

use super::admit::Admission;
use super::check::{Check, Decision};
use super::connection::{Action, Connection, Inactivity, Role, Step};
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{Event, Port};
use crate::protocols::http1::server as http1;
use crate::proxy::local_response::{self, Reply};

/// An HTTP/1 connection to the admin port.
#[derive(Debug)]
pub(super) struct AdminConnection {
    http: http1::Machine,
    actions: VecDeque<Action>,
    clock: Monotonic,
    /// The time of the last socket event.
    active: Instant,
    /// Whether any request on this connection has been answered.
    answered: bool,
    ready: bool,
    state: State,
    unix_time: Option<UnixTime>,
    closed: bool,
    admission: Admission,
    renderer: Renderer,
}

/// The progress of the current request.
#[derive(Default, Debug)]
enum State {
    /// There is no request, or it has been answered.
    #[default]
    Idle,
    /// The token is being verified, or the body is being read.
    Intake(Box<Intake>),
    /// The control plane has the request.
    Running,
}

impl AdminConnection {
    /// Creates the state for a newly accepted connection.
    pub(super) fn new(now: Instant, ready: bool, admission: Admission, renderer: Renderer) -> Self {
        Self {
            http: http1::Machine::new(now, Arc::clone(&admission.config.limits)),
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            active: now,
            answered: false,
            ready,
            state: State::Idle,
            unix_time: None,
            closed: false,
            admission,
            renderer,
        }
    }

    /// Sets the readiness that `/ready` reports.
    pub(super) fn ready(&mut self, ready: bool) {
        self.ready = ready;
    }

    fn pump(&mut self) {
        while let Some(action) = self.http.poll() {
            match action {
                http1::Action::Request(request) => self.begin(request),
                http1::Action::Malformed(reason) => {
                    self.answer(local_response::error_response(reason, ""))
                }
                http1::Action::Data { bytes, end } => self.add_to_body(&bytes, end),
                http1::Action::Trailers(_) => self.add_to_body(&[], true),
                http1::Action::Finish => self.actions.push_back(Action::Finish),
                http1::Action::Closed(_) => self.close(),
                http1::Action::Taken(_) | http1::Action::Finished => {}
                http1::Action::Canceled(_) => self.state = State::Idle,
            }
        }
    }

    fn begin(&mut self, request: http1::Request) {
        let mut intake = Box::new(Intake::new(Port::Admin, request));
        let next = intake.start(&self.admission, self.unix_time);
        self.state = State::Intake(intake);
        self.perform(next);
    }

    fn add_to_body(&mut self, bytes: &[u8], end: bool) {
        if let State::Intake(intake) = &mut self.state
            && let Some(next) = intake.on_data(bytes, end)
        {
            self.perform(next);
        }
    }

    fn perform(&mut self, next: Next) {
        let now = self.clock.now();
        match next {
            Next::Verify(token) => {
                self.actions.push_back(Action::Check(Check::Token(Port::Admin, token, None)));
            }
            Next::Read(interim, credit) => {
                if let Some(head) = interim {
                    self.http.handle(now, http1::Input::Respond { head, end: false });
                }
                self.http.handle(now, http1::Input::Credit(credit));
            }
            Next::Reply(reply) => self.answer(reply),
            Next::Ready if self.ready => self.answer(local_response::plain_text(200, "ready\n")),
            Next::Ready => self.answer(local_response::plain_text(503, "not ready\n")),
            Next::Page(page) => self.answer(self.renderer.page(page)),
            Next::Run(request) => {
                self.state = State::Running;
                self.actions.push_back(Action::Admin(request));
            }
        }
    }

    fn answer(&mut self, (head, bytes): Reply) {
        let now = self.clock.now();
        (self.answered, self.state) = (true, State::Idle);
        self.http.handle(now, http1::Input::Respond { head, end: false });
        self.http.handle(now, http1::Input::Data { bytes, end: true });
    }

    fn close(&mut self) {
        if !self.closed {
            self.closed = true;
            self.actions.push_back(Action::Closed);
        }
    }
}

impl Connection for AdminConnection {
    fn inactivity(&self) -> Option<Inactivity> {
        let stalled = self.http.waits_for_client().then_some(Inactivity::Stalled(self.active));
        let idle = if self.answered { Inactivity::Idle } else { Inactivity::Silent };
        let idle = self.http.is_idle().then_some(idle(self.active));
        idle.or(stalled).filter(|_| self.actions.is_empty())
    }

    fn evict(&mut self, _now: Instant) {
        if self.http.is_idle() {
            self.actions.push_back(Action::Finish);
        }
        self.close();
    }

    fn event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        self.active = now;
        if self.closed {
            return;
        }
        if let Event::Lost(_) = event {
            return self.close();
        }
        self.http.handle(now, event.into());
        self.pump();
    }

    fn tick(&mut self, now: Instant) {
        let now = self.clock.advance(now);
        if !self.closed {
            self.http.tick(now);
            self.pump();
        }
    }

    fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        if self.closed { None } else { self.http.deadline() }
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.http.outbox())
    }

    fn read_capacity(&self) -> usize {
        self.http.read_capacity()
    }

    fn admission(&mut self) -> Option<&mut Admission> {
        Some(&mut self.admission)
    }

    fn role(&self) -> Role {
        Role::Operator
    }

    fn expire(&mut self, now: Instant) {
        self.http.handle(self.clock.advance(now), http1::Input::Last);
    }

    fn drain(&mut self, now: Instant, step: Step) {
        let now = self.clock.advance(now);
        if step == Step::Close && !self.closed {
            self.http.handle(now, http1::Input::Drain);
            self.pump();
        }
    }

    fn is_closed(&self) -> bool {
        self.closed
    }

    fn set_unix_time(&mut self, now: Instant, unix_time: UnixTime) {
        self.unix_time = Some(unix_time);
        self.http.handle(now, http1::Input::Wall(unix_time));
    }

    fn decided(&mut self, now: Instant, decision: &Decision) {
        self.clock.advance(now);
        if !self.closed
            && let State::Intake(intake) = &mut self.state
            && let Some(next) = intake.on_decision(now, decision, self.unix_time)
        {
            self.perform(next);
            self.pump();
        }
    }

    fn replied(&mut self, now: Instant, reply: Reply) {
        self.clock.advance(now);
        if !self.closed && matches!(self.state, State::Running) {
            self.answer(reply);
            self.pump();
        }
    }
}
