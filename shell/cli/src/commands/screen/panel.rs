//! The content of the live screen: scrolling lines, and below them a status block that is redrawn
//! in place.

#[cfg(test)]
mod tests;

use super::{
    AmbiguousListeners, DisplayedListener, access, describe_outage, describe_rejection, millis,
    plain, service_url, unformatted_log_events,
};
use crate::commands::table::wrap_indented;
use console::{Style, measure_text_width, truncate_str};
use pico_core::log_event::{ListenerAccess, Restriction};
use pico_core::log_event::{LogEvent, Request};
use pico_core::{Instant, Reason};
use pico_io::log::escape;
use pico_io::log::units::format_size;
use pico_io::sys::shell::Shell;
use std::collections::BTreeMap;
use std::time::Duration;

/// The status block: the area at the bottom of the terminal that shows each listener's state and
/// the request counts.
#[derive(Default, Debug)]
pub(super) struct StatusPanel {
    rows: Vec<ListenerRow>,
    ambiguous: AmbiguousListeners,
    /// The URL of the server's proxy port, for the example `curl` command.
    proxy_url: Option<String>,
    /// The lines that list the routes of the listeners.
    pub(super) routes: Vec<String>,
    /// A line below the listeners, for the URL of the inspector.
    pub(super) footer: Option<String>,
    served_requests: u64,
    failed_requests: u64,
    phase: ShutdownPhase,
    /// Whether the agent is paused and refuses requests.
    pub(super) paused: bool,
    /// Whether keyboard input is available to pause and resume the agent.
    has_keyboard: bool,
}

/// How far the agent's shutdown has progressed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum ShutdownPhase {
    #[default]
    Running,
    Stopping,
    Stopped,
}

/// The state of one listener.
#[derive(Debug)]
struct ListenerRow {
    listener: DisplayedListener,
    /// The listener's public URLs, as reported by its node.
    urls: Vec<String>,
    access: Option<ListenerAccess>,
    /// The lines that describe the private link, if they fit.
    private_link_lines: Vec<String>,
    status: Status,
}

impl ListenerRow {
    const fn connecting(listener: DisplayedListener) -> Self {
        Self {
            listener,
            urls: Vec::new(),
            access: None,
            private_link_lines: Vec::new(),
            status: Status::Connecting,
        }
    }
}

/// A listener's connection status. Variants are in display order, with the most serious first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Status {
    Refused(String),
    Offline {
        reason: String,
        retry_at: Instant,
    },
    Connecting,
    /// Connected to these nodes, each with its round-trip time.
    Online {
        nodes: Vec<(String, Duration)>,
    },
}

/// The terminal's size and color support.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Viewport {
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) has_color: bool,
}

impl StatusPanel {
    /// Creates a status block in which all listeners are still connecting.
    pub(super) fn new(listed: Vec<DisplayedListener>, proxy_url: Option<String>) -> Self {
        let ambiguous = AmbiguousListeners::of(&listed);
        let rows = listed.into_iter().map(ListenerRow::connecting).collect();
        Self { rows, ambiguous, proxy_url, ..Self::default() }
    }

    /// Sets whether keyboard input is available.
    pub(super) fn with_keyboard(self, has_keyboard: bool) -> Self {
        Self { has_keyboard, ..self }
    }

    /// Replaces the listeners. Those that remain keep their state.
    pub(super) fn set_listeners(&mut self, listed: Vec<DisplayedListener>) {
        self.ambiguous = AmbiguousListeners::of(&listed);
        let mut old: BTreeMap<_, _> =
            self.rows.drain(..).map(|row| (row.listener.clone(), row)).collect();
        let row = |listed| old.remove(&listed).unwrap_or_else(|| ListenerRow::connecting(listed));
        self.rows = listed.into_iter().map(row).collect();
    }

    /// Records who can reach a listener. Returns the lines to print above the block, which has no
    /// space for them if there are several listeners.
    pub(super) fn set_access(
        &mut self,
        listed: &DisplayedListener,
        access: ListenerAccess,
    ) -> Vec<String> {
        let DisplayedListener { endpoint, service } = listed;
        let lines = access::lines(
            &(self.ambiguous.display_name(endpoint, service) + ": "),
            service,
            &access,
        );
        if let Some(row) = self.row(endpoint, service) {
            row.private_link_lines.retain(|_| access.restrictions.contains(&Restriction::Link));
            row.access = Some(access);
        }
        if self.rows.len() > 1 { lines } else { Vec::new() }
    }

    /// Records the lines about a listener's private link. Returns them instead if the block has no
    /// space for them, because a link that is truncated or wrapped cannot be copied.
    pub(super) fn set_private_link(
        &mut self,
        listed: &DisplayedListener,
        mut lines: Vec<String>,
        viewport: Viewport,
    ) -> Vec<String> {
        let fits = |line: &String| measure_text_width(line) + 2 <= viewport.width;
        let is_shown = self.rows.len() == 1 && lines.iter().all(fits);
        if let Some(row) = self.row(&listed.endpoint, &listed.service) {
            row.private_link_lines = if is_shown { std::mem::take(&mut lines) } else { Vec::new() };
        }
        lines
    }

    /// Updates the status block for an agent event. Returns the line to print above the block, if
    /// any.
    pub(super) fn on_log_event(
        &mut self,
        now: Instant,
        event: &LogEvent,
        viewport: Viewport,
    ) -> Option<String> {
        match event {
            LogEvent::Request(request) => {
                // The ID can wrap, because a truncated one would be useless.
                Some(plain::append_failed_id(self.format_request(request, viewport), request))
            }
            LogEvent::Online { endpoint, service, node, rtt } => {
                let nodes = vec![(node.clone(), *rtt)];
                self.set_status(endpoint, service, Status::Online { nodes });
                None
            }
            LogEvent::TunnelUp { endpoint, service, node, rtt } => {
                if let Some(nodes) = self.connected_nodes(endpoint, service) {
                    nodes.push((node.clone(), *rtt));
                }
                None
            }
            LogEvent::TunnelDown { endpoint, service, node, .. } => {
                self.remove_tunnel(endpoint, service, node);
                // An empty node name means that a reconnection attempt failed, not that a tunnel
                // was lost, so print nothing.
                if node.is_empty() { None } else { self.format_log_event(event) }
            }
            LogEvent::Offline { endpoint, service, server, why, retry } => {
                let why = format!("{server}: {}", describe_outage(*why, endpoint));
                let name = self.ambiguous.display_name(endpoint, service);
                let line = format!("Status     {name} offline  {why}");
                let retry_at = now + *retry;
                let before =
                    self.set_status(endpoint, service, Status::Offline { reason: why, retry_at });
                // Print a line only when the listener goes offline. Later failures only update the
                // status block.
                matches!(before, Some(Status::Online { .. })).then_some(line)
            }
            LogEvent::PublicUrls { endpoint, service, urls } => {
                if let Some(row) = self.row(endpoint, service) {
                    row.urls.clone_from(urls);
                }
                // With several listeners, the status block has no space for their URLs, so print
                // the URLs above it.
                if self.rows.len() > 1 { self.format_log_event(event) } else { None }
            }
            LogEvent::Rejected { endpoint, service, status, code } => {
                self.set_status(
                    endpoint,
                    service,
                    Status::Refused(describe_rejection(*status, code, endpoint)),
                );
                self.format_log_event(event)
            }
            LogEvent::Draining { .. } => {
                self.phase = ShutdownPhase::Stopping;
                self.format_log_event(event)
            }
            LogEvent::Moving { endpoint, service, node } => {
                self.remove_tunnel(endpoint, service, node);
                self.format_log_event(event)
            }
            LogEvent::Drained { .. } => {
                self.phase = ShutdownPhase::Stopped;
                self.format_log_event(event)
            }
            LogEvent::ServiceUnreachable { .. } | LogEvent::BadResponse { .. } => {
                self.format_log_event(event)
            }
            unformatted_log_events!() => None,
        }
    }

    /// Adds to the totals in the status block.
    pub(super) const fn count_requests(&mut self, requests: u64, failures: u64) {
        self.served_requests += requests;
        self.failed_requests += failures;
    }

    /// Formats an event as a line for the terminal.
    fn format_log_event(&self, event: &LogEvent) -> Option<String> {
        plain::format_log_event(event, &self.ambiguous).map(|line| escape(&line).into())
    }

    /// Returns whether the status block shows a reconnection countdown and so needs periodic
    /// redraws.
    pub(super) fn has_countdown(&self) -> bool {
        self.rows.iter().any(|row| matches!(row.status, Status::Offline { .. }))
    }

    /// Renders the status block. Every line fits the terminal's width, and the block is shorter
    /// than the terminal, because lines that scroll off the screen cannot be redrawn. If possible,
    /// half of the terminal is left for the scrolling output above the block.
    pub(super) fn render(&self, now: Instant, viewport: Viewport) -> Vec<String> {
        let mut lines = match self.rows.as_slice() {
            [row] => self.render_listener(row, now, viewport),
            rows => render_listeners(rows, now, viewport),
        };
        lines.extend(
            offline_reasons(&self.rows).iter().flat_map(|reason| wrap_line(reason, viewport)),
        );
        lines.extend_from_slice(&self.routes);
        lines.extend(self.footer.clone());
        lines.truncate(viewport.height.saturating_sub(2));
        let failed = match self.failed_requests {
            0 => String::new(),
            failed => format!(", {failed} failed"),
        };
        let state = match (self.paused, self.has_keyboard) {
            _ if self.phase == ShutdownPhase::Stopping => {
                "   stopping, press Ctrl-C again to exit now"
            }
            _ if self.phase == ShutdownPhase::Stopped => "",
            (true, true) => "   paused, press p to resume",
            (true, false) => "   paused",
            (false, true) => "   press p to pause",
            (false, false) => "",
        };
        let only_tcp = !self.rows.is_empty() && self.rows.iter().all(|row| row.listener.is_tcp());
        let label = if only_tcp { "Closed  " } else { "Requests" };
        lines.push(format!("{label}   {}{failed}{state}", self.served_requests));
        let most = viewport.width.max(10);
        lines
            .iter()
            .map(|line| truncate_str(&format!("  {line}"), most, "…").into_owned())
            .collect()
    }

    fn render_listener(&self, row: &ListenerRow, now: Instant, viewport: Viewport) -> Vec<String> {
        let DisplayedListener { endpoint, service } = &row.listener;
        let mut status_lines = wrap_line(
            &format!("Status     {}", format_status(&row.status, now, viewport)),
            viewport,
        );
        let access = row.access.iter().flat_map(|access| access::lines("", service, access));
        status_lines.extend(access.flat_map(|line| wrap_line(&line, viewport)));
        status_lines.extend(row.private_link_lines.iter().cloned());
        if !row.urls.is_empty() {
            let endpoint = format!("Endpoint   {endpoint}");
            let public = plain::format_public_urls(&row.urls, service);
            return [vec![endpoint, escape(&public).into()], status_lines].concat();
        }
        let mut lines = vec![format!("Endpoint   {endpoint}  ->  {}", service_url(service))];
        lines.extend(status_lines);
        let clients = self.proxy_url.as_ref().filter(|_| !row.listener.is_tcp());
        if let (Some(clients), Status::Online { .. }) = (clients, &row.status) {
            let shell = Shell::NATIVE;
            let curl = format!("Try it     {} {}", shell.curl(), shell.endpoint_header(endpoint));
            // Split the command instead of truncating it, so that the user can copy it.
            if curl.len() + clients.len() + 3 <= viewport.width {
                lines.push(format!("{curl} {clients}"));
            } else {
                let first = format!("{curl} {}", shell.line_continuation());
                lines.extend([first, format!("           {clients}")]);
            }
        }
        lines
    }

    fn format_request(&self, request: &Request, viewport: Viewport) -> String {
        let Request { endpoint, method, path, status, reason, bytes_out, took, .. } = request;
        let of = if self.rows.len() > 1 { format!("{endpoint}  ") } else { String::new() };
        if super::is_tcp_or_udp(request) {
            return truncate_str(&(of + &plain::connection_line(request)), viewport.width, "…")
                .into();
        }
        let most = viewport
            .width
            .saturating_sub(REQUEST_FIXED_WIDTH - RESULT_WIDTH + PATH_MIN_WIDTH + of.len());
        // On a narrow screen, omit the response size to leave more space for the path.
        let size = || {
            if viewport.width < MIN_WIDTH_FOR_SIZES {
                String::new()
            } else {
                format_size(*bytes_out)
            }
        };
        let end = reason.map_or_else(size, |reason| describe_reason(request, reason, most));
        let colour = match status {
            100..=399 => Style::new().green(),
            400..=499 => Style::new().yellow(),
            _ => Style::new().red(),
        };
        // Status 0 means that the request got no response.
        let status = if *status == 0 { "-  ".into() } else { status.to_string() };
        let status = colorize(&colour, &status, viewport);
        // Truncate the path if necessary to make space for the failure reason.
        let taken = if end.is_empty() { 0 } else { measure_text_width(&end).max(RESULT_WIDTH) };
        let capacity =
            (viewport.width + RESULT_WIDTH).saturating_sub(REQUEST_FIXED_WIDTH + of.len() + taken);
        let client = plain::append_client(String::new(), request).len();
        let capacity = capacity.saturating_sub(client).clamp(PATH_MIN_WIDTH, 40);
        let path = escape(path);
        let path = truncate_str(&path, capacity, "…");
        let pad = " ".repeat(capacity.saturating_sub(measure_text_width(&path)));
        let line =
            format!("{of}{method:<6} {path}{pad}  {status}  {:>6} ms   {end}", millis(*took));
        let user = escape(request.subject.as_deref().unwrap_or_default());
        let line = format!("{line}  {user}").trim_end().to_owned();
        let with_client = plain::append_client(line.clone(), request);
        if measure_text_width(&with_client) <= viewport.width { with_client } else { line }
    }

    /// Returns the nodes that a listener is connected to, or `None` if it is not online.
    fn connected_nodes(
        &mut self,
        endpoint: &str,
        service: &str,
    ) -> Option<&mut Vec<(String, Duration)>> {
        match &mut self.row(endpoint, service)?.status {
            Status::Online { nodes } => Some(nodes),
            Status::Refused(_) | Status::Offline { .. } | Status::Connecting => None,
        }
    }

    /// Removes one tunnel to `node` from the tunnels displayed for a listener. A listener's last
    /// tunnel stays displayed, because it serves requests until it is replaced.
    fn remove_tunnel(&mut self, endpoint: &str, service: &str, node: &str) {
        if let Some(nodes) = self.connected_nodes(endpoint, service).filter(|nodes| nodes.len() > 1)
            && let Some(at) = nodes.iter().position(|(other, _)| other == node)
        {
            nodes.remove(at);
        }
    }

    /// Sets a listener's status and returns the previous status.
    fn set_status(&mut self, endpoint: &str, service: &str, status: Status) -> Option<Status> {
        Some(std::mem::replace(&mut self.row(endpoint, service)?.status, status))
    }

    fn row(&mut self, endpoint: &str, service: &str) -> Option<&mut ListenerRow> {
        let of =
            |listed: &DisplayedListener| listed.endpoint == endpoint && listed.service == service;
        self.rows.iter_mut().find(|row| of(&row.listener))
    }
}

/// Wraps a line of the status block instead of truncating it.
fn wrap_line(line: &str, viewport: Viewport) -> Vec<String> {
    let text = wrap_indented(line, LABEL_WIDTH, viewport.width.saturating_sub(2));
    text.lines().map(str::to_owned).collect()
}

/// Describes why a request failed, or returns the error code if the description does not fit.
fn describe_reason(request: &Request, reason: Reason, most: usize) -> String {
    let words = super::refusing_key(request)
        .map_or_else(|| super::describe_failure(reason), |key| format!("refused by {key}"));
    if measure_text_width(&words) <= most { words } else { reason.codes().code.into() }
}

/// Renders one row per listener. If not all rows fit, those with the most serious status come
/// first.
fn render_listeners(rows: &[ListenerRow], now: Instant, viewport: Viewport) -> Vec<String> {
    // Reserve three rows: the count of hidden listeners, the request counts, and the cursor.
    let capacity = (viewport.height / 2).max(3).min(viewport.height.saturating_sub(3)).max(1);
    let mut seen: Vec<&ListenerRow> = rows.iter().collect();
    if seen.len() > capacity {
        seen.sort_by(|a, b| a.status.cmp(&b.status));
    }
    let hidden = seen.split_off(seen.len().min(capacity));
    // Limit the width of names to leave space for the status.
    let most = (viewport.width / 4).max(8);
    let widest = |text: fn(&DisplayedListener) -> &str| {
        seen.iter().map(|row| text(&row.listener).len()).max().unwrap_or(0).min(most)
    };
    let first = widest(|l| &l.endpoint);
    let second = widest(|l| &l.service);
    let line = |row: &&ListenerRow| {
        let endpoint = truncate_str(&row.listener.endpoint, first, "…");
        let service = service_url(&row.listener.service);
        let service = truncate_str(&service, second + SCHEME_WIDTH, "…");
        let status = format_status(&row.status, now, viewport);
        format!("{endpoint:<first$}  ->  {service:<0$}   {status}", second + SCHEME_WIDTH)
    };
    let mut lines: Vec<String> = seen.iter().map(line).collect();
    if !hidden.is_empty() {
        let online = |row: &&&ListenerRow| matches!(row.status, Status::Online { .. });
        let all = hidden.len();
        let online = hidden.iter().filter(online).count();
        lines.push(format!("and {all} more, {online} online"));
    }
    lines
}

/// Returns the distinct reasons why listeners are offline, up to `OFFLINE_REASONS_MAX`. There is
/// usually only one, because all listeners connect to the same server.
fn offline_reasons(rows: &[ListenerRow]) -> Vec<String> {
    let mut reasons: Vec<String> = Vec::new();
    for row in rows {
        let Status::Offline { reason, .. } = &row.status else { continue };
        let line = format!("Reason     {reason}");
        if reasons.len() < OFFLINE_REASONS_MAX && !reasons.contains(&line) {
            reasons.push(line);
        }
    }
    reasons
}

fn format_status(status: &Status, now: Instant, viewport: Viewport) -> String {
    let bad = Style::new().red();
    let good = Style::new().green();
    match status {
        Status::Refused(why) => format!("{}   {why}", colorize(&bad, "refused", viewport)),
        Status::Offline { retry_at, .. } => {
            let left = retry_at.since(now).as_secs() + 1;
            let word = colorize(&bad, "offline", viewport);
            if now < *retry_at {
                format!("{word}  next attempt in {left} s")
            } else {
                format!("{word}  reconnecting")
            }
        }
        Status::Connecting => "connecting".into(),
        Status::Online { nodes } => {
            let names: Vec<&str> = nodes.iter().map(|(node, _)| &**node).collect();
            let word = colorize(&good, "online", viewport);
            let names = names.join(", ");
            let rtt = nodes.iter().map(|(_, rtt)| *rtt).min().unwrap_or_default();
            format!("{word}   node {}   rtt {} ms", escape(&names), millis(rtt))
        }
    }
}

fn colorize(style: &Style, text: &str, viewport: Viewport) -> String {
    style.clone().force_styling(viewport.has_color).apply_to(text).to_string()
}

/// Width of the label before each value.
const LABEL_WIDTH: usize = 11;
/// Width of `http://`.
const SCHEME_WIDTH: usize = 7;
/// Width of a request line, excluding its path and endpoint.
const REQUEST_FIXED_WIDTH: usize = 50;
/// Minimum terminal width at which response sizes are shown.
const MIN_WIDTH_FOR_SIZES: usize = 72;
/// Minimum width of the path column.
const PATH_MIN_WIDTH: usize = 8;
/// Width of the column for the response size or failure reason in the terminal's request list.
const RESULT_WIDTH: usize = 10;
/// Maximum number of distinct reasons for offline listeners that the status block shows.
const OFFLINE_REASONS_MAX: usize = 2;
