//! Response generation for the simulated service.

use super::job::{Job, current_job};
use super::{Defect, Key, OUTBOX_MAX, Service};
use crate::actors::body::{BodyWriter, Step};
use crate::actors::plan::Plan;
use crate::actors::record::End;
use crate::case::Kind;
use pico_core::host::App as _;
use pico_core::id::ConnId;

impl Service {
    /// Answers `Expect: 100-continue`: sends `100 Continue`, or the final response if the request's
    /// plan declines the body.
    pub(super) fn send_continue(&mut self, conn: ConnId) {
        let Some((job, outbox)) = self.io.conns.get_mut(conn).and_then(current_job) else {
            return;
        };
        if job.is_refused() {
            return self.answer(conn);
        }
        let word = b"HTTP/1.1 100 Continue\r\n\r\n";
        outbox.put(word);
        job.put += word.len() as u64;
        job.continued = true;
        self.tell(conn);
    }

    /// Starts sending the response, or fails on purpose, as the request's plan specifies.
    pub(super) fn answer(&mut self, conn: ConnId) {
        let now = self.actor_clock.read(self.io.clock.now());
        let Some((job, outbox)) = self.io.conns.get_mut(conn).and_then(current_job) else {
            return;
        };
        job.begun = true;
        let plan = &job.plan;
        if plan.is(Kind::ServiceHangs) {
            return;
        }
        if plan.is(Kind::ServiceCloses) {
            let aborts_with_reset = plan.aborts_with_reset;
            return self.abort_response(conn, aborts_with_reset);
        }
        self.arrivals[job.arrival].head = Some(now);
        if plan.is(Kind::ServiceBabbles) {
            outbox.put(b"220 mail.example ESMTP ready\r\n\r\n");
            return self.abort_response(conn, false);
        }
        let shown = self.defect.applied(plan);
        let head = shown.response_head(&self.served);
        outbox.put(head.as_bytes());
        job.put += head.len() as u64;
        job.answer = Some(writing(&shown));
        if job.plan.is_upgrade() {
            // After an upgrade, the client keeps sending data, so the request is complete only when
            // the client's FIN arrives.
            job.complete = false;
            if let Some(connection) = self.io.conns.get_mut(conn) {
                connection.reader.upgrade();
            }
        }
        self.pump(conn);
        self.read(conn);
        // Process a FIN that arrived before the response started.
        if self.io.conns.get(conn).is_some_and(|connection| connection.ended) {
            self.eof(conn);
        }
    }

    /// Queues more response bytes in the connection's send buffer.
    pub(super) fn pump(&mut self, conn: ConnId) {
        let now = self.io.clock.now();
        let defect = self.defect;
        while self.io.timers.get(Key::Write(conn)).is_none()
            && let Some((job, outbox)) = self.io.conns.get_mut(conn).and_then(current_job)
            && outbox.len() < OUTBOX_MAX
            && let Job { plan, rng, answer: Some(answer), put, .. } = job
        {
            match answer.step(rng, |at, len| defect.bytes(plan, at, len)) {
                Step::Bytes(bytes) => {
                    outbox.put(&bytes);
                    *put += bytes.len() as u64;
                }
                Step::Pause(pause) => self.io.timers.set(Key::Write(conn), now + pause),
                // Delay the reset until the send buffer is empty, because a reset would discard
                // unsent bytes.
                Step::Cut if plan.aborts_with_reset && !outbox.is_empty() => break,
                Step::Cut => {
                    let aborts_with_reset = plan.aborts_with_reset;
                    return self.abort_response(conn, aborts_with_reset);
                }
                Step::Done => break,
            }
        }
        self.settle(conn);
    }

    /// Aborts the response as planned, with a reset or a FIN.
    fn abort_response(&mut self, conn: ConnId, aborts_with_reset: bool) {
        self.end(conn, End::Broke);
        if aborts_with_reset { self.cut(conn) } else { self.leave(conn) }
    }

    /// Handles the socket accepting `count` bytes.
    pub(super) fn sent(&mut self, conn: ConnId, count: usize) {
        if let Some(job) =
            self.io.conns.get_mut(conn).and_then(|connection| connection.job.as_mut())
        {
            job.taken += count as u64;
            self.arrivals[job.arrival].sent = job.taken.min(job.put);
        }
        self.pump(conn);
    }

    /// Finishes the current request if its response is fully sent, then starts the next one.
    pub(super) fn settle(&mut self, conn: ConnId) {
        self.tell(conn);
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        if connection.leaving && connection.ended {
            return self.leave(conn);
        }
        let Some(job) =
            connection.job.as_ref().filter(|job| job.is_written() && !connection.leaving)
        else {
            return;
        };
        let (is_upgraded, complete, refused) = (job.is_upgraded(), job.complete, job.is_refused());
        if is_upgraded {
            // The service has sent all of its upgraded stream, so half-close.
            self.finish(conn);
        }
        let sent =
            self.io.conns.get(conn).is_some_and(|connection| connection.machine.outbox.is_empty());
        if sent && (complete || refused) {
            if self.defect == Defect::AnswersTwice && self.repeat(conn) {
                return;
            }
            self.end(conn, End::Answered);
            self.next(conn);
        }
    }

    /// Discards the finished request, then serves the next one or closes the connection.
    fn next(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(job) = connection.job.take() else { return };
        if job.is_upgraded() || job.plan.service_closes() || job.closes {
            return self.leave(conn);
        }
        if let Some(held) = connection.held.take() {
            connection.job = Some(held);
            return self.schedule_response(conn);
        }
        self.read(conn);
        // After the peer's FIN, no requests can follow those already buffered.
        if self
            .io
            .conns
            .get(conn)
            .is_some_and(|connection| connection.ended && connection.job.is_none())
        {
            self.leave(conn);
        }
    }

    /// Sends the same response a second time, to simulate a faulty service. Returns whether the
    /// response was repeated.
    fn repeat(&mut self, conn: ConnId) -> bool {
        let Some((job, outbox)) = self.io.conns.get_mut(conn).and_then(current_job) else {
            return false;
        };
        if job.is_duplicate || job.is_upgraded() {
            return false;
        }
        job.is_duplicate = true;
        outbox.put(job.plan.response_head(&self.served).as_bytes());
        job.answer = Some(writing(&job.plan));
        self.pump(conn);
        true
    }
}

/// Returns the writer for the planned response body.
fn writing(plan: &Plan) -> BodyWriter {
    let bodiless = plan.method == "HEAD" || plan.status == 204;
    if bodiless {
        return BodyWriter::empty(plan.response);
    }
    let writing = BodyWriter::new(plan.response, plan.trailer());
    match plan.cut {
        Some(at) => writing.cut(at),
        None => writing,
    }
}

impl Defect {
    /// Returns a copy of the request's plan, with any changes that this deliberate bug makes.
    fn applied(self, plan: &Plan) -> Plan {
        let mut plan = plan.clone();
        if self == Self::PretendsComplete {
            plan.response.len /= 2;
        }
        plan
    }

    /// Returns `len` bytes of the response body from offset `at`, with any corruption that this
    /// deliberate bug causes.
    fn bytes(self, plan: &Plan, at: usize, len: usize) -> Vec<u8> {
        let mut bytes = plan.response_bytes(at, len);
        let middle = plan.response.len / 2;
        if self == Self::FlipsBit
            && let Some(byte) = middle.checked_sub(at).and_then(|place| bytes.get_mut(place))
        {
            *byte ^= 1;
        }
        bytes
    }
}
