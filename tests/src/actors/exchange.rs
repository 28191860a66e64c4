//! Writes one client request and verifies its response.

use super::body::{BodyWriter, Step};
use super::heads::{PROTOCOL, TRAILER, leaked};
use super::pace::Flow;
use super::plan::{AfterResponse, Body, Plan};
use super::record::{Outcome, Record, ServiceId};
use super::wire::{Event, Head, Reader};
use crate::case::Kind;
use crate::run::Credentials;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::head::{Fields, RequestHead};
use pico_core::id::ConnId;
use pico_core::{Instant, Rng};
use std::rc::Rc;

/// One request in flight. All times use the client's clock.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) plan: Rc<Plan>,
    pub(super) rng: Rng,
    pub(super) due: Instant,
    pub(super) began: Instant,
    pub(super) before: usize,
    pub(super) behind: Option<u64>,
    pub(super) shared: bool,
    /// Whether the request head has been queued for sending.
    pub(super) asked: bool,
    writing: BodyWriter,
    /// Number of request bytes queued for sending.
    put: u64,
    /// Number of request bytes that the socket has accepted.
    sent: u64,
    /// Whether the service has sent `100 Continue`.
    continued: bool,
    answered: Option<Instant>,
    final_at: Option<Instant>,
    head: Option<Head>,
    interim: usize,
    flow: Flow,
    /// Response body bytes received when the client last paused reading.
    paused_at: usize,
    paused: Duration,
    leaked: Vec<String>,
    error: Vec<u8>,
    wrong: Option<String>,
}

/// The connection and address that a request used.
#[derive(Clone, Debug)]
pub(super) struct ConnInfo {
    pub(super) conn: ConnId,
    pub(super) tried: Vec<ConnId>,
    pub(super) to: Option<SocketAddr>,
}

impl Exchange {
    pub(super) fn new(plan: Rc<Plan>, rng: Rng, due: Instant, began: Instant) -> Self {
        let writing = BodyWriter::new(plan.request, plan.trailer());
        Self {
            plan,
            rng,
            due,
            began,
            before: 0,
            behind: None,
            shared: false,
            asked: false,
            writing,
            put: 0,
            sent: 0,
            continued: false,
            answered: None,
            final_at: None,
            head: None,
            interim: 0,
            flow: Flow::default(),
            paused_at: 0,
            paused: Duration::ZERO,
            leaked: Vec::new(),
            error: Vec::new(),
            wrong: None,
        }
    }

    /// Switches to HTTP/2, which frames the body itself and has no chunked encoding.
    pub(super) fn with_http2(mut self) -> Self {
        self.writing = BodyWriter::new(Body { chunked: false, ..self.plan.request }, String::new());
        self
    }

    /// Returns the request head for HTTP/2. The HTTP/2 layer removes HTTP/1 hop-by-hop headers.
    pub(super) fn http2_head(&mut self, endpoint: &str, credentials: &Credentials) -> RequestHead {
        self.asked = true;
        let mut reader = Reader::requests();
        reader.push(self.plan.request_head(endpoint, credentials).as_bytes());
        let Some(Event::Head(head)) = reader.find() else {
            panic!("cannot parse the request head of {:?}", self.plan)
        };
        let mut fields = Fields::new();
        head.fields.iter().for_each(|(name, value)| fields.push(name.as_bytes(), value.as_bytes()));
        let method = head.method.parse().expect("the planned method is valid");
        RequestHead::new(method, head.target.as_bytes(), fields)
    }

    /// Returns the trailers to send after an HTTP/2 request body, if any.
    pub(super) fn trailers(&self) -> Option<Fields> {
        let Body { chunked, trailer, .. } = self.plan.request;
        (chunked && trailer).then(|| {
            let mut fields = Fields::new();
            fields.push(TRAILER.as_bytes(), self.plan.trailer().as_bytes());
            fields
        })
    }

    /// Returns the number of queued bytes that the socket has not yet accepted.
    pub(super) const fn unsent(&self) -> u64 {
        self.put - self.sent
    }

    /// Returns the HTTP/1.1 request head and counts it as queued.
    pub(super) fn ask(&mut self, endpoint: &str, credentials: &Credentials) -> String {
        let head = self.plan.request_head(endpoint, credentials);
        self.asked = true;
        self.put += head.len() as u64;
        head
    }

    /// Returns the next step in writing the request body.
    pub(super) fn step(&mut self) -> Step {
        let plan = &self.plan;
        let step = self.writing.step(&mut self.rng, |at, len| plan.request_bytes(at, len));
        if let Step::Bytes(bytes) = &step {
            self.put += bytes.len() as u64;
        }
        step
    }

    /// Returns whether the request body must wait for a 100 or 101 response.
    pub(super) fn must_wait(&self) -> bool {
        let expects = self.plan.is(Kind::Expects) && !self.continued;
        let offers = self.plan.is_upgrade() && !self.plan.eager && !self.is_upgraded();
        expects || offers
    }

    /// Returns whether the whole request has been queued for sending.
    pub(super) fn is_written(&self) -> bool {
        self.asked && self.writing.is_ended()
    }

    /// Returns whether the client should now half-close the connection with a FIN.
    pub(super) fn is_finished(&self) -> bool {
        self.is_written() && (self.plan.is_half_closed() || self.is_upgraded())
    }

    /// Returns whether the connection was upgraded by a 101 response.
    pub(super) fn is_upgraded(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.status == 101)
    }

    /// Returns whether the final response head has arrived.
    pub(super) fn has_begun(&self) -> bool {
        self.head.is_some()
    }

    /// Counts up to `count` bytes that the socket accepted as part of this request. Returns how
    /// many were counted: the rest belong to later pipelined requests.
    pub(super) fn mark_sent(&mut self, count: usize) -> usize {
        let of_this = (self.put - self.sent).min(count as u64);
        self.sent += of_this;
        usize::try_from(of_this).expect("the result is at most `count`")
    }

    pub(super) fn interim(&mut self, now: Instant, head: &Head) {
        self.answered.get_or_insert(now);
        self.leaked.extend(leaked(&head.fields, false));
        let expected = match head.status {
            100 => {
                let first = !std::mem::replace(&mut self.continued, true);
                first && self.plan.is(Kind::Expects) && !self.plan.refuses
            }
            103 => {
                self.interim += 1;
                self.interim <= self.plan.interim
            }
            _ => false,
        };
        if !expected {
            self.note_mismatch(format!("unexpected interim response {}", head.status));
        }
    }

    pub(super) fn begin(&mut self, now: Instant, head: Head) {
        self.answered.get_or_insert(now);
        self.final_at = Some(now);
        self.flow.wait(now);
        self.leaked.extend(leaked(&head.fields, head.status == 101));
        if head.status == 101 {
            let agreed = head.field("upgrade") == Some(PROTOCOL);
            if !agreed || !self.plan.is_upgrade() {
                self.note_mismatch(format!("unrequested upgrade: {head:?}"));
            }
            self.check_response_id(&head);
        }
        self.head = Some(head);
    }

    pub(super) fn body(&mut self, now: Instant, bytes: &[u8]) {
        let at = self.flow.got;
        if !self.served() {
            self.error.extend(bytes.iter().take(1000 - self.error.len().min(1000)));
        } else if self.plan.response_bytes(at, bytes.len()) != bytes {
            self.note_mismatch(format!("body differs at or after byte {at}"));
        }
        self.flow.note_progress(now, bytes.len(), &self.plan.response.pace);
    }

    /// Returns whether the client should abort now, because it has received as much of the response
    /// as the request's plan allows.
    pub(super) fn should_abort(&self) -> bool {
        self.has_begun() && self.plan.abort.is_some_and(|abort| self.flow.got >= abort.bytes)
    }

    /// Returns how long a deliberately slow client stops reading the response, if a pause is due
    /// now.
    pub(super) fn due_pause(&mut self) -> Option<Duration> {
        let reads = self.plan.reads;
        let due = reads.every > 0 && self.flow.got >= self.paused_at + reads.every;
        if !due || reads.pause.is_zero() {
            return None;
        }
        self.paused_at = self.flow.got;
        self.paused += reads.pause;
        Some(reads.pause)
    }

    /// Restarts timing the wait for the next body bytes when the client resumes reading, so that
    /// the client's own pause does not count as a stall.
    pub(super) fn wake(&mut self, now: Instant) {
        if self.has_begun() {
            self.flow.wait(now);
        }
    }

    /// Returns whether the connection can be reused after a complete response.
    pub(super) fn is_reusable(&self) -> bool {
        let closes = self.head.as_ref().and_then(|head| head.field("connection"));
        let closes = closes.is_some_and(|value| value.to_ascii_lowercase().contains("close"));
        // A service that responds before reading the whole request may have closed the connection
        // without announcing it.
        let early = self.plan.is(Kind::Early) && self.plan.request.len > 0;
        let another = self.plan.is(Kind::Upgrade) || early;
        self.is_written() && !closes && !another && self.plan.after_response == AfterResponse::Keep
    }

    fn served(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.field("x-served").is_some())
    }

    fn note_mismatch(&mut self, why: String) {
        self.wrong.get_or_insert(why);
    }

    fn check_response_id(&mut self, head: &Head) {
        let Plan { id, status, .. } = *self.plan;
        if head.status != status || head.field("x-check") != Some(&id.to_string()) {
            self.note_mismatch(format!("not the response to request {id}: {head:?}"));
        }
    }

    /// Verifies a response that ended cleanly (by its framing, or by FIN after an upgrade) and
    /// returns the outcome.
    pub(super) fn outcome(&mut self, trailers: &[(String, String)]) -> Outcome {
        self.leaked.extend(leaked(trailers, false));
        let Some(head) = self.head.clone() else {
            return Outcome::Wrong("missing response head".into());
        };
        let Some(served) = head.field("x-served") else { return self.error(&head) };
        self.check_response_id(&head);
        let body = self.plan.response;
        let (got, len) = (self.flow.got, self.plan.body_len());
        if got != len || self.plan.cut.is_some() {
            self.note_mismatch(format!("body ended cleanly after {got} of {len} bytes"));
        }
        let trailer = trailers.iter().find(|(name, _)| name == TRAILER).map(|(_, v)| v.as_str());
        let framed = head.field("transfer-encoding").is_some() && body.chunked && body.trailer;
        let due = (framed && self.plan.method != "HEAD").then(|| self.plan.trailer());
        if trailer != due.as_deref() {
            self.note_mismatch(format!("unexpected trailers {trailers:?}"));
        }
        let service = served.parse::<ServiceId>();
        match (self.wrong.clone(), service) {
            (Some(wrong), _) => Outcome::Wrong(wrong),
            (None, Ok(service)) => Outcome::Complete { service },
            (None, Err(())) => Outcome::Wrong(format!("invalid X-Served header {served:?}")),
        }
    }

    /// Returns the outcome for a complete response that Pico generated instead of a service.
    fn error(&self, head: &Head) -> Outcome {
        if let Some(wrong) = &self.wrong {
            return Outcome::Wrong(wrong.clone());
        }
        let text = String::from_utf8_lossy(&self.error);
        let code = text.split("\"code\":\"").nth(1).and_then(|rest| rest.split('"').next());
        match code {
            Some(code) => Outcome::Error { status: head.status, code: code.to_owned() },
            None if self.plan.method == "HEAD" => {
                Outcome::Error { status: head.status, code: String::new() }
            }
            None => Outcome::Wrong(format!("error response without a code: {text}")),
        }
    }

    /// Returns the outcome for a response that was missing or truncated.
    pub(super) fn broken(&self) -> Outcome {
        match &self.wrong {
            Some(wrong) => Outcome::Wrong(wrong.clone()),
            None => Outcome::Broken { begun: self.has_begun(), reused: self.before > 0 },
        }
    }

    /// Builds the request's final record. `world` converts client time to simulation time.
    pub(super) fn record(
        self,
        place: ConnInfo,
        ended: Instant,
        outcome: Outcome,
        world: impl Fn(Instant) -> Instant,
    ) -> Record {
        Record {
            id: self.plan.id,
            conn: place.conn,
            tried: place.tried,
            to: place.to,
            before: self.before,
            behind: self.behind,
            shared: self.shared,
            due: world(self.due),
            began: world(self.began),
            answered: self.answered.map(&world),
            head: self.final_at.map(&world),
            ended: world(ended),
            sent: self.sent,
            received: self.flow.got,
            gap: self.flow.gap,
            paused: self.paused,
            interim: self.interim,
            status: self.head.map(|head| head.status),
            leaked: self.leaked,
            outcome,
        }
    }
}
