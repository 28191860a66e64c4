//! The check that sends a request through a temporary agent and service.

use super::context::Context;
use super::requests::{NEEDS_MTLS, request_problem};
use super::target::{TargetServer, TargetSource};
use super::web_server::{self, WebServer};
use super::{Outcome, Problem};
use crate::commands::demo::{Service, start_service};
use crate::commands::endpoint_name;
use crate::commands::login::describe_token;
use crate::commands::token_hint::PresentedToken;
use pico_core::agent::HostHeader;
use pico_core::internal::history;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_io::config::{self, Agent, Sources};
use pico_io::driver::LogSink;
use pico_io::http_client::Response;
use pico_io::log::outage::{describe_outage, describe_rejection};
use pico_io::parse::address::{format_host_port, split_url};
use pico_io::parse::channel::Channel;
use pico_io::run::Failure;
use pico_io::run::agent::Plan;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use std::{io, thread};

/// Registers a temporary endpoint, and sends a request to it through the public URL.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    if cx.lacks_client_certificate {
        return Ok(Outcome::Skipped(NEEDS_MTLS.into()));
    }
    // Registering one of a token's fixed names would take requests from its service. The server
    // verifies the token before it refuses another name.
    let has_fixed_names = cx.test_endpoint.is_none();
    let endpoint = cx.test_endpoint.clone().unwrap_or_else(|| REFUSED_ENDPOINT.into());
    let has_rules = cx
        .target
        .node()
        .is_some_and(|node| node.config_value("upstream.auth.rules-file").is_some());
    if has_rules && cx.target.profile.token.is_none() {
        return Ok(Outcome::Skipped("agents need a token from an identity provider".into()));
    }
    let server = &cx.origins[0];
    let address = server.addresses.first().filter(|_| !cx.resolver.is_system());
    let tunnel = (cx.open_tunnel)(&cx.target, &endpoint, address.copied(), &|| {
        cx.path_diagnostics().explain_request_failure(server)
    })?;
    let profile = &cx.target.profile;
    if has_fixed_names {
        return Ok(Outcome::Passed(format!(
            "the server recognizes the token; {}",
            describe_token(profile)
        )));
    }
    // A URL for agents alone does not show where clients connect.
    if matches!(cx.target.source, TargetSource::Given(_)) && profile.public_url.is_none() {
        return Ok(Outcome::Passed(format!("the server accepted a tunnel for {endpoint}")));
    }
    let mut headers = Vec::new();
    headers.extend(profile.public_url.is_none().then_some(("x-pico-endpoint", &*endpoint)));
    let origin = cx.public_origin().clone();
    let channel = Channel::new(&origin.host, origin.uses_tls, false);
    let token = profile.token.as_ref().filter(|_| channel.check(profile.requires_tls()).is_ok());
    let bearer = token.map(|token| format!("Bearer {token}"));
    let mut response = cx.requester.get(&origin, "", &headers);
    for _ in 0..RETRIES {
        let status = response.as_ref().map_or(0, |response| response.head.status.as_u16());
        match (status, &bearer) {
            (401, Some(bearer)) if headers.iter().all(|(name, _)| *name != AUTHORIZATION) => {
                headers.push((AUTHORIZATION, bearer));
            }
            // Another worker or node may not have learned of the tunnel yet.
            (502 | 503, _) => thread::park_timeout(RETRY_DELAY),
            _ => break,
        }
        response = cx.requester.get(&origin, "", &headers);
    }
    let Response { head, body } = response.map_err(|why| request_problem(cx, &origin, &why))?;
    if !tunnel.is_own_response(&body) {
        let error = serde_json::from_slice::<pico_core::internal::api::Error>(&body);
        let error =
            error.as_ref().map_or("the response is not from the tunnel", |error| &error.error);
        let fix = "check that all addresses in DNS belong to one cluster, and that no \
            endpoint rule or token requirement blocks the request";
        let what = format!("{} returned {}: {error}", origin.url(), head.status.as_u16());
        // The test service must not answer the probe.
        drop(tunnel);
        let cause = cx.path_diagnostics().explain_request_failure(&origin);
        return Err(Problem::new(what, cx.target.operator_fix(fix)).caused_by(cause));
    }
    if WebServer::detect(&cx.target).is_some() {
        headers.extend(web_server::FORGED_HEADERS);
        let response = cx.requester.get_path(&origin, "/forwarded", &headers);
        if let Some(Response { body, .. }) =
            response.ok().filter(|response| response.head.status == 200)
        {
            let only_client = cx
                .target
                .node()
                .and_then(|node| node.config_value("proxy.forwarded-for"))
                .is_none_or(|value| value.eq_ignore_ascii_case("client"));
            web_server::check_forwarded_headers(
                &String::from_utf8_lossy(&body),
                &origin,
                only_client,
            )?;
        }
    }
    Ok(Outcome::Passed(format!("a request to {} passed through a tunnel", origin.url())))
}

/// An endpoint whose service responds with a random text. Dropping it closes the tunnel.
pub(super) struct TestTunnel {
    response_marker: String,
    stop: Box<dyn Fn()>,
    log_events: Receiver<LogEvent>,
}

/// [`TestTunnel::open`] for one runtime.
pub(super) type OpenTunnelFn = fn(
    &TargetServer,
    &str,
    Option<IpAddr>,
    &dyn Fn() -> Option<Problem>,
) -> Result<TestTunnel, Problem>;

impl TestTunnel {
    /// Registers `endpoint` and waits until it is online. `address` replaces the DNS lookup of the
    /// server. `find_cause` explains a failure other than a rejection by a node.
    pub(super) fn open<P: Platform>(
        subject: &TargetServer,
        endpoint: &str,
        address: Option<IpAddr>,
        find_cause: &dyn Fn() -> Option<Problem>,
    ) -> Result<Self, Problem> {
        let tunnel = Self::start::<P>(subject, endpoint, address).map_err(|why| {
            let fix = "check the URL and the CA file that the error names, and that this user can \
                listen on loopback and start threads (ulimit -a)";
            Problem::new(format!("cannot start an agent: {why}"), fix)
        })?;
        let other = subject.operator_fix(
            "check that proxy.agents is true, and that any load balancer forwards WebSocket",
        );
        loop {
            let (why, status, cause) = match tunnel.log_events.recv_timeout(TIMEOUT) {
                Ok(LogEvent::Online { .. }) => return Ok(tunnel),
                Ok(LogEvent::Rejected { code, .. })
                    if endpoint == REFUSED_ENDPOINT && code == "forbidden" =>
                {
                    return Ok(tunnel);
                }
                Ok(LogEvent::Rejected { status, code, .. }) => {
                    let cause = code.is_empty().then(find_cause).flatten();
                    (describe_rejection(status, &code, endpoint), status, cause)
                }
                Ok(LogEvent::Offline { why, .. }) => {
                    let status =
                        if let DisconnectReason::Status(status) = why { status } else { 0 };
                    (describe_outage(why, endpoint), status, find_cause())
                }
                Ok(_) => continue,
                Err(_) => ("timed out".into(), 0, find_cause()),
            };
            let fix = match (status, subject.node()) {
                (401 | 403, Some(_)) => {
                    "restart the node, so that it uses this configuration".into()
                }
                (401 | 403, None) if matches!(subject.source, TargetSource::Given(_)) => {
                    "pass a valid token in PICO_TOKEN or --token-file".into()
                }
                (401 | 403, None) => "ask the operator for a new invite, and run pico login".into(),
                (426, _) => subject.operator_fix(FORWARD_UPGRADES_HINT),
                _ => other,
            };
            return Err(Problem::new(format!("cannot open a tunnel: {why}"), fix).caused_by(cause));
        }
    }

    fn start<P: Platform>(
        subject: &TargetServer,
        endpoint: &str,
        address: Option<IpAddr>,
    ) -> Result<Self, Failure> {
        let profile = &subject.profile;
        let ((host, port), path, secure) =
            split_url(&profile.url, &["http"]).map_err(io::Error::other)?;
        let mut keys = vec![("connect.tunnels", "1".to_owned())];
        keys.extend(profile.token.clone().map(|token| ("connect.token", token)));
        let root_cas = profile.root_cas.as_ref().filter(|_| secure);
        keys.extend(root_cas.map(|file| ("connect.tls.root-cas", file.display().to_string())));
        for (key, file) in
            [("connect.tls.cert", &subject.tls.cert), ("connect.tls.key", &subject.tls.key)]
        {
            keys.extend(
                file.as_ref().filter(|_| secure).map(|path| (key, path.display().to_string())),
            );
        }
        // A web server in front of the node selects the site by the Host header.
        let authority = address.map(|_| format_host_port(&host, port));
        if let Some(ip) = address {
            let scheme = if secure { "https" } else { "http" };
            let host_port = format_host_port(&ip.to_string(), port);
            keys.push(("connect.url", format!("{scheme}://{host_port}{path}")));
            keys.push(("connect.proxy-url", "off".into()));
            keys.extend(secure.then_some(("connect.tls.server-name", host)));
        } else {
            keys.push(("connect.url", profile.url.clone()));
        }
        // The service responds with the Host header that it receives.
        let secret = endpoint_name::random(None)?;
        let (service_address, service) = start_service::<P, Service>("doctor-service")?;
        let sources = Sources::from_values(keys).with_tls(subject.supplied_tls.clone());
        let mut agent = Agent::load(sources, false)?.0;
        let (mut listener, _) = config::parse_listener(endpoint, &service_address.to_string())?;
        listener.host_header = HostHeader::Value(secret.clone());
        listener.public = true;
        agent.options.listeners = vec![listener];
        agent.options.authority = authority;
        // Nodes then do not report the end of the test as an outage.
        agent.options.identity.agent.insert_str(0, history::Agent::DOCTOR_PREFIX);
        let _ = PresentedToken::from_config(&agent).install_diagnosis();
        let (sender, log_events) = channel();
        let sink: LogSink = Arc::new(move |event| drop(sender.send(event)));
        let plan = Plan::new(agent, sink)?;
        let drain = plan.drain();
        spawn("doctor-agent", move || plan.run::<P>(false))?;
        let stop = Box::new(move || {
            drain();
            service.send(());
        });
        Ok(Self { response_marker: secret, stop, log_events })
    }

    /// Returns whether `body` comes from this tunnel's service.
    pub(super) fn is_own_response(&self, body: &[u8]) -> bool {
        String::from_utf8_lossy(body).contains(&self.response_marker)
    }
}

impl Drop for TestTunnel {
    /// Waits briefly for a clean close, so that the node does not record a lost tunnel.
    fn drop(&mut self) {
        (self.stop)();
        let is_running = |event| !matches!(event, LogEvent::Drained { .. });
        while self.log_events.recv_timeout(CLOSE_TIMEOUT).is_ok_and(is_running) {}
    }
}

/// The name that tests a token with only fixed names. Nodes recognize its prefix as a test.
const REFUSED_ENDPOINT: &str = "doctor-test-token";
const FORWARD_UPGRADES_HINT: &str = "make the web server or load balancer forward the Upgrade and \
    Connection headers over HTTP/1.1. nginx needs proxy_http_version 1.1, and proxy_set_header for \
    both headers";
/// Maximum time to wait for the agent's next event. It exceeds the agent's own timeouts.
const TIMEOUT: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
const AUTHORIZATION: &str = "x-pico-authorization";
const RETRIES: usize = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
