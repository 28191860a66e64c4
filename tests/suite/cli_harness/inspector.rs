//! Drives the request inspector's state machine without sockets.

use pico_cli::inspector::{Options, Server};
use pico_core::agent::Message;
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{Action, Address, Host as _, Input, Port};
use pico_core::id::{ConnId, ConnIds, Side, WorkerId};
use pico_core::internal::capture::{Batch, Body, End, Progress, Start, Update};
use pico_core::{Instant, Machine as _};
use pico_support::e2e::Head;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// An inspector and the clients of its API.
#[derive(Debug)]
pub struct Inspector {
    server: Server,
    ids: ConnIds,
    /// The inspector's time.
    pub now: Instant,
    /// The messages that the inspector has sent to workers.
    pub sent: Vec<(Address, Message)>,
    responses: BTreeMap<ConnId, Vec<u8>>,
}

impl Inspector {
    /// The port on which the inspector pretends to listen.
    pub const PORT: u16 = 4040;

    /// The key in the inspector's URL.
    pub const KEY: &str = "0123456789abcdef0123456789abcdef";

    /// Creates an inspector with limits for each body and for all stored requests. Its clients
    /// belong to the agent's account.
    pub fn new(body_bytes: usize, store_bytes: usize) -> Self {
        Self::with(body_bytes, store_bytes, |_, _| true)
    }

    /// Creates an inspector whose clients belong to another account.
    pub fn with_strangers() -> Self {
        Self::with(1 << 10, 1 << 20, |_, _| false)
    }

    fn with(
        body_bytes: usize,
        store_bytes: usize,
        is_own_connection: fn(SocketAddr, u16) -> bool,
    ) -> Self {
        let options = Options {
            port: Self::PORT,
            key: Self::KEY.into(),
            is_own_connection,
            body_bytes,
            store_bytes,
            unix_ms: || 1_000_000,
            is_exposed: |_| false,
        };
        Self {
            server: Server::new(options),
            ids: ConnIds::new(Side::Accepted),
            now: Instant::ZERO,
            sent: Vec::new(),
            responses: BTreeMap::new(),
        }
    }

    /// Delivers a message from a worker.
    pub fn deliver(&mut self, message: Message) {
        self.input(Input::Letter(message));
    }

    /// Opens a connection and sends `bytes` on it.
    pub fn connect(&mut self, bytes: &[u8]) -> ConnId {
        let conn = self.ids.issue();
        self.input(Input::Accepted { conn, port: Port::Admin, peer: ([127, 0, 0, 1], 9).into() });
        if !bytes.is_empty() {
            self.input(Input::Received { conn, bytes: bytes.into() });
        }
        conn
    }

    /// Sends a request for `/api/requests` followed by `rest`.
    pub fn begin(&mut self, method: &str, rest: &str, body: &str) -> ConnId {
        let head = format!("{method} /api/requests{rest} HTTP/1.1\r\nHost: localhost:4040");
        self.connect(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
    }

    /// Returns the status and the JSON body of a response, if it has been sent.
    pub fn response(&mut self, conn: ConnId) -> Option<(u16, Value)> {
        let mut bytes = &*self.responses.remove(&conn)?;
        let head = Head::read(&mut bytes).expect("a valid head").expect("the head is complete");
        let status = head.word(1).parse().expect("a valid status");
        Some((status, serde_json::from_slice(bytes).unwrap_or_default()))
    }

    /// Returns the body of a successful GET request for `/api/requests` followed by `rest`.
    pub fn get(&mut self, rest: &str) -> Value {
        let conn = self.begin("GET", rest, "");
        let (status, value) = self.response(conn).expect("an immediate response");
        assert_eq!(status, 200, "{rest}: {value}");
        value
    }

    /// Advances the time.
    pub fn wait(&mut self, span: Duration) {
        self.now = self.now + span;
        self.settle();
    }

    fn input(&mut self, input: Input<Message>) {
        self.server.handle(self.now, input);
        self.settle();
    }

    fn settle(&mut self) {
        self.server.tick(self.now);
        while let Some(action) = self.server.poll() {
            if let Action::Letter { to, letter: message } = action {
                self.sent.push((to, message));
            } else if let Action::Write(conn) = action
                && let Some(outbox) = self.server.outbox(conn).filter(|outbox| !outbox.is_empty())
            {
                let (count, written) = (outbox.len(), self.responses.entry(conn).or_default());
                outbox.pieces().for_each(|piece| written.extend_from_slice(piece));
                self.server.handle(self.now, Input::Sent { conn, count });
            }
        }
    }
}

/// Returns a worker's message with one finished POST request, which the service has echoed.
pub fn captured(number: u64, target: &[u8], headers: &[(&str, &[u8])], body: &[u8]) -> Message {
    let (time, mut fields) = (Instant::ZERO, Fields::new());
    for (name, value) in headers {
        fields.push(name.as_bytes(), value);
    }
    let status = if fields.get("upgrade").is_some() { 101 } else { 200 };
    let head = ResponseHead::new(status.try_into().expect("a valid status"), b"", fields.clone());
    let start = Start {
        time,
        endpoint: "a".parse().expect("a valid name"),
        service: "localhost:3000".into(),
        origin: Some("http://localhost:3000".into()),
        tls: None,
        public_url: None,
        client: None,
        user: None,
        http2: false,
        head: RequestHead::new(http::Method::POST, target, fields),
        replay: None,
    };
    let size = body.len() as u64;
    let body = Body {
        bytes: body.to_vec(),
        forwarded_bytes: size,
        ended_at: Some(time),
        ..Body::default()
    };
    let end = Some(End { time, reason: None, detail: None });
    let progress =
        Progress { request: body.clone(), response_head: Some((time, head)), response: body, end };
    let updates = [(number, Update { start: Some(Box::new(start)), progress })].into();
    Message::Captured(WorkerId(0), Box::new(Batch { updates, missed_calls: 0 }))
}
