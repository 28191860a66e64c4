//! Connecting to the server through an HTTP proxy with CONNECT (`spec/agent.md`).

use super::input_buffer::InputBuffer;
use super::proxy_tls::ProxyTls;
use super::{Event, Session, Transport};
use crate::transport::tls::Profile;
use bytes::{Buf as _, BytesMut};
use data_encoding::BASE64;
use httparse::{Header, ParserConfig, Response, Status};
use pico_core::Outbox;
use pico_core::head::elements;
use pico_core::log_event::{AuthSchemes, HandshakeError, ProxyError};
use std::fmt;
use std::sync::Arc;

/// An HTTP CONNECT request, with the TLS settings for the proxy and for the server behind it.
#[derive(Clone)]
pub struct ConnectRequest {
    /// The serialized request, which may contain a password.
    head: Arc<str>,
    /// Whether the request has a `Proxy-Authorization` header.
    has_credentials: bool,
    /// The TLS settings for the server, if it uses TLS.
    tls: Option<Profile>,
    /// The TLS settings for the proxy itself, if it is an HTTPS proxy.
    proxy_tls: Option<Profile>,
}

impl ConnectRequest {
    /// Creates a CONNECT request for `server`, given as `host:port`. `user` is an optional
    /// `user:password` pair for HTTP Basic authentication, and `tls` enables TLS to the server.
    pub fn new(server: &str, user: Option<&[u8]>, tls: Option<Profile>) -> Self {
        let authorization = user.map(|user| {
            let user = BASE64.encode(user);
            format!("Proxy-Authorization: Basic {user}\r\n")
        });
        let head = format!(
            "CONNECT {server} HTTP/1.1\r\nHost: {server}\r\nUser-Agent: pico/{}\r\n{}\r\n",
            env!("CARGO_PKG_VERSION"),
            authorization.unwrap_or_default(),
        );
        Self { head: head.into(), has_credentials: user.is_some(), tls, proxy_tls: None }
    }

    /// Enables TLS on the connection to the proxy itself (an HTTPS proxy).
    #[must_use]
    pub fn by_tls(self, proxy: Profile) -> Self {
        Self { proxy_tls: Some(proxy), ..self }
    }
}

/// Omits the proxy credentials.
impl fmt::Debug for ConnectRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.head.lines().next();
        f.debug_tuple("ConnectRequest").field(&line).field(&self.tls).finish()
    }
}

/// The HTTP CONNECT handshake with a proxy, from sending the request to receiving the final
/// response.
#[derive(Debug)]
pub struct Connect {
    request: ConnectRequest,
    stage: Stage,
    /// The remaining size budget for the proxy's response headers, in bytes.
    header_bytes_remaining: usize,
    input: InputBuffer,
    outbox: Outbox,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    AwaitingResponse,
    Open,
    Failed(ProxyError),
}

impl Connect {
    /// Starts the handshake by queuing the CONNECT request in the outbox.
    pub fn new(request: ConnectRequest) -> Self {
        let mut outbox = Outbox::new();
        outbox.put(request.head.as_bytes());
        Self {
            request,
            stage: Stage::AwaitingResponse,
            header_bytes_remaining: HEADER_BYTES_MAX,
            input: InputBuffer::default(),
            outbox,
        }
    }

    /// Creates the outer TLS session if the proxy is an HTTPS proxy.
    pub(super) fn proxy_tls(&self) -> Option<ProxyTls> {
        self.request.proxy_tls.as_ref().map(|profile| ProxyTls::new(profile.dial()))
    }

    /// Once the proxy has accepted the request, returns the transport to use with the server and
    /// any plaintext already received for the state machine. All bytes after the proxy's response
    /// come from the server.
    pub fn opened(&mut self) -> Option<(Transport, BytesMut)> {
        if self.stage != Stage::Open {
            return None;
        }
        let early = self.input.take();
        Some(match &self.request.tls {
            Some(profile) => {
                let mut tls = profile.dial();
                tls.received(early);
                (Transport::Tls(Box::new(tls)), BytesMut::new())
            }
            None => (Transport::Plain, early),
        })
    }

    /// Parses the next response from the inbox and returns the resulting stage, or `None` if the
    /// headers are incomplete.
    fn read_head(&mut self) -> Result<Option<Stage>, ProxyError> {
        let received = &self.input.bytes;
        let text = received.get(..self.header_bytes_remaining).unwrap_or(received);
        let mut fields = [httparse::EMPTY_HEADER; HEADER_COUNT_MAX];
        let mut head = Response::new(&mut fields);
        // Parse leniently, because only the status code and `Proxy-Authenticate` matter.
        let mut config = ParserConfig::default();
        config.allow_spaces_after_header_name_in_responses(true);
        config.allow_obsolete_multiline_headers_in_responses(true);
        config.ignore_invalid_headers_in_responses(true);
        let length = match config.parse_response(&mut head, text) {
            Ok(Status::Complete(length)) => length,
            Ok(Status::Partial) if text.len() < self.header_bytes_remaining => return Ok(None),
            Ok(Status::Partial) | Err(_) => return Err(ProxyError::Broken),
        };
        let stage = match head.code.unwrap_or_default() {
            // A success response that arrives before the request was fully sent cannot belong to
            // it.
            200..=299 if self.outbox.is_empty() => Stage::Open,
            200..=299 => Stage::Failed(ProxyError::Broken),
            100 | 102..=199 => Stage::AwaitingResponse,
            407 => Stage::Failed(ProxyError::Unauthorized {
                offered: offered_schemes(head.headers),
                shown: self.request.has_credentials,
            }),
            status => Stage::Failed(ProxyError::Status(status)),
        };
        self.input.bytes.advance(length);
        self.header_bytes_remaining -= length;
        Ok(Some(stage))
    }
}

impl Session for Connect {
    fn received(&mut self, bytes: BytesMut) {
        self.input.push(bytes);
    }

    fn poll(&mut self) -> Result<Option<Event>, HandshakeError> {
        while self.stage == Stage::AwaitingResponse {
            match self.read_head() {
                Ok(Some(stage)) => self.stage = stage,
                Ok(None) if self.input.refill(|_| 0) => {}
                Ok(None) => break,
                Err(why) => self.stage = Stage::Failed(why),
            }
        }
        match self.stage {
            Stage::Failed(why) => Err(HandshakeError::Proxy(why)),
            Stage::AwaitingResponse | Stage::Open => Ok(None),
        }
    }

    /// Always returns 0. Application data is meant for the server, so it waits until the CONNECT
    /// handshake is done and another transport takes over.
    fn seal(&mut self, _: &Outbox) -> usize {
        0
    }

    fn finish(&mut self) {}

    fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    fn sent(&mut self, count: usize) {
        self.outbox.advance(count);
    }

    fn is_open(&self) -> bool {
        false
    }

    /// Returns `None`: proxy errors are reported to the dialing state machine and need no separate
    /// event.
    fn cut(&mut self) -> Option<HandshakeError> {
        None
    }
}

/// Returns the authentication schemes in the `Proxy-Authenticate` headers (RFC 9110, section
/// 11.7.1).
fn offered_schemes(fields: &[Header<'_>]) -> AuthSchemes {
    let mut offered = AuthSchemes::default();
    let wanted = fields.iter().filter(|one| one.name.eq_ignore_ascii_case("proxy-authenticate"));
    for challenge in wanted.flat_map(|field| elements(field.value)) {
        // A list element that is not a scheme is a parameter of the preceding challenge.
        offered.add(challenge.split(|byte| b" \t".contains(byte)).next().unwrap_or_default());
    }
    offered
}

/// Maximum total size of a proxy's response headers in bytes, including interim (1xx) responses.
const HEADER_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of headers in one proxy response.
const HEADER_COUNT_MAX: usize = 100;
