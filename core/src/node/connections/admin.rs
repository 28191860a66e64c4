//! Connections to the admin port.

use super::admin_request::{IncomingRequest, NextStep};
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;
use crate::interface::host::{Event, Port};
use crate::node::connections::admit::Admission;
use crate::node::connections::check::{Check, Decision};
use crate::node::connections::connection::{Action, Connection, Inactivity, Role, ShutdownStep};
use crate::node::model::status::Renderer;
use crate::protocols::http1::server as http1;
use crate::proxy::local_response::{self, Reply};
use core::net::{Ipv4Addr, Ipv6Addr};

const REMOTE_MESSAGE: &str = "other machines can read only /health, /ready and /metrics: connect \
    from the node's machine, as with kubectl port-forward, or set admin.auth.keys-file or \
    admin.remote-status";

/// An HTTP/1 connection to the admin port.
#[derive(Debug)]
pub(in crate::node) struct AdminConnection {
    http: http1::Machine,
    peer: IpAddr,
    actions: VecDeque<Action>,
    clock: Monotonic,
    /// The time of the last socket event.
    last_active: Instant,
    /// Whether any request on this connection has been answered.
    has_responded: bool,
    is_node_ready: bool,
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
    Receiving(Box<IncomingRequest>),
    /// The control plane has the request.
    Running,
}

impl AdminConnection {
    /// Creates the state for a newly accepted connection.
    pub(in crate::node) fn new(
        now: Instant,
        peer: IpAddr,
        ready: bool,
        admission: Admission,
        renderer: Renderer,
    ) -> Self {
        Self {
            http: http1::Machine::new(now, Arc::clone(&admission.config.limits)),
            peer,
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            last_active: now,
            has_responded: false,
            is_node_ready: ready,
            state: State::Idle,
            unix_time: None,
            closed: false,
            admission,
            renderer,
        }
    }

    /// Sets the readiness that `/ready` reports.
    pub(in crate::node) fn set_ready(&mut self, ready: bool) {
        self.is_node_ready = ready;
    }

    fn readiness_reply(&self, requires_peers: bool) -> Reply {
        if !self.is_node_ready {
            let awaits_rules = self.admission.snapshot.registry.is_pending;
            let text = if awaits_rules { AWAITS_RULES_TEXT } else { "not ready\n" };
            local_response::plain_text(503, text)
        } else if requires_peers && self.admission.snapshot.is_cut_off {
            local_response::plain_text(503, "not ready: no other node responds\n")
        } else {
            local_response::plain_text(200, "ready\n")
        }
    }

    fn pump(&mut self) {
        while let Some(action) = self.http.poll() {
            match action {
                http1::Action::Request(request) => self.begin_request(request),
                http1::Action::Malformed(reason) => {
                    self.send_reply(local_response::error_response(reason, ""));
                }
                http1::Action::Data { bytes, end } => self.add_to_body(&bytes, end),
                http1::Action::Trailers(_) => self.add_to_body(&[], true),
                http1::Action::Finish => self.actions.push_back(Action::SendFin),
                http1::Action::Closed(_) => self.close(),
                http1::Action::Taken(_) | http1::Action::Finished => {}
                http1::Action::Canceled(_) => self.state = State::Idle,
            }
        }
    }

    fn begin_request(&mut self, request: http1::Request) {
        let mut intake = Box::new(IncomingRequest::new(Port::Admin, request));
        let peer = self.peer.to_canonical();
        // Other loopback addresses do not count: Istio forwards remote clients from 127.0.0.6.
        let is_local = peer == Ipv4Addr::LOCALHOST || peer == Ipv6Addr::LOCALHOST;
        let mut next = intake.start(&self.admission, is_local, self.unix_time);
        // Only a request without a token runs at once.
        if let NextStep::Run(request) = &next
            && !request.operation.is_metrics()
            && !is_local
            && !self.admission.config.remote_status
        {
            let reply = local_response::error_with_message(Reason::Forbidden, &REMOTE_MESSAGE, "");
            next = NextStep::Reply(reply);
        }
        self.state = State::Receiving(intake);
        self.perform_step(next);
    }

    fn add_to_body(&mut self, bytes: &[u8], end: bool) {
        if let State::Receiving(intake) = &mut self.state
            && let Some(next) = intake.on_data(bytes, end)
        {
            self.perform_step(next);
        }
    }

    fn perform_step(&mut self, next: NextStep) {
        let now = self.clock.now();
        match next {
            NextStep::VerifyToken(token) => {
                self.actions.push_back(Action::Check(Check::Token(Port::Admin, token, None)));
            }
            NextStep::ReadBody(interim, credit) => {
                if let Some(head) = interim {
                    self.http.handle(now, http1::Input::Respond { head, end: false });
                }
                self.http.handle(now, http1::Input::Credit(credit));
            }
            NextStep::Reply(reply) => self.send_reply(reply),
            NextStep::ReportReadiness { requires_peers } => {
                self.send_reply(self.readiness_reply(requires_peers));
            }
            NextStep::Page(page) => self.send_reply(self.renderer.render_page(page)),
            NextStep::Run(request) => {
                self.state = State::Running;
                self.actions.push_back(Action::AdminRequest(request));
            }
        }
    }

    fn send_reply(&mut self, (head, bytes): Reply) {
        let now = self.clock.now();
        self.has_responded = true;
        self.state = State::Idle;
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
    fn eviction_eligibility(&self) -> Option<Inactivity> {
        let stalled = self.http.waits_for_client().then_some(Inactivity::Stalled(self.last_active));
        let idle =
            if self.has_responded { Inactivity::Idle } else { Inactivity::AwaitingFirstRequest };
        let idle = self.http.is_idle().then_some(idle(self.last_active));
        idle.or(stalled).filter(|_| self.actions.is_empty())
    }

    fn evict(&mut self, _now: Instant) {
        if self.http.is_idle() {
            self.actions.push_back(Action::SendFin);
        }
        self.close();
    }

    fn on_socket_event(&mut self, now: Instant, event: Event) {
        let now = self.clock.advance(now);
        self.last_active = now;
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

    fn request_reconnect(&mut self, now: Instant) {
        self.http.handle(self.clock.advance(now), http1::Input::Last);
    }

    fn drain(&mut self, now: Instant, step: ShutdownStep) {
        let now = self.clock.advance(now);
        if step == ShutdownStep::CloseTunnels && !self.closed {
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

    fn on_decision(&mut self, now: Instant, decision: &Decision) {
        self.clock.advance(now);
        if !self.closed
            && let State::Receiving(intake) = &mut self.state
            && let Some(next) = intake.on_decision(now, decision, self.unix_time)
        {
            self.perform_step(next);
            self.pump();
        }
    }

    fn on_reply(&mut self, now: Instant, reply: Reply) {
        self.clock.advance(now);
        if !self.closed && matches!(self.state, State::Running) {
            self.send_reply(reply);
            self.pump();
        }
    }
}

const AWAITS_RULES_TEXT: &str =
    "not ready: waiting for the cluster's rules; the node's log and pico status name the cause\n";
