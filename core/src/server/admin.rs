//! The admin API: health, readiness, metrics, status and revocation (`spec/admin.md`).
//!
//! A connection finds the route of a request, authorizes the caller and reads the body. It answers
//! probes and static pages itself. Any other [`Request`] waits in the worker's [`OpenRequests`]
//! for the control plane, which runs it with [`queries::Queries`] or changes the revocations.

mod open_requests;
pub(super) mod queries;
mod request;
mod routes;

pub(super) use open_requests::OpenRequests;
pub use open_requests::Renderer;
pub use request::{Caller, Operation, Request, RequestId, Response};
pub(super) use routes::peer_request;

use super::admit::Admission;
use super::answer::{self, Reply};
use super::check::{Check, Decision};
use super::connection::{Action, Connection, Inactivity, Role, Step};
use crate::auth::Token;
use crate::head::{Fields, ResponseHead};
use crate::host::{Event, Port};
use crate::http1::{framing, server as http1};
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::time::{Instant, Monotonic};
use crate::varint::{narrow, wide};
use crate::wall::Wall;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::sync::Arc;
use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode};
use routes::{Route, route};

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
    wall: Option<Wall>,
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
    /// The token is being verified. Holds the body, if it has been read.
    Verifying(Token, http1::Request, Option<Bytes>),
    /// The caller is authorized, and has sent this much of the body.
    Reading(Token, http1::Request, BytesMut),
    /// The control plane has the request.
    Running,
}

impl AdminConnection {
    /// Creates the state for a newly accepted connection.
    pub(super) fn new(now: Instant, ready: bool, admission: Admission, renderer: Renderer) -> Self {
        Self {
            http: http1::Machine::new(now, Arc::clone(&admission.settings.limits)),
            actions: VecDeque::new(),
            clock: Monotonic::starting_at(now),
            active: now,
            answered: false,
            ready,
            state: State::Idle,
            wall: None,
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
                http1::Action::Request(request) => self.authorize(request),
                http1::Action::Malformed(reason) => self.answer(answer::error_response(reason, "")),
                http1::Action::Data { bytes, end } => self.add_to_body(&bytes, end),
                http1::Action::Trailers(_) => self.add_to_body(&[], true),
                http1::Action::Finish => self.actions.push_back(Action::Finish),
                http1::Action::Closed(_) => self.close(),
                http1::Action::Taken(_) | http1::Action::Finished => {}
                http1::Action::Canceled(_) => self.state = State::Idle,
            }
        }
    }

    /// Authorizes a request. Routes that expose node data require a token if the admin port is
    /// configured for tokens.
    fn authorize(&mut self, request: http1::Request) {
        let route = route(&request.head, self.wall);
        // Probes are exempt, because some load balancers send a name of their own as `Host`.
        if !self.admission.allows_admin_host(&request.head)
            && !matches!(route, Ok(Route::Health | Route::Ready))
        {
            return self.answer(answer::error_with_message(Reason::Forbidden, &UNKNOWN_HOST, ""));
        }
        let is_protected = matches!(route, Ok(Route::Run(_) | Route::Refuse(_)));
        match self.admission.token(Port::Admin, &request.head.fields, None) {
            // Without authentication the admin port is read-only.
            Ok(None) if is_protected && modifies(&request) => {
                self.answer(answer::error_with_message(Reason::Unauthenticated, &NO_TOKENS, ""));
            }
            Ok(Some(token)) if is_protected => self.verify(token, request, None),
            Err(reason) if is_protected => self.answer(answer::error_response(reason, "")),
            Ok(_) | Err(_) => self.dispatch(route, Caller::Operator(None), Bytes::new()),
        }
    }

    fn verify(&mut self, token: Token, request: http1::Request, body: Option<Bytes>) {
        self.actions.push_back(Action::Check(Check::Token(Port::Admin, token.clone(), None)));
        self.state = State::Verifying(token, request, body);
    }

    /// Starts to read the body of an authorized request.
    fn read_body(&mut self, token: Token, request: http1::Request) {
        if content_length(&request) > Some(wide(BODY_MAX_BYTES)) {
            return self.refuse_body();
        }
        let now = self.clock.now();
        if request.head.fields.has_token("expect", "100-continue") {
            let head = ResponseHead::new(StatusCode::CONTINUE, b"Continue", Fields::new());
            self.http.handle(now, http1::Input::Respond { head, end: false });
        }
        self.http.handle(now, http1::Input::Credit(BODY_MAX_BYTES + 1));
        self.state = State::Reading(token, request, BytesMut::new());
        self.add_to_body(&[], false);
    }

    fn add_to_body(&mut self, bytes: &[u8], end: bool) {
        let State::Reading(_, request, body) = &mut self.state else { return };
        body.extend_from_slice(bytes);
        // The end of a body that precedes a protocol upgrade is not signaled.
        let end =
            end || request.upgrade && body.len() >= narrow(content_length(request).unwrap_or(0));
        if body.len() > BODY_MAX_BYTES {
            self.refuse_body();
        } else if end && let State::Reading(token, request, body) = core::mem::take(&mut self.state)
        {
            // The token may have expired or been revoked while the body arrived.
            self.verify(token, request, Some(body.freeze()));
        }
    }

    fn refuse_body(&mut self) {
        let why = format!("the request body is larger than {BODY_MAX_BYTES} bytes");
        let json = format!(r#"{{"error":"{why}","code":"body_too_large","request_id":""}}"#) + "\n";
        self.answer(answer::json(413, json.as_bytes()));
    }

    fn dispatch(&mut self, route: Result<Route, Reply>, caller: Caller, body: Bytes) {
        let reply = match route {
            Ok(Route::Health) => answer::plain(200, "ok\n"),
            Ok(Route::Ready) if self.ready => answer::plain(200, "ready\n"),
            Ok(Route::Ready) => answer::plain(503, "not ready\n"),
            Ok(Route::Page(page)) => self.renderer.page(page, None),
            Ok(Route::Refuse(reply)) | Err(reply) => reply,
            Ok(Route::Run(operation)) => {
                self.state = State::Running;
                let request = Request { body, ..Request::new(caller, operation) };
                return self.actions.push_back(Action::Admin(Box::new(request)));
            }
        };
        self.answer(reply);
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

    fn room(&self) -> usize {
        self.http.room()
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

    fn wall(&mut self, now: Instant, wall: Wall) {
        self.wall = Some(wall);
        self.http.handle(now, http1::Input::Wall(wall));
    }

    fn decided(&mut self, now: Instant, decision: &Decision) {
        let Decision::Token(at, access) = decision else { return };
        self.clock.advance(now);
        let is_awaited = matches!(&self.state, State::Verifying(token, ..) if *token == at.1);
        if !self.closed
            && is_awaited
            && let State::Verifying(token, request, body) = core::mem::take(&mut self.state)
        {
            match access.clone().and_then(|access| access.unexpired(now)) {
                Ok(_) if body.is_none() && modifies(&request) && !request.end => {
                    self.read_body(token, request);
                }
                Ok(access) => {
                    let caller = Caller::Operator(Some(access.shared_grant()));
                    let route = route(&request.head, self.wall);
                    self.dispatch(route, caller, body.unwrap_or_default());
                }
                Err(reason) => self.answer(answer::error_response(reason, "")),
            }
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

fn modifies(request: &http1::Request) -> bool {
    request.head.method != Method::GET && request.head.method != Method::HEAD
}

fn content_length(request: &http1::Request) -> Option<u64> {
    framing::content_length(&request.head.fields).ok().flatten()
}

/// The maximum size of a request body. Only callers with a valid token can send one.
const BODY_MAX_BYTES: usize = 1 << 20;

/// The error message for a request that would change something, on
/// an admin port without authentication.
const NO_TOKENS: &str = "cannot make changes because the admin port has no \
    authentication: set admin.auth.keys-file or admin.auth.rules-file";

/// The error message for a request to a host name that the admin port does not accept.
const UNKNOWN_HOST: &str = "the admin port does not accept this host name: use an IP address or \
    localhost, or add the name to admin.allowed-hosts";
