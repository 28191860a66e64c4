//! The CA as a host of the main simulator. Each request and each response is one line of JSON, on a
//! connection of its own.

use super::{Ca, Quirk};
use crate::draw::Draw as _;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use pico_core::Rng;
use pico_core::host::{Action, App, Event, Input, Io, Raw};
use pico_core::id::ConnId;
use pico_core::internal::acme::{Challenge, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// Serves a [`Ca`], and validates its challenges at the nodes' ports.
///
/// Every name resolves to all nodes. A validation starts at a random node, and moves on to the next
/// one only if it gets no response.
pub struct CaServer {
    /// The CA.
    pub ca: Ca,
    nodes: Vec<IpAddr>,
    validations: Vec<Validation>,
    unix_time: u64,
    rng: Rng,
    io: Io<Self>,
}

struct Validation {
    challenge: Challenge,
    /// The nodes that remain to be asked.
    untried: Vec<IpAddr>,
    result: Option<bool>,
}

/// The timers of a [`CaServer`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// Asks the next node for the answer to the challenge of this validation.
    Ask(usize),
    /// Closes a connection.
    Close(ConnId),
}

impl CaServer {
    /// Creates the CA for a cluster of `nodes`.
    pub fn new(nodes: Vec<IpAddr>, quirks: BTreeSet<Quirk>, rng: Rng) -> Self {
        let mut ca = Ca::default();
        ca.quirks = quirks;
        let (validations, unix_time, io) = Default::default();
        Self { ca, nodes, validations, unix_time, rng, io }
    }

    fn respond(&mut self, conn: ConnId, (url, body): (String, Option<Vec<u8>>)) {
        let method = if body.is_some() { http::Method::POST } else { http::Method::GET };
        let request = Request { method, url, body: body.map(Into::into) };
        let Self { ca, nodes, validations, rng, io, .. } = self;
        let delay =
            if ca.quirks.contains(&Quirk::SlowValidation) { SLOW_START } else { Duration::ZERO };
        let response = ca.respond(self.unix_time, &request, &mut |challenge| {
            if let Some(known) = validations.iter().find(|it| it.challenge == *challenge) {
                return known.result;
            }
            let mut untried = nodes.repeat(2);
            untried.rotate_left(rng.index(nodes.len()));
            io.timers.set(Timer::Ask(validations.len()), io.clock.now() + delay);
            validations.push(Validation { challenge: challenge.clone(), untried, result: None });
            None
        });
        let line = encode(&(response.status, response.headers, Vec::from(response.body)));
        self.io.conns.get_mut(conn).expect("the connection is open").machine.outbox.put(&line);
    }

    fn ask(&mut self, index: usize) {
        let (now, validation) = (self.io.clock.now(), &mut self.validations[index]);
        let Some(ip) = validation.untried.pop() else { return self.conclude(index, b"") };
        self.io.timers.set(Timer::Ask(index), now + ANSWER_TIMEOUT);
        match &validation.challenge {
            Challenge::Http { host, token, .. } => {
                let mut socket = Raw::default();
                let path = format!("/.well-known/acme-challenge/{token}");
                socket
                    .outbox
                    .put(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
                let to = SocketAddr::new(ip, HTTP_PORT);
                let conn = self.io.dial(to, socket, (Some(index), Vec::new()));
                self.io.timers.set(Timer::Close(conn), now + ANSWER_TIMEOUT);
            }
            Challenge::Dns { name, .. } => {
                let (to, bytes) = (SocketAddr::new(ip, DNS_PORT), txt_query(index, name).into());
                self.io.actions.push_back(Action::Datagram { to, bytes });
            }
        }
    }

    /// Decides a validation by a node's response, unless it is already decided.
    fn conclude(&mut self, index: usize, response: &[u8]) {
        let Some(validation) = self.validations.get_mut(index) else { return };
        let (Challenge::Http { response: answer, .. } | Challenge::Dns { value: answer, .. }) =
            &validation.challenge;
        let has_answer = response.windows(answer.len()).any(|part| part == answer.as_bytes());
        validation.result.get_or_insert(has_answer);
        self.io.timers.clear(Timer::Ask(index));
    }

    fn disconnect(&mut self, conn: ConnId) {
        self.io.timers.clear(Timer::Close(conn));
        self.close(conn);
    }
}

impl App for CaServer {
    type Machine = Raw;
    /// The validation for which the CA has opened a connection, and the bytes received so far.
    type Own = (Option<usize>, Vec<u8>);
    type Key = Timer;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Wall(unix_time) = input {
            self.unix_time = unix_time.as_unix();
        } else if let Input::Accepted { conn, .. } = input {
            self.io.accept(conn, Raw::default(), (None, Vec::new()));
            self.io.timers.set(Timer::Close(conn), self.io.clock.now() + CONNECTION_TIMEOUT);
        } else if let Input::Unreachable { conn, .. } = input {
            self.disconnect(conn);
        } else if let Input::Datagram { bytes, .. } = input
            && let Some(id) = bytes.first_chunk()
        {
            self.conclude(u16::from_be_bytes(*id).into(), &bytes);
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        let held = self.io.conns.get_mut(conn).expect("the connection is open");
        match (event, &mut held.own) {
            (Event::Sent(_), _) => {}
            (Event::Received(bytes), (validation, received)) => {
                received.extend(bytes);
                if let Some(request) = decode(received).filter(|_| validation.is_none()) {
                    self.respond(conn, request);
                }
            }
            // The redirect port closes the connection after its response.
            (Event::Eof, (Some(index), received)) if !received.is_empty() => {
                let (index, received) = (*index, core::mem::take(received));
                self.conclude(index, &received);
                self.disconnect(conn);
            }
            (Event::Eof | Event::Truncated | Event::Lost(_), _) => self.disconnect(conn),
        }
    }

    fn fire(&mut self, timer: Timer) {
        match timer {
            Timer::Ask(index) => self.ask(index),
            Timer::Close(conn) => self.disconnect(conn),
        }
    }
}

/// Builds a DNS query for the TXT records of `name`.
fn txt_query(id: usize, name: &str) -> Vec<u8> {
    let id = u16::try_from(id).expect("a run has few validations").to_be_bytes();
    let mut query = [&id[..], &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("a label is short"));
        query.extend(label.bytes());
    }
    query.extend([0, 0, 16, 0, 1]);
    query
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("the message is representable in JSON");
    line.push(b'\n');
    line
}

/// Parses a message once its line is complete.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes.strip_suffix(b"\n")?).ok()
}

/// The nodes' redirect port, at which the CA validates HTTP challenges.
pub const HTTP_PORT: u16 = 80;
/// The port of the nodes' DNS responders.
pub const DNS_PORT: u16 = 53;
/// How long the CA waits for one node's answer to a challenge.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// When a slow validation asks the first node. The order is suspended at that time.
const SLOW_START: Duration = Duration::from_secs(13);
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);
