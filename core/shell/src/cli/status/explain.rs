//! `pico explain`: shows what happened to a recent failed or slow request.

use super::units::{age, items, latency, size, text};
use super::{missing, traffic, view};
use crate::cli::admin::{self, Session};
use crate::cli::flag;
use crate::cli::table::{entries, width};
use crate::config::Refusal;
use crate::log;
use crate::run::Failure;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::io;

pub(in crate::cli) fn command() -> Command {
    let id = "The X-Request-Id header of the request, or the request_id of an error response";
    Command::new("explain")
        .about("Show the route, timings and cause of a recent failed or slow request")
        .after_help(HELP)
        .arg(Arg::new("id").value_name("REQUEST_ID").required(true).help(id))
        .arg(flag("json", "Print the raw JSON response"))
        .args(admin::arguments())
}

pub(in crate::cli) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let id = matches.get_one::<String>("id").map_or("", |id| id.trim());
    if !(1..=128).contains(&id.len()) {
        return Err(Refusal("expected a request ID of 1 to 128 characters".into()).into());
    }
    let target = format!("/status/requests/{}", utf8_percent_encode(id, NON_ALPHANUMERIC));
    let json = traffic::get(&mut Session::open::<P>(matches)?, &target)?;
    let found: Value = view::read(&json)?;
    let (requests, warning) = (items(&found["requests"]), missing::warning(&found));
    if matches.get_flag("json") {
        log::write_stdout(&json)?;
    } else if !requests.is_empty() {
        let mut sections: Vec<String> = requests.iter().map(describe).collect();
        sections.extend(warning.clone());
        log::write_stdout(&sections.join("\n"))?;
    }
    if requests.is_empty() {
        let warning = warning.map(|line| format!("\n{line}")).unwrap_or_default();
        let why = format!("no record of request {}\n{UNKNOWN}{warning}", log::escape(id));
        return Err(io::Error::other(why).into());
    }
    Ok(())
}

fn describe(request: &Value) -> String {
    let field = |name: &str| text(&request[name]);
    let at = request["at"].as_u64().and_then(Clock::utc).unwrap_or_default();
    let age = age(&request["age_ms"]);
    let status = if request["protocol"] == "tcp" { None } else { request["status"].as_u64() };
    let status = status.map(|status| format!(" with status {status}")).unwrap_or_default();
    let mut lines = vec![
        ("id", field("id")),
        ("time", format!("{at} ({age} ago)")),
        ("endpoint", traffic::name(request)),
        ("request", format!("{} {}", field("method"), field("path")).trim().into()),
        ("result", field("outcome") + &status),
        ("cause", format!("{} ({})", field("diagnosis"), field("cause"))),
        ("refused by", field("refused_by")),
        ("entry", format!("node {}, from {}", field("node"), client(request))),
    ];
    for (number, attempt) in (1..).zip(items(&request["attempts"])) {
        lines.push(("attempt", format!("{number}. {}", describe_attempt(attempt, request))));
    }
    let number = |value: &Value| value.as_f64().unwrap_or_default();
    match items(&request["attempts"]).last() {
        None => lines.push(("attempt", "none: the request was not sent to an agent".into())),
        Some(last) if !last["error"].is_null() && request["response_ms"].is_null() => {
            let ended = number(&last["start_ms"]) + number(&last["duration_ms"]);
            let wait = number(&request["total_ms"]) - ended;
            let line =
                format!("none further, after {} of waiting for an agent", latency(&wait.into()));
            lines.extend((wait >= WAIT_SHOWN_MS).then_some(("attempt", line)));
        }
        Some(_) => {}
    }
    let times =
        [("request body", "upload_ms"), ("response headers", "response_ms"), ("end", "total_ms")];
    let times = times.into_iter().filter(|(_, key)| match *key {
        "upload_ms" => request["bytes_in"] != 0 && request["protocol"] != "tcp",
        key => !request[key].is_null(),
    });
    let times = times.map(|(name, key)| format!("{name} after {}", latency(&request[key])));
    let (received, sent) = (size(&request["bytes_in"]), size(&request["bytes_out"]));
    lines.extend([
        ("timing", times.collect::<Vec<_>>().join(", ")),
        ("bytes", format!("{received} from the client, {sent} to the client")),
        ("remedy", field("remedy")),
    ]);
    lines.retain(|(_, value)| !value.is_empty());
    entries(&lines, width())
}

fn client(request: &Value) -> &str {
    request["client"].as_str().unwrap_or("an unknown address")
}

fn describe_attempt(attempt: &Value, request: &Value) -> String {
    let node = attempt["node"].as_str().unwrap_or("(unknown)");
    let route = match (attempt["via"].as_str(), text(&attempt["tunnel"])) {
        (Some("link"), _) => format!("link to node {node}"),
        (Some("shortcut"), tunnel) => format!("shortcut {tunnel}, bypassing node {node}"),
        (_, tunnel) => format!("tunnel {tunnel} on node {node}"),
    };
    let result = match attempt["error"].as_str() {
        Some(error) => error,
        None if request["response_ms"].is_null() => "no response",
        None => "response",
    };
    let (start, took) = (latency(&attempt["start_ms"]), latency(&attempt["duration_ms"]));
    format!("{route}, started at {start}: {result} after {took}")
}

/// The time after the last attempt from which the wait for another upstream is shown.
const WAIT_SHOWN_MS: f64 = 100.0;

const UNKNOWN: &str = "Nodes keep only the latest requests that failed or were slow, until they \
    restart. This request may have succeeded, may still be in progress, or may be too old. pico \
    status failures lists the latest ones.";

const HELP: &str = "\
Searches all nodes of the cluster. Exits with status 1 if no node has a record of the request.
pico status failures lists recent requests with their IDs.

Example:
  pico explain 9f2c41d07a3be815";
