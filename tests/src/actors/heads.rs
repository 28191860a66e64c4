//! Builds the HTTP request and response heads that actors send.

use super::plan::{AfterResponse, Plan};
use super::record::ServiceId;
use crate::case::Kind;
use crate::rules::host_name;
use crate::run::Credentials;
use core::fmt::{Arguments, Write as _};
use data_encoding::BASE64;

/// The protocol name that actors use in the `Upgrade` header.
pub(super) const PROTOCOL: &str = "pico-sim-talk";

/// Headers that a proxy must not forward, in addition to `Connection`.
const HOP: &str = "X-Hop: secret\r\nKeep-Alive: timeout=77\r\nX-Pico-Leak: secret\r\n";

impl Plan {
    /// Returns the request head that the client sends.
    pub fn request_head(&self, endpoint: &str, credentials: &Credentials) -> String {
        let Self { method, id, .. } = self;
        let mut head = format!("{method} /r/{id}?x=%20y HTTP/1.1\r\n");
        if self.by_header {
            put(&mut head, format_args!("Host: any.test\r\nx-pico-endpoint: {endpoint}\r\n"));
        } else {
            put(
                &mut head,
                format_args!("Host: {}\r\n", host_name(endpoint, self.visitor.uses_domain)),
            );
        }
        if self.request.chunked {
            head += "Transfer-Encoding: chunked\r\n";
        } else if matches!(*method, "POST" | "PUT") {
            put(&mut head, format_args!("Content-Length: {}\r\n", self.request.len));
        }
        if self.is(Kind::Expects) {
            head += "Expect: 100-continue\r\n";
        }
        if self.own_id {
            put(&mut head, format_args!("X-Request-Id: {}\r\n", self.request_id()));
        }
        head += if self.is(Kind::Upgrade) {
            "Connection: x-hop, Upgrade\r\nUpgrade: pico-sim-talk\r\n"
        } else if self.after_response == AfterResponse::Announce {
            "Connection: close, x-hop\r\n"
        } else {
            "Connection: keep-alive, x-hop\r\n"
        };
        if let Some(value) = self.authorization(credentials) {
            let field = if self.own_id { "X-Pico-Authorization" } else { "Authorization" };
            put(&mut head, format_args!("{field}: {value}\r\n"));
        }
        put(&mut head, format_args!("X-Check: {id}\r\n{HOP}\r\n"));
        head
    }

    /// Returns the value of the header with the client's password or token, if it presents either.
    pub fn authorization(&self, credentials: &Credentials) -> Option<String> {
        let login =
            self.visitor.login.map(|login| format!("Basic {}", BASE64.encode(login.as_bytes())));
        login.or_else(|| Some(format!("Bearer {}", self.token(credentials)?)))
    }

    /// Returns the bearer token that the client presents, if any.
    fn token<'a>(&self, Credentials { valid, invalid }: &'a Credentials) -> Option<&'a String> {
        if !self.is(Kind::Unauthorized) {
            return valid.as_ref();
        }
        // Choose an invalid token by request ID. One extra index, past the end of the list, selects
        // no token at all.
        usize::try_from(self.id).ok().and_then(|id| invalid.get(id % (invalid.len() + 1)))
    }

    /// Returns the interim and final response heads that the service sends.
    pub fn response_head(&self, served: &ServiceId) -> String {
        let Self { id, status, .. } = self;
        let mut head = String::new();
        for at in 0..self.interim {
            put(&mut head, format_args!("HTTP/1.1 103 Early Hints\r\nLink: </{at}>\r\n\r\n"));
        }
        put(&mut head, format_args!("HTTP/1.1 {status} Whatever You Like\r\n"));
        put(&mut head, format_args!("X-Served: {served}\r\nX-Check: {id}\r\n{HOP}"));
        if *status == 204 || self.is_upgrade() {
        } else if self.response.chunked {
            head += "Transfer-Encoding: chunked\r\n";
        } else {
            put(&mut head, format_args!("Content-Length: {}\r\n", self.response.len));
        }
        head += if self.is_upgrade() {
            "Connection: Upgrade, x-hop\r\nUpgrade: pico-sim-talk\r\n"
        } else if self.service_closes() {
            "Connection: close, x-hop\r\n"
        } else {
            "Connection: x-hop\r\n"
        };
        head + "\r\n"
    }

    /// Returns whether the service sends `Connection: close` and closes after the response.
    pub(super) fn service_closes(&self) -> bool {
        self.last || (self.refuses && self.is(Kind::Expects))
    }

    /// Returns the `X-Request-Id` value for a request whose client sets that header itself.
    pub fn request_id(&self) -> String {
        format!("sim-{}", self.id)
    }

    /// Returns the value of the HTTP trailer, which is the same for the request and the response.
    pub(super) fn trailer(&self) -> String {
        format!("end-of-{}", self.id)
    }
}

/// The name of the trailer that actors send.
pub(super) const TRAILER: &str = "x-trail";

/// Appends formatted text to `head`.
fn put(head: &mut String, text: Arguments) {
    head.write_fmt(text).expect("writing to a String cannot fail");
}

/// Returns the received headers or trailers that a proxy should have removed: hop-by-hop headers
/// and Pico's internal `x-pico-*` headers.
pub(super) fn leaked(fields: &[(String, String)], upgrade: bool) -> Vec<String> {
    let leaks = |name: &str, value: &str| match name {
        "connection" => value.to_ascii_lowercase().contains("x-hop"),
        "upgrade" => !upgrade,
        "x-hop" | "keep-alive" | "proxy-connection" | "te" => true,
        _ => name.starts_with("x-pico-"),
    };
    let leaked = fields.iter().filter(|(name, value)| leaks(name, value));
    leaked.map(|(name, value)| format!("{name}: {value}")).collect()
}
