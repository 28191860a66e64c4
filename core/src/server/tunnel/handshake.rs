//! The acceptor's opening handshake: an HTTP request that asks for a tunnel, or for something else
//! that a node wants to know, and the answer.
//!
//! Whoever holds it decides about each request, now or later, and answers by
//! [`refuse`](ServerHandshake::refuse), [`read`](ServerHandshake::read) or
//! [`into_tunnel`](ServerHandshake::into_tunnel).

use crate::gossip::CONSULT_MAX;
use crate::head::ResponseHead;
use crate::http1::server as http1;
use crate::limits::Limits;
use crate::machine::Machine as _;
use crate::outbox::Outbox;
use crate::reason::Reason;
use crate::seed::Seed;
use crate::server::admit::Question;
use crate::server::answer::{self, Reply};
use crate::server::connection::Inactivity;
use crate::time::Instant;
use crate::tunnel::{self, stage::Handshake};
use crate::wall::Wall;
use crate::{host, rpc};
use alloc::boxed::Box;
use alloc::sync::Arc;
use bytes::{Bytes, BytesMut};

/// A connection on which a tunnel may be asked for, or was refused.
#[derive(Debug)]
pub(super) struct ServerHandshake {
    http: Box<http1::Machine>,
    /// What another node asks, as far as it has come.
    question: Option<Box<(Question, BytesMut)>>,
    /// When a question must have been answered: only one that asks has this.
    due: Option<Instant>,
    since: Instant,
    limits: Arc<Limits>,
}

/// What happened there.
#[derive(Debug)]
pub(super) enum Event {
    /// This was asked for.
    Requested(http1::Request),
    /// What cannot be taken has come: [refuse](ServerHandshake::refuse) it.
    Malformed(Reason),
    /// All of a question has come: [answer](ServerHandshake::reply) it.
    Asked(Question, Bytes),
    /// Send FIN when the outbox is empty.
    Finish,
    /// The connection is over.
    Closed,
}

impl ServerHandshake {
    /// A connection that was just accepted.
    pub(super) fn new(now: Instant, limits: Arc<Limits>) -> Self {
        Self::of(now, http1::Machine::new(now, Arc::clone(&limits)), limits)
    }

    /// A connection on which HTTP was spoken before.
    pub(super) fn of(now: Instant, http: http1::Machine, limits: Arc<Limits>) -> Self {
        Self { http: Box::new(http), question: None, due: None, since: now, limits }
    }

    /// Since when it is there, if nothing has been asked.
    pub(super) fn inactivity(&self) -> Option<Inactivity> {
        self.http.is_idle().then_some(Inactivity::Silent(self.since))
    }

    /// Whether another node has begun to ask something, and be it that it has its answer.
    pub(super) const fn is_asking(&self) -> bool {
        self.due.is_some()
    }

    /// Tells it what time of day it is.
    pub(super) fn wall(&mut self, now: Instant, wall: Wall) {
        self.http.handle(now, http1::Input::Wall(wall));
    }

    /// Nobody is admitted any more.
    pub(super) fn close(&mut self, now: Instant) {
        self.http.handle(now, http1::Input::Drain);
    }

    /// The next thing that happened.
    pub(super) fn poll(&mut self, now: Instant) -> Option<Event> {
        if self.due.is_some_and(|due| due <= now) {
            // Whoever asked has long given up, or takes its time so that others cannot ask.
            return Some(Event::Closed);
        }
        loop {
            match self.http.poll()? {
                http1::Action::Request(request) => return Some(Event::Requested(request)),
                http1::Action::Malformed(reason) => return Some(Event::Malformed(reason)),
                http1::Action::Data { bytes, end } if self.question.is_some() => {
                    if let Some(event) = self.asked(&bytes, end) {
                        return Some(event);
                    }
                }
                http1::Action::Data { bytes, .. } => {
                    // The body of a refused request is read, so that the refusal arrives.
                    self.http.handle(now, http1::Input::Credit(bytes.len()));
                }
                http1::Action::Finish => return Some(Event::Finish),
                http1::Action::Closed(_) => return Some(Event::Closed),
                http1::Action::Trailers(_)
                | http1::Action::Taken(_)
                | http1::Action::Finished
                | http1::Action::Canceled(_) => {}
            }
        }
    }

    /// Reads the question that the last request asks. Returns it if that is all of it.
    pub(super) fn read(&mut self, now: Instant, question: Question, end: bool) -> Option<Question> {
        self.due = Some(now + self.limits.consult_timeout);
        if end {
            return Some(question);
        }
        self.question = Some(Box::new((question, BytesMut::new())));
        self.http.handle(now, http1::Input::Credit(CONSULT_MAX));
        None
    }

    /// More of a question has come.
    fn asked(&mut self, bytes: &[u8], end: bool) -> Option<Event> {
        let (_, question) = self.question.as_deref_mut()?;
        question.extend_from_slice(bytes);
        // Without more credit there is only room for one byte too many.
        if question.len() >= CONSULT_MAX && !end {
            self.question = None;
            return Some(Event::Malformed(Reason::BadRequest));
        }
        let (question, bytes) = *self.question.take_if(|_| end)?;
        Some(Event::Asked(question, bytes.freeze()))
    }

    /// Answers a question.
    pub(super) fn reply(&mut self, now: Instant, (head, bytes): Reply) {
        self.http.handle(now, http1::Input::Respond { head, end: false });
        self.http.handle(now, http1::Input::Data { bytes, end: true });
        self.http.handle(now, http1::Input::Drain);
    }

    /// Refuses the last request. More of the handshake may follow.
    pub(super) fn refuse(&mut self, now: Instant, reason: Reason) {
        self.reply(now, answer::refusal(reason, ""));
    }

    /// Sends the answer that opens a tunnel. Returns what has come behind the request, and what is not sent
    /// yet; and whether the peer has sent its FIN.
    pub(super) fn into_raw(
        mut self,
        now: Instant,
        answer: ResponseHead,
    ) -> ((BytesMut, Outbox), bool) {
        self.http.handle(now, http1::Input::Respond { head: answer, end: false });
        let ended = self.http.has_ended();
        (self.http.into_raw(), ended)
    }

    /// Sends the answer that opens the tunnel, and opens it.
    pub(super) fn into_tunnel<T: Copy>(
        self,
        now: Instant,
        answer: ResponseHead,
        me: &rpc::Identity,
        seed: &Seed,
    ) -> tunnel::Machine<T> {
        let limits = Arc::clone(&self.limits);
        let ((ahead, outbox), ended) = self.into_raw(now, answer);
        let role = rpc::Role::Acceptor;
        let mut tunnel = tunnel::Machine::new(now, role, me, seed, limits, outbox);
        if !ahead.is_empty() {
            tunnel.handle(now, tunnel::Input::Received(ahead));
        }
        if ended {
            tunnel.handle(now, tunnel::Input::Eof);
        }
        tunnel
    }
}

impl Handshake for ServerHandshake {
    fn event(&mut self, now: Instant, event: host::Event) {
        self.http.handle(now, event.into());
    }

    fn tick(&mut self, now: Instant) {
        self.http.tick(now);
    }

    fn deadline(&self) -> Option<Instant> {
        self.http.deadline().into_iter().chain(self.due).min()
    }

    fn outbox(&self) -> Option<&Outbox> {
        Some(self.http.outbox())
    }

    fn room(&self) -> usize {
        self.http.room()
    }
}
