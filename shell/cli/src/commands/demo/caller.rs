//! The demo's HTTP client.

use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_io::http_client::exchange::{Exchange, Handle};
use pico_io::sys::platform::Platform;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// A blocking HTTP client that supports concurrent requests.
pub(super) struct Caller {
    client: Handle,
    address: SocketAddr,
}

/// Waits for a response with the demo's timeout, and describes a failure as text.
pub(super) trait WaitForResponse: Sized {
    /// Waits until the partial response satisfies `enough`.
    fn wait_until(&mut self, enough: impl Fn(&Self) -> bool) -> Result<(), String>;

    /// Waits for the complete response.
    fn wait_for_end(self) -> Result<Self, String>;
}

impl WaitForResponse for Exchange {
    fn wait_until(&mut self, enough: impl Fn(&Self) -> bool) -> Result<(), String> {
        while !enough(self) {
            if self.is_complete {
                return Err(format!(
                    "the response ended early: {} {:?}",
                    self.status(),
                    self.text()
                ));
            }
            self.receive(TIMEOUT).map_err(|why| format!("the request failed: {why}"))?;
        }
        Ok(())
    }

    fn wait_for_end(mut self) -> Result<Self, String> {
        self.wait_until(|exchange| exchange.is_complete).map(|()| self)
    }
}

/// The path of the demo's gRPC method.
pub(super) const GRPC_METHOD_PATH: &str = "/demo.Echo/Say";

/// Timeout for the next part of a response, with a wide margin for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);

impl Caller {
    /// Starts a client that sends requests to the proxy port at `address`.
    pub(super) fn start<P: Platform>(address: SocketAddr) -> io::Result<Self> {
        Ok(Self { client: Handle::start::<P>(None, TIMEOUT)?, address })
    }

    /// Sends subsequent requests to a different proxy port.
    pub(super) fn set_proxy(&mut self, to: SocketAddr) {
        self.address = to;
    }

    /// Sends a request without waiting for the response.
    pub(super) fn send(
        &mut self,
        endpoint: &str,
        method: Method,
        target: &str,
        body: Option<&[u8]>,
    ) -> Exchange {
        let mut fields = Fields::new();
        fields.push(b"Host", self.address.to_string().as_bytes());
        fields.push(b"x-pico-endpoint", endpoint.as_bytes());
        if let Some(body) = body {
            fields.push(b"Content-Length", body.len().to_string().as_bytes());
        }
        if target == "/upgrade" {
            fields.push(b"Upgrade", b"echo");
        } else if target == GRPC_METHOD_PATH {
            fields.push(b"Content-Type", b"application/grpc");
            fields.push(b"TE", b"trailers");
        }
        self.client.send(&[self.address], RequestHead::new(method, target.as_bytes(), fields), body)
    }

    /// Sends raw bytes on an upgraded connection.
    pub(super) fn send_raw(&self, exchange: &Exchange, bytes: &[u8], end: bool) {
        self.client.send_raw(exchange, bytes, end);
    }

    /// Sends a request and waits for the complete response.
    pub(super) fn request(
        &mut self,
        endpoint: &str,
        method: Method,
        target: &str,
        body: Option<&[u8]>,
    ) -> Result<Exchange, String> {
        self.send(endpoint, method, target, body).wait_for_end()
    }
}
