//! A simulated client or service that sends scripted bytes.

use crate::actors::wire::{Event, Head, Reader};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::{App, Event as Socket, Input, Io, Raw};
use pico_core::id::ConnId;
use std::collections::VecDeque;

/// One action in a connection's script.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Say {
    /// Sends bytes.
    Bytes(Vec<u8>),
    /// Sends a FIN (half-close).
    Finish,
    /// Closes the connection.
    Close,
}

impl Say {
    /// Returns the bytes that this action sends, if any.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::Finish | Self::Close => None,
        }
    }
}

/// A connection's script: a list of actions, each preceded by a delay.
pub type Script = Vec<(Duration, Say)>;

/// A service's scripted response to one request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// The response bytes, optionally followed by a half-close or close.
    pub script: Script,
    /// Whether the service waits for the whole request before it responds.
    pub patient: bool,
}

/// A record of what one connection received.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Transcript {
    /// All bytes received.
    pub bytes: Vec<u8>,
    /// How the connection ended, or `None` while it is open.
    pub ending: Option<Ending>,
}

/// The first event that ended a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The peer sent a FIN.
    Fin,
    /// The connection failed.
    Lost,
    /// The local side closed the connection.
    Left,
}

/// A simulated host that follows a script, as either a client or a service.
#[derive(Debug)]
pub struct ScriptedPeer {
    /// The responses to successive requests. Any further request gets a 204 response.
    answers: Vec<Answer>,
    /// The requests that the service has received.
    pub requests: Vec<Head>,
    /// For each received request, the index in `transcripts` of the connection that carried it.
    pub served_on: Vec<usize>,
    /// The parse error, if the service received an invalid request.
    pub wrong: Option<String>,
    /// What each connection has received since the last call to `restart`.
    pub transcripts: Vec<Transcript>,
    /// Whether any connection has ended or could not be opened. A client has only one connection,
    /// so this means that the client is finished.
    pub over: bool,
    io: Io<Self>,
}

#[derive(Debug)]
pub struct Connection {
    /// The index of this connection in `transcripts`.
    at: usize,
    queue: VecDeque<(Duration, Say)>,
    /// The half-close or close to perform once all bytes are written.
    then: Option<Say>,
    /// Whether the script has half-closed or closed the connection. A response to a request that
    /// arrives afterward is dropped.
    silent: bool,
    /// The request parser. `None` for a client, and after a protocol upgrade.
    reader: Option<Reader>,
    waiting: Option<usize>,
}

impl ScriptedPeer {
    /// Creates a client that connects to `to` and runs `script`.
    pub fn client(now: Instant, to: SocketAddr, script: Script) -> Self {
        let mut client = Self::service(now, Vec::new());
        let connection = Connection { queue: script.into(), reader: None, ..Connection::new() };
        client.io.dial(to, Raw::default(), connection);
        client
    }

    /// Creates a service that responds with `answers` in order.
    pub fn service(now: Instant, answers: Vec<Answer>) -> Self {
        let mut io = Io::default();
        io.clock.advance(now);
        Self {
            answers,
            requests: Vec::new(),
            served_on: Vec::new(),
            wrong: None,
            transcripts: Vec::new(),
            over: false,
            io,
        }
    }

    /// Clears the recorded traffic and replaces the responses. Panics if a connection is still
    /// open.
    pub fn restart(&mut self, answers: Vec<Answer>) {
        assert!(self.io.conns.is_empty(), "cannot restart while a connection is open");
        self.answers = answers;
        self.requests.clear();
        self.served_on.clear();
        self.transcripts.clear();
        self.wrong = None;
    }

    /// Returns whether no connection is open.
    pub fn has_no_connections(&self) -> bool {
        self.io.conns.is_empty()
    }

    /// Returns the bytes received on all connections, concatenated.
    pub fn heard(&self) -> Vec<u8> {
        self.transcripts.iter().flat_map(|one| &one.bytes).copied().collect()
    }

    fn begin(&mut self, conn: ConnId) {
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.at = self.transcripts.len();
            self.transcripts.push(Transcript::default());
        }
        self.next(conn);
    }

    /// Sets the timer for the next action in the connection's script.
    fn next(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        if let Some((pause, _)) = connection.queue.front() {
            self.io.timers.set(conn, self.io.clock.now() + *pause);
        }
    }

    fn run_next_action(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        match connection.queue.pop_front() {
            Some((_, Say::Bytes(_))) if connection.silent => {}
            Some((_, Say::Bytes(bytes))) => connection.machine.outbox.put(&bytes),
            Some((_, last)) => (connection.then, connection.silent) = (Some(last), true),
            None => return,
        }
        self.flush(conn);
        self.next(conn);
    }

    fn flush(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        if !connection.machine.outbox.is_empty() {
            return self.tell(conn);
        }
        match connection.then.take() {
            Some(Say::Finish) => self.finish(conn),
            Some(Say::Close) => {
                self.end(conn, Ending::Left);
                self.close(conn);
            }
            Some(Say::Bytes(_)) | None => {}
        }
    }

    /// Records the end of a connection and cancels its timer.
    fn end(&mut self, conn: ConnId, how: Ending) {
        self.io.timers.clear(conn);
        self.record_ending(conn, how);
        self.over = true;
    }

    /// Records how a connection ended, unless an earlier ending is already recorded.
    fn record_ending(&mut self, conn: ConnId, how: Ending) {
        if let Some(one) = self.io.conns.get(conn).and_then(|t| self.transcripts.get_mut(t.at)) {
            one.ending.get_or_insert(how);
        }
    }

    fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(at) = self.io.conns.get(conn).map(|connection| connection.at) else { return };
        if let Some(one) = self.transcripts.get_mut(at) {
            one.bytes.extend_from_slice(bytes);
        }
        if let Some(reader) =
            self.io.conns.get_mut(conn).and_then(|connection| connection.reader.as_mut())
        {
            reader.push(bytes);
        }
        while let Some(held) = self.io.conns.get_mut(conn)
            && let Connection { reader: Some(reader), waiting, .. } = &mut **held
        {
            match reader.find() {
                Some(Event::Head(head)) => {
                    let answer = self.answers.get(self.requests.len());
                    *waiting = Some(self.requests.len());
                    let patient = answer.is_none_or(|answer| answer.patient);
                    self.requests.push(head);
                    self.served_on.push(at);
                    if !patient {
                        self.answer(conn);
                    }
                }
                Some(Event::End(_)) => self.answer(conn),
                Some(Event::Body(_)) => {}
                Some(Event::Bad(why)) => self.wrong = Some(why),
                None => return,
            }
        }
    }

    fn answer(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(at) = connection.waiting.take() else { return };
        let plain = || {
            let text = format!("HTTP/1.1 204 Fine\r\nX-Served: {at}\r\n\r\n");
            vec![(Duration::ZERO, Say::Bytes(text.into_bytes()))]
        };
        let script = self.answers.get(at).map_or_else(plain, |answer| answer.script.clone());
        let said: Vec<&[u8]> = script.iter().filter_map(|(_, say)| say.bytes()).collect();
        let switches = said.concat().windows(5).any(|five| five == b" 101 ");
        let asked = self.requests.get(at).is_some_and(|head| head.field("upgrade").is_some());
        if asked && switches {
            connection.reader = None;
        }
        connection.queue.extend(script);
        self.next(conn);
    }
}

impl Connection {
    fn new() -> Self {
        let reader = Some(Reader::requests());
        Self { at: 0, queue: VecDeque::new(), then: None, silent: false, reader, waiting: None }
    }
}

impl App for ScriptedPeer {
    type Machine = Raw;
    type Own = Connection;
    type Key = ConnId;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Accepted { conn, .. } = input {
            self.io.accept(conn, Raw::default(), Connection::new());
            self.begin(conn);
        } else if let Input::Connected { conn, .. } = input {
            self.begin(conn);
        } else if let Input::Unreachable { conn, .. } = input {
            self.io.forget(conn);
            self.over = true;
        }
    }

    fn act(&mut self, conn: ConnId, event: Socket) {
        match event {
            Socket::Received(bytes) => self.received(conn, &bytes),
            Socket::Sent(_) => self.flush(conn),
            Socket::Eof | Socket::Truncated => {
                self.record_ending(conn, Ending::Fin);
                if let Some(connection) = self.io.conns.get_mut(conn) {
                    // The peer has stopped sending. Close the connection after the remaining
                    // scripted actions.
                    connection.queue.push_back((Duration::ZERO, Say::Close));
                }
                self.next(conn);
            }
            Socket::Lost(_) => {
                self.end(conn, Ending::Lost);
                self.io.forget(conn);
            }
        }
    }

    fn fire(&mut self, conn: ConnId) {
        self.run_next_action(conn);
    }
}
