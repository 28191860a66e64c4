//! The agent's status display on standard output: a live screen on a terminal, plain lines or JSON
//! otherwise, or nothing.

mod access;
mod json;
mod keys;
mod link;
mod live;
mod outages;
mod panel;
mod plain;
pub(super) mod report;
mod routes;

use live::{Event, LiveScreen};
use outages::Outages;
use pico_core::Reason;
use pico_core::agent::ListenerOptions;
use pico_core::log_event::{ListenerAccess, Mismatch, ServiceRole};
use pico_core::log_event::{LogEvent, Request};
use pico_io::log;
use pico_io::log::outage::{describe_fault, describe_outage, describe_rejection, millis};
use pico_io::run::agent_reload::Change;
use pico_io::sys::clock::Clock;
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::sync::{PoisonError, RwLock};

/// A pattern for the events that the output formats ignore. It keeps their matches exhaustive: a new
/// event must be added either here or to each format.
macro_rules! unformatted_log_events {
    () => {
        LogEvent::Registered { .. }
            | LogEvent::Unregistered { .. }
            | LogEvent::Refused { .. }
            | LogEvent::AgentRefused { .. }
            | LogEvent::Revoked { .. }
            | LogEvent::Exceeded { .. }
            | LogEvent::Denied { .. }
            | LogEvent::NodeFound { .. }
            | LogEvent::NodeGone { .. }
            | LogEvent::SeedFailed { .. }
            | LogEvent::JoinFailed
            | LogEvent::LinkUp { .. }
            | LogEvent::LinkDown { .. }
            | LogEvent::Joined { .. }
            | LogEvent::Rebalancing { .. }
            | LogEvent::Untrusted { .. }
            | LogEvent::TlsFailed { .. }
            | LogEvent::DuplicateNodeId { .. }
            | LogEvent::EndpointClosed { .. }
            | LogEvent::OutdatedNodeRefused { .. }
            | LogEvent::ShortcutOpened { .. }
            | LogEvent::ShortcutClosed { .. }
            | LogEvent::RulesMissing { .. }
            | LogEvent::TunnelStalled { .. }
            | LogEvent::ConnectionChanged { .. }
            | LogEvent::LookupFailed { .. }
            | LogEvent::SuspendedAgentRefused { .. }
            | LogEvent::MalformedRequest { .. }
            | LogEvent::ServiceHealthy { .. }
            | LogEvent::ServiceUnhealthy { .. }
            | LogEvent::ServiceReachable { .. }
            | LogEvent::HealthCheckStopped { .. }
            | LogEvent::AgentStateChanged { .. }
            | LogEvent::SilenceChanged { .. }
            | LogEvent::UpstreamEjected { .. }
            | LogEvent::UpstreamRestored { .. }
            | LogEvent::AwaitingAgents { .. }
            | LogEvent::AgentsMoved { .. }
            | LogEvent::AgentsStranded { .. }
            | LogEvent::TokenEnded { .. }
            | LogEvent::HistoryFull { .. }
            | LogEvent::WebhookAbandoned { .. }
            | LogEvent::ClockSkew { .. }
            | LogEvent::ClockSkewEnded { .. }
            | LogEvent::Changed { .. }
            | LogEvent::LimitReached { .. }
            | LogEvent::StorageStalled
            | LogEvent::ProcessPaused { .. }
            | LogEvent::ForwardedRequestFailed { .. }
            | LogEvent::UsageFull
            | LogEvent::AudiencesChanged { .. }
            | LogEvent::UntrustedProxy { .. }
            | LogEvent::PortUnavailable { .. }
            | LogEvent::RevocationRemoved { .. }
            | LogEvent::RevocationsNearlyFull { .. }
            // `Screen::show_event` has methods for these.
            | LogEvent::AccessChanged { .. }
            | LogEvent::LinkChanged { .. }
            | LogEvent::LinkExpired { .. }
            | LogEvent::VisitorRefused { .. }
            | LogEvent::ServiceMismatch { .. }
    };
}
use unformatted_log_events;

/// The output mode that the user selected.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum OutputMode {
    /// A live screen on a terminal, and plain lines otherwise.
    Auto,
    /// One JSON object per line.
    Json,
    /// No output.
    Quiet,
}

/// The destination for an agent's events.
pub(crate) enum Screen {
    /// A live screen on a terminal.
    Live(LiveScreen),
    /// Plain text, one line per event.
    Plain(RwLock<AmbiguousListeners>, Outages),
    /// One JSON object per line.
    Json,
    /// No output.
    Quiet,
}

impl Screen {
    /// Opens a screen for the agent's listeners. `clients` is the likely URL of the server's proxy
    /// port, for the example `curl` command.
    pub(crate) fn open(
        show: OutputMode,
        listeners: &[ListenerOptions],
        clients: Option<String>,
    ) -> Self {
        let listed: Vec<DisplayedListener> = listeners.iter().map(DisplayedListener::new).collect();
        report::set_listeners(&listed);
        let screen = Self::open_with_listeners(show, &listed, clients);
        screen.show_routes(listeners, listeners.iter());
        screen
    }

    fn open_with_listeners(
        show: OutputMode,
        listed: &[DisplayedListener],
        clients: Option<String>,
    ) -> Self {
        match show {
            OutputMode::Auto => {
                if io::stdout().is_terminal()
                    && supports_cursor_movement()
                    && is_foreground()
                    && let Ok(live) = LiveScreen::start(
                        panel::StatusPanel::new(listed.to_vec(), clients)
                            .with_keyboard(io::stdin().is_terminal()),
                    )
                {
                    log::attach_screen(log::Screen {
                        print_log_lines: live::print_above_panel,
                        finish: live::finish,
                    });
                    return Self::Live(live);
                }
                // Fall back to plain lines without a suitable terminal, or if the drawing thread
                // did not start.
                print(listed.iter().map(|one| with_timestamp(&plain::listener_line(one))));
                Self::Plain(RwLock::new(AmbiguousListeners::of(listed)), Outages::default())
            }
            OutputMode::Json => {
                print(listed.iter().map(|one| json::listener_change_event(Change::Added, one)));
                Self::Json
            }
            OutputMode::Quiet => Self::Quiet,
        }
    }

    /// Shows the profile from which the agent takes its server and token.
    pub(crate) fn show_profile(&self, name: &str, url: &str) {
        self.show_hint(&format!("Profile    {name} ({url})"));
        if let Self::Json = self {
            log::print(&json::profile_event(name, url));
        }
    }

    /// Shows a line that is only for people, and so not part of the JSON output.
    pub(crate) fn show_hint(&self, line: &str) {
        match self {
            Self::Live(live) => live.print_line(line),
            Self::Plain(..) => log::print(&with_timestamp(line)),
            Self::Json | Self::Quiet => {}
        }
    }

    /// Shows the HTTP proxy that the agent connects through, and the setting or variable that named
    /// it.
    pub(crate) fn show_proxy(&self, proxy: &str, from: &str) {
        self.show_hint(&format!("Proxy      {proxy} (from {from})"));
        if let Self::Json = self {
            log::print(&json::proxy_event(proxy, from));
        }
    }

    /// Shows the URL of the request inspector.
    pub(crate) fn show_inspector(&self, url: &str) {
        let line = format!("Inspector  {url}");
        match self {
            Self::Live(live) => live.send(Event::Footer(line)),
            Self::Plain(..) => print(std::iter::once(with_timestamp(&line))),
            Self::Json => print(std::iter::once(json::inspector_event(url))),
            Self::Quiet => {}
        }
    }

    /// Shows the changes of a reloaded configuration, which has these `listeners`.
    pub(crate) fn show_reloaded(
        &self,
        listeners: &[ListenerOptions],
        changes: &[(Change, &ListenerOptions)],
    ) {
        let listed: Vec<DisplayedListener> = listeners.iter().map(DisplayedListener::new).collect();
        report::set_listeners(&listed);
        let current = changes.iter().filter(|(change, _)| *change != Change::Removed);
        let changes =
            changes.iter().map(|(change, listener)| (*change, DisplayedListener::new(listener)));
        match self {
            Self::Live(live) => {
                live.send(Event::Listeners(listed));
                changes
                    .for_each(|(change, one)| live.print_line(&plain::change_line(change, &one)));
            }
            Self::Plain(shared, _) => {
                *shared.write().unwrap_or_else(PoisonError::into_inner) =
                    AmbiguousListeners::of(&listed);
                print(
                    changes.map(|(change, one)| with_timestamp(&plain::change_line(change, &one))),
                );
            }
            Self::Json => {
                print(changes.map(|(change, one)| json::listener_change_event(change, &one)));
            }
            Self::Quiet => {}
        }
        self.show_routes(listeners, current.map(|(_, listener)| *listener));
    }

    /// Shows the routes of the `changed` listeners, or on a live screen those of `all`.
    fn show_routes<'a>(
        &self,
        all: &[ListenerOptions],
        changed: impl Iterator<Item = &'a ListenerOptions>,
    ) {
        match self {
            Self::Live(live) => live.send(Event::Routes(routes::panel_lines(all))),
            Self::Plain(..) => {
                print(
                    changed
                        .flat_map(|endpoint| routes::lines(endpoint, all.len() > 1))
                        .map(|line| with_timestamp(&line)),
                );
            }
            Self::Json => print(changed.flat_map(routes::json_events)),
            Self::Quiet => {}
        }
    }

    /// Calls `pressed` for each key press. Does nothing unless the screen is live.
    pub(crate) fn on_key_press(&self, pressed: impl Fn(char) + Send + 'static) {
        match self {
            Self::Live(_) => keys::spawn_listener(pressed),
            Self::Plain(..) | Self::Json | Self::Quiet => {}
        }
    }

    /// Shows that the agent was paused or resumed.
    pub(crate) fn show_paused(&self, paused: bool) {
        report::set_paused(paused);
        let words = if paused { "Paused     clients receive 503" } else { "Resumed" };
        match self {
            Self::Live(live) => live.send(Event::Paused(paused)),
            Self::Plain(..) => log::print(&with_timestamp(words)),
            Self::Json => log::print(&json::pause_event(paused)),
            Self::Quiet => {}
        }
    }

    /// Shows who can reach a listener.
    pub(crate) fn show_access(&self, endpoint: &str, service: &str, access: &ListenerAccess) {
        report::set_access(endpoint, service, access);
        match self {
            Self::Live(live) => {
                let listed =
                    DisplayedListener { endpoint: endpoint.into(), service: service.into() };
                live.send(Event::Access(listed, access.clone()));
            }
            Self::Plain(shared, _) => {
                let shared = shared.read().unwrap_or_else(PoisonError::into_inner);
                for line in
                    access::lines(&(shared.display_name(endpoint, service) + ": "), service, access)
                {
                    log::print(&with_timestamp(&line));
                }
            }
            Self::Json => log::print(&json::access_event(endpoint, service, access)),
            Self::Quiet => {}
        }
    }

    /// Shows how to correct a listener whose settings do not suit its service.
    pub(crate) fn show_service_mismatch(
        &self,
        endpoint: &str,
        service: &str,
        mismatch: Mismatch,
        role: ServiceRole,
        is_public: bool,
    ) {
        let advice = log::mismatch::advice(mismatch, service, role, is_public);
        self.show_advice(endpoint, service, mismatch.name(), &advice);
    }

    fn show_advice(&self, endpoint: &str, service: &str, code: &str, advice: &str) {
        self.show_hint(&format!("Hint       {endpoint} -> {service}: {advice}"));
        if let Self::Json = self {
            log::print(&json::hint_event(endpoint, service, code, advice));
        }
    }

    /// Displays an event.
    pub(crate) fn show_event(&self, event: LogEvent) {
        report::record_event(&event);
        if let LogEvent::AccessChanged { endpoint, service, access } = &event {
            return self.show_access(endpoint.as_str(), service, access);
        } else if let LogEvent::LinkChanged { endpoint, service, url, link } = &event {
            return self.show_private_link(endpoint.as_str(), service, url, link);
        } else if let LogEvent::LinkExpired { endpoint, service } = &event {
            return self.show_private_link_expired(endpoint.as_str(), service);
        } else if let LogEvent::VisitorRefused { endpoint, service } = &event {
            let advice = [access::VISITOR_REFUSED_MESSAGE, access::UNDECLARED_MESSAGE].join("; ");
            return self.show_advice(endpoint.as_str(), service, "not_published", &advice);
        } else if let LogEvent::ServiceMismatch { endpoint, service, mismatch, role, is_public } =
            &event
        {
            let endpoint = endpoint.as_str();
            return self.show_service_mismatch(endpoint, service, *mismatch, *role, *is_public);
        }
        match self {
            Self::Live(live) => live.show_event(event),
            Self::Plain(shared, outages) => {
                let shared = shared.read().unwrap_or_else(PoisonError::into_inner);
                if let LogEvent::Request(request) = &event {
                    log::print(&plain::append_request(
                        with_timestamp(""),
                        request,
                        shared.has_multiple,
                    ));
                } else if let Some(line) = plain::format_log_event(&event, &shared)
                    .filter(|_| outages.should_print(&event))
                {
                    log::print(&with_timestamp(&line));
                }
            }
            Self::Json => json::format_log_event(&event).iter().for_each(|line| log::print(line)),
            Self::Quiet => {}
        }
    }
}

/// Formats a request as an access log line.
pub(crate) fn access_log_line(request: &Request, json: bool) -> String {
    if json {
        json::with_timestamp(json::request_event(request))
    } else {
        let line = plain::append_outcome(with_timestamp(""), request, true) + "  " + &request.id;
        plain::append_client(line, request)
    }
}

/// Returns whether this process is in the terminal's foreground process group. In the background
/// (`&`, `bg`), redrawing would erase another program's output.
pub(super) fn is_foreground() -> bool {
    #[cfg(unix)]
    {
        let owner = rustix::termios::tcgetpgrp(io::stdout());
        owner.map_or(true, |owner| owner == rustix::process::getpgrp())
    }
    #[cfg(not(unix))]
    true
}

/// Returns whether the terminal supports cursor movement.
fn supports_cursor_movement() -> bool {
    if cfg!(windows) {
        return pico_io::sys::console::enable_escapes();
    }
    std::env::var_os("TERM").is_some_and(|term| !term.is_empty() && term != "dumb")
}

/// Prefixes a plain line with the current date and time.
fn with_timestamp(line: &str) -> String {
    Clock::date_and_time() + "   " + line
}

fn print(lines: impl Iterator<Item = String>) {
    for line in lines {
        log::print(&line);
    }
    log::flush();
}

/// A listener as the screen displays it. Several listeners may share an endpoint.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct DisplayedListener {
    endpoint: String,
    /// The service's name as it appears in events.
    service: String,
}

impl DisplayedListener {
    fn new(listener: &ListenerOptions) -> Self {
        Self { endpoint: listener.endpoint.to_string(), service: listener.service_name() }
    }

    fn is_tcp(&self) -> bool {
        self.service.starts_with("tcp://") || self.service.starts_with("udp://")
    }
}

/// Formats a service address as a URL. The path of a folder stays as it is.
fn service_url(service: &str) -> String {
    if service.contains(std::path::is_separator) {
        service.into()
    } else {
        format!("http://{service}")
    }
}

/// Returns whether an entry of the access log is a TCP connection or a UDP flow. Its path is the
/// client's address.
fn is_tcp_or_udp(request: &Request) -> bool {
    request.method == "CONNECT" || is_udp(request)
}

/// An HTTP request can have the method `UDP` too, but its path is no address.
fn is_udp(request: &Request) -> bool {
    request.method == "UDP" && request.path.parse::<std::net::SocketAddr>().is_ok()
}

/// Tracks which listeners cannot be identified by their endpoint alone.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct AmbiguousListeners {
    /// Endpoints that have more than one service. Their display names include the service.
    endpoints: BTreeSet<String>,
    /// Whether the agent has more than one listener.
    has_multiple: bool,
}

impl AmbiguousListeners {
    fn of(listed: &[DisplayedListener]) -> Self {
        let mut seen = BTreeSet::new();
        let mut shared = BTreeSet::new();
        for DisplayedListener { endpoint, .. } in listed {
            if !seen.insert(endpoint) {
                shared.insert(endpoint.clone());
            }
        }
        Self { endpoints: shared, has_multiple: listed.len() > 1 }
    }

    /// Returns a listener's display name.
    fn display_name(&self, endpoint: &str, service: &str) -> String {
        if self.endpoints.contains(endpoint) {
            format!("{endpoint} -> {service}")
        } else {
            endpoint.to_owned()
        }
    }
}

/// Returns the key of the agent that has refused a request. A request without credentials has none,
/// because it is the normal start of a login.
fn refusing_key(request: &Request) -> Option<String> {
    let key = request.refused_by.as_ref()?.key;
    let key = key.filter(|_| request.reason != Some(Reason::Unauthenticated))?;
    Some(format!("access.{key}"))
}

/// Describes why a request failed. For body and write timeouts, the text names the agent's keys.
/// A write timeout can come from the connection to the service or from the tunnel.
fn describe_failure(reason: Reason) -> String {
    if reason == Reason::BodyTimeout {
        "the response body timed out (service.timeout.body)".into()
    } else if reason == Reason::WriteTimeout {
        "the service (service.timeout.write) or server (connect.write-timeout) stopped reading"
            .into()
    } else if reason == Reason::Unauthenticated {
        // The agent checks no tokens. The visitor gets a login or a password prompt next.
        "password or login required".into()
    } else {
        reason.to_string()
    }
}
