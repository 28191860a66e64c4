//! The HTTP client that commands use to call a node's admin API.

use super::admin_target::{
    self, AdminTarget, Credentials, UrlSource, no_admin_access_message, ssh_hint,
};
use super::{option, tls};
use clap::{Arg, ArgMatches, ValueHint};
use http::Method;
use pico_core::Reason;
use pico_core::internal::api;
use pico_core::internal::api::management::Warnings;
use pico_io::config::{Profile, ProfileSelection, Refusal};
use pico_io::http_client::{Client, Error, Request, Url};
use pico_io::log::tls::last_outbound_rejection;
use pico_io::log::{self, escape};
use pico_io::parse::address::{format_host_port, split_url};
use pico_io::parse::channel::Channel;
use pico_io::parse::secret;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use pico_io::transport::proxy::ProxyUrl;
use pico_io::transport::tls::ClientTls;
use std::io;
use std::time::Duration;

/// Returns the flags for the admin URL, the token file and TLS.
pub(super) fn arguments() -> impl Iterator<Item = Arg> {
    let help = "URL of the admin port [default: from the profile or pico.yaml, or 127.0.0.1:8003]";
    let url = option(URL_ARG, "URL", help)
        .visible_alias("url")
        .env("PICO_ADMIN_URL")
        .hide_env_values(true);
    let token =
        option(TOKEN_FILE_ARG, "FILE", "File with the token [default with --url: PICO_TOKEN]")
            .value_hint(ValueHint::FilePath)
            .env("PICO_ADMIN_TOKEN_FILE")
            .hide_env_values(true);
    [url, token].into_iter().chain(admin_target::arguments()).chain(tls::arguments())
}

/// A client for the admin port of one node.
pub(super) struct Session {
    client: Client,
    uses_tls: bool,
    host: String,
    /// The path of the tenant API, or empty for an admin port.
    path_prefix: String,
    credentials: Credentials,
    /// What to do if the port is unreachable.
    unreachable_hint: String,
    /// The token with which the user registers endpoints, and which determines short names.
    pub(super) user_token: Option<String>,
    /// Why an admin is using the tenant API instead of the admin port.
    admin_failure: Option<String>,
    /// Whether the user has answered every question in advance, with `--yes`.
    pub(super) is_confirmed: bool,
    /// Whether the node should refuse a change whose names look mistyped.
    pub(super) checks_names: bool,
}

/// An error response of a node.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ErrorResponse {
    code: String,
    message: String,
    body: Vec<u8>,
}

/// Returns the JSON of an error that a node has sent.
pub(super) fn error_body(error: &io::Error) -> Option<serde_json::Value> {
    serde_json::from_slice(&error.get_ref()?.downcast_ref::<ErrorResponse>()?.body).ok()
}

/// Returns the `code` of an error that a node has sent.
pub(super) fn error_code(error: &io::Error) -> Option<&str> {
    Some(&error.get_ref()?.downcast_ref::<ErrorResponse>()?.code)
}

impl Session {
    /// Creates a client for the admin port that the flags, the profile or the local node's
    /// configuration select.
    pub(super) fn open<P: Platform>(matches: &ArgMatches) -> Result<Self, Failure> {
        Self::open_target::<P>(matches, Self::select_target(matches)?)
    }

    /// Returns the admin port that [`open`](Self::open) would use.
    pub(super) fn select_target(matches: &ArgMatches) -> Result<AdminTarget, Refusal> {
        let url = matches.get_one::<String>(URL_ARG).map(String::as_str);
        AdminTarget::select(matches, url, matches.contains_id(TOKEN_FILE_ARG))
    }

    /// Creates a client for `target`, or for self-service if a profile's admin port is unavailable.
    pub(super) fn open_target<P: Platform>(
        matches: &ArgMatches,
        target: AdminTarget,
    ) -> Result<Self, Failure> {
        let self_service = target.self_service().filter(|_| !matches.contains_id(TOKEN_FILE_ARG));
        let mut source = match &target.source {
            UrlSource::Discovered(source) => Some(source.clone()),
            UrlSource::AdminProfile(name, _) => Some(format!("profile {name} ({})", target.url)),
            UrlSource::TenantProfile(name, _) => Some(format!("profile {name}")),
            UrlSource::FlagOrDefault
            | UrlSource::DefaultAfterInvalidConfig
            | UrlSource::ProfileWithoutAdmin(..)
            | UrlSource::AgentServer => None,
        };
        let mut session = Self::connect_with_flags::<P>(matches, target)?;
        if let Some(fallback) = self_service
            && let Some(why) = session.probe()
        {
            session = Self::connect_with_flags::<P>(matches, fallback)?;
            session.admin_failure = Some(why);
            source = Some("self-service, because the admin port is unavailable".into());
        }
        if let Some(source) = source {
            log::write_stderr(&format!("using {source}"));
        }
        Ok(session)
    }

    /// Creates a client for `target`, whose token and TLS settings the flags override.
    fn connect_with_flags<P: Platform>(
        matches: &ArgMatches,
        mut target: AdminTarget,
    ) -> Result<Self, Failure> {
        // The default address can belong to another server than the profile's.
        if let UrlSource::ProfileWithoutAdmin(name, profile) = &target.source
            && (!matches.contains_id(TOKEN_FILE_ARG)
                || matches!(ProfileSelection::from_matches(matches), ProfileSelection::Flag(_)))
        {
            return Err(io::Error::other(no_admin_access_message(name, profile)).into());
        }
        let ((host, _), prefix, secure) = parse_url(&target.url)?;
        let profile =
            tls::build_profile(matches, &host, secure, "--url", target.tls.root_cas.as_deref())?;
        if let Some(profile) = profile {
            let given = profile.config.tls.clone();
            target.tls =
                ClientTls { server_name: given.server_name.or(target.tls.server_name), ..given };
        }
        if let Some(file) = matches.get_one::<String>(TOKEN_FILE_ARG) {
            let channel = Channel::of_url(&target.url);
            let read = if prefix.is_empty() {
                secret::read_admin_token
            } else {
                secret::read_client_token
            };
            let token = read("--token-file", file.as_ref(), channel).map_err(Refusal)?;
            target.credentials = Credentials::Token(token);
        }
        Self::connect::<P>(target)
    }

    /// Creates a client for `target`.
    pub(super) fn connect<P: Platform>(target: AdminTarget) -> Result<Self, Failure> {
        let ((host, port), prefix, secure) = parse_url(&target.url)?;
        if let Credentials::Profile { name, requires_tls, .. } = &target.credentials
            && let Err(why) = Channel::of_url(&target.url).check(*requires_tls)
        {
            return Err(Refusal(format!("profile {name}: {}: {why}", target.url)).into());
        }
        let mut client = Client::new::<P>();
        client.tls = target.tls;
        client.supplied_tls = target.supplied_tls;
        client.timeout = RESPONSE_TIMEOUT;
        client.body_max = RESPONSE_BYTES_MAX;
        client.redirects_max = 0;
        client.use_proxy = false;
        let hint = match &target.source {
            UrlSource::FlagOrDefault | UrlSource::ProfileWithoutAdmin(..) => {
                "check --url and that the node is running".into()
            }
            UrlSource::DefaultAfterInvalidConfig => {
                "the node may be running at another address; correct pico.yaml before you restart \
                 the node, or pass --url and --token-file"
                    .into()
            }
            UrlSource::Discovered(_) => NODE_HINT.into(),
            UrlSource::AdminProfile(_, profile) => {
                ssh_hint(profile).unwrap_or_else(|| NODE_HINT.into())
            }
            UrlSource::TenantProfile(..) | UrlSource::AgentServer => {
                "run pico doctor to find the cause".into()
            }
        };
        let user_token = if let UrlSource::AdminProfile(_, profile) = &target.source {
            profile.token.clone()
        } else {
            target.credentials.credential().map(String::from)
        };
        let host = format_host_port(&host, port);
        Ok(Self {
            client,
            uses_tls: secure,
            host,
            path_prefix: prefix,
            credentials: target.credentials,
            unreachable_hint: hint,
            user_token,
            admin_failure: None,
            is_confirmed: false,
            checks_names: false,
        })
    }

    /// Makes requests use an HTTP proxy, as an agent does.
    pub(super) fn connect_like_agent(&mut self, url: ProxyUrl) {
        self.client.use_proxy = true;
        self.client.proxy_url = url;
    }

    /// Makes requests to `host` use these addresses instead of the system's DNS server.
    pub(super) fn override_host(&mut self, host: &str, addresses: &[std::net::IpAddr]) {
        self.client.host_overrides.insert(host.into(), addresses.to_vec());
    }

    /// Returns why the port is unreachable, or does not accept the token.
    pub(super) fn probe(&mut self) -> Option<String> {
        let error = self.get("/whoami").err()?;
        let code = error_code(&error);
        code.is_none_or(|code| code == Reason::Unauthenticated.codes().code)
            .then(|| error.to_string())
    }

    /// Returns whether the requests have only a tenant's rights.
    pub(super) fn is_tenant(&self) -> bool {
        self.credentials.credential().is_some()
    }

    /// Returns whether the user is an admin, but has only a tenant's rights for now.
    pub(super) const fn lacks_admin_port(&self) -> bool {
        self.admin_failure.is_some()
    }

    /// Sends a GET request and returns the response body.
    pub(super) fn get(&mut self, target: &str) -> io::Result<String> {
        self.send(Method::GET, target, None, None)
    }

    /// Sends a POST request and returns the response body.
    pub(super) fn post(&mut self, target: &str) -> io::Result<String> {
        self.send(Method::POST, target, None, None)
    }

    /// Sends a DELETE request and returns the response body.
    pub(super) fn delete(&mut self, target: &str) -> io::Result<String> {
        self.send(Method::DELETE, target, None, None)
    }

    /// Sends a request with an optional header and JSON body, and returns the response body. Any
    /// status other than 200 and 201 is an error.
    pub(super) fn send(
        &mut self,
        method: Method,
        target: &str,
        header: Option<(&str, &str)>,
        body: Option<String>,
    ) -> io::Result<String> {
        let mut result = self.send_once(method.clone(), target, header, body.clone());
        // A tenant knows the server's URL, which is that of the proxy port.
        if result.as_ref().err().and_then(error_code) == Some(Reason::MissingEndpoint.codes().code)
            && self.is_tenant()
        {
            self.path_prefix = Profile::TENANT_API.into();
            result = self.send_once(method, target, header, body);
        }
        let Some(why) = &self.admin_failure else { return result };
        result.map_err(|mut error| {
            let note = format!("\nthis request had no admin rights: {why}");
            match error.get_mut().and_then(|inner| inner.downcast_mut::<ErrorResponse>()) {
                Some(response) => response.message += &note,
                None => error = io::Error::new(error.kind(), format!("{error}{note}")),
            }
            error
        })
    }

    fn send_once(
        &mut self,
        method: Method,
        target: &str,
        header: Option<(&str, &str)>,
        body: Option<String>,
    ) -> io::Result<String> {
        let content_type = body.as_ref().map(|_| ("Content-Type", "application/json"));
        let mut request = self.build_request(method, target);
        let preference = self.checks_names.then_some(("Prefer", "handling=strict"));
        for (name, value) in header.into_iter().chain(content_type).chain(preference) {
            request = request.and_then(|request| request.header(name, value));
        }
        let request =
            request.map_err(|why| self.request_error(&why))?.body(body.unwrap_or_default());
        match self.client.send(request) {
            Ok(response) => self.parse_response(response.head.status.as_u16(), response.body),
            Err(Error::Connect(fault) | Error::Transport(fault)) => {
                let hint = last_outbound_rejection();
                let hint = hint.as_deref().unwrap_or(&self.unreachable_hint);
                let why = format!("cannot connect to {}: {fault}; {hint}", self.describe_target());
                Err(io::Error::other(why))
            }
            Err(Error::TooLarge(_)) => Err(self.request_error(
                "the response is too large; check that --url points to an admin port",
            )),
            Err(error) => Err(self.request_error(&error.to_string())),
        }
    }

    fn build_request(&self, method: Method, target: &str) -> Result<Request, String> {
        let scheme = if self.uses_tls { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{}{}{target}", self.host, self.path_prefix))?;
        let request = Request::new(method, url).header("Accept", "application/json")?;
        match self.credentials.token().map_err(|why| why.to_string())? {
            Some(token) => request.header("Authorization", &format!("Bearer {token}")),
            None => Ok(request),
        }
    }

    fn parse_response(&self, status: u16, body: Vec<u8>) -> io::Result<String> {
        if let 200 | 201 = status {
            return String::from_utf8(body)
                .map_err(|_| self.request_error("the response is not valid UTF-8"));
        }
        Err(match serde_json::from_slice::<api::Error>(&body) {
            Ok(api::Error { code, .. })
                if !self.path_prefix.is_empty() && code == Reason::MissingEndpoint.codes().code =>
            {
                io::Error::new(io::ErrorKind::Unsupported, NO_TENANT_API)
            }
            Ok(api::Error { error, code, .. }) => {
                let unknown = code == Reason::NotFound.codes().code;
                let kind = if unknown { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
                // Suggest a token only if one could help. A node without `admin.auth.*` keys
                // returns the same error code but accepts no token, and its message names them.
                let lacks =
                    code == Reason::Unauthenticated.codes().code && !error.contains("admin.auth.");
                let hint = if lacks { self.credentials.unauthorized_hint() } else { String::new() };
                let mut message = format!("{} ({}){hint}", escape(&error), escape(&code));
                for warning in serde_json::from_slice::<Warnings>(&body).unwrap_or_default().texts {
                    message.extend(["\nwarning: ", &escape(&warning)]);
                }
                io::Error::new(kind, ErrorResponse { code: (*code).to_owned(), message, body })
            }
            Err(_) => self.request_error(&format!(
                "unexpected response with status {status}; check that --url points to an admin port"
            )),
        })
    }

    fn request_error(&self, why: &str) -> io::Error {
        io::Error::other(format!("request to {} failed: {why}", self.describe_target()))
    }

    fn describe_target(&self) -> String {
        let what = if self.path_prefix.is_empty() { "admin port" } else { "tenant API" };
        format!("the {what} at {}", self.host)
    }
}

/// Splits the URL of an admin port or a tenant API into its address, its path and whether it uses TLS.
fn parse_url(url: &str) -> Result<((String, u16), String, bool), Refusal> {
    let refuse = |why| Refusal(format!("--url: {why}"));
    let ((host, port), path, secure) = split_url(url, &["http"]).map_err(refuse)?;
    let api = Profile::TENANT_API;
    if !path.is_empty() && !path.ends_with(api) {
        return Err(refuse(format!("expected a URL without a path, or with {api}")));
    }
    Ok(((host, port), path.into(), secure))
}

const NO_TENANT_API: &str = "the server does not offer the API to tenants; ask its operator to \
    enable proxy.tenant-api on all nodes";
const NODE_HINT: &str = "check that the node is running";
const URL_ARG: &str = "admin.url";
const TOKEN_FILE_ARG: &str = "token-file";
/// Maximum time to wait for a response. Longer than a node's own timeout for querying another node.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of a response body in bytes. No page of a list is larger.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
