//! The HTTP client that commands use to call a node's admin API.

use super::admin_target::{self, AdminTarget, Credentials, Source, no_admin_access};
use super::{option, tls};
use crate::config::Refusal;
use crate::http_client::{Client, Error, Request, Url};
use crate::log::tls::last_outbound_rejection;
use crate::log::{self, escape};
use crate::parse::address::{format_host_port, split_tls};
use crate::parse::secret;
use crate::run::Failure;
use crate::sys::platform::Platform;
use crate::transport::tls::ClientTls;
use clap::{Arg, ArgMatches, ValueHint};
use http::Method;
use pico_core::Reason;
use pico_core::internal::api;
use std::io;
use std::time::Duration;

/// Returns the flags for the admin URL, the token file and TLS.
pub(super) fn arguments() -> impl Iterator<Item = Arg> {
    let help = "URL of the admin port [default: from the profile or pico.yaml, or 127.0.0.1:8003]";
    let url =
        option(URL, "URL", help).visible_alias("url").env("PICO_ADMIN_URL").hide_env_values(true);
    let token = option(TOKEN_FILE, "FILE", "File with the admin token, if the port requires one")
        .value_hint(ValueHint::FilePath)
        .env("PICO_ADMIN_TOKEN_FILE")
        .hide_env_values(true);
    [url, token].into_iter().chain(admin_target::arguments()).chain(tls::arguments())
}

/// A client for the admin port of one node.
pub(super) struct Session {
    client: Client,
    secure: bool,
    host: String,
    credentials: Credentials,
    /// What to do if the port is unreachable.
    hint: String,
}

impl Session {
    /// Creates a client for the admin port that the flags, the profile or the local node's
    /// configuration select.
    pub(super) fn open<P: Platform>(matches: &ArgMatches) -> Result<Self, Failure> {
        Self::open_target::<P>(matches, Self::target(matches)?)
    }

    /// Returns the admin port that [`open`](Self::open) would use.
    pub(super) fn target(matches: &ArgMatches) -> Result<AdminTarget, Refusal> {
        let url = matches.get_one::<String>(URL).map(String::as_str);
        AdminTarget::select(matches, url, matches.contains_id(TOKEN_FILE))
    }

    /// Creates a client for `target`, whose token and TLS settings the flags override.
    pub(super) fn open_target<P: Platform>(
        matches: &ArgMatches,
        mut target: AdminTarget,
    ) -> Result<Self, Failure> {
        let (host, _, secure) = parse_url(&target.url)?;
        if let Some(profile) = tls::profile(matches, &host, secure, "--url")? {
            let given = profile.config.tls.clone();
            target.tls = ClientTls {
                root_cas: given.root_cas.or(target.tls.root_cas),
                server_name: given.server_name.or(target.tls.server_name),
                ..given
            };
        }
        if let Some(file) = matches.get_one::<String>(TOKEN_FILE) {
            let token = secret::admin_token("--token-file", file.as_ref()).map_err(Refusal)?;
            target.credentials = Credentials::Token(token);
        }
        if let Source::Found(source) = &target.source {
            log::write_stderr(&format!("using {source}"));
        }
        Self::connect::<P>(target)
    }

    /// Creates a client for `target`.
    pub(super) fn connect<P: Platform>(target: AdminTarget) -> Result<Self, Failure> {
        let (host, port, secure) = parse_url(&target.url)?;
        let mut client = Client::new::<P>();
        client.tls = target.tls;
        (client.timeout, client.body_max) = (TIMEOUT, RESPONSE_MAX);
        (client.redirects_max, client.use_proxy) = (0, false);
        let hint = match &target.source {
            Source::Plain => "check --url and that the node is running".into(),
            Source::Found(_) => "check that the node is running".into(),
            Source::UserProfile(name, _) => no_admin_access(name),
        };
        let host = format_host_port(&host, port);
        Ok(Self { client, secure, host, credentials: target.credentials, hint })
    }

    /// Sends a GET request and returns the response body. Any status other than 200 is an error.
    pub(super) fn get(&mut self, target: &str) -> io::Result<String> {
        self.request(Method::GET, target)
    }

    /// Sends a POST request and returns the response body. Any status other than 200 is an error.
    pub(super) fn post(&mut self, target: &str) -> io::Result<String> {
        self.request(Method::POST, target)
    }

    /// Sends a DELETE request and returns the response body. Any status other than 200 is an error.
    pub(super) fn delete(&mut self, target: &str) -> io::Result<String> {
        self.request(Method::DELETE, target)
    }

    fn request(&mut self, method: Method, target: &str) -> io::Result<String> {
        let request = self.build(method, target).map_err(|why| self.failure(&why))?;
        match self.client.send(request) {
            Ok(response) => self.parse_response(response.head.status.as_u16(), response.body),
            Err(Error::Connect(fault) | Error::Transport(fault)) => {
                let hint = last_outbound_rejection();
                let hint = hint.as_deref().unwrap_or(&self.hint);
                let host = &self.host;
                let why = format!("cannot connect to the admin port at {host}: {fault}; {hint}");
                Err(io::Error::other(why))
            }
            Err(Error::TooLarge(_)) => {
                Err(self
                    .failure("the response is too large; check that --url points to an admin port"))
            }
            Err(error) => Err(self.failure(&error.to_string())),
        }
    }

    fn build(&self, method: Method, target: &str) -> Result<Request, String> {
        let scheme = if self.secure { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{}{target}", self.host))?;
        let request = Request::new(method, url).header("Accept", "application/json")?;
        match self.credentials.token().map_err(|why| why.to_string())? {
            Some(token) => request.header("Authorization", &format!("Bearer {token}")),
            None => Ok(request),
        }
    }

    fn parse_response(&self, status: u16, body: Vec<u8>) -> io::Result<String> {
        if status == 200 {
            return String::from_utf8(body)
                .map_err(|_| self.failure("the response is not valid UTF-8"));
        }
        Err(match serde_json::from_slice::<api::Error>(&body) {
            Ok(api::Error { error, code, .. }) => {
                let unknown = code == Reason::NotFound.told().code;
                let kind = if unknown { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
                // Suggest a token only if one could help. A node without `admin.auth.*` keys
                // returns the same error code but accepts no token. Detect that case by the key
                // prefix alone, because the rest of the message differs between versions.
                let lacks =
                    code == Reason::Unauthenticated.told().code && !error.contains("admin.auth.");
                let hint = if lacks { self.credentials.hint() } else { String::new() };
                io::Error::new(kind, format!("{} ({}){hint}", escape(&error), escape(&code)))
            }
            Err(_) => self.failure(&format!(
                "unexpected response with status {status}; check that --url points to an admin port"
            )),
        })
    }

    fn failure(&self, why: &str) -> io::Error {
        io::Error::other(format!("request to the admin port at {} failed: {why}", self.host))
    }
}

/// Splits the URL of an admin port into its host, its port and whether it uses TLS.
fn parse_url(url: &str) -> Result<(String, u16, bool), Refusal> {
    let refuse = |why| Refusal(format!("--url: {why}"));
    let ((host, port), path, secure) = split_tls(url, &["http"]).map_err(refuse)?;
    if !path.is_empty() {
        return Err(refuse("expected a URL without a path".into()));
    }
    Ok((host, port, secure))
}

const URL: &str = "admin.url";
const TOKEN_FILE: &str = "token-file";
/// Maximum time to wait for a response. Longer than a node's own timeout for querying another node.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a response body in bytes. No page of a list is larger.
const RESPONSE_MAX: usize = 4 << 20;
