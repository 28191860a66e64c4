//! A client that sends one POST over HTTP/1 or HTTP/2, and obeys flow control.

use super::stream_events::fields;
use super::{At, Cluster};
use http::Method;
use pico_core::head::RequestHead;
use pico_core::host::Port;
use pico_core::{Limits, Machine as _, Outbox, http1, http2};
use std::sync::Arc;

/// A client of the first worker of the first node.
pub struct Uploader {
    pub at: At,
    http: Http,
    /// The status of the final response, or 0 before that response.
    pub status: u16,
    pub body: Vec<u8>,
    /// Whether the response has ended.
    pub is_answered: bool,
}

enum Http {
    One(Box<http1::client::Machine>),
    Two(Box<http2::client::Machine>),
}

impl Uploader {
    /// Connects and sends the head of a request for the endpoint `a`, with a body of `length` bytes.
    pub fn begin(c: &mut Cluster, http2: bool, length: usize) -> Self {
        let (now, limits) = (c.nodes[0].now, Arc::new(Limits::default()));
        let length = length.to_string();
        let list = [("Host", "x"), ("X-Pico-Endpoint", "a"), ("Content-Length", &length)];
        let head = RequestHead::new(Method::POST, b"/", fields(&list));
        let http = if http2 {
            let mut http = http2::client::Machine::new(now, limits);
            http.handle(now, http2::client::Input::Request { stream: 1, head, end: false });
            http.handle(now, http2::client::Input::Credit(1, 1 << 20));
            Http::Two(Box::new(http))
        } else {
            let mut http = http1::client::Machine::new(now, limits);
            http.handle(now, http1::client::Input::Request { head, end: false, upgrade: false });
            http.handle(now, http1::client::Input::Credit(1 << 20));
            Http::One(Box::new(http))
        };
        let at = c.nodes[0].accept(0, Port::Proxy);
        let mut new = Self { at, http, status: 0, body: Vec::new(), is_answered: false };
        new.pump(c);
        new
    }

    /// Queues a part of the request body, and sends as much as the node accepts.
    pub fn send(&mut self, c: &mut Cluster, bytes: &[u8], end: bool) {
        let (now, bytes) = (c.nodes[0].now, bytes.into());
        match &mut self.http {
            Http::One(http) => http.handle(now, http1::client::Input::Data { bytes, end }),
            Http::Two(http) => {
                http.handle(now, http2::client::Input::Data { stream: 1, bytes, end });
            }
        }
        self.pump(c);
    }

    /// Transfers bytes in both directions until neither side can send more.
    pub fn pump(&mut self, c: &mut Cluster) {
        loop {
            let (now, received) = (c.nodes[0].now, c.nodes[0].bytes(self.at)[..].into());
            let capacity = if c.nodes[0].has_capacity(self.at) { 16 * 1024 } else { 0 };
            let front = |outbox: &Outbox| -> Vec<u8> {
                outbox.pieces().flatten().take(capacity).copied().collect()
            };
            let bytes = match &mut self.http {
                Http::One(http) => {
                    http.handle(now, http1::client::Input::Received(received));
                    let bytes = front(http.outbox());
                    http.handle(now, http1::client::Input::Sent(bytes.len()));
                    bytes
                }
                Http::Two(http) => {
                    http.handle(now, http2::client::Input::Received(received));
                    let bytes = front(http.outbox());
                    http.handle(now, http2::client::Input::Sent(bytes.len()));
                    bytes
                }
            };
            self.read_response();
            if bytes.is_empty() {
                return;
            }
            c.receive((0, self.at), &bytes);
        }
    }

    fn read_response(&mut self) {
        macro_rules! read {
            ($http:expr, $version:ident) => {
                while let Some(action) = $http.poll() {
                    if let $version::client::Action::Response { head, end, .. } = action {
                        (self.status, self.is_answered) = (head.status.as_u16(), end);
                    } else if let $version::client::Action::Data { bytes, end, .. } = action {
                        self.body.extend_from_slice(&bytes);
                        self.is_answered = end;
                    }
                }
            };
        }
        match &mut self.http {
            Http::One(http) => read!(http, http1),
            Http::Two(http) => read!(http, http2),
        }
    }
}
