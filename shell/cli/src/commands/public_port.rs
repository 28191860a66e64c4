//! Requests the public ports of an agent's listeners (`spec/management.md`).

use super::admin::{Session, error_code};
use super::admin_target::{AdminTarget, Credentials, UrlSource};
use super::manage::port;
use super::manage::requests::{send, warn, warnings};
use super::option;
use clap::{Arg, ArgMatches};
use http::Method;
use pico_core::internal::{Backoff, PUBLIC_PORT_HEADER};
use pico_io::config::{Agent, PublicPort, Refusal, TokenOrigin};
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use pico_io::transport::proxy::ProxyUrl;
use pico_io::transport::tls::{ClientTls, SuppliedTls};
use serde_json::json;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

/// The thread that requests ports until the server has granted them. An agent that starts at boot
/// must wait for the network, and one whose tenant is suspended for the operator.
pub(super) struct PortRequester {
    /// The URL of the tenants' API at startup.
    url: String,
    updates: Sender<(TokenOrigin, Vec<PublicPort>)>,
}

/// A client of the tenants' API.
struct Api {
    url: String,
    tls: ClientTls,
    supplied_tls: SuppliedTls,
    proxy: ProxyUrl,
    token: TokenOrigin,
    connect: fn(AdminTarget) -> Result<Session, Failure>,
}

/// A listener's request, and its progress.
struct Request {
    port: PublicPort,
    is_granted: bool,
    /// The error that was printed last.
    error: String,
}

pub(super) fn argument() -> Arg {
    let parse =
        |text: &str| if text == ANY { Ok(None) } else { port::parse_port_number(text).map(Some) };
    option(FLAG, "NUMBER", "Open a port on the server, to which anybody can connect")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value(ANY)
        .value_parser(parse)
}

pub(super) fn is_requested(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one::<Option<u16>>(FLAG), Ok(Some(_)))
}

/// Makes the agent's only listener request a port, if the command line has the flag.
pub(super) fn apply_flag(agent: &mut Agent, matches: &ArgMatches) -> Result<(), Refusal> {
    let Ok(Some(number)) = matches.try_get_one::<Option<u16>>(FLAG) else { return Ok(()) };
    agent.request_public_port(*number).map_err(|why| Refusal(format!("--{FLAG}: {why}")))
}

impl PortRequester {
    /// Starts requesting the agent's ports. Returns `None` if the agent has no API to call.
    ///
    /// If `is_from_flag`, the port is the agent's purpose, so a refusal of the port is an error. In
    /// a file, one listener's port must not keep the other listeners offline.
    pub(super) fn start<P: Platform>(
        agent: &Agent,
        is_from_flag: bool,
    ) -> Result<Option<Self>, Failure> {
        let Some((url, tls, proxy)) = agent.tenant_api() else { return Ok(None) };
        let token = agent.token_origin();
        let supplied_tls = agent.supplied_tls().clone();
        let connect = Session::connect::<P>;
        let api = Api { url: url.clone(), tls, supplied_tls, proxy, token, connect };
        let mut requests: Vec<_> = agent.public_ports().iter().cloned().map(Request::new).collect();
        for request in requests.iter_mut().filter(|_| is_from_flag) {
            match api.create(&request.port) {
                Err(error) if api.is_port_refused(&request.port, &error) => {
                    return Err(io::Error::other(format!("--{FLAG}: {error}")).into());
                }
                result => request.record(result),
            }
        }
        let (updates, receiver) = channel();
        spawn("pico-port", move || request_ports(api, requests, &receiver))?;
        Ok(Some(Self { url, updates }))
    }

    /// Requests the ports of a reloaded configuration, unless it is for another server.
    pub(super) fn update(&self, agent: &Agent) {
        if agent.tenant_api().is_some_and(|(url, ..)| url == self.url) {
            // Sending fails only if the thread has panicked.
            let _ = self.updates.send((agent.token_origin(), agent.public_ports().into()));
        }
    }
}

/// Sends the open requests with a backoff, until the requester is dropped.
fn request_ports(
    mut api: Api,
    mut requests: Vec<Request>,
    updates: &Receiver<(TokenOrigin, Vec<PublicPort>)>,
) {
    let mut failures = 0;
    loop {
        for request in requests.iter_mut().filter(|request| !request.is_granted) {
            request.record(api.create(&request.port));
        }
        let is_done = requests.iter().all(|request| request.is_granted);
        let delay = if is_done { Duration::MAX } else { RETRY_BACKOFF.delay(failures) };
        match updates.recv_timeout(delay) {
            Ok((token, ports)) => {
                api.token = token;
                failures = 0;
                requests.retain(|request| ports.contains(&request.port));
                for port in ports {
                    if requests.iter().all(|request| request.port != port) {
                        requests.push(Request::new(port));
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => failures = failures.saturating_add(1),
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

impl Request {
    const fn new(port: PublicPort) -> Self {
        Self { port, is_granted: false, error: String::new() }
    }

    /// Records the result of an attempt, and prints an error unless it repeats the last one.
    fn record(&mut self, result: io::Result<()>) {
        self.is_granted = result.is_ok();
        if let Some(error) =
            result.err().map(|error| error.to_string()).filter(|error| *error != self.error)
        {
            let endpoint = &self.port.endpoint;
            warn(&format!("{FLAG} of {endpoint}: {error}; retrying in the background"));
            self.error = error;
        }
    }
}

impl Api {
    /// Sends `POST /ports`, and prints the warnings of the response.
    fn create(&self, port: &PublicPort) -> io::Result<()> {
        let protocol = if port.is_udp { "udp" } else { "tcp" };
        let endpoint = port.endpoint.as_str();
        let body = json!({ "endpoint": endpoint, "protocols": [protocol], "port": port.number });
        let header = Some((PUBLIC_PORT_HEADER, "1"));
        let response = send(&mut self.session()?, Method::POST, "/ports", header, &body)?;
        let failure = response["message"].as_str().filter(|_| response["status"] != "active");
        warnings(&response).chain(failure).for_each(warn);
        Ok(())
    }

    /// Returns whether the server has refused the port itself. Any other error also affects an
    /// agent without a port, whose registration decides whether to wait or to exit.
    fn is_port_refused(&self, port: &PublicPort, error: &io::Error) -> bool {
        match error_code(error) {
            Some("conflict" | "invalid_field" | "limit_reached" | "ports_disabled") => true,
            // A suspended tenant gets this code on every route. The suspension can end between two
            // requests, so the refusal counts only if it is repeated.
            Some("forbidden") => {
                self.session().and_then(|mut session| session.get("/whoami")).is_ok()
                    && self.create(port).is_err_and(|error| error_code(&error) == Some("forbidden"))
            }
            Some(_) => false,
            None => error.kind() == io::ErrorKind::Unsupported,
        }
    }

    /// Creates a client with the agent's latest token.
    fn session(&self) -> io::Result<Session> {
        let target = AdminTarget {
            url: self.url.clone(),
            credentials: Credentials::Tenant(self.token.latest().unwrap_or_default()),
            tls: self.tls.clone(),
            supplied_tls: self.supplied_tls.clone(),
            source: UrlSource::AgentServer,
        };
        let mut session =
            (self.connect)(target).map_err(|why| io::Error::other(why.to_string()))?;
        session.connect_like_agent(self.proxy.clone());
        Ok(session)
    }
}

pub(super) const FLAG: &str = "public-port";
const ANY: &str = "any";
/// The longest delay is that of an agent's registration.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
