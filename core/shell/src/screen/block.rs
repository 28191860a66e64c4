//! What a live screen shows: lines that scroll by, and below them a block that always says how
//! things are.

#[cfg(test)]
mod tests;

use super::{Listed, Shared, clean, millis, of_a_node, plain, refusal, told, url, with_size};
use crate::table::wrapped;
use console::{Style, measure_text_width, truncate_str};
use pico_core::Instant;
use pico_core::Reason;
use pico_core::note::{Note, Request};
use std::time::Duration;

/// The block: the state of each listener, and how many requests there were.
#[derive(Debug)]
pub(super) struct Block {
    rows: Vec<Row>,
    shared: Shared,
    /// Where clients may reach the endpoints.
    clients: Option<String>,
    served: u64,
    failed: u64,
    stopping: bool,
    /// Whether requests are refused for a while.
    pub(super) paused: bool,
    /// Whether a key changes that.
    keys: bool,
}

/// One listener.
#[derive(Debug)]
struct Row {
    listed: Listed,
    /// By which URLs clients reach it, as its node says.
    urls: Vec<String>,
    status: Status,
}

/// How its tunnel is. In the order in which it deserves to be seen.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Status {
    Refused(String),
    Offline {
        why: String,
        due: Instant,
    },
    Connecting,
    /// At these nodes, each so far away.
    Online {
        nodes: Vec<(String, Duration)>,
    },
}

/// The terminal, as far as it matters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Shape {
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) colour: bool,
}

impl Block {
    /// A block for these listeners, none of which is connected yet.
    pub(super) fn new(listed: Vec<Listed>, clients: Option<String>) -> Self {
        let shared = Shared::of(&listed);
        let row = |listed| Row { listed, urls: Vec::new(), status: Status::Connecting };
        let rows = listed.into_iter().map(row).collect();
        let (stopping, paused, keys) = (false, false, false);
        Self { rows, shared, clients, served: 0, failed: 0, stopping, paused, keys }
    }

    /// The same, on a terminal that has keys or not.
    pub(super) fn with_keys(self, keys: bool) -> Self {
        Self { keys, ..self }
    }

    /// Takes in what happened, and says what scrolls by, if anything.
    pub(super) fn note(&mut self, now: Instant, note: &Note, shape: Shape) -> Option<String> {
        match note {
            Note::Request(request) => {
                self.served += 1;
                self.failed += u64::from(request.reason.is_some());
                Some(self.request(request, shape))
            }
            Note::Online { endpoint, service, node, rtt } => {
                let nodes = vec![(clean(node), *rtt)];
                self.set(endpoint, service, Status::Online { nodes });
                None
            }
            Note::TunnelUp { endpoint, service, node, rtt } => {
                if let Some(nodes) = self.nodes(endpoint, service) {
                    nodes.push((clean(node), *rtt));
                }
                None
            }
            Note::TunnelDown { endpoint, service, node, .. } => {
                self.leave(endpoint, service, node);
                // Further failed attempts change nothing.
                if node.is_empty() { None } else { plain::line(note, &self.shared) }
            }
            Note::Offline { endpoint, service, server, why, retry } => {
                let why = format!("{server}: {}", told(*why, endpoint));
                let name = self.shared.name(endpoint, service);
                let line = format!("Status     {name} offline  {why}");
                let due = now + *retry;
                let before = self.set(endpoint, service, Status::Offline { why, due });
                // Further failed attempts are shown in the block only.
                matches!(before, Some(Status::Online { .. })).then_some(line)
            }
            Note::PublicUrls { endpoint, service, urls } => {
                if let Some(row) = self.row(endpoint, service) {
                    row.urls.clone_from(urls);
                }
                // Where there are many, there is no room for them in the block.
                if self.rows.len() > 1 { plain::line(note, &self.shared) } else { None }
            }
            Note::Rejected { endpoint, service, status, code } => {
                self.set(endpoint, service, Status::Refused(refusal(*status, code, endpoint)));
                plain::line(note, &self.shared)
            }
            Note::Draining { .. } => {
                self.stopping = true;
                plain::line(note, &self.shared)
            }
            Note::Moving { endpoint, service, node } => {
                self.leave(endpoint, service, node);
                plain::line(note, &self.shared)
            }
            Note::ServiceUnreachable { .. } | Note::BadResponse { .. } | Note::Drained { .. } => {
                plain::line(note, &self.shared)
            }
            of_a_node!() => None,
        }
    }

    /// Whether the block changes as time passes.
    pub(super) fn counts_down(&self) -> bool {
        self.rows.iter().any(|row| matches!(row.status, Status::Offline { .. }))
    }

    /// The lines of the block, none wider than the terminal, and fewer than it has rows: what is
    /// drawn anew must not have scrolled away. Where there is room, half of it is left free.
    pub(super) fn lines(&self, now: Instant, shape: Shape) -> Vec<String> {
        let mut lines = match self.rows.as_slice() {
            [row] => self.one(row, now, shape),
            rows => many(rows, now, shape),
        };
        lines.extend(reasons(&self.rows).iter().flat_map(|reason| whole(reason, shape)));
        lines.truncate(shape.height.saturating_sub(2));
        let failed = match self.failed {
            0 => String::new(),
            failed => format!(", {failed} failed"),
        };
        let stopping = if self.stopping { "   stopping" } else { "" };
        let pause = match (self.paused, self.keys) {
            (true, true) => "   paused, press p to resume",
            (true, false) => "   paused",
            (false, true) => "   press p to pause",
            (false, false) => "",
        };
        lines.push(format!("Requests   {}{failed}{stopping}{pause}", self.served));
        let most = shape.width.max(10);
        lines
            .iter()
            .map(|line| truncate_str(&format!("  {line}"), most, "…").into_owned())
            .collect()
    }

    fn one(&self, row: &Row, now: Instant, shape: Shape) -> Vec<String> {
        let Listed { endpoint, service } = &row.listed;
        let status_lines = whole(&format!("Status     {}", status(&row.status, now, shape)), shape);
        if !row.urls.is_empty() {
            let endpoint = format!("Endpoint   {endpoint}");
            let public = plain::public(&row.urls, service);
            return [vec![endpoint, public], status_lines].concat();
        }
        let mut lines = vec![format!("Endpoint   {endpoint}  ->  {}", url(service))];
        lines.extend(status_lines);
        if let (Some(clients), Status::Online { .. }) = (&self.clients, &row.status) {
            let asks = format!("Try it     curl -H 'x-pico-endpoint: {endpoint}'");
            // It is there to be copied whole.
            if asks.len() + clients.len() + 3 <= shape.width {
                lines.push(format!("{asks} {clients}"));
            } else {
                lines.extend([format!("{asks} \\"), format!("           {clients}")]);
            }
        }
        lines
    }

    fn request(&self, request: &Request, shape: Shape) -> String {
        let Request { endpoint, method, path, status, reason, bytes_out, took, .. } = request;
        let of = if self.rows.len() > 1 { format!("{endpoint}  ") } else { String::new() };
        let most = shape.width.saturating_sub(PATH_ROOM - END_ROOM + PATH_LEAST + of.len());
        // On a narrow screen, its path says more of a request than its size.
        let size = || {
            if shape.width < ROOMY { String::new() } else { with_size(String::new(), *bytes_out) }
        };
        let end = reason.map_or_else(size, |reason| why(reason, most));
        let colour = match status {
            200..=399 => Style::new().green(),
            400..=499 => Style::new().yellow(),
            _ => Style::new().red(),
        };
        // A request without an answer has no status.
        let status = if *status == 0 { "-  ".into() } else { status.to_string() };
        let status = paint(&colour, &status, shape);
        // Why it failed matters more than all of its path.
        let taken = if end.is_empty() { 0 } else { measure_text_width(&end).max(END_ROOM) };
        let room = (shape.width + END_ROOM).saturating_sub(PATH_ROOM + of.len() + taken);
        let room = room.clamp(PATH_LEAST, 40);
        let path = truncate_str(path, room, "…");
        let pad = " ".repeat(room.saturating_sub(measure_text_width(&path)));
        let line =
            format!("{of}{method:<6} {path}{pad}  {status}  {:>6} ms   {end}", millis(*took));
        line.trim_end().to_owned()
    }

    /// The nodes at which a listener is online.
    fn nodes(&mut self, endpoint: &str, service: &str) -> Option<&mut Vec<(String, Duration)>> {
        match &mut self.row(endpoint, service)?.status {
            Status::Online { nodes } => Some(nodes),
            Status::Refused(_) | Status::Offline { .. } | Status::Connecting => None,
        }
    }

    /// A listener has one tunnel less to a node. If it was the last, it serves until there is
    /// another.
    fn leave(&mut self, endpoint: &str, service: &str, node: &str) {
        let node = clean(node);
        if let Some(nodes) = self.nodes(endpoint, service).filter(|nodes| nodes.len() > 1)
            && let Some(at) = nodes.iter().position(|(other, _)| *other == node)
        {
            nodes.remove(at);
        }
    }

    /// Sets the status of a listener, and returns what it was.
    fn set(&mut self, endpoint: &str, service: &str, status: Status) -> Option<Status> {
        Some(std::mem::replace(&mut self.row(endpoint, service)?.status, status))
    }

    fn row(&mut self, endpoint: &str, service: &str) -> Option<&mut Row> {
        let of = |listed: &Listed| listed.endpoint == endpoint && listed.service == service;
        self.rows.iter_mut().find(|row| of(&row.listed))
    }
}

/// A line of the block that is not cut, but goes on below itself.
fn whole(line: &str, shape: Shape) -> Vec<String> {
    let text = wrapped(line, LABEL, shape.width.saturating_sub(2));
    text.lines().map(str::to_owned).collect()
}

/// Why a request failed: in words, or by its code if there is no room for them.
fn why(reason: Reason, most: usize) -> String {
    let words = super::failed(reason);
    if measure_text_width(&words) <= most { words } else { reason.told().code.into() }
}

/// Those that are worst off come first if not all can be seen.
fn many(rows: &[Row], now: Instant, shape: Shape) -> Vec<String> {
    // Below them stand how many more there are, the requests, and the cursor.
    let room = (shape.height / 2).max(3).min(shape.height.saturating_sub(3)).max(1);
    let mut seen: Vec<&Row> = rows.iter().collect();
    if seen.len() > room {
        seen.sort_by(|a, b| a.status.cmp(&b.status));
    }
    let hidden = seen.split_off(seen.len().min(room));
    // Names leave room for how things are.
    let most = (shape.width / 4).max(8);
    let widest = |text: fn(&Listed) -> &str| {
        seen.iter().map(|row| text(&row.listed).len()).max().unwrap_or(0).min(most)
    };
    let (first, second) = (widest(|l| &l.endpoint), widest(|l| &l.service));
    let line = |row: &&Row| {
        let endpoint = truncate_str(&row.listed.endpoint, first, "…");
        let service = truncate_str(&row.listed.service, second, "…");
        let service = url(&service);
        let status = status(&row.status, now, shape);
        format!("{endpoint:<first$}  ->  {service:<0$}   {status}", second + SCHEME)
    };
    let mut lines: Vec<String> = seen.iter().map(line).collect();
    if !hidden.is_empty() {
        let online = |row: &&&Row| matches!(row.status, Status::Online { .. });
        let (all, online) = (hidden.len(), hidden.iter().filter(online).count());
        lines.push(format!("and {all} more, {online} online"));
    }
    lines
}

/// Why those are offline that are: each reason once, and no more than fit. Mostly there is one,
/// because all are at one server.
fn reasons(rows: &[Row]) -> Vec<String> {
    let mut reasons: Vec<String> = Vec::new();
    for row in rows {
        let Status::Offline { why, .. } = &row.status else { continue };
        let line = format!("Reason     {why}");
        if reasons.len() < REASONS_MAX && !reasons.contains(&line) {
            reasons.push(line);
        }
    }
    reasons
}

fn status(status: &Status, now: Instant, shape: Shape) -> String {
    let (bad, good) = (Style::new().red(), Style::new().green());
    match status {
        Status::Refused(why) => format!("{}   {why}", paint(&bad, "refused", shape)),
        Status::Offline { due, .. } => {
            let left = due.since(now).as_secs() + 1;
            let word = paint(&bad, "offline", shape);
            if now < *due {
                format!("{word}  next attempt in {left} s")
            } else {
                format!("{word}  reconnecting")
            }
        }
        Status::Connecting => "connecting".into(),
        Status::Online { nodes } => {
            let names: Vec<&str> = nodes.iter().map(|(node, _)| &**node).collect();
            let (word, names) = (paint(&good, "online", shape), names.join(", "));
            let rtt = nodes.iter().map(|(_, rtt)| *rtt).min().unwrap_or_default();
            format!("{word}   node {names}   rtt {} ms", millis(rtt))
        }
    }
}

fn paint(style: &Style, text: &str, shape: Shape) -> String {
    style.clone().force_styling(shape.colour).apply_to(text).to_string()
}

/// Columns of what stands before each value.
const LABEL: usize = 11;
/// Columns of `http://`.
const SCHEME: usize = 7;
/// Columns of a request's line besides its path and endpoint.
const PATH_ROOM: usize = 50;
/// From so many columns on, the size of a response is shown.
const ROOMY: usize = 72;
/// So much of a path is shown in any case.
const PATH_LEAST: usize = 8;
/// Columns of those for how it ended.
const END_ROOM: usize = 10;
/// Lines of the block that say why.
const REASONS_MAX: usize = 2;
