//! Connections to the admin port: health, readiness, metrics, the status API and revocation.

use super::admit::Admission;
use super::answer::{self, Reply};
use super::check::{Check, Decision};
use super::cluster_query::Origin;
use super::connection::{Action, Connection, Inactivity, Role, Step};
use super::settings::Settings;
use super::status::{Format, Page, Query, Revoke, Route, methods, route};
use crate::auth::{Revocation, Token};
use crate::head::RequestHead;
use crate::host::{Event, Port};
use crate::http1::server as http1;
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::time::{Instant, Monotonic};
use crate::wall::Wall;
use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::sync::Arc;

/// An HTTP/1 connection to the admin port.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct AdminConnection {
    http: http1::Machine,
    actions: VecDeque<Action>,
    clock: Monotonic,
    /// The time of the last socket event.
    active: Instant,
    /// Whether any request on this connection has been answered.
    answered: bool,
    ready: bool,
    /// Whether the current request is waiting for the result of a status query.
    waiting: bool,
    /// The request that is waiting for its token to be verified.
    pending: Option<(Token, RequestHead)>,
    wall: Option<Wall>,
    closed: bool,
    admission: Admission,
    settings: Arc<Settings>,
}

impl AdminConnection {
    /// Creates the state for a newly accepted connection.
    pub(super) fn new(
        now: Instant,
        ready: bool,
        admission: Admission,
        settings: Arc<Settings>,
    ) -> Self {
        let mut clock = Monotonic::default();
        clock.advance(now);
        Self {
            http: http1::Machine::new(now, Arc::clone(&settings.limits)),
            actions: VecDeque::new(),
            clock,
            active: now,
            answered: false,
            ready,
            waiting: false,
            pending: None,
            wall: None,
            closed: false,
            admission,
            settings,
        }
    }

    /// Sets the readiness that `/ready` reports.
    pub(super) fn ready(&mut self, ready: bool) {
        self.ready = ready;
    }

    fn pump(&mut self) {
        let now = self.clock.now();
        while let Some(action) = self.http.poll() {
            match action {
                http1::Action::Request(request) => self.requested(request.head),
                http1::Action::Malformed(reason) => self.answer(answer::error_response(reason, "")),
                http1::Action::Data { bytes, .. } => {
                    self.http.handle(now, http1::Input::Credit(bytes.len()));
                }
                http1::Action::Finish => self.actions.push_back(Action::Finish),
                http1::Action::Closed(_) => self.close(),
                http1::Action::Trailers(_) | http1::Action::Taken(_) | http1::Action::Finished => {}
                http1::Action::Canceled(_) => (self.waiting, self.pending) = (false, None),
            }
        }
    }

    /// Authorizes a request. Metrics, status and revocation require a token if the admin port is
    /// configured for tokens. Routes that expose no node data are always public.
    fn requested(&mut self, head: RequestHead) {
        // Probes are exempt, because some load balancers send a name of their own as `Host`.
        if !self.admission.allows_admin_host(&head)
            && !matches!(route(&head), Ok(Route::Health | Route::Ready))
        {
            return self.answer(answer::error_with_message(Reason::Forbidden, &UNKNOWN_HOST, ""));
        }
        let (is_protected, modifies) = match route(&head) {
            Ok(Route::Metrics(_) | Route::Status(..) | Route::ClusterQuery(_)) => (true, false),
            Ok(Route::Revoke(_) | Route::Unrevoke(..) | Route::TokenAsName) => (true, true),
            Ok(_) | Err(_) => (false, false),
        };
        match self.admission.token(Port::Admin, &head.fields, None) {
            // Without authentication the admin port is read-only.
            Ok(None) if modifies => {
                self.answer(answer::error_with_message(Reason::Unauthenticated, &NO_TOKENS, ""));
            }
            Ok(Some(token)) if is_protected => {
                self.actions.push_back(Action::Check(Check::Token(
                    Port::Admin,
                    token.clone(),
                    None,
                )));
                self.pending = Some((token, head));
            }
            Err(reason) if is_protected => self.answer(refusal(reason, &head)),
            Ok(_) | Err(_) => self.dispatch(&head),
        }
    }

    fn dispatch(&mut self, head: &RequestHead) {
        let Some(write) = self.settings.write else { return self.respond_to_probe(head) };
        let page = match route(head) {
            Ok(Route::Health | Route::Ready) => return self.respond_to_probe(head),
            Ok(Route::Metrics(format)) => return self.inquire(Query::Metrics, None, format),
            Ok(Route::Status(query, node)) => {
                return self.inquire(query, node, Format::Prometheus);
            }
            Ok(Route::ClusterQuery(target)) => {
                return self.wait_for(Action::ClusterQuery(Origin::Operator, target));
            }
            Ok(Route::Revoke(request)) => return self.revoke(request),
            Ok(Route::Unrevoke(of, name)) => return self.wait_for(Action::Unrevoke(of, name)),
            Ok(Route::TokenAsName) => {
                let reason = Reason::InvalidQuery;
                return self.answer(answer::error_with_message(reason, &TOKEN_AS_NAME, ""));
            }
            Ok(Route::Home) => Page::Home,
            Ok(Route::Script) => Page::Script,
            Ok(Route::Style) => Page::Style,
            Ok(Route::Description) => Page::Description,
            Err(reason) => return self.answer(refusal(reason, head)),
        };
        self.answer(answer::page(&write(page)));
    }

    /// Answers health and readiness checks, and responds with 404 to the other routes. Used if no
    /// page renderer (`Settings::write`) is configured.
    fn respond_to_probe(&mut self, head: &RequestHead) {
        self.answer(match route(head) {
            Ok(Route::Health) => answer::plain(200, "ok\n"),
            Ok(Route::Ready) if self.ready => answer::plain(200, "ready\n"),
            Ok(Route::Ready) => answer::plain(503, "not ready\n"),
            Ok(
                Route::Home
                | Route::Script
                | Route::Style
                | Route::Description
                | Route::Metrics(_)
                | Route::Status(..)
                | Route::ClusterQuery(_)
                | Route::Revoke(_)
                | Route::Unrevoke(..)
                | Route::TokenAsName,
            ) => refusal(Reason::NotFound, head),
            Err(reason) => refusal(reason, head),
        });
    }

    fn inquire(&mut self, query: Query, node: Option<String>, format: Format) {
        self.wait_for(Action::Inquire(query, node, format));
    }

    fn revoke(&mut self, Revoke { of, name, lasts, issuer_omitted }: Revoke) {
        let Some(wall) = self.wall else {
            return self.answer(answer::error_response(Reason::Internal, ""));
        };
        let at = u32::try_from(wall.as_unix()).unwrap_or(u32::MAX);
        let revocation = Revocation::lasting(of, name, at, lasts);
        if issuer_omitted {
            self.wait_for(Action::RevokeIfUnambiguous(revocation));
        } else {
            self.inquire(Query::Revoke(revocation), None, Format::Prometheus);
        }
    }

    /// Requests an action whose result is the response to the current request.
    fn wait_for(&mut self, action: Action) {
        self.waiting = true;
        self.actions.push_back(action);
    }

    fn answer(&mut self, (head, bytes): Reply) {
        let now = self.clock.now();
        self.answered = true;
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
        if self.closed {
            return;
        }
        if let Some((_, head)) = self.pending.take_if(|pending| pending.0 == at.1) {
            match access.clone().and_then(|access| access.unexpired(now)) {
                Ok(_) => self.dispatch(&head),
                Err(reason) => self.answer(refusal(reason, &head)),
            }
            self.pump();
        }
    }

    fn replied(&mut self, now: Instant, reply: Reply) {
        self.clock.advance(now);
        if !self.closed && core::mem::take(&mut self.waiting) {
            self.answer(reply);
            self.pump();
        }
    }
}

/// The error message for a revoke or disconnect request to an admin port without authentication.
const NO_TOKENS: &str = "cannot revoke or disconnect because the admin port has no authentication: \
    set admin.auth.keys-file or admin.auth.rules-file";

/// The error message for a request to a host name that the admin port does not accept.
const UNKNOWN_HOST: &str = "the admin port does not accept this host name: use an IP address or \
    localhost, or add the name to admin.allowed-hosts";

/// The error message for a token in place of a name. It must not repeat the token.
const TOKEN_AS_NAME: &str = "nothing was changed, because a parameter contains a token instead of a \
    name: pass the ID that pico token show prints, or use pico revoke token";

/// Builds an error response, with an `Allow` header if the method is not allowed.
fn refusal(reason: Reason, request: &RequestHead) -> Reply {
    let (mut head, bytes) = answer::error_response(reason, "");
    if reason == Reason::MethodNotAllowed {
        head.fields.set(b"allow", methods(request));
    }
    (head, bytes)
}
