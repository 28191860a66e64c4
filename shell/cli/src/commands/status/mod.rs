//! `pico status`: queries a node's status API and prints the result as a table or JSON.

mod audience;
mod certificates;
mod clients;
mod endpoint_access;
pub(super) mod explain;
mod history;
mod missing;
pub(super) mod problems;
mod similar_names;
mod summary;
mod traffic;
mod units;
mod view;

use super::admin::{self, Session};
use super::manage::{arg_value, audit};
use super::{flag, option, short_name};
use crate::commands::table::terminal_width;
use clap::{Arg, ArgMatches, Command};
use endpoint_access::EndpointAccess;
use pico_io::config::Refusal;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::fmt::Write as _;
use std::io::{self, IsTerminal as _};
use std::sync::mpsc::channel;
use std::time::Duration;

/// A status query and its output options.
struct Query {
    /// The request path relative to `/status`.
    path: String,
    node: Option<String>,
    /// The maximum number of rows, if the result is a list.
    limit: Option<usize>,
    json: bool,
}

pub(super) fn command() -> Command {
    let shared = [
        option("node", "ID", "Query this cluster node through the node at --url"),
        flag("json", "Print the raw JSON response"),
        flag("watch", "Refresh every two seconds until Ctrl-C"),
    ];
    let limit = option("limit", "NUMBER", "Maximum number of rows [default: 100]");
    let named =
        Arg::new("endpoint").value_name("ENDPOINT").help("List the nodes that serve this endpoint");
    let sub = |name: &'static str, about: &'static str| {
        Command::new(name)
            .about(about)
            .after_help(HELP)
            .args(shared.clone())
            .args(admin::arguments())
    };
    // Every node has the whole history, so its commands have no `--node`.
    let replicated = |name: &'static str, about: &'static str| {
        let shared = shared.iter().filter(|argument| argument.get_id() != "node");
        Command::new(name).about(about).args(shared).args(admin::arguments()).arg(&limit)
    };
    Command::new("status")
        .about("Show the cluster's health, nodes, endpoints, traffic and tunnels")
        .after_help(OVERVIEW_HELP)
        .args(shared.clone())
        .args(admin::arguments().map(|arg| arg.hide_short_help(true)))
        .args_conflicts_with_subcommands(true)
        .subcommand(traffic::add_top_args(sub(
            "top",
            "Show the busiest, slowest and failing endpoints",
        )))
        .subcommand(traffic::add_failures_args(sub(
            "failures",
            "List recent failed and slow requests",
        )))
        .subcommand(clients::add_args(sub("clients", "List who has recently used the endpoints")))
        .subcommand(sub("nodes", "List the cluster's nodes and the links to them").arg(&limit))
        .subcommand(
            history::add_offline_args(sub(
                "endpoints",
                "List the endpoints and the nodes that serve them",
            ))
            .args([&limit, &named]),
        )
        .subcommand(history::add_agents_args(replicated("agents", "List the connected agents")))
        .subcommand(history::add_history_args(replicated(
            "history",
            "Show when and why agents came and went",
        )))
        .subcommand(sub("tunnels", "List the agent tunnels on the node").arg(&limit))
        .subcommand(sub("certificates", "List the TLS certificates and their renewals").arg(&limit))
        .subcommand(sub("revocations", "List token revocations").arg(&limit))
        .subcommand(audit::command())
        .subcommand(sub("gossip", "Show the node's gossip state and counters"))
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((name, matches)) = matches.subcommand() else {
        return summary::run::<P>(matches);
    };
    let mut session = Session::open::<P>(matches)?;
    if name == "audit" {
        return print_or_watch(session, matches, |session| audit::fetch(matches, session));
    }
    // With `--offline`, the argument is a text to search for.
    let is_search = matches!(matches.try_get_one("offline"), Ok(Some(true)));
    let endpoint = arg_value(matches, "endpoint").map(|given| {
        if is_search { given.into() } else { short_name::for_query(&mut session, given) }
    });
    if let "top" | "failures" | "clients" = name {
        let query = traffic::Query::new(Some(name), endpoint, matches)?;
        return print_or_watch(session, matches, |session| {
            Ok(query.fetch(session, terminal_width())?)
        });
    }
    if let Some(query) = history::Query::new(name, endpoint.as_ref(), matches)? {
        return print_or_watch(session, matches, |session| {
            Ok(query.fetch(session, terminal_width())?)
        });
    }
    let query = build_query(name, endpoint, matches)?;
    print_or_watch(session, matches, |session| query.fetch(session, terminal_width()))
}

/// Prints the text that `fetch` returns: once, or repeatedly with `--watch`.
fn print_or_watch(
    mut session: Session,
    matches: &ArgMatches,
    fetch: impl Fn(&mut Session) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let terminal = io::stdout().is_terminal();
    let mut text = fetch(&mut session)?;
    if !matches.get_flag("watch") {
        log::write_stdout(&text)?;
        return Ok(());
    }
    let clear =
        if terminal && pico_io::sys::console::enable_escapes() { "\x1b[H\x1b[2J" } else { "" };
    // This channel never receives a message. It is only used to wait for a timeout.
    let (_keep, clock) = channel::<()>();
    while log::write_stdout_with_control(clear, &text)? {
        let _ = clock.recv_timeout(WATCH_INTERVAL);
        text = fetch(&mut session).unwrap_or_else(|failure| format!("pico: {failure}\n"));
    }
    Ok(())
}

fn build_query(
    name: &str,
    endpoint: Option<String>,
    matches: &ArgMatches,
) -> Result<Query, Refusal> {
    let text = |name: &str| matches.try_get_one::<String>(name).ok().flatten().cloned();
    let limit = row_limit(matches)?;
    let node = text("node");
    if let Some(node) = &node
        && (node.is_empty() || !node.bytes().all(is_name_byte))
    {
        return Err(Refusal(format!("--node: expected a node ID, not {node:?}")));
    }
    let mut path = name.to_owned();
    let mut limit = Some(limit).filter(|_| name != "gossip");
    if let Some(endpoint) = endpoint {
        if endpoint.is_empty() || !endpoint.bytes().all(is_name_byte) {
            return Err(Refusal(format!("expected an endpoint ID, not {endpoint:?}")));
        }
        path = format!("endpoints/{endpoint}");
        limit = None;
    }
    Ok(Query { path, node, limit, json: matches.get_flag("json") })
}

/// Returns the maximum number of rows.
fn row_limit(matches: &ArgMatches) -> Result<usize, Refusal> {
    matches.try_get_one::<String>("limit").ok().flatten().map_or(Ok(DEFAULT_ROWS), |text| {
        let number = text.parse().ok().filter(|number| *number > 0);
        let why = || Refusal(format!("--limit: expected a number of at least 1, not {text:?}"));
        number.ok_or_else(why)
    })
}

/// Returns whether `byte` is valid in a node ID or endpoint name.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

impl Query {
    /// Runs the query once and returns the text to print.
    fn fetch(&self, session: &mut Session, width: Option<usize>) -> Result<String, Failure> {
        let search = self.path.strip_prefix("endpoints").filter(|_| !self.json);
        let search = search.map(|id| id.trim_start_matches('/'));
        let problems = search.map(|id| traffic::fetch_problems(session, id)).unwrap_or_default();
        let reach =
            search.map(|id| EndpointAccess::fetch(session, id, self.limit)).unwrap_or_default();
        let ask = &mut |limit: Option<usize>, after: Option<&str>| {
            let answer = session.get(&self.request_target(limit, after));
            answer.map_err(|error| match self.path.strip_prefix("endpoints/") {
                Some(endpoint) if error.kind() == io::ErrorKind::NotFound => {
                    let hint = similar_names::hint(session, endpoint);
                    let hint = hint.as_deref().unwrap_or("check the name and the agent");
                    io::Error::other(format!(
                        "endpoint {endpoint} has no connected agent; {hint} (not_found)"
                    ))
                }
                Some(_) | None => error,
            })
        };
        if self.json {
            return Ok(ask(self.limit.map(|limit| limit.min(PAGE_ROWS_MAX)), None)?);
        }
        Ok(match &*self.path {
            "nodes" => view::format_nodes(ask, self.limit, width)?,
            "endpoints" => view::format_endpoints(ask, self.limit, width, &problems, &reach)?,
            "tunnels" => view::format_tunnels(ask, self.limit, width)?,
            "certificates" => {
                certificates::format_certificates(ask, self.limit.unwrap_or(DEFAULT_ROWS), width)?
            }
            "gossip" => view::format_gossip(ask, width)?,
            "revocations" => view::format_revocations(ask, self.limit, width)?,
            _ => view::format_endpoint(ask, width, &problems, &reach)?,
        })
    }

    /// Builds the request path and query string for one page.
    fn request_target(&self, limit: Option<usize>, after: Option<&str>) -> String {
        let mut target = format!("/status/{}", self.path);
        let limit = limit.map(|limit| limit.to_string());
        let parameters =
            [("limit", limit.as_deref()), ("after", after), ("node", self.node.as_deref())];
        for (name, value) in parameters {
            if let Some(value) = value {
                let separator = if target.contains('?') { '&' } else { '?' };
                let _ = write!(target, "{separator}{name}={value}");
            }
        }
        target
    }
}

/// The default number of rows to show.
const DEFAULT_ROWS: usize = 100;
/// The maximum number of rows that the status API returns in one page.
const PAGE_ROWS_MAX: usize = 1_000;
/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

const OVERVIEW_HELP: &str = "\
Without a command, summarizes the cluster and lists its problems. It queries the admin port of
one node: --url selects the node, and --help lists all options.

Examples:
  pico status
  pico status top --watch
  pico status nodes --url https://pico-1:8003 --tls.root-cas ca.pem";

const HELP: &str = "\
Queries the admin port of one node, which listens only on loopback by default. --json prints one
page of up to 1000 rows, in the format described by spec/openapi.json. On a terminal, columns
that do not fit are omitted. Output to a file or pipe has all columns.

Examples:
  pico status endpoints my-endpoint --json
  pico status tunnels --node pico-2 --watch
  pico status nodes --url https://pico-1:8003 --tls.root-cas ca.pem";
