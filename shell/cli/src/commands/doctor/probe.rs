//! Identifies the program that answers at an address.

use http::{Method, StatusCode};
use pico_core::Reason;
use pico_core::host::Fault;
use pico_core::internal::api;
use pico_core::log_event::TlsError;
use pico_io::http_client::{Client, Error, Request, Response, Url};
use pico_io::parse::address::format_host_port;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The program that has answered a probe.
#[derive(PartialEq, Eq)]
pub(super) enum Responder {
    Pico,
    /// A CDN or a reverse proxy, with the header that reveals it.
    Proxy(String),
    /// Another program, with a description of its response.
    Other {
        evidence: String,
        is_redirect: bool,
    },
    /// There was no response, or any program could have sent it.
    Unknown,
}

/// Requests an unknown ACME challenge of `host`, which a node answers with an error of its own.
pub(super) fn identify_responder(
    mut client: Client,
    host: &str,
    to: SocketAddr,
    secure: bool,
) -> Responder {
    client.redirects_max = 0;
    client.use_proxy = false;
    client.timeout = TIMEOUT;
    // The request has no credentials, and another program is unlikely to have a valid certificate.
    client.tls.insecure = true;
    client.host_overrides.insert(host.into(), vec![to.ip()]);
    let scheme = if secure { "https" } else { "http" };
    let authority = format_host_port(host, to.port());
    let Ok(url) = Url::parse(&format!("{scheme}://{authority}{PATH}")) else {
        return Responder::Unknown;
    };
    match client.send(Request::new(Method::GET, url)) {
        Ok(response) => classify(&response),
        Err(Error::Connect(Fault::Tls(TlsError::Refused(ACCESS_DENIED_ALERT)))) => Responder::Pico,
        Err(Error::Connect(Fault::Tls(TlsError::Clear | TlsError::Broken))) if secure => {
            identify_responder(client, host, to, false)
        }
        Err(Error::Failed(Reason::BadResponse)) => {
            Responder::Other { evidence: "its response is not HTTP".into(), is_redirect: false }
        }
        Err(_) => Responder::Unknown,
    }
}

/// Checks that `address` accepts a TCP connection.
pub(super) fn check_tcp_connect(address: SocketAddr) -> io::Result<()> {
    TcpStream::connect_timeout(&address, TIMEOUT).map(drop)
}

fn classify(Response { head, body }: &Response) -> Responder {
    let header = |name: &str| {
        let value = String::from_utf8_lossy(head.fields.get(name)?);
        Some(format!("{name}: {value:.80}"))
    };
    let server = header("server");
    let proxy = PROXY_HEADERS.into_iter().find_map(header);
    let is_pico =
        serde_json::from_slice::<api::Error>(body).is_ok_and(|error| !error.request_id.is_empty());
    match (server, proxy) {
        (server, Some(proxy)) => Responder::Proxy(server.unwrap_or(proxy)),
        // A node's own responses have no Server header.
        (Some(server), None) if is_pico => Responder::Proxy(server),
        (None, None) if is_pico => Responder::Pico,
        // A node redirects the request if it does not manage the certificate of the host.
        (None, None) if head.status == StatusCode::MOVED_PERMANENTLY => Responder::Unknown,
        (server, None) => Responder::Other {
            evidence: server.unwrap_or_else(|| format!("status {}", head.status.as_u16())),
            is_redirect: head.status.is_redirection(),
        },
    }
}

/// The TLS alert of a node that has no certificate for the requested name.
pub(super) const ACCESS_DENIED_ALERT: u8 = 49;
const PATH: &str = "/.well-known/acme-challenge/pico-doctor";
/// Response headers that CDNs and caches add.
const PROXY_HEADERS: [&str; 6] =
    ["via", "cf-ray", "x-amz-cf-id", "x-azure-ref", "x-served-by", "x-cache"];
const TIMEOUT: Duration = Duration::from_secs(5);
