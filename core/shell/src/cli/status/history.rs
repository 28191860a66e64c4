//! `pico status history`, `pico status agents` and `pico status endpoints --offline`.

use super::view::read;
use super::{PAGE_MAX, missing};
use crate::cli::admin::Session;
use crate::cli::flag;
use crate::cli::table::Table;
use crate::config::{Refusal, long_duration};
use crate::log::escape;
use crate::log::units::span;
use crate::sys::clock::Clock;
use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::internal::history::Cause;
use pico_core::routing::EndpointId;
use serde_json::Value;
use std::fmt::Write as _;
use std::io;

/// A query to one of the history's routes.
pub(super) struct Query {
    view: View,
    /// The path and the parameters, except those for paging.
    target: String,
    limit: usize,
    json: bool,
}

#[derive(Clone, Copy)]
enum View {
    Endpoint,
    Unattributed,
    Offline,
    Agents,
}

fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

fn since() -> Arg {
    option("since", "DURATION", "Show only this much of the past, such as 12h [default: all]")
}

/// Adds the arguments of `pico status history`.
pub(super) fn history(command: Command) -> Command {
    let endpoint = Arg::new("endpoint").value_name("ENDPOINT").help("Show this endpoint's history");
    command.args([endpoint, since()]).after_help(HISTORY_HELP)
}

/// Adds the arguments of `pico status agents`.
pub(super) fn agents(command: Command) -> Command {
    let filters = [
        option("search", "TEXT", "Only agents with this text in their name, subject or endpoints"),
        option("endpoint", "ENDPOINT", "Only the agents of this endpoint"),
        option("subject", "NAME", "Only agents whose token has this subject"),
        option("address", "NETWORK", "Only agents at this IP address or in this network"),
        option("agent-version", "VERSION", "Only agents of this version"),
        option("state", "STATE", "Only agents in this state").value_parser([
            "available",
            "paused",
            "unhealthy",
        ]),
        flag("outdated", "Only agents that are older than the node"),
        flag("expiring", "Only agents whose token is near the end of its lifetime"),
        option("expires-within", "DURATION", "Only agents whose token expires within this time"),
    ];
    command.args(filters).after_help(AGENTS_HELP)
}

/// Adds the arguments of `pico status endpoints --offline`.
pub(super) fn offline(command: Command) -> Command {
    let offline = flag("offline", "List the endpoints that have lost all agents, and why");
    let reason =
        option("reason", "REASON", "With --offline: only this reason, such as token_expired")
            .value_parser(Cause::ALL.iter().map(|cause| cause.name()).collect::<Vec<_>>())
            .hide_possible_values(true);
    let since = since().help("With --offline: only endpoints with activity in this period");
    command.args([
        offline.conflicts_with("node"),
        reason.requires("offline"),
        since.requires("offline"),
    ])
}

impl Query {
    /// Parses the arguments of the subcommand `name`. Returns `None` if it is not about the history.
    pub(super) fn new(name: &str, matches: &ArgMatches) -> Result<Option<Self>, Refusal> {
        let text = |name: &str| matches.try_get_one::<String>(name).ok().flatten();
        let is_set = |name: &str| matches!(matches.try_get_one::<bool>(name), Ok(Some(true)));
        let endpoint = text("endpoint");
        let (view, mut target) = match (name, endpoint) {
            ("history", Some(id)) => (View::Endpoint, format!("/status/history/{id}?")),
            ("history", None) => (View::Unattributed, "/status/history?".into()),
            ("agents", _) => (View::Agents, "/status/agents?".into()),
            ("endpoints", _) if is_set("offline") => (View::Offline, "/status/offline?".into()),
            _ => return Ok(None),
        };
        if let Some(id) = endpoint.filter(|id| id.parse::<EndpointId>().is_err()) {
            return Err(Refusal(format!("expected an endpoint ID, not {id:?}")));
        }
        let mut add = |name: &str, value: &str| {
            _ = write!(target, "{name}={}&", utf8_percent_encode(value, NON_ALPHANUMERIC));
        };
        match (view, endpoint) {
            (View::Agents, Some(id)) => add("endpoint", id),
            (View::Offline, Some(id)) => add("search", id),
            _ => {}
        }
        for name in ["search", "subject", "address", "agent-version", "state", "reason"] {
            text(name).inspect(|value| add(name.trim_start_matches("agent-"), value));
        }
        for name in ["outdated", "expiring"].into_iter().filter(|name| is_set(name)) {
            add(name, "true");
        }
        for name in ["since", "expires-within"] {
            let found = text(name).map(|value| long_duration(value)).transpose();
            let found = found.map_err(|why| Refusal(format!("--{name}: {why}")))?;
            found.inspect(|span| add(&name.replace('-', "_"), &span.as_secs().max(1).to_string()));
        }
        Ok(Some(Self { view, target, limit: super::limit(matches)?, json: is_set("json") }))
    }

    /// Runs the query once and returns the text to print.
    pub(super) fn fetch(&self, session: &mut Session, width: Option<usize>) -> io::Result<String> {
        let mut get = |rows: usize, after: &str| {
            let limit = (self.limit - rows).min(PAGE_MAX);
            session.get(&format!("{}limit={limit}{after}", self.target)).map_err(|error| {
                let is_old = error.kind() == io::ErrorKind::NotFound;
                if is_old { io::Error::other(TOO_OLD) } else { error }
            })
        };
        let first = get(0, "")?;
        if self.json {
            return Ok(first);
        }
        let (mut page, mut items): (Value, Vec<Value>) = (read(&first)?, Vec::new());
        loop {
            items.extend(page["items"].as_array_mut().map(std::mem::take).unwrap_or_default());
            let Some(next) = page["next"].as_str().filter(|_| items.len() < self.limit) else {
                break;
            };
            let after = format!("&after={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
            page = read(&get(items.len(), &after)?)?;
        }
        let now = number(&page["now_ms"]);
        let (table, mut notes) = match self.view {
            View::Endpoint => endpoint_table(&page, &items),
            View::Unattributed => unattributed_table(&items),
            View::Offline => offline_table(&items, now),
            View::Agents => agents_table(&items, now),
        };
        if page["next"].is_string() {
            let (shown, total) = (items.len(), number(&page["total"]));
            notes.push(format!("showing {shown} of {total} rows; use --limit to show more"));
        }
        notes.extend(missing::warning(&page));
        let mut text = table.text(width) + if items.is_empty() { "none\n" } else { "" };
        for (index, note) in notes.iter().enumerate() {
            _ = writeln!(text, "{}{}", if index == 0 { "\n" } else { "" }, escape(note));
        }
        Ok(text)
    }
}

fn endpoint_table(page: &Value, items: &[Value]) -> (Table, Vec<String>) {
    let heads = &["TIME", "EVENT", "NODE", "AGENT", "ADDRESS", "VERSION", "SUBJECT", "DETAILS"];
    let spare = &["VERSION", "SUBJECT", "AGENT", "ADDRESS", "NODE"];
    let mut table = Table::new(heads).with_optional_columns(spare).with_prose();
    for item in items.iter().rev() {
        let fields = ["event", "node", "agent", "address", "version", "subject"];
        let cells = fields.into_iter().map(|field| text(&item[field]));
        table.row([time(&item["at_ms"])].into_iter().chain(cells).chain([details(item)]));
    }
    let (endpoint, state) = (text(&page["endpoint"]), text(&page["state"]));
    if state == "unknown" {
        return (
            table,
            vec![format!("{endpoint} has no history; check the name, and see pico status history")],
        );
    }
    let share = page["availability"].as_f64().map(|share| (share * 10_000.0).floor() / 100.0);
    let start = time(&page["timeline"][0]["from_ms"]);
    let share = share.map(|share| format!(", and was online {share}% of the time since {start}"));
    let mut notes = vec![format!("{endpoint} is {state}{}", share.unwrap_or_default())];
    // Anybody can cause an unverified item, so it must not replace the hint of a verified one.
    let verified = items.iter().find(|item| !is_unverified(item));
    let latest = verified.filter(|item| item["hint"].is_string()).or_else(|| items.first());
    notes.extend(hints(latest.into_iter().filter(|_| state == "offline")));
    notes.extend(items.iter().any(is_unverified).then(|| UNVERIFIED.into()));
    (table, notes)
}

fn unattributed_table(items: &[Value]) -> (Table, Vec<String>) {
    let heads = &["TIME", "NODE", "ADDRESS", "SERVER NAME", "SUBJECT", "ENDPOINTS", "DETAILS"];
    let mut table =
        Table::new(heads).with_optional_columns(&["SUBJECT", "SERVER NAME", "NODE"]).with_prose();
    for item in items.iter().rev() {
        let cells = ["node", "address", "server_name", "subject"].map(|field| text(&item[field]));
        let mut details = text(&item["message"]);
        if item["event"] == "node_stopped" {
            details = details.replacen("the node", &format!("node {}", text(&item["node"])), 1);
        }
        if let Some(alert) = item["alert"].as_str() {
            _ = write!(details, ": {alert}");
        }
        if let count @ 2.. = number(&item["count"]) {
            _ = write!(details, " ({count} times since {})", time(&item["at_ms"]));
        }
        table.row(
            [time(&item["last_ms"])].into_iter().chain(cells).chain([endpoints(item), details]),
        );
    }
    (table, hints(items.iter()))
}

fn offline_table(items: &[Value], now: u64) -> (Table, Vec<String>) {
    let heads = &["ENDPOINT", "SINCE", "FOR>", "AGENT", "ADDRESS", "SUBJECT", "REASON"];
    let spare = &["AGENT", "SUBJECT", "ADDRESS", "SINCE"];
    let mut table = Table::new(heads).with_optional_columns(spare).with_prose();
    for item in items {
        let (mut reason, refusal) = (text(&item["message"]), &item["last_refusal"]);
        if item["was_online"] == false {
            reason.insert_str(0, "never online: ");
        }
        if refusal.is_object() && refusal["reason"] != item["reason"] {
            let mark = if is_unverified(refusal) { "*" } else { "" };
            _ = write!(reason, "; then {}{mark}", text(&refusal["message"]));
        }
        let lasted = span(now.saturating_sub(number(&item["since_ms"])) / 1_000);
        let first = [text(&item["endpoint"]), time(&item["since_ms"]), lasted];
        let cells = ["agent", "address", "subject"].map(|field| text(&item[field]));
        table.row(first.into_iter().chain(cells).chain([reason]));
    }
    let refusals = || items.iter().map(|item| &item["last_refusal"]);
    let mut notes = hints(items.iter().chain(refusals()));
    notes.extend(refusals().any(is_unverified).then(|| UNVERIFIED.into()));
    (table, notes)
}

fn agents_table(items: &[Value], now: u64) -> (Table, Vec<String>) {
    let heads =
        &["AGENT", "ENDPOINTS", "VERSION", "ADDRESS", "SUBJECT", "TOKEN EXPIRES", "NODES", "AGE>"];
    let spare = &["NODES", "AGE", "ADDRESS", "SUBJECT"];
    let mut table = Table::new(heads).with_optional_columns(spare);
    for item in items {
        let marked = |text: String, mark: &str, is_marked: bool| {
            if is_marked { format!("{text} ({mark})") } else { text }
        };
        let expires = item["token_expires_ms"].as_u64().map(|at| match at.checked_sub(now) {
            Some(left) => {
                marked(format!("in {}", span(left / 1_000)), "soon", item["token_expiring"] == true)
            }
            None => "expired".into(),
        });
        table.row([
            marked(text(&item["name"]), &text(&item["state"]), item["state"] != "available"),
            endpoints(item),
            marked(text(&item["version"]), "outdated", item["outdated"] == true),
            text(&item["address"]),
            text(&item["subject"]),
            expires.unwrap_or_default(),
            texts(&item["nodes"]).join(", "),
            span(now.saturating_sub(number(&item["connected_ms"])) / 1_000),
        ]);
    }
    (table, Vec::new())
}

fn details(item: &Value) -> String {
    let mut details = text(&item["message"]) + if is_unverified(item) { "*" } else { "" };
    if let count @ 2.. = number(&item["count"])
        && item["event"] != "reported"
    {
        _ = write!(details, " ({count} times until {})", time(&item["last_ms"]));
    }
    details
}

/// Returns one line for each different reason that has a hint.
fn hints<'a>(items: impl Iterator<Item = &'a Value>) -> Vec<String> {
    let hint =
        |item: &Value| Some(format!("{}: {}", item["reason"].as_str()?, item["hint"].as_str()?));
    let mut hints: Vec<String> = items.filter_map(hint).collect();
    hints.sort_unstable();
    hints.dedup();
    hints
}

fn endpoints(item: &Value) -> String {
    let names = texts(&item["endpoints"]);
    let shown = names.iter().take(ENDPOINTS_SHOWN).copied().collect::<Vec<_>>().join(", ");
    match number(&item["endpoints_total"]).saturating_sub(ENDPOINTS_SHOWN as u64) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn is_unverified(item: &Value) -> bool {
    item["source"] == "unverified"
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

fn texts(value: &Value) -> Vec<&str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

fn time(millis: &Value) -> String {
    Clock::local(number(millis) / 1_000).unwrap_or_default()
}

/// The maximum number of endpoints in one cell.
const ENDPOINTS_SHOWN: usize = 3;
const TOO_OLD: &str = "this node has no history, because its version is too old; upgrade it";
const UNVERIFIED: &str =
    "* unverified: matched only by address or by the requested name, so it may be another agent";

const HISTORY_HELP: &str = "\
With an endpoint, lists when its agents connected, disconnected, were refused, were paused or
became unhealthy, and why. Without one, lists what belongs to no endpoint: failed TLS handshakes,
agents without a valid token, and nodes that stopped. Any node answers for the whole cluster.
Times are local, and the newest row comes last.

Examples:
  pico status history my-endpoint --since 12h
  pico status history
  pico status endpoints --offline";

const AGENTS_HELP: &str = "\
Lists each agent process once, however many tunnels it has. Any node answers for the whole cluster.

Examples:
  pico status agents --outdated
  pico status agents --expires-within 30d
  pico status agents --endpoint my-endpoint --json";
