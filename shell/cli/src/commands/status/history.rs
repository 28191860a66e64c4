//! `pico status history`, `pico status agents` and `pico status endpoints --offline`.

use super::units::format_omitted_count;
use super::view::parse_response;
use super::{PAGE_ROWS_MAX, missing, similar_names};
use crate::commands::admin::Session;
use crate::commands::table::Table;
use crate::commands::{flag, option};
use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::internal::api::history::{
    Agent, Endpoint, Item, OfflineEndpoint, Page, Participants, UnattributedEvent,
};
use pico_core::internal::api::{Envelope, Text};
use pico_core::internal::history::Cause;
use pico_core::routing::EndpointId;
use pico_io::config::{Refusal, parse_long_duration};
use pico_io::log::escape;
use pico_io::log::units::format_seconds;
use pico_io::sys::clock::Clock;
use serde::de::DeserializeOwned;
use std::fmt::Write as _;
use std::io;

/// A query to one of the history's routes.
pub(super) struct Query {
    view: View,
    /// The path and the parameters, except those for paging.
    request_target: String,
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

fn since_flag() -> Arg {
    option("since", "DURATION", "Show only this much of the past, such as 12h [default: all]")
}

/// Adds the arguments of `pico status history`.
pub(super) fn add_history_args(command: Command) -> Command {
    let endpoint = Arg::new("endpoint").value_name("ENDPOINT").help("Show this endpoint's history");
    command.args([endpoint, since_flag()]).after_help(HISTORY_HELP)
}

/// Adds the arguments of `pico status agents`.
pub(super) fn add_agents_args(command: Command) -> Command {
    let filters = [
        option("search", "TEXT", "Only agents with this text in their name, subject or endpoints"),
        option("endpoint", "ENDPOINT", "Only the agents of this endpoint"),
        option("subject", "NAME", "Only agents whose token has this subject"),
        option("address", "NETWORK", "Only agents at this IP address or in this network"),
        option("agent-version", "VERSION", "Only agents of this version or product"),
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
pub(super) fn add_offline_args(command: Command) -> Command {
    let offline = flag("offline", "List the endpoints that have lost all agents, and why");
    let reason =
        option("reason", "REASON", "With --offline: only this reason, such as token_expired")
            .value_parser(Cause::ALL.iter().map(|cause| cause.name()).collect::<Vec<_>>())
            .hide_possible_values(true);
    let since = since_flag().help("With --offline: only endpoints with activity in this period");
    command.args([
        offline.conflicts_with("node"),
        reason.requires("offline"),
        since.requires("offline"),
    ])
}

impl Query {
    /// Parses the arguments of the subcommand `name`. Returns `None` if it is not about the history.
    pub(super) fn new(
        name: &str,
        endpoint: Option<&String>,
        matches: &ArgMatches,
    ) -> Result<Option<Self>, Refusal> {
        let text = |name: &str| matches.try_get_one::<String>(name).ok().flatten();
        let is_set = |name: &str| matches!(matches.try_get_one::<bool>(name), Ok(Some(true)));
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
            let found = text(name).map(|value| parse_long_duration(value)).transpose();
            let found = found.map_err(|why| Refusal(format!("--{name}: {why}")))?;
            found.inspect(|span| add(&name.replace('-', "_"), &span.as_secs().max(1).to_string()));
        }
        Ok(Some(Self {
            view,
            request_target: target,
            limit: super::row_limit(matches)?,
            json: is_set("json"),
        }))
    }

    /// Runs the query once and returns the text to print.
    pub(super) fn fetch(&self, session: &mut Session, width: Option<usize>) -> io::Result<String> {
        if self.json {
            return self.fetch_page(session, 0, "");
        }
        match self.view {
            View::Endpoint => self.fetch_and_format(
                session,
                width,
                |endpoint: &mut Endpoint| &mut endpoint.page,
                endpoint_table,
            ),
            View::Unattributed => self.fetch_and_format(
                session,
                width,
                |page| page,
                |page, _| unattributed_table(page),
            ),
            View::Offline => {
                self.fetch_and_format(session, width, |page| page, |page, _| offline_table(page))
            }
            View::Agents => {
                self.fetch_and_format(session, width, |page| page, |page, _| agents_table(page))
            }
        }
    }

    /// Requests the page that follows the first `rows` rows.
    fn fetch_page(&self, session: &mut Session, rows: usize, after: &str) -> io::Result<String> {
        let limit = (self.limit - rows).min(PAGE_ROWS_MAX);
        session.get(&format!("{}limit={limit}{after}", self.request_target))
    }

    /// Fetches all pages, and passes `describe` the last response with the items of all.
    fn fetch_and_format<T: DeserializeOwned + Default, I>(
        &self,
        session: &mut Session,
        width: Option<usize>,
        page: fn(&mut T) -> &mut Page<I>,
        describe: fn(&T, &mut Session) -> (Table, Vec<String>),
    ) -> io::Result<String> {
        let mut items = Vec::new();
        let mut after = String::new();
        let mut found = loop {
            let mut found: Envelope<T> =
                parse_response(&self.fetch_page(session, items.len(), &after)?)?;
            let page = page(&mut found.fields);
            items.append(&mut page.items);
            let Some(next) = page.next.as_ref().filter(|_| items.len() < self.limit) else {
                page.items = items;
                break found;
            };
            after = format!("&after={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
        };
        let (table, mut notes) = describe(&found.fields, session);
        let Page { total, next, items, .. } = page(&mut found.fields);
        if next.is_some() {
            notes
                .push(format!("showing {} of {total} rows; use --limit to show more", items.len()));
        }
        notes.extend(missing::warning(&found.missing));
        let mut text = table.render(width) + if items.is_empty() { "none\n" } else { "" };
        for (index, note) in notes.iter().enumerate() {
            _ = writeln!(text, "{}{}", if index == 0 { "\n" } else { "" }, escape(note));
        }
        Ok(text)
    }
}

fn endpoint_table(found: &Endpoint, session: &mut Session) -> (Table, Vec<String>) {
    let heads = &["TIME", "EVENT", "NODE", "AGENT", "ADDRESS", "VERSION", "SUBJECT", "DETAILS"];
    let spare = &["VERSION", "SUBJECT", "AGENT", "ADDRESS", "NODE"];
    let mut table = Table::new(heads).with_optional_columns(spare).with_prose_column();
    let Endpoint { endpoint, state, page: Page { items, .. }, .. } = found;
    for item in items.iter().rev() {
        let first = [format_time(item.at_ms), item.event.to_string()];
        table.add_row(
            first
                .into_iter()
                .chain(participant_cells(&item.who))
                .chain([format_message_with_count(item)]),
        );
    }
    if state == "unknown" {
        let hint = similar_names::hint(session, endpoint);
        let hint = hint.as_deref().unwrap_or("check the name, and see pico status history");
        return (table, vec![format!("no endpoint named {endpoint} has a history; {hint}")]);
    }
    let share = found.availability.map(|share| (share * 10_000.0).floor() / 100.0);
    let start = format_time(found.timeline.first().map_or(0, |segment| segment.from_ms));
    let share = share.map(|share| format!(", and was online {share}% of the time since {start}"));
    let mut notes = vec![format!("{endpoint} is {state}{}", share.unwrap_or_default())];
    // Anybody can cause an unverified item, so it must not replace the hint of a verified one.
    let verified = items.iter().find(|item| !is_unverified(item));
    let latest = verified.filter(|item| item.hint.is_some()).or_else(|| items.first());
    notes.extend(hint_lines(latest.filter(|_| state == "offline").and_then(reason_and_hint)));
    notes.extend(items.iter().any(is_unverified).then(|| UNVERIFIED_MESSAGE.into()));
    (table, notes)
}

fn unattributed_table(page: &Page<UnattributedEvent>) -> (Table, Vec<String>) {
    let heads = &["TIME", "NODE", "ADDRESS", "SERVER NAME", "SUBJECT", "ENDPOINTS", "DETAILS"];
    let mut table = Table::new(heads)
        .with_optional_columns(&["SUBJECT", "SERVER NAME", "NODE"])
        .with_prose_column();
    for row @ UnattributedEvent { item, .. } in page.items.iter().rev() {
        let [node, _, address, _, subject] = participant_cells(&item.who);
        let mut details = item.message.clone();
        if item.event == "node_stopped" {
            details = details.replacen("the node", &format!("node {node}"), 1);
        }
        if let Some(alert) = &row.alert {
            _ = write!(details, ": {alert}");
        }
        if item.count > 1 {
            _ = write!(details, " ({} times since {})", item.count, format_time(item.at_ms));
        }
        let name = row.server_name.clone().unwrap_or_default();
        let endpoints = format_endpoint_names(&row.endpoints, row.endpoints_total);
        table.add_row([
            format_time(item.last_ms),
            node,
            address,
            name,
            subject,
            endpoints,
            details,
        ]);
    }
    (table, hint_lines(page.items.iter().filter_map(|row| reason_and_hint(&row.item))))
}

fn offline_table(page: &Page<Option<OfflineEndpoint>>) -> (Table, Vec<String>) {
    let heads = &["ENDPOINT", "SINCE", "FOR>", "AGENT", "ADDRESS", "SUBJECT", "REASON"];
    let spare = &["AGENT", "SUBJECT", "ADDRESS", "SINCE"];
    let mut table = Table::new(heads).with_optional_columns(spare).with_prose_column();
    let rows = page.items.iter().flatten();
    for row in rows.clone() {
        let mut reason =
            format!("{}{}", if row.was_online { "" } else { "never online: " }, row.message);
        if let Some(refusal) = &row.last_refusal
            && refusal.reason.as_ref() != Some(&row.reason)
        {
            _ = write!(reason, "; then {}", format_message(refusal));
        }
        let lasted = format_seconds(page.now_ms.saturating_sub(row.since_ms) / 1_000);
        let [_, agent, address, _, subject] = participant_cells(&row.who);
        table.add_row([
            row.endpoint.clone(),
            format_time(row.since_ms),
            lasted,
            agent,
            address,
            subject,
            reason,
        ]);
    }
    let mut refusals = rows.clone().filter_map(|row| row.last_refusal.as_ref());
    let own = rows.filter_map(|row| Some((&row.reason, row.hint.as_ref()?)));
    let mut notes = hint_lines(own.chain(refusals.clone().filter_map(reason_and_hint)));
    notes.extend(refusals.any(is_unverified).then(|| UNVERIFIED_MESSAGE.into()));
    (table, notes)
}

fn agents_table(page: &Page<Agent>) -> (Table, Vec<String>) {
    let heads =
        &["AGENT", "ENDPOINTS", "VERSION", "ADDRESS", "SUBJECT", "TOKEN EXPIRES", "NODES", "AGE>"];
    let spare = &["NODES", "AGE", "ADDRESS", "SUBJECT"];
    let mut table = Table::new(heads).with_optional_columns(spare);
    for agent in &page.items {
        let marked = |text: &str, mark: &str, is_marked: bool| {
            if is_marked { format!("{text} ({mark})") } else { text.into() }
        };
        let expires = agent.token_expires_ms.map(|at| match at.checked_sub(page.now_ms) {
            Some(left) => marked(
                &format!("in {}", format_seconds(left / 1_000)),
                "soon",
                agent.token_expiring,
            ),
            None => "expired".into(),
        });
        table.add_row([
            marked(&agent.name, &agent.state, agent.state != "available"),
            format_endpoint_names(&agent.endpoints, agent.endpoints_total),
            marked(&agent.version, "outdated", agent.outdated),
            agent.address.map(|address| address.to_string()).unwrap_or_default(),
            agent.subject.clone().unwrap_or_default(),
            expires.unwrap_or_default(),
            agent.nodes.join(", "),
            format_seconds(page.now_ms.saturating_sub(agent.connected_ms) / 1_000),
        ]);
    }
    (table, Vec::new())
}

/// Returns the node, agent, address, version and subject.
fn participant_cells(who: &Participants) -> [String; 5] {
    let Participants { node, agent, address, version, subject } = who.clone();
    [node, agent, address.map(|address| address.to_string()), version, subject]
        .map(Option::unwrap_or_default)
}

fn format_message(item: &Item) -> String {
    item.message.clone() + if is_unverified(item) { "*" } else { "" }
}

fn format_message_with_count(item: &Item) -> String {
    if item.count < 2 || item.event == "reported" {
        return format_message(item);
    }
    format!("{} ({} times until {})", format_message(item), item.count, format_time(item.last_ms))
}

/// Returns an item's reason and its hint, if it has both.
fn reason_and_hint(item: &Item) -> Option<(&Text, &Text)> {
    item.reason.as_ref().zip(item.hint.as_ref())
}

/// Returns one line for each different reason and hint.
fn hint_lines<'a>(all: impl IntoIterator<Item = (&'a Text, &'a Text)>) -> Vec<String> {
    let mut hints: Vec<_> =
        all.into_iter().map(|(reason, hint)| format!("{reason}: {hint}")).collect();
    hints.sort_unstable();
    hints.dedup();
    hints
}

fn format_endpoint_names(names: &[String], total: usize) -> String {
    let shown = names[..names.len().min(ENDPOINTS_PER_CELL_MAX)].join(", ");
    shown + &format_omitted_count(total.saturating_sub(ENDPOINTS_PER_CELL_MAX))
}

fn is_unverified(item: &Item) -> bool {
    item.source == "unverified"
}

fn format_time(millis: u64) -> String {
    Clock::local(millis / 1_000).unwrap_or_default()
}

/// The maximum number of endpoints in one cell.
const ENDPOINTS_PER_CELL_MAX: usize = 3;
const UNVERIFIED_MESSAGE: &str =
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
