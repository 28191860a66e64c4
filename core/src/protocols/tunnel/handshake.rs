//! The client side of the opening handshake, which upgrades a connection to a tunnel.

use super::Machine;
use crate::basics::fault::{Fault, ProxyError};
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::protocols::head::{Fields, RequestHead, ResponseHead};
use crate::protocols::http1::client;
use crate::protocols::{rpc, tcp, ws};

/// The client side of a tunnel's WebSocket opening handshake.
#[derive(Debug)]
pub struct ClientHandshake {
    http: client::Machine,
    /// The `Sec-WebSocket-Key`, from which the response's accept value must be derived.
    websocket_key: String,
    subprotocol: &'static str,
    /// The server's rejection, while its response body is being read.
    refusal: Option<Refusal>,
    /// Returns `true` for the HTTP error statuses whose response body should be read.
    should_read_refusal_body: fn(u16) -> bool,
}

/// An HTTP response that rejects the handshake.
#[derive(PartialEq, Eq, Default, Debug)]
pub struct Refusal {
    /// The HTTP status code.
    pub status: u16,
    /// How long to wait before retrying (`Retry-After`, RFC 9110, section 10.2.3), or zero if
    /// unset.
    pub retry_after: Duration,
    /// The start of the response body, if the status is [permanent](Refusal::is_permanent).
    pub body: BytesMut,
}

/// The outcome of a handshake, or an I/O action that the handshake needs.
#[derive(PartialEq, Eq, Debug)]
pub enum HandshakeEvent {
    /// The server accepted the upgrade. Check the response headers, then call
    /// [`ClientHandshake::into_tunnel`].
    Agreed(ResponseHead),
    /// The server rejected the upgrade.
    Refused(Refusal),
    /// The server sent no response, or an invalid one.
    Failed(Reason),
    /// Shut down the socket's write side (send FIN) once the outbox is empty. The outcome is still
    /// pending.
    Finish,
}

impl Refusal {
    /// Returns `true` if `status` is a permanent rejection, which a retry would not change.
    pub const fn is_permanent(status: u16) -> bool {
        matches!(status, 400 | 401 | 403)
    }

    /// Returns `true` if the response came from a Pico node. The error code alone does not settle
    /// that: API gateways also send codes, and a newer node can send unknown ones.
    pub(crate) fn is_from_node(&self) -> bool {
        let code = self.error_code();
        let known = Reason::ALL.iter().any(|reason| reason.codes().code == code);
        let has = |key: &[u8]| memchr::memmem::find(&self.body, key).is_some();
        let is_foreign = has(b"\"message\"") || has(b"\"msg\"");
        !is_foreign && (known || !code.is_empty() && has(b"\"request_id\""))
    }

    /// Returns `true` if the node accepts only the agents on its own machine.
    pub(crate) fn is_for_remote_agent(&self) -> bool {
        let message = crate::protocols::protection::REMOTE_AGENT_MESSAGE;
        memchr::memmem::find(&self.body, message.as_bytes()).is_some()
    }

    /// Returns the error to report if a gateway or captive portal denied access. Its status alone
    /// would suggest that a node rejected the token.
    pub(crate) fn gateway_fault(&self) -> Option<Fault> {
        let is_denied = matches!(self.status, 401 | 403) && !self.is_from_node();
        is_denied.then_some(Fault::Proxy(ProxyError::Status(self.status)))
    }

    /// Returns the `"code"` value from the JSON body, or an empty string. A substring search is
    /// enough, because nodes write the code without escapes.
    pub(crate) fn error_code(&self) -> String {
        let name = b"\"code\"";
        let Some(at) = memchr::memmem::find(&self.body, name) else { return String::new() };
        let rest = self.body.get(at + name.len()..).unwrap_or_default().trim_ascii_start();
        let rest = rest.strip_prefix(b":").unwrap_or_default().trim_ascii_start();
        let rest = rest.strip_prefix(b"\"").unwrap_or_default();
        let plain = |b: &u8| b.is_ascii_alphanumeric() || *b == b'_' || *b == b'-';
        let code = rest.split(|b| !plain(b)).next().unwrap_or_default();
        let closed = rest.get(code.len()) == Some(&b'"');
        if closed && code.len() <= ERROR_CODE_LEN_MAX {
            String::from_utf8_lossy(code).into_owned()
        } else {
            String::new()
        }
    }
}

impl ClientHandshake {
    /// Starts a WebSocket handshake for `target` on `host`, with the additional headers in `more`.
    pub fn new(
        now: Instant,
        rng: &mut Rng,
        host: &str,
        target: &str,
        more: &Fields,
        limits: Arc<Limits>,
    ) -> Self {
        let subprotocol = ws::handshake::SUBPROTOCOL;
        Self::start(now, ws::handshake::request(rng, host, target), subprotocol, more, limits)
    }

    /// Like [`new`](Self::new), but for a client of a TCP endpoint. The body of every error
    /// response is read, because the user needs its error code.
    pub(crate) fn for_tcp(
        now: Instant,
        rng: &mut Rng,
        host: &str,
        target: &str,
        more: &Fields,
        limits: Arc<Limits>,
    ) -> Self {
        let request = ws::handshake::request_with_subprotocol(rng, host, target, tcp::SUBPROTOCOL);
        let handshake = Self::start(now, request, tcp::SUBPROTOCOL, more, limits);
        Self { should_read_refusal_body: |status| status >= 400, ..handshake }
    }

    fn start(
        now: Instant,
        (mut head, key): (RequestHead, String),
        subprotocol: &'static str,
        more: &Fields,
        limits: Arc<Limits>,
    ) -> Self {
        for (name, value) in more.iter() {
            head.fields.push(name, value);
        }
        let mut http = client::Machine::new(now, limits);
        http.handle(now, client::Input::Request { head, end: false, upgrade: true });
        Self {
            http,
            websocket_key: key,
            subprotocol,
            refusal: None,
            should_read_refusal_body: Refusal::is_permanent,
        }
    }

    /// Configures the handshake for a link to another node, so that it also reads the body of a 503
    /// response. Agents skip that body, because it may come from a load balancer and be slow to
    /// arrive. Links never pass through a load balancer.
    pub(crate) fn for_node_link(self) -> Self {
        Self { should_read_refusal_body: |status| status == 503, ..self }
    }

    /// Passes a socket event to the handshake.
    pub fn handle(&mut self, now: Instant, input: client::Input) {
        self.http.handle(now, input);
    }

    /// Fires expired timers.
    pub fn tick(&mut self, now: Instant) {
        self.http.tick(now);
    }

    /// Returns the time at which [`tick`](Self::tick) must next be called.
    pub fn deadline(&self) -> Option<Instant> {
        self.http.deadline()
    }

    /// Returns the bytes waiting to be written to the socket.
    pub fn outbox(&self) -> &Outbox {
        self.http.outbox()
    }

    /// Returns the read capacity: the number of bytes that the handshake can accept now.
    pub fn read_capacity(&self) -> usize {
        self.http.read_capacity()
    }

    /// Returns the next event, if any. Every event except [`HandshakeEvent::Finish`] ends the
    /// handshake.
    pub fn poll(&mut self, now: Instant) -> Option<HandshakeEvent> {
        loop {
            let done = match self.http.poll()? {
                client::Action::Response { head, end } => self.handle_response(now, head, end),
                client::Action::Data { bytes, end } => self.handle_refusal_body(&bytes, end),
                client::Action::Failed { reason, .. } | client::Action::Closed(reason) => {
                    Some(self.abort(reason))
                }
                client::Action::Trailers(_) | client::Action::Idle => {
                    Some(self.abort(Reason::ProtocolError))
                }
                client::Action::Taken(_) => None,
                client::Action::Finish => Some(HandshakeEvent::Finish),
            };
            if done.is_some() {
                return done;
            }
        }
    }

    fn handle_response(
        &mut self,
        now: Instant,
        head: ResponseHead,
        end: bool,
    ) -> Option<HandshakeEvent> {
        let status = head.status.as_u16();
        if status == 101 {
            return Some(
                match ws::handshake::check_with_subprotocol(
                    &self.websocket_key,
                    &head,
                    self.subprotocol,
                ) {
                    Ok(()) => HandshakeEvent::Agreed(head),
                    Err(reason) => self.abort(reason),
                },
            );
        }
        if head.status.is_informational() {
            return None;
        }
        let retry_after = parse_retry_after(&head.fields);
        let refusal = Refusal { status, retry_after, body: BytesMut::new() };
        if end || !(self.should_read_refusal_body)(status) {
            return Some(HandshakeEvent::Refused(refusal));
        }
        self.refusal = Some(refusal);
        self.http.handle(now, client::Input::Credit(REFUSAL_BODY_MAX));
        None
    }

    /// Buffers a chunk of a rejection's body, and returns the rejection at the end or the size
    /// limit.
    fn handle_refusal_body(&mut self, bytes: &[u8], end: bool) -> Option<HandshakeEvent> {
        let refusal = self.refusal.as_mut()?;
        let capacity = REFUSAL_BODY_MAX.saturating_sub(refusal.body.len());
        refusal.body.extend_from_slice(bytes.get(..capacity).unwrap_or(bytes));
        let whole = end || refusal.body.len() >= REFUSAL_BODY_MAX;
        whole.then(|| self.abort(Reason::Closed))
    }

    /// Aborts the handshake and returns its outcome: the rejection as read so far, if there is one,
    /// or else a failure with `reason`.
    pub fn abort(&mut self, reason: Reason) -> HandshakeEvent {
        self.refusal.take().map_or(HandshakeEvent::Failed(reason), HandshakeEvent::Refused)
    }

    /// Returns the bytes received after the response, and the unsent bytes. Call this only after
    /// [`HandshakeEvent::Agreed`].
    pub(crate) fn into_buffers(self) -> (BytesMut, Outbox) {
        self.http.into_raw()
    }

    /// Converts the handshake into a tunnel. Call this only after [`HandshakeEvent::Agreed`].
    pub fn into_tunnel<T: Copy>(
        self,
        now: Instant,
        me: &rpc::Identity,
        seed: &Seed,
        limits: Arc<Limits>,
    ) -> Machine<T> {
        let (early, outbox) = self.into_buffers();
        let mut tunnel = Machine::new(now, rpc::Role::Dialer, me, seed, limits, outbox);
        if !early.is_empty() {
            tunnel.handle(now, super::Input::Received(early));
        }
        tunnel
    }
}

/// Parses `Retry-After` as a number of seconds. An HTTP date yields zero, because the core crate
/// has no calendar.
fn parse_retry_after(fields: &Fields) -> Duration {
    let text = fields.get("retry-after").and_then(|value| core::str::from_utf8(value).ok());
    let digits = text.filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
    digits.and_then(|text| text.parse().ok()).map_or(Duration::ZERO, Duration::from_secs)
}

/// The maximum number of bytes of a rejection's body that are read to find its error code.
const REFUSAL_BODY_MAX: usize = 4096;
/// The maximum length of an error code, which exceeds that of any code a node sends.
const ERROR_CODE_LEN_MAX: usize = 64;
