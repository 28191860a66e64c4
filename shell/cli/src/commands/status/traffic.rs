//! `pico status`, `pico status top` and `pico status failures`: the traffic of the whole cluster.

use super::units::{format_age, format_latency, format_percent, format_rate, format_size};
use super::{clients, endpoint_access, is_name_byte, missing, problems, view};
use crate::commands::admin::Session;
use crate::commands::option;
use crate::commands::table::{Table, format_key_values};
use pico_io::config::{Refusal, parse_count, parse_positive_duration};

use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::internal::api::traffic::{
    Clients, Detail, List, Request, Requests, Row, Summary, Traffic,
};
use pico_core::internal::api::{self, Envelope, MissingNode};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

/// The terminal width in columns, or `None` if the output is not a terminal.
type TerminalWidth = Option<usize>;

/// A query for one of the traffic views.
pub(super) struct Query {
    request_target: String,
    node: Option<String>,
    endpoint: Option<String>,
    view: View,
    json: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Overview,
    Top,
    List,
    Endpoint,
    Failures,
    Clients,
}

/// The state and the cause of each endpoint that needs attention, by ID and protocol.
pub(super) type EndpointProblems = BTreeMap<(String, String), String>;

/// Adds the arguments and the help of `pico status top`.
pub(super) fn add_top_args(command: Command) -> Command {
    let orders = ["name", "state", "requests", "errors", "latency", "bytes"];
    command.after_help(TOP_HELP).args([
        Arg::new("endpoint")
            .value_name("ENDPOINT")
            .help("Show the details of this endpoint")
            .conflicts_with_all(["sort", "search", "limit"]),
        option("since", "DURATION", "Period to cover, from 10s to 15m [default: 5m]"),
        option("sort", "ORDER", "Show one list of all endpoints in this order")
            .value_parser(orders),
        option("search", "TEXT", "List the endpoints whose ID or host name contains this text"),
        option("limit", "NUMBER", "Maximum number of rows [default: 5, or 100 in one list]"),
    ])
}

/// Adds the arguments and the help of `pico status failures`.
pub(super) fn add_failures_args(command: Command) -> Command {
    let limit = "Maximum number of rows, up to 100 [default: 20]";
    command.after_help(FAILURES_HELP).args([
        Arg::new("endpoint").value_name("ENDPOINT").help("List only this endpoint's requests"),
        option("limit", "NUMBER", limit),
    ])
}

impl Query {
    /// Builds the query for a subcommand, or for plain `pico status`.
    pub(super) fn new(
        subcommand: Option<&str>,
        endpoint: Option<String>,
        matches: &ArgMatches,
    ) -> Result<Self, Refusal> {
        let given = |name: &str| matches.try_get_one::<String>(name).ok().flatten().cloned();
        if let Some(id) =
            endpoint.as_ref().filter(|id| id.is_empty() || !id.bytes().all(is_name_byte))
        {
            return Err(Refusal(format!("expected an endpoint ID, not {id:?}")));
        }
        let is_list = given("sort").is_some() || given("search").is_some();
        let (view, path, (rows, rows_max)) = match (subcommand, &endpoint) {
            (None, _) => (View::Overview, "traffic".into(), (Some(10), 50)),
            (Some("failures"), _) => (View::Failures, "failures".into(), (None, 100)),
            (Some("clients"), _) => (View::Clients, "clients".into(), (None, 1_000)),
            (Some(_), Some(id)) => (View::Endpoint, format!("traffic/endpoints/{id}"), (None, 1)),
            (Some(_), None) if is_list => (View::List, "traffic/endpoints".into(), (None, 1_000)),
            (Some(_), None) => (View::Top, "traffic".into(), (Some(5), 50)),
        };
        let limit = given("limit").map(|text| parse_count(&text, rows_max)).transpose();
        let limit = limit.map_err(|why| Refusal(format!("--limit: {why}")))?.or(rows);
        let parameters = [
            ("limit", limit.map(|limit| limit.to_string())),
            ("window", given("since").as_deref().map(parse_window).transpose()?),
            ("sort", given("sort")),
            ("search", given("search")),
            (
                "endpoint",
                endpoint.clone().filter(|_| matches!(view, View::Failures | View::Clients)),
            ),
            ("node", given("node")),
        ];
        let mut target = format!("/status/{path}?");
        for (name, value) in parameters {
            if let Some(value) = value {
                let _ = write!(target, "{name}={}&", utf8_percent_encode(&value, NON_ALPHANUMERIC));
            }
        }
        target.pop();
        Ok(Self {
            request_target: target,
            node: given("node"),
            endpoint,
            view,
            json: matches.get_flag("json"),
        })
    }

    /// Runs the query once and returns the text to print.
    pub(super) fn fetch(&self, session: &mut Session, width: TerminalWidth) -> io::Result<String> {
        let json = session.get(&self.request_target)?;
        let node = self.node.as_deref();
        match self.view {
            View::Overview if self.json => {
                problems::merge_responses(&json, &problems::fetch(session, node)?)
            }
            _ if self.json => Ok(json),
            View::Overview | View::Top => {
                let problems = problems::fetch(session, node)?;
                format_overview(&json, &problems, self.view == View::Top, width)
            }
            View::List => render(&json, |found| format_endpoint_list(found, width)),
            View::Endpoint => {
                let clients = self.fetch_clients(session, width);
                render(&json, |found| {
                    [format_details(found, width)].into_iter().chain(clients.clone()).collect()
                })
            }
            View::Clients => render(&json, |found| vec![clients::format_clients(found, width)]),
            View::Failures => render(&json, |found| vec![format_failures(found, width)]),
        }
    }

    /// Lists the latest clients of the endpoint, if it has any.
    fn fetch_clients(&self, session: &mut Session, width: TerminalWidth) -> Option<String> {
        let json =
            session.get(&format!("/status/clients?limit=10&endpoint={}", self.endpoint.as_ref()?));
        let found: Clients = view::parse_response(&json.ok()?).ok()?;
        let table = clients::format_clients(&found, width);
        (!found.clients.is_empty()).then(|| format!("Recent clients:\n{table}"))
    }
}

/// Joins the sections that `describe` returns for a response, and the warning about missing nodes.
fn render<T: DeserializeOwned + Default>(
    json: &str,
    describe: impl Fn(&T) -> Vec<String>,
) -> io::Result<String> {
    let found: Envelope<T> = view::parse_response(json)?;
    Ok(join_sections(describe(&found.fields), &found.missing))
}

fn join_sections(mut sections: Vec<String>, missing: &[MissingNode]) -> String {
    sections.extend(missing::warning(missing));
    sections.iter().map(|one| one.trim_end()).collect::<Vec<_>>().join("\n\n")
}

/// Returns the problems of the endpoints whose ID contains `search`, or none if the request fails.
pub(super) fn fetch_problems(session: &mut Session, search: &str) -> EndpointProblems {
    let target =
        format!("/status/traffic/endpoints?state=attention&sort=state&limit=1000&search={search}");
    let found: List =
        session.get(&target).and_then(|json| view::parse_response(&json)).unwrap_or_default();
    // The tables of endpoints already show unavailable agents.
    let rows = found.endpoints.iter().filter(|row| row.state != "unhealthy");
    rows.map(|row| ((row.endpoint.clone(), row.protocol.to_string()), describe_state(row)))
        .collect()
}

/// Converts the value of `--since` to seconds.
fn parse_window(since: &str) -> Result<String, Refusal> {
    let seconds =
        parse_positive_duration(since).map_err(|why| Refusal(format!("--since: {why}")))?.as_secs();
    if !(10..=900).contains(&seconds) {
        return Err(Refusal(format!("--since: expected 10s to 15m, not {since:?}")));
    }
    Ok(seconds.to_string())
}

fn format_overview(
    traffic: &str,
    problems: &str,
    with_lists: bool,
    width: TerminalWidth,
) -> io::Result<String> {
    let Envelope::<Summary> { fields: mut found, mut missing, .. } = view::parse_response(traffic)?;
    let list: Envelope<api::problems::Problems> = view::parse_response(problems)?;
    // The traffic's own count omits endpoints without requests, and includes clean shutdowns.
    found.states.insert("offline".into(), list.fields.lost_endpoints);
    let mut sections = vec![
        format_key_values(&summary_entries(&found), width),
        problems::format_problems(&list, width),
    ];
    if missing.is_empty() {
        missing = list.missing;
    }
    let lists =
        [("Busiest", &found.busiest), ("Slowest", &found.slowest), ("Most errors", &found.failing)];
    let lists = lists.into_iter().filter(|(_, rows)| with_lists && !rows.is_empty());
    sections.extend(lists.map(|(title, rows)| format!("{title}:\n{}", format_table(rows, width))));
    sections.extend(found.approximate.then(|| APPROXIMATE_MESSAGE.into()));
    Ok(join_sections(sections, &missing))
}

fn format_endpoint_list(found: &List, width: TerminalWidth) -> Vec<String> {
    let rows = &found.endpoints;
    let total = found.total;
    let mut sections = vec![format_table(rows, width) + if rows.is_empty() { "none" } else { "" }];
    if found.next.is_some() {
        sections.push(format!("showing {} of {total} rows; use --limit or --search", rows.len()));
    }
    sections.extend(found.approximate.then(|| APPROXIMATE_MESSAGE.into()));
    sections
}

/// Summarizes the endpoints and the traffic of the cluster.
fn summary_entries(found: &Summary) -> Vec<(&'static str, String)> {
    let states = ["offline", "failing", "unhealthy", "slow", "ok", "idle"];
    let states =
        view::format_counts(states.map(|state| (state, *found.states.get(state).unwrap_or(&0))));
    let mut lines = vec![("endpoints", if states.is_empty() { "none".into() } else { states })];
    lines.extend(traffic_entries(&found.traffic, found.window_seconds));
    let unknown = found.unknown_requests;
    let line = format!("{unknown} for unknown or closed endpoints; see pico status failures");
    lines.extend((unknown > 0).then_some(("unrouted", line)));
    lines
}

fn traffic_entries(traffic: &Traffic, window_seconds: f64) -> Vec<(&'static str, String)> {
    // The window also includes the part of the current step that has passed.
    let seconds =
        Duration::try_from_secs_f64(window_seconds).unwrap_or_default().as_secs() / 10 * 10;
    let window = if seconds.is_multiple_of(60) {
        format!("{}m", seconds / 60)
    } else {
        format!("{seconds}s")
    };
    let totals = &traffic.totals;
    let current = format_rate(traffic.current_rate);
    let open = traffic.open;
    let requests =
        format!("{} in the last {window}; now {current}/s, {open} open", totals.requests);
    let mut lines = vec![("requests", requests)];
    if totals.requests > 0 {
        lines.push((
            "errors",
            format!("{} ({})", totals.errors, format_percent(traffic.error_ratio)),
        ));
    }
    let mut causes: Vec<_> = traffic.causes.iter().map(|(code, count)| (&**code, *count)).collect();
    causes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    lines.extend((!causes.is_empty()).then(|| ("causes", view::format_counts(causes))));
    if traffic.max_ms.is_some() {
        let [p50, p95, p99, max] =
            [totals.p50_ms, totals.p95_ms, totals.p99_ms, traffic.max_ms].map(format_latency);
        lines.push(("latency", format!("p50 {p50}, p95 {p95}, p99 {p99}, max {max}")));
    }
    let received = format_size(totals.bytes_in);
    let sent = format_size(totals.bytes_out);
    lines.push(("bytes", format!("{received} from clients, {sent} to clients")));
    lines
}

fn format_table(rows: &[Row], width: TerminalWidth) -> String {
    let heads = &[
        "ENDPOINT",
        "REQUESTS>",
        "REQ/S>",
        "ERRORS>",
        "P50>",
        "P95>",
        "P99>",
        "IN>",
        "OUT>",
        "OPEN>",
        "STATE",
    ];
    let mut table =
        Table::new(heads).with_optional_columns(&["P99", "IN", "P50", "OPEN", "OUT", "REQ/S"]);
    for row in rows {
        let Traffic { totals, current_rate, error_ratio, open, .. } = &row.traffic;
        table.add_row([
            endpoint_label(row),
            totals.requests.to_string(),
            format_rate(*current_rate),
            format_percent(*error_ratio),
            format_latency(totals.p50_ms),
            format_latency(totals.p95_ms),
            format_latency(totals.p99_ms),
            format_size(totals.bytes_in),
            format_size(totals.bytes_out),
            open.to_string(),
            describe_state(row),
        ]);
    }
    table.render(width)
}

fn format_details(Detail { row, window_seconds, .. }: &Detail, width: TerminalWidth) -> String {
    let mut lines = vec![
        ("endpoint", endpoint_label(row)),
        ("state", if row.state == "failing" { row.state.to_string() } else { describe_state(row) }),
    ];
    lines.extend(endpoint_access::detail_lines(row));
    lines.extend(row.diagnosis.clone().map(|text| ("diagnosis", text)));
    lines.extend(row.remedy.as_deref().map(|text| ("remedy", text.into())));
    let on = if row.nodes.is_empty() { "" } else { " on " };
    lines.push(("upstreams", format!("{}{on}{}", row.upstreams, row.nodes.join(", "))));
    lines.extend(traffic_entries(&row.traffic, *window_seconds));
    format_key_values(&lines, width)
}

fn format_failures(found: &Requests, width: TerminalWidth) -> String {
    let heads = &["AGE>", "REQUEST ID", "ENDPOINT", "STATUS>", "CAUSE", "TIME>", "NODE", "REQUEST"];
    let mut table = Table::new(heads).with_optional_columns(&["NODE", "REQUEST", "TIME", "STATUS"]);
    for request in &found.requests {
        table.add_row([
            format_age(request.age_ms),
            request.id.clone(),
            endpoint_of(request),
            if request.protocol == "udp" { "-".into() } else { request.status.to_string() },
            request.cause.clone(),
            format_latency(Some(request.total_ms)),
            request.node.clone(),
            request_line(request),
        ]);
    }
    table.render(width) + if table.len() == 0 { "none" } else { "" }
}

fn endpoint_label(row: &Row) -> String {
    view::with_protocol(row.endpoint.clone(), Some(&row.protocol))
}

pub(super) fn endpoint_of(request: &Request) -> String {
    view::with_protocol(request.endpoint.clone().unwrap_or_default(), Some(&request.protocol))
}

pub(super) fn request_line(request: &Request) -> String {
    // A UDP flow has a method and a status only inside the tunnel.
    if request.protocol == "udp" {
        return "UDP flow".into();
    }
    format!("{} {}", request.method.as_deref().unwrap_or_default(), request.path)
}

/// Returns the state of a row, with the cause if the endpoint is failing.
fn describe_state(row: &Row) -> String {
    match &*row.state {
        "failing" => format!("failing: {}", row.cause.as_deref().unwrap_or_default()),
        "offline" if row.stopped => "stopped".into(),
        "ok" if is_all_4xx(&row.traffic) => "ok, but only 4xx".into(),
        state => state.into(),
    }
}

/// Returns whether the service has rejected every request, as one does that distrusts the proxy.
const fn is_all_4xx(traffic: &Traffic) -> bool {
    traffic.service_4xx > 0 && traffic.service_4xx >= traffic.totals.requests
}

const APPROXIMATE_MESSAGE: &str =
    "approximate result: so many endpoints are active that each node reported only its top ones";

const TOP_HELP: &str = "\
Covers the whole cluster. Errors are the service's 5xx responses and failures to reach the service.
Latency is the time from the end of a request to its response headers. REQ/S is the current rate.

Examples:
  pico status top
  pico status top my-endpoint --since 1m
  pico status top --sort bytes --search acme- --watch";

const FAILURES_HELP: &str = "\
Covers the whole cluster, newest request first. pico explain REQUEST_ID shows the details.

Examples:
  pico status failures
  pico status failures my-endpoint --limit 100";
