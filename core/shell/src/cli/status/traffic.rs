//! `pico status`, `pico status top` and `pico status failures`: the traffic of the whole cluster.

use super::units::{age, items, latency, percent, rate, size, text};
use super::{is_name_byte, missing, view};
use crate::cli::admin::Session;
use crate::cli::table::{Table, entries, wrapped};
use crate::config::{Refusal, count, positive};

use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

/// The terminal width in columns, or `None` if the output is not a terminal.
type Width = Option<usize>;

/// A query for one of the traffic views.
pub(super) struct Query {
    target: String,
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
}

/// The state and the cause of each endpoint that needs attention, by ID and protocol.
pub(super) type Problems = BTreeMap<(String, String), String>;

/// Adds the arguments and the help of `pico status top`.
pub(super) fn top(command: Command) -> Command {
    let word = |name: &'static str, shown: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(shown).help(help)
    };
    let orders = ["name", "state", "requests", "errors", "latency", "bytes"];
    command.after_help(TOP_HELP).args([
        Arg::new("endpoint")
            .value_name("ENDPOINT")
            .help("Show the details of this endpoint")
            .conflicts_with_all(["sort", "search", "limit"]),
        word("since", "DURATION", "Period to cover, from 10s to 15m [default: 5m]"),
        word("sort", "ORDER", "Show one list of all endpoints in this order").value_parser(orders),
        word("search", "TEXT", "List the endpoints whose ID contains this text"),
        word("limit", "NUMBER", "Maximum number of rows [default: 5, or 100 in one list]"),
    ])
}

/// Adds the arguments and the help of `pico status failures`.
pub(super) fn failures(command: Command) -> Command {
    let limit = "Maximum number of rows, up to 100 [default: 20]";
    command.after_help(FAILURES_HELP).args([
        Arg::new("endpoint").value_name("ENDPOINT").help("List only this endpoint's requests"),
        Arg::new("limit").long("limit").value_name("NUMBER").help(limit),
    ])
}

impl Query {
    /// Builds the query for a subcommand, or for plain `pico status`.
    pub(super) fn new(subcommand: Option<&str>, matches: &ArgMatches) -> Result<Self, Refusal> {
        let given = |name: &str| matches.try_get_one::<String>(name).ok().flatten().cloned();
        let endpoint = given("endpoint");
        if let Some(id) =
            endpoint.as_ref().filter(|id| id.is_empty() || !id.bytes().all(is_name_byte))
        {
            return Err(Refusal(format!("expected an endpoint ID, not {id:?}")));
        }
        let is_list = given("sort").is_some() || given("search").is_some();
        let (view, path, (rows, rows_max)) = match (subcommand, &endpoint) {
            (None, _) => (View::Overview, "traffic".into(), (Some(10), 50)),
            (Some("failures"), _) => (View::Failures, "failures".into(), (None, 100)),
            (Some(_), Some(id)) => (View::Endpoint, format!("traffic/endpoints/{id}"), (None, 1)),
            (Some(_), None) if is_list => (View::List, "traffic/endpoints".into(), (None, 1_000)),
            (Some(_), None) => (View::Top, "traffic".into(), (Some(5), 50)),
        };
        let limit = given("limit").map(|text| count(&text, rows_max)).transpose();
        let limit = limit.map_err(|why| Refusal(format!("--limit: {why}")))?.or(rows);
        let parameters = [
            ("limit", limit.map(|limit| limit.to_string())),
            ("window", given("since").as_deref().map(window).transpose()?),
            ("sort", given("sort")),
            ("search", given("search")),
            ("endpoint", endpoint.filter(|_| view == View::Failures)),
            ("node", given("node")),
        ];
        let mut target = format!("/status/{path}?");
        for (name, value) in parameters {
            if let Some(value) = value {
                let _ = write!(target, "{name}={}&", utf8_percent_encode(&value, NON_ALPHANUMERIC));
            }
        }
        target.pop();
        Ok(Self { target, view, json: matches.get_flag("json") })
    }

    /// Runs the query once and returns the text to print.
    pub(super) fn fetch(&self, session: &mut Session, width: Width) -> io::Result<String> {
        let json = get(session, &self.target)?;
        if self.json {
            return Ok(json);
        }
        let found: Value = view::read(&json)?;
        let mut sections = match self.view {
            View::Overview => overview(&found, width),
            View::Top => top_lists(&found, width),
            View::List => list(&found, width),
            View::Endpoint => vec![details(&found, width)],
            View::Failures => failure_list(&found, width),
        };
        if found["approximate"] == true {
            sections.push(APPROXIMATE.into());
        }
        sections.extend(missing::warning(&found));
        Ok(sections.iter().map(|one| one.trim_end()).collect::<Vec<_>>().join("\n\n"))
    }
}

/// Requests a traffic route, which an older node does not have.
pub(super) fn get(session: &mut Session, target: &str) -> io::Result<String> {
    session.get(target).map_err(|error| {
        // Only the error for an unknown endpoint comes from the route itself.
        if error.kind() == io::ErrorKind::NotFound && !error.to_string().starts_with("endpoint ") {
            let why = "the node does not record traffic; upgrade it, or check that --url points \
                       to an admin port";
            return io::Error::other(why);
        }
        error
    })
}

/// Returns the problems of the endpoints whose ID contains `search`. There are none if the node
/// does not record traffic.
pub(super) fn problems(session: &mut Session, search: &str) -> Problems {
    let target =
        format!("/status/traffic/endpoints?state=attention&sort=state&limit=1000&search={search}");
    let found: Value = session.get(&target).and_then(|json| view::read(&json)).unwrap_or_default();
    // The tables of endpoints already show unavailable agents.
    let rows = items(&found["endpoints"]).iter().filter(|row| row["state"] != "unhealthy");
    rows.map(|row| ((text(&row["endpoint"]), text(&row["protocol"])), state(row))).collect()
}

/// Converts the value of `--since` to seconds.
fn window(since: &str) -> Result<String, Refusal> {
    let seconds = positive(since).map_err(|why| Refusal(format!("--since: {why}")))?.as_secs();
    if !(10..=900).contains(&seconds) {
        return Err(Refusal(format!("--since: expected 10s to 15m, not {since:?}")));
    }
    Ok(seconds.to_string())
}

fn overview(found: &Value, width: Width) -> Vec<String> {
    [entries(&totals(found), width)].into_iter().chain(attention(found, width)).collect()
}

fn top_lists(found: &Value, width: Width) -> Vec<String> {
    let mut sections = overview(found, width);
    for (title, list) in
        [("Busiest", "busiest"), ("Slowest", "slowest"), ("Most errors", "failing")]
    {
        let rows = items(&found[list]);
        sections.extend((!rows.is_empty()).then(|| format!("{title}:\n{}", table(rows, width))));
    }
    sections
}

fn list(found: &Value, width: Width) -> Vec<String> {
    let rows = items(&found["endpoints"]);
    let mut sections = vec![table(rows, width) + if rows.is_empty() { "none" } else { "" }];
    if !found["next"].is_null() {
        let (shown, total) = (rows.len(), text(&found["total"]));
        sections.push(format!("showing {shown} of {total} rows; use --limit or --search"));
    }
    sections
}

/// Summarizes the endpoints and the traffic of the cluster.
fn totals(found: &Value) -> Vec<(&'static str, String)> {
    let states = ["offline", "failing", "unhealthy", "slow", "ok", "idle"].into_iter();
    let states = states.map(|state| (state, number(&found["states"][state])));
    let states = view::counts(states);
    let mut lines = vec![("endpoints", if states.is_empty() { "none".into() } else { states })];
    lines.extend(traffic(found));
    let unknown = number(&found["unknown_requests"]);
    let line = format!("{unknown} for unknown endpoints; see pico status failures");
    lines.extend((unknown > 0).then_some(("unrouted", line)));
    lines
}

/// Describes the `traffic` object of a response.
fn traffic(found: &Value) -> Vec<(&'static str, String)> {
    let traffic = &found["traffic"];
    // The window also includes the part of the current step that has passed.
    let seconds = number(&found["window_seconds"]) / 10 * 10;
    let window = if seconds.is_multiple_of(60) {
        format!("{}m", seconds / 60)
    } else {
        format!("{seconds}s")
    };
    let [requests, open] = ["requests", "open"].map(|name| text(&traffic[name]));
    let current = rate(&traffic["current_rate"]);
    let mut lines = vec![(
        "requests",
        format!("{requests} in the last {window}; now {current}/s, {open} open"),
    )];
    if number(&traffic["requests"]) > 0 {
        let errors = format!("{} ({})", text(&traffic["errors"]), percent(&traffic["error_ratio"]));
        lines.push(("errors", errors));
    }
    let causes = traffic["causes"].as_object().into_iter().flatten();
    let mut causes: Vec<_> = causes.map(|(code, count)| (code.as_str(), number(count))).collect();
    causes.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    lines.extend((!causes.is_empty()).then(|| ("causes", view::counts(causes))));
    if !traffic["max_ms"].is_null() {
        let one = |name| format!("{name} {}", latency(&traffic[format!("{name}_ms")]));
        lines.push(("latency", ["p50", "p95", "p99", "max"].map(one).join(", ")));
    }
    let (received, sent) = (size(&traffic["bytes_in"]), size(&traffic["bytes_out"]));
    lines.push(("bytes", format!("{received} from clients, {sent} to clients")));
    lines
}

/// Lists the endpoints that need attention, each with its diagnosis and remedy.
fn attention(found: &Value, width: Width) -> Option<String> {
    let rows = items(&found["attention"]);
    rows.first()?;
    let mut section = "Needs attention:\n".to_owned();
    for row in rows {
        let [state, diagnosis, remedy] =
            ["state", "diagnosis", "remedy"].map(|key| text(&row[key]));
        for line in [format!("  {} is {state}: {diagnosis}", name(row)), format!("    {remedy}")] {
            let line = crate::log::escape(&line);
            section += &(wrapped(&line, 4, width.unwrap_or(usize::MAX)) + "\n");
        }
    }
    let states = ["offline", "failing", "unhealthy", "slow"];
    let all: usize = states.map(|state| number(&found["states"][state])).into_iter().sum();
    if all > rows.len() {
        let more = all - rows.len();
        let _ = write!(section, "  and {more} more; see pico status top --sort state");
    }
    Some(section)
}

fn table(rows: &[Value], width: Width) -> String {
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
        let traffic = &row["traffic"];
        table.row([
            name(row),
            text(&traffic["requests"]),
            rate(&traffic["current_rate"]),
            percent(&traffic["error_ratio"]),
            latency(&traffic["p50_ms"]),
            latency(&traffic["p95_ms"]),
            latency(&traffic["p99_ms"]),
            size(&traffic["bytes_in"]),
            size(&traffic["bytes_out"]),
            text(&traffic["open"]),
            state(row),
        ]);
    }
    table.text(width)
}

fn details(found: &Value, width: Width) -> String {
    let mut lines = vec![("endpoint", name(found)), ("state", text(&found["state"]))];
    for key in ["diagnosis", "remedy"] {
        lines.extend(found[key].as_str().map(|value| (key, value.to_owned())));
    }
    let nodes: Vec<String> = items(&found["nodes"]).iter().map(text).collect();
    let place = if nodes.is_empty() { String::new() } else { format!(" on {}", nodes.join(", ")) };
    lines.push(("upstreams", text(&found["upstreams"]) + &place));
    lines.extend(traffic(found));
    entries(&lines, width)
}

fn failure_list(found: &Value, width: Width) -> Vec<String> {
    let heads = &["AGE>", "REQUEST ID", "ENDPOINT", "STATUS>", "CAUSE", "TIME>", "NODE", "REQUEST"];
    let mut table = Table::new(heads).with_optional_columns(&["NODE", "REQUEST", "TIME", "STATUS"]);
    for request in items(&found["requests"]) {
        table.row([
            age(&request["age_ms"]),
            text(&request["id"]),
            name(request),
            text(&request["status"]),
            text(&request["cause"]),
            latency(&request["total_ms"]),
            text(&request["node"]),
            format!("{} {}", text(&request["method"]), text(&request["path"])),
        ]);
    }
    vec![table.text(width) + if table.len() == 0 { "none" } else { "" }]
}

/// Returns the endpoint ID of a row or a request, with `(tcp)` for a TCP endpoint.
pub(super) fn name(row: &Value) -> String {
    view::with_protocol(text(&row["endpoint"]), row["protocol"].as_str())
}

/// Returns the state of a row, with the cause if the endpoint is failing.
fn state(row: &Value) -> String {
    match text(&row["state"]) {
        state if state == "failing" => format!("{state}: {}", text(&row["cause"])),
        state => state,
    }
}

/// Returns the whole part of a number, or 0 for any other value.
fn number(value: &Value) -> usize {
    text(value).split('.').next().and_then(|whole| whole.parse().ok()).unwrap_or_default()
}

const APPROXIMATE: &str =
    "approximate result: so many endpoints are active that each node reported only its top ones";

const TOP_HELP: &str = "\
Covers the whole cluster. Errors are the service's 5xx responses and failures to reach the service.
Latency is the time from the end of a request to its response headers. REQ/S is the current rate.

Examples:
  pico status top
  pico status top my-endpoint --since 1m
  pico status top --sort bytes --search customer- --watch";

const FAILURES_HELP: &str = "\
Covers the whole cluster, newest request first. pico explain REQUEST_ID shows the details.

Examples:
  pico status failures
  pico status failures my-endpoint --limit 100";
