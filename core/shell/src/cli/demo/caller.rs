//! The demo's HTTP client.

use crate::http_client::exchange::{Event, Handle};
use crate::sys::platform::Platform;
use http::Method;
use pico_core::Reason;
use pico_core::head::{Fields, RequestHead};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// A blocking HTTP client that supports concurrent requests.
pub(super) struct Caller {
    client: Handle,
    to: SocketAddr,
    replies: BTreeMap<u64, Reply>,
}

/// The part of a response received so far.
#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
    /// The response headers, followed by the trailers.
    fields: Fields,
    ended: bool,
    failed: Option<Reason>,
}

impl Reply {
    /// Returns the value of a header or trailer, or an empty string if it is missing.
    pub(super) fn field(&self, name: &str) -> String {
        String::from_utf8_lossy(self.fields.get(name).unwrap_or_default()).into_owned()
    }

    /// Returns the body as text.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The path of the demo's gRPC method.
pub(super) const GRPC: &str = "/demo.Echo/Say";

/// Timeout for the next part of a response, with a wide margin for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);

impl Caller {
    /// Starts a client that sends requests to the proxy port at `to`.
    pub(super) fn start<P: Platform>(to: SocketAddr) -> io::Result<Self> {
        Ok(Self { client: Handle::start::<P>(None, TIMEOUT)?, to, replies: BTreeMap::new() })
    }

    /// Sends subsequent requests to a different proxy port.
    pub(super) fn set_proxy(&mut self, to: SocketAddr) {
        self.to = to;
    }

    /// Sends a request and returns its exchange ID.
    pub(super) fn send(
        &mut self,
        endpoint: &str,
        method: Method,
        target: &str,
        body: Option<&[u8]>,
    ) -> u64 {
        let mut fields = Fields::new();
        fields.push(b"Host", self.to.to_string().as_bytes());
        fields.push(b"x-pico-endpoint", endpoint.as_bytes());
        if let Some(body) = body {
            fields.push(b"Content-Length", body.len().to_string().as_bytes());
        }
        if target == "/upgrade" {
            fields.push(b"Upgrade", b"echo");
        } else if target == GRPC {
            fields.push(b"Content-Type", b"application/grpc");
            fields.push(b"TE", b"trailers");
        }
        let head = RequestHead::new(method, target.as_bytes(), fields);
        let exchange = self.client.send(self.to, head, body);
        self.replies.insert(exchange, Reply::default());
        exchange
    }

    /// Sends raw bytes on an upgraded connection.
    pub(super) fn raw(&self, exchange: u64, bytes: &[u8], end: bool) {
        self.client.raw(exchange, bytes, end);
    }

    /// Waits until the partial response satisfies `enough`.
    pub(super) fn wait(
        &mut self,
        exchange: u64,
        enough: impl Fn(&Reply) -> bool,
    ) -> Result<(), String> {
        loop {
            let reply = self.replies.entry(exchange).or_default();
            if let Some(reason) = reply.failed {
                return Err(format!("the request failed: {reason}"));
            }
            if enough(reply) {
                return Ok(());
            }
            if reply.ended {
                let (status, text) = (reply.status, reply.text());
                return Err(format!("the response ended early: {status} {text:?}"));
            }
            self.receive()?;
        }
    }

    /// Waits for the complete response and returns it.
    pub(super) fn finish(&mut self, exchange: u64) -> Result<Reply, String> {
        self.wait(exchange, |reply| reply.ended)?;
        Ok(self.replies.remove(&exchange).unwrap_or_default())
    }

    /// Sends a request and waits for the complete response.
    pub(super) fn ask(
        &mut self,
        endpoint: &str,
        method: Method,
        target: &str,
        body: Option<&[u8]>,
    ) -> Result<Reply, String> {
        let exchange = self.send(endpoint, method, target, body);
        self.finish(exchange)
    }

    fn receive(&mut self) -> Result<(), String> {
        let next = self.client.recv_timeout(TIMEOUT);
        let (exchange, event) = next.ok_or("timed out after 20 s waiting for a response")?;
        let reply = self.replies.entry(exchange).or_default();
        match event {
            Event::Response(head) => {
                (reply.status, reply.fields) = (head.status.as_u16(), head.fields);
            }
            Event::Trailers(fields) => {
                fields.iter().for_each(|(name, value)| reply.fields.push(name, value));
            }
            Event::Data(bytes) => reply.body.extend_from_slice(&bytes),
            Event::End => reply.ended = true,
            Event::Failed(reason, _) => reply.failed = Some(reason),
            Event::Unreachable(_) => reply.failed = Some(Reason::ConnectionLost),
        }
        Ok(())
    }
}
