//! Response handling for the HTTP/1.1 client.

use super::connection::Exit;
use super::{Http1Client, Key};
use crate::actors::exchange::Exchange;
use crate::actors::record::Outcome;
use crate::actors::wire::Event;
use pico_core::host::{App as _, Held};
use pico_core::id::ConnId;

impl Http1Client {
    pub(super) fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        self.note_progress(conn);
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        match connection.leaving {
            Some(true) => {
                self.record_stray(conn, &String::from_utf8_lossy(bytes));
                return self.cut(conn);
            }
            Some(false) => return,
            None => connection.reader.push(bytes),
        }
        self.read(conn);
        if let Some(connection) = self.io.conns.get_mut(conn)
            && let Some(pause) = connection.in_flight.front_mut().and_then(Exchange::due_pause)
        {
            connection.paused = true;
            self.io.timers.set(Key::Read(conn), self.io.clock.now() + pause);
        }
        self.tell(conn);
    }

    /// Processes the response events that the parser has ready.
    fn read(&mut self, conn: ConnId) {
        while let Some(connection) = self.io.conns.get_mut(conn)
            && connection.leaving.is_none()
            && let Some(event) = connection.reader.find()
        {
            if connection.in_flight.is_empty() {
                // No request is in flight, so this data is unsolicited.
                self.record_stray(conn, &format!("{event:?}"));
                return self.cut(conn);
            }
            self.handle_event(conn, event);
        }
        // The last response on this connection has ended, so any further data is an error.
        if let Some(connection) = self.io.conns.get(conn)
            && connection.leaving == Some(true)
            && !connection.reader.is_between()
        {
            let what = String::from_utf8_lossy(connection.reader.rest()).into_owned();
            self.record_stray(conn, &what);
            self.cut(conn);
        }
    }

    fn handle_event(&mut self, conn: ConnId, event: Event) {
        let now = self.io.clock.now();
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(front) = connection.in_flight.front_mut() else { return };
        match event {
            Event::Head(head) if head.status < 200 && head.status != 101 => {
                front.interim(now, &head);
                self.pump(conn);
            }
            Event::Head(head) => {
                front.begin(now, head);
                self.pump(conn);
                self.abort_if_due(conn);
            }
            Event::Body(bytes) => {
                front.body(now, &bytes);
                self.abort_if_due(conn);
            }
            Event::End(trailers) => {
                let outcome = front.outcome(&trailers);
                // If the client sent data ahead of an upgrade that was then refused, the peer
                // parses that data as an invalid request. An extra error response may therefore
                // follow.
                let leave = Exit::Leave { clean: !front.plan.eager };
                let after_response = if front.is_reusable() { Exit::Keep } else { leave };
                self.finish_request(conn, outcome, after_response);
            }
            Event::Bad(why) => self.finish_request(conn, Outcome::Wrong(why), Exit::Cut),
        }
    }

    fn abort_if_due(&mut self, conn: ConnId) {
        let front = self.io.conns.get(conn).and_then(|connection| connection.in_flight.front());
        if front.is_some_and(Exchange::should_abort) {
            self.abort(conn);
        }
    }

    /// Resumes reading the response after a deliberate pause.
    pub(super) fn wake(&mut self, conn: ConnId) {
        let now = self.io.clock.now();
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.paused = false;
            if let Some(front) = connection.in_flight.front_mut() {
                front.wake(now);
            }
        }
        self.tell(conn);
    }

    /// Handles the peer's FIN.
    pub(super) fn eof(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        if connection.leaving.is_some() {
            return self.cut(conn);
        }
        match connection.in_flight.front_mut() {
            None => self.release_conn(conn, Exit::Leave { clean: true }),
            Some(front) if front.is_upgraded() => {
                // A FIN ends an upgraded stream. If bytes are missing, the stream was truncated.
                let outcome = front.outcome(&[]);
                if matches!(outcome, Outcome::Complete { .. }) {
                    self.finish_upgrade(conn);
                } else {
                    self.finish_request(conn, outcome, Exit::Cut);
                }
            }
            Some(front) => {
                let broken = front.broken();
                self.finish_request(conn, broken, Exit::Leave { clean: false });
            }
        }
    }

    /// Completes an upgraded request once both directions have ended.
    pub(super) fn finish_upgrade(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let over = |connection: &Held<Self>| {
            connection.ended && connection.is_finished() && connection.machine.outbox.is_empty()
        };
        if over(connection)
            && let Some(front) = connection.in_flight.front_mut()
            && front.is_upgraded()
        {
            let outcome = front.outcome(&[]);
            self.finish_request(conn, outcome, Exit::Leave { clean: true });
        }
    }

    /// Handles a broken connection.
    pub(super) fn lost(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        match connection.in_flight.front().map(Exchange::broken) {
            Some(broken) => self.finish_request(conn, broken, Exit::Gone),
            None => {
                self.forget(conn);
            }
        }
    }
}
