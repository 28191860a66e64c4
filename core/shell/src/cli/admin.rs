//! The HTTP client that commands use to call a node's admin API.

use super::tls;
use crate::config::Refusal;
use crate::driver::names;
use crate::http_client::{Event, Handle};
use crate::parse::address::split_tls;
use crate::parse::secret;
use crate::run::Failure;
use crate::sys::platform::Platform;
use clap::{Arg, ArgMatches, ValueHint};
use http::Method;
use pico_core::Reason;
use pico_core::head::{Fields, RequestHead};
use serde::Deserialize;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// Returns the flags for the admin URL, the token file and TLS.
pub(super) fn arguments() -> impl Iterator<Item = Arg> {
    let url = Arg::new(URL)
        .long(URL)
        .visible_alias("url")
        .value_name("URL")
        .env("PICO_ADMIN_URL")
        .hide_env_values(true)
        .help("URL of the node's admin port [default: http://127.0.0.1:8003]");
    let token = Arg::new(TOKEN_FILE)
        .long(TOKEN_FILE)
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .env("PICO_ADMIN_TOKEN_FILE")
        .hide_env_values(true)
        .help("File with the admin token, if the port requires one");
    [url, token].into_iter().chain(tls::arguments())
}

/// A client for the admin port of one node.
pub(super) struct Session {
    client: Handle,
    /// The resolved addresses of the host. The last address that worked comes first.
    addresses: Vec<SocketAddr>,
    host: String,
    /// The bearer token to send, if any.
    token: Option<String>,
}

/// The JSON body of an error response from the admin API.
#[derive(Deserialize)]
struct ErrorBody {
    error: String,
    code: String,
}

impl Session {
    /// Resolves the admin URL given by the flags and starts the HTTP client.
    pub(super) fn open<P: Platform>(matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |name: &str| matches.get_one::<String>(name);
        let url = text(URL).map_or(DEFAULT_URL, String::as_str);
        let refuse = |why| Refusal(format!("--url: {why}"));
        let ((host, port), path, secure) = split_tls(url, &["http"]).map_err(refuse)?;
        if !path.is_empty() {
            return Err(refuse("expected a URL without a path".into()).into());
        }
        let tls = tls::profile(matches, &host, secure, "--url")?;
        let token = text(TOKEN_FILE).map(|file| secret::token("--token-file", file.as_ref()));
        let token = token.transpose().map_err(Refusal)?;
        let addresses = names::resolve_blocking::<P>(&host, port)?;
        let client = Handle::start::<P>("pico-client", tls)?;
        Ok(Self {
            client,
            addresses,
            host: crate::parse::address::format_host_port(&host, port),
            token,
        })
    }

    /// Sends a GET request and returns the response body. Any status other than 200 is an error.
    pub(super) fn get(&mut self, target: &str) -> io::Result<String> {
        self.request(&Method::GET, target)
    }

    /// Sends a POST request and returns the response body. Any status other than 200 is an error.
    pub(super) fn post(&mut self, target: &str) -> io::Result<String> {
        self.request(&Method::POST, target)
    }

    fn request(&mut self, method: &Method, target: &str) -> io::Result<String> {
        let mut failure = io::Error::other(format!("cannot resolve {}; check --url", self.host));
        for at in 0..self.addresses.len() {
            match self.request_at(at, method, target) {
                Ok(body) => {
                    self.addresses.swap(0, at);
                    return Ok(body);
                }
                Err(Failed::Unreachable(error)) => failure = error,
                Err(Failed::Other(error)) => return Err(error),
            }
        }
        Err(failure)
    }

    fn request_at(&mut self, at: usize, method: &Method, target: &str) -> Result<String, Failed> {
        let Some(to) = self.addresses.get(at).copied() else {
            return Err(self.failure("the host has no address; check --url"));
        };
        let mut fields = Fields::new();
        fields.push(b"Host", self.host.as_bytes());
        fields.push(b"Accept", b"application/json");
        if let Some(token) = &self.token {
            fields.push(b"Authorization", format!("Bearer {token}").as_bytes());
        }
        let head = RequestHead::new(method.clone(), target.as_bytes(), fields);
        let exchange = self.client.send(to, head, None);
        let (mut status, mut body) = (0, Vec::new());
        loop {
            let Some((of, event)) = self.client.recv_timeout(TIMEOUT) else {
                return Err(self.failure("timed out waiting for a response"));
            };
            match event {
                _ if of != exchange => {}
                Event::Response(head) => status = head.status.as_u16(),
                Event::Trailers(_) => {}
                Event::Data(bytes) if body.len() + bytes.len() > RESPONSE_MAX => {
                    return Err(self.failure(
                        "the response is too large; check that --url points to an admin port",
                    ));
                }
                Event::Data(bytes) => body.extend_from_slice(&bytes),
                Event::End => return self.parse_response(status, body),
                Event::Failed(reason) => return Err(self.failure(&reason.to_string())),
                Event::Unreachable(fault) => {
                    let error = format!(
                        "cannot connect to the admin port at {}: {fault}; check --url and that \
                         the node is running",
                        self.host
                    );
                    return Err(Failed::Unreachable(io::Error::other(error)));
                }
            }
        }
    }

    fn parse_response(&self, status: u16, body: Vec<u8>) -> Result<String, Failed> {
        if status == 200 {
            return String::from_utf8(body)
                .map_err(|_| self.failure("the response is not valid UTF-8"));
        }
        Err(match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(ErrorBody { error, code }) => {
                let unknown = code == Reason::NotFound.told().code;
                let kind = if unknown { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
                // Suggest a token only if one could help. A node without `admin.auth.*` keys
                // returns the same error code but accepts no token. Detect that case by the key
                // prefix alone, because the rest of the message differs between versions.
                let lacks = self.token.is_none()
                    && code == Reason::Unauthenticated.told().code
                    && !error.contains("admin.auth.");
                let hint = if lacks { "; pass an admin token with --token-file" } else { "" };
                Failed::Other(io::Error::new(kind, format!("{error} ({code}){hint}")))
            }
            Err(_) => self.failure(&format!(
                "unexpected response with status {status}; check that --url points to an admin port"
            )),
        })
    }

    fn failure(&self, why: &str) -> Failed {
        Failed::Other(io::Error::other(format!(
            "request to the admin port at {} failed: {why}",
            self.host
        )))
    }
}

enum Failed {
    /// The connection could not be established, so the next address is tried.
    Unreachable(io::Error),
    Other(io::Error),
}

const URL: &str = "admin.url";
const TOKEN_FILE: &str = "token-file";
const DEFAULT_URL: &str = "http://127.0.0.1:8003";
/// Maximum time to wait for each part of a response. Longer than a node's own timeout for querying
/// another node.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a response body in bytes. No page of a list is larger.
const RESPONSE_MAX: usize = 4 << 20;
