//! What an agent shows of itself on standard output: a live screen on a terminal, plain lines or
//! JSON elsewhere, or nothing.

mod block;
mod json;
mod keys;
mod live;
mod outages;
mod plain;
mod refusal;

use crate::clock::Clock;
use crate::log;
use live::Live;
pub(crate) use live::{finish, scroll};
use outages::Outages;
use pico_core::Reason;
use pico_core::agent::{Listener, Settings, service_name};
use pico_core::host::Wire;
use pico_core::note::{Note, Request};
use refusal::by_tls;
pub(crate) use refusal::{ShownToken, refusal, told};
use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

/// What only a node says, as a pattern: an agent's screen has no line for it. A new note that is
/// neither here nor in the formats of the screen does not compile.
macro_rules! of_a_node {
    () => {
        Note::Registered { .. }
            | Note::RegisteredBy { .. }
            | Note::Unregistered { .. }
            | Note::Refused { .. }
            | Note::AgentRefused { .. }
            | Note::Revoked { .. }
            | Note::Exceeded { .. }
            | Note::Denied { .. }
            | Note::NodeFound { .. }
            | Note::NodeGone { .. }
            | Note::Alone { .. }
            | Note::Deserted
            | Note::LinkUp { .. }
            | Note::LinkDown { .. }
            | Note::Joined { .. }
            | Note::Rebalancing { .. }
            | Note::Untrusted { .. }
            | Note::TlsFailed { .. }
            | Note::Namesake { .. }
    };
}
use of_a_node;

/// What is wanted of the screen.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Show {
    /// Live on a terminal, plain lines elsewhere.
    Auto,
    /// A JSON object a line.
    Json,
    /// Nothing.
    Nothing,
}

/// Where an agent shows what it hears.
pub(crate) enum Screen {
    /// A terminal.
    Live(Live),
    /// Plain lines.
    Plain(Shared, Outages),
    /// A JSON object a line.
    Json,
    /// Nowhere.
    Nothing,
}

impl Screen {
    /// A screen for these listeners, which the node at `clients` may serve to clients.
    pub(crate) fn open(show: Show, agent: &Settings, clients: Option<String>) -> Self {
        let wires = agent.service_wires.iter().copied().chain(std::iter::repeat(Wire::Plain));
        let listed: Vec<Listed> =
            agent.listeners.iter().zip(wires).map(|(one, wire)| Listed::new(one, wire)).collect();
        match show {
            Show::Auto => {
                if io::stdout().is_terminal()
                    && moves()
                    && is_in_front()
                    && let Ok(live) = Live::start(
                        block::Block::new(listed.clone(), clients)
                            .with_keys(io::stdin().is_terminal()),
                    )
                {
                    return Self::Live(live);
                }
                // No terminal, or no thread to keep it up to date.
                print(listed.iter().map(|one| stamped(&plain::listed(one))));
                Self::Plain(Shared::of(&listed), Outages::default())
            }
            Show::Json => {
                print(listed.iter().map(json::listed));
                Self::Json
            }
            Show::Nothing => Self::Nothing,
        }
    }

    /// Shows by which proxy the server is reached, and who said so.
    pub(crate) fn by_proxy(&self, proxy: &str, from: &str) {
        let line = format!("Proxy      {proxy} (from {from})");
        match self {
            Self::Live(live) => live.say(&line),
            Self::Plain(..) => log::print(&stamped(&line)),
            Self::Json => log::print(&json::by_proxy(proxy, from)),
            Self::Nothing => {}
        }
    }

    /// Calls `pressed` for each key that is pressed on a live screen.
    pub(crate) fn heed_keys(&self, pressed: impl Fn(char) + Send + 'static) {
        match self {
            Self::Live(_) => keys::heed(pressed),
            Self::Plain(..) | Self::Json | Self::Nothing => {}
        }
    }

    /// Shows that requests are refused, or taken again.
    pub(crate) fn paused(&self, paused: bool) {
        let words = if paused { "Paused     clients receive 503" } else { "Resumed" };
        match self {
            Self::Live(live) => live.paused(paused),
            Self::Plain(..) => log::print(&stamped(words)),
            Self::Json => log::print(&json::paused(paused)),
            Self::Nothing => {}
        }
    }

    /// Shows what happened.
    pub(crate) fn show(&self, note: &Note) {
        match self {
            Self::Live(live) => live.show(note),
            Self::Plain(shared, outages) => {
                if let Note::Request(request) = note {
                    log::print(&plain::request(stamped(""), request, shared.many));
                } else if let Some(line) =
                    plain::line(note, shared).filter(|_| outages.is_news(note))
                {
                    log::print(&stamped(&line));
                }
            }
            Self::Json => json::line(note).iter().for_each(|line| log::print(line)),
            Self::Nothing => {}
        }
    }
}

/// The line of a request in a log of requests.
pub(crate) fn access_line(request: &Request, json: bool) -> String {
    if json {
        json::stamped(json::request(request))
    } else {
        plain::request(stamped(""), request, true) + "  " + &request.id
    }
}

/// Whether what this process shows is what its user looks at. In the background (`&`, `bg`) the
/// terminal belongs to somebody else, whose lines must stay.
pub(super) fn is_in_front() -> bool {
    #[cfg(unix)]
    {
        let owner = rustix::termios::tcgetpgrp(io::stdout());
        owner.map_or(true, |owner| owner == rustix::process::getpgrp())
    }
    #[cfg(not(unix))]
    true
}

/// Whether the terminal can move its cursor.
fn moves() -> bool {
    cfg!(windows) || std::env::var_os("TERM").is_some_and(|term| !term.is_empty() && term != "dumb")
}

/// A plain line behind the time at which it is written.
fn stamped(line: &str) -> String {
    Clock::date_and_time() + "   " + line
}

fn print(lines: impl Iterator<Item = String>) {
    for line in lines {
        log::print(&line);
    }
    log::flush();
}

/// One listener, as it is shown. Two may share an endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Listed {
    endpoint: String,
    /// What notes call the service.
    service: String,
}

impl Listed {
    fn new(listener: &Listener, wire: Wire) -> Self {
        let (endpoint, service) = (listener.endpoint.to_string(), &listener.service);
        Self { endpoint, service: service_name(service, wire) }
    }
}

/// A service as an address that can be asked.
fn url(service: &str) -> String {
    if service.starts_with("https://") { service.into() } else { format!("http://{service}") }
}

/// Which listeners need more than their endpoint to be told apart.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Shared {
    /// Endpoints with more than one service, which name a listener only together with it.
    endpoints: BTreeSet<String>,
    /// Whether there is more than one listener.
    many: bool,
}

impl Shared {
    fn of(listed: &[Listed]) -> Self {
        let (mut seen, mut shared) = (BTreeSet::new(), BTreeSet::new());
        for Listed { endpoint, .. } in listed {
            if !seen.insert(endpoint) {
                shared.insert(endpoint.clone());
            }
        }
        Self { endpoints: shared, many: listed.len() > 1 }
    }

    /// What a listener is called.
    fn name(&self, endpoint: &str, service: &str) -> String {
        if self.endpoints.contains(endpoint) {
            format!("{endpoint} -> {service}")
        } else {
            endpoint.to_owned()
        }
    }
}

/// How a request failed, in words: what is late here is the service.
fn failed(reason: Reason) -> String {
    if reason == Reason::BodyTimeout {
        "the response body timed out (service.timeout.body)".into()
    } else if reason == Reason::WriteTimeout {
        "the service stopped reading (service.timeout.write)".into()
    } else {
        reason.to_string()
    }
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// What a peer says, without what would move a terminal's cursor.
fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

/// Puts bytes behind a `text` for people, to a tenth of the largest unit that fits.
fn with_size(text: String, bytes: u64) -> String {
    let mut digits = itoa::Buffer::new();
    let (unit, name) = match bytes {
        0..=1023 => return text + digits.format(bytes) + " B",
        1024..=1_048_575 => (1 << 10, " KiB"),
        1_048_576..=1_073_741_823 => (1 << 20, " MiB"),
        _ => (1 << 30, " GiB"),
    };
    text + digits.format(bytes / unit) + "." + digits.format(bytes % unit * 10 / unit) + name
}
