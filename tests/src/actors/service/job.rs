//! Request parsing and verification for the simulated service.

use super::{Defect, Key, Service};
use crate::actors::body::BodyWriter;
use crate::actors::heads::{PROTOCOL, TRAILER, leaked};
use crate::actors::pace::Flow;
use crate::actors::plan::Plan;
use crate::actors::record::{Arrival, End, list};
use crate::actors::wire::{Event, Head};
use crate::case::Kind;
use core::time::Duration;
use pico_core::host::Held;
use pico_core::id::ConnId;
use pico_core::{Outbox, Rng};
use std::rc::Rc;

/// A request that the service is handling.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Job {
    pub(super) plan: Rc<Plan>,
    pub(super) rng: Rng,
    pub(super) flow: Flow,
    pub(super) complete: bool,
    /// Whether the peer may send the body: `100 Continue` was sent or was not requested.
    pub(super) continued: bool,
    /// Whether the request had `Connection: close`.
    pub(super) closes: bool,
    /// Whether the response has started.
    pub(super) begun: bool,
    pub(super) answer: Option<BodyWriter>,
    /// Whether the service is sending its response a second time, because of the deliberate bug
    /// `Defect::AnswersTwice`.
    pub(super) is_duplicate: bool,
    /// Number of response bytes queued for sending.
    pub(super) put: u64,
    /// Number of response bytes that the socket has accepted.
    pub(super) taken: u64,
    /// Index of this request's record in `Service::arrivals`.
    pub(super) arrival: usize,
}

impl Job {
    /// Returns whether the connection has been upgraded.
    pub(super) fn is_upgraded(&self) -> bool {
        self.begun && self.plan.is_upgrade() && self.answer.is_some()
    }

    /// Returns whether the whole response has been queued for sending.
    pub(super) fn is_written(&self) -> bool {
        self.answer.as_ref().is_some_and(BodyWriter::is_ended)
    }

    /// Returns whether the service declines `Expect: 100-continue`, leaving the body unread.
    pub(super) fn is_refused(&self) -> bool {
        self.plan.refuses && self.plan.is(Kind::Expects)
    }
}

impl Service {
    pub(super) fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        if !connection.leaving {
            connection.reader.push(bytes);
            self.read(conn);
        }
    }

    /// Processes the events that the parser has ready, up to the end of one request.
    pub(super) fn read(&mut self, conn: ConnId) {
        while let Some(connection) = self.io.conns.get_mut(conn)
            && !connection.leaving
            && !connection.job.as_ref().is_some_and(|job| job.complete)
            && let Some(event) = connection.reader.find()
        {
            match event {
                Event::Head(head) if self.answer_by_health(conn, &head) => {}
                Event::Head(head) => self.begin(conn, &head),
                Event::Body(bytes) => self.body(conn, &bytes),
                Event::End(trailers) => self.complete(conn, &trailers),
                Event::Bad(why) => {
                    self.note_mismatch(conn, &why);
                    self.end(conn, End::Broke);
                    self.cut(conn);
                }
            }
        }
    }

    fn begin(&mut self, conn: ConnId, head: &Head) {
        let now = self.io.clock.now();
        let id = head.target.strip_prefix("/r/").and_then(|t| t.strip_suffix("?x=%20y"));
        let id = id.and_then(|id| id.parse().ok()).unwrap_or(u64::MAX);
        let plan = self.work.plan(id);
        let arrival = self.arrivals.len();
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        self.arrivals.push(Arrival {
            id,
            conn,
            before: connection.served,
            began: self.actor_clock.read(now),
            last_received: self.actor_clock.read(now),
            complete: None,
            head: None,
            ended: None,
            end: End::Open,
            received: 0,
            sent: 0,
            gap: Duration::ZERO,
            forwarded_for: head.field("x-forwarded-for").map(str::to_owned),
            request_id: head.field("x-request-id").map(str::to_owned),
            wrong: head_mismatch(&plan, head).or_else(|| {
                let other = plan.endpoint != self.endpoint;
                other.then(|| format!("misrouted request for endpoint {}", plan.endpoint))
            }),
            leaked: leaked(&head.fields, plan.is(Kind::Upgrade)),
        });
        connection.served += 1;
        let (early, expects) = (plan.is(Kind::Early), plan.is(Kind::Expects));
        let continue_at = now + plan.think;
        let mut flow = Flow::default();
        flow.wait(now);
        connection.job = Some(Job {
            plan,
            rng: self.seed.fork_at("job", id).into_rng(),
            flow,
            complete: false,
            continued: !expects,
            closes: list(&head.fields, "connection").iter().any(|option| option == "close"),
            begun: false,
            answer: None,
            is_duplicate: false,
            put: 0,
            taken: 0,
            arrival,
        });
        if expects {
            self.io.timers.set(Key::Continue(conn), continue_at);
        }
        if early {
            self.schedule_response(conn);
        }
    }

    fn body(&mut self, conn: ConnId, bytes: &[u8]) {
        let now = self.io.clock.now();
        let Some(job) = self.io.conns.get_mut(conn).and_then(|v| v.job.as_mut()) else { return };
        let (at, early) = (job.flow.got, !job.continued);
        job.flow.note_progress(now, bytes.len(), &job.plan.request.pace);
        let wrong = job.plan.request_bytes(at, bytes.len()) != bytes;
        let arrival = &mut self.arrivals[job.arrival];
        (arrival.received, arrival.gap) = (job.flow.got, job.flow.gap);
        arrival.last_received = self.actor_clock.read(now);
        if wrong {
            self.note_mismatch(conn, &format!("body differs at or after byte {at}"));
        }
        if early {
            self.note_mismatch(conn, "body sent before 100 Continue");
        }
    }

    /// Handles the end of a request message.
    fn complete(&mut self, conn: ConnId, trailers: &[(String, String)]) {
        let reorders = self.defect == Defect::Reorders;
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(job) = connection.job.as_mut() else { return };
        if job.plan.is_upgrade() {
            // An upgraded request is recorded as complete only when its FIN arrives.
            job.complete = true;
            return self.schedule_response(conn);
        }
        self.completed(conn, trailers);
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        if reorders && connection.held.is_none() && !connection.reader.rest().is_empty() {
            connection.held = connection.job.take();
            return;
        }
        let early = connection.job.as_ref().is_some_and(|job| job.plan.is(Kind::Early));
        if early { self.settle(conn) } else { self.schedule_response(conn) }
    }

    /// Records that the whole request arrived, and verifies its length and trailers.
    pub(super) fn completed(&mut self, conn: ConnId, trailers: &[(String, String)]) {
        let at = self.actor_clock.read(self.io.clock.now());
        let Some(job) = self.io.conns.get_mut(conn).and_then(|v| v.job.as_mut()) else { return };
        job.complete = true;
        self.arrivals[job.arrival].complete = Some(at);
        let body = job.plan.request;
        let got = job.flow.got;
        let trailer = trailers.iter().find(|(name, _)| name == TRAILER).map(|(_, v)| v.as_str());
        let due = (body.chunked && body.trailer).then(|| job.plan.trailer());
        let is_due = trailer == due.as_deref();
        self.arrivals[job.arrival].leaked.extend(leaked(trailers, false));
        if got != body.len {
            self.note_mismatch(
                conn,
                &format!("body ended cleanly after {got} of {} bytes", body.len),
            );
        }
        if !is_due {
            self.note_mismatch(conn, &format!("unexpected trailers {trailers:?}"));
        }
    }

    pub(super) fn note_mismatch(&mut self, conn: ConnId, why: &str) {
        if let Some(job) = self.io.conns.get(conn).and_then(|v| v.job.as_ref()) {
            self.arrivals[job.arrival].wrong.get_or_insert(why.to_owned());
        }
    }

    /// Records the outcome of each request that is still in flight on a connection.
    pub(super) fn end(&mut self, conn: ConnId, end: End) {
        let at = self.actor_clock.read(self.io.clock.now());
        let Some(connection) = self.io.conns.get(conn) else { return };
        for job in connection.job.iter().chain(&connection.held) {
            let arrival = &mut self.arrivals[job.arrival];
            if arrival.end == End::Open {
                (arrival.end, arrival.ended) = (end, Some(at));
            }
        }
    }

    pub(super) fn schedule_response(&mut self, conn: ConnId) {
        let Some(job) = self.io.conns.get(conn).and_then(|v| v.job.as_ref()) else { return };
        self.io.timers.set(Key::Answer(conn), self.io.clock.now() + job.plan.think);
    }

    /// Handles the peer's FIN.
    pub(super) fn eof(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        if connection.leaving {
            return self.leave(conn);
        }
        match &connection.job {
            None => self.leave(conn),
            Some(job) if job.is_upgraded() => {
                self.completed(conn, &[]);
                self.settle(conn);
            }
            // A half-close after a complete request is not an error. But if the service is scripted
            // never to respond, the FIN means that the peer gave up waiting.
            Some(job) if job.complete && !job.plan.is(Kind::ServiceHangs) => {}
            Some(job) if job.is_written() && connection.machine.outbox.is_empty() => {
                self.end(conn, End::Answered);
                self.leave(conn);
            }
            Some(_) => {
                self.end(conn, End::Fin);
                self.cut(conn);
            }
        }
    }

    pub(super) fn lost(&mut self, conn: ConnId) {
        self.end(conn, End::Lost);
        self.clear(conn);
        self.io.forget(conn);
    }
}

/// Describes how a received request head differs from the one that the client was scripted to send.
/// Returns `None` if they match.
fn head_mismatch(plan: &Plan, head: &Head) -> Option<String> {
    let Plan { id, method, .. } = plan;
    if *id == u64::MAX || head.method != *method {
        return Some(format!("no client sent this request: {head:?}"));
    }
    if head.field("x-check") != Some(&id.to_string()) {
        return Some(format!("headers belong to another request: {head:?}"));
    }
    let upgrade = head.field("upgrade") == Some(PROTOCOL);
    if upgrade != plan.is(Kind::Upgrade) {
        return Some(format!("Upgrade header differs from the plan: {head:?}"));
    }
    if head.field("expect").is_some() != plan.is(Kind::Expects) {
        return Some(format!("Expect header differs from the plan: {head:?}"));
    }
    let id = plan.request_id();
    (plan.own_id && head.field("x-request-id") != Some(&id))
        .then(|| format!("X-Request-Id differs from the plan: {head:?}"))
}

/// Returns a connection's current request and send buffer, unless the connection is closing.
pub(super) fn current_job(connection: &mut Held<Service>) -> Option<(&mut Job, &mut Outbox)> {
    let job = connection.own.job.as_mut().filter(|_| !connection.own.leaving)?;
    Some((job, &mut connection.machine.outbox))
}
