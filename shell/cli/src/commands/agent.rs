//! `pico agent`: runs an agent that opens tunnels to a server.

use super::cert::shell_quote_path;
use super::pause::PauseControl;
use super::public_port::PortRequester;
use super::screen::{OutputMode, Screen, access_log_line, report};
use super::token_hint::PresentedToken;
use super::watch::ConfigWatch;
use crate::inspector;
use pico_core::agent::Options;
use pico_core::host::Transport;
use pico_core::log_event::LogEvent;
use pico_io::config::{Agent, Refusal, Server, Warning};
use pico_io::driver::{LogSink, process};
use pico_io::log::{self, AccessFile, Level, Part};
use pico_io::parse::address::format_host_port;
use pico_io::run::Failure;
use pico_io::run::agent::{ExitReason, Plan};
use pico_io::sys::platform::Platform;
use pico_io::transport::proxy::ProxyChoice;
use std::io;
use std::sync::Arc;

pub(super) fn run<P: Platform>(
    mut agent: Agent,
    show: OutputMode,
    watch: Option<ConfigWatch>,
    has_port_flag: bool,
) -> Result<(), Failure> {
    log::start(agent.logs);
    limit_tunnels_to_descriptors(&mut agent.options)?;
    agent.warnings().iter().for_each(Warning::log);
    let has_port = !agent.public_ports().is_empty();
    let needs_requester = has_port || watch.is_some();
    let ports = needs_requester.then(|| PortRequester::start::<P>(&agent, has_port_flag));
    let ports = Arc::new(ports.transpose()?.flatten());
    let access_log = agent.access_log.clone();
    if let Some(file) = access_log.file.clone() {
        let wrong = |why| format!("access-log.file: {}: {why}", file.display());
        AccessFile::start(file.clone()).map_err(|why| Refusal(wrong(why)))?;
    }
    let logged = access_log.file.is_some() || agent.logs.levels.of(Part::Request) >= Level::Info;
    agent.options.log_requests &= logged || show != OutputMode::Quiet;
    agent.options.report_access = true;
    agent.options.serves_while_stopping = true;
    agent.options.diagnose_services = true;
    let set_token = PresentedToken::from_config(&agent).install_diagnosis();
    let listeners = agent.options.listeners.clone();
    let inspector = inspector::BoundInspector::new(&mut agent, &listeners)?;
    if inspector.is_some() {
        // The inspector's key is printed only to a private output.
        pico_io::sys::private::restrict_stdout();
    }
    report::start()?;
    let screen = Arc::new(Screen::open(show, &listeners, curl_target(&agent)));
    if let Some(profile) = &agent.login {
        screen.show_profile(&profile.name, &profile.url);
        log::using_profile(&profile.name, &profile.url);
        if let [only] = &listeners[..]
            && let Some(tcp) = only.tcp.filter(|tcp| !tcp.udp && !has_port)
        {
            screen.show_hint(&format!("Connect    pico forward {} LOCAL_PORT", only.endpoint));
            if !tcp.private {
                screen.show_hint(&forward_flags_hint(&agent, &profile.proxy_url));
            }
        }
    }
    drop(listeners);
    if let Some(inspector) = &inspector {
        screen.show_inspector(&inspector.url_for_stdout());
    }
    if let ProxyChoice::Via(proxy, from) = &agent.proxy {
        screen.show_proxy(&proxy.to_string(), from);
        log::using_proxy(&proxy.to_string(), from);
    }
    let shown = Arc::clone(&screen);
    let log_sink: LogSink = Arc::new(move |log_event| {
        if let (LogEvent::Request(request), Some(_)) = (&log_event, &access_log.file) {
            AccessFile::add(&access_log_line(request, access_log.json));
        }
        log::event(&log_event);
        shown.show_event(log_event);
    });
    let mut plan = Plan::new(agent, log_sink)?;
    if let Some(watch) = watch {
        let ports = Arc::clone(&ports);
        let on_reload = move |agent: &Agent| {
            set_token(PresentedToken::from_config(agent));
            ports.iter().for_each(|requester| requester.update(agent));
        };
        plan = plan.with_reload(watch.into_reload(Arc::clone(&screen), on_reload)?);
    }
    let _inspector = inspector.map(|inspector| inspector.run::<P>(&plan)).transpose()?;
    log::on_stdout_closed(plan.drain());
    let pause = PauseControl::listen_for_signals(plan.mailboxes(), screen)?;
    // Read the keyboard only after the signal handlers are installed. An earlier signal would exit
    // without restoring the terminal.
    let ended = plan.run_with_hook::<P>(true, || pause.listen_for_keys());
    report::write();
    match ended? {
        ExitReason::Drained => Ok(()),
        ExitReason::Refused => {
            let why =
                "the server permanently refused every endpoint; see the reason reported above";
            Err(Failure::Runtime(io::Error::other(why)))
        }
    }
}

/// Describes the flags that `pico forward` needs on a machine without a profile. They are not part
/// of the suggested command, because `--url` disables the profile's token and CAs.
fn forward_flags_hint(agent: &Agent, url: &str) -> String {
    let file = agent.root_cas().filter(|_| url.starts_with("https://"));
    let root_cas = file.map(|file| format!(" --tls.root-cas {}", shell_quote_path(file)));
    format!(
        "           without a profile, add --url {url}{} and, if clients need a token, \
         --token-file",
        root_cas.unwrap_or_default()
    )
}

/// Lowers the number of tunnels per endpoint to fit the file descriptor limit.
///
/// Each tunnel needs one descriptor, so this fails if the limit does not allow one tunnel per
/// endpoint. Beyond that minimum, tunnels may use only half of the descriptors, which leaves the
/// rest for connections to services.
fn limit_tunnels_to_descriptors(options: &mut Options) -> Result<(), Refusal> {
    let endpoints = options.listeners.len();
    let most = process::raise_descriptor_limit().and_then(|most| usize::try_from(most).ok());
    let most = most.unwrap_or(usize::MAX);
    if endpoints >= most {
        return Err(Refusal(format!(
            "{endpoints} endpoints need one connection each, but the file descriptor limit is \
             {most}; raise ulimit -n, or split the endpoints across several agents"
        )));
    }
    let tunnels = (most / 2 / endpoints.max(1)).max(1);
    if tunnels < options.tunnels {
        options.tunnels = tunnels;
        log::descriptor_limit_low(most, options.tunnels);
    }
    // Linux becomes slow at finding a free ephemeral port once half of them are in use.
    let wanted = u64::try_from(endpoints.saturating_mul(options.tunnels)).unwrap_or(u64::MAX);
    let ports = process::ephemeral_ports().and_then(|range| u64::try_from(range.count()).ok());
    if let Some(ports) = ports.filter(|ports| wanted > ports / 2) {
        log::ephemeral_ports_low(endpoints, ports);
    }
    Ok(())
}

/// Returns the curl arguments that reach the endpoints, if the server appears to use the default
/// ports. Assumes that the proxy port uses TLS if the upstream port does.
fn curl_target(agent: &Agent) -> Option<String> {
    let defaults = Server::default();
    let server = &agent.options.server;
    if server.port != defaults.upstream.port() || !server.prefix.is_empty() {
        return None;
    }
    let authority = format_host_port(&server.host, defaults.proxy.port());
    Some(match (agent.options.transport, agent.root_cas()) {
        (Transport::Plain | Transport::Cluster, _) => format!("http://{authority}/"),
        (Transport::Profile(_), None) => format!("https://{authority}/"),
        (Transport::Profile(_), Some(file)) => {
            format!("--cacert {} https://{authority}/", shell_quote_path(file))
        }
    })
}
