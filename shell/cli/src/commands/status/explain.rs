//! `pico explain`: shows what happened to a recent failed or slow request, or who can reach a URL.

use super::units::{format_age, format_size};
use super::{audience, missing, traffic, view};
use crate::commands::admin::{self, Session};
use crate::commands::flag;
use crate::commands::table::{format_key_values, terminal_width};
use clap::{Arg, ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::internal::api::Envelope;
use pico_core::internal::api::traffic::{Hop, Request, Requests};
use pico_io::auth::names::full_name;
use pico_io::config::Refusal;
use pico_io::log;
use pico_io::log::units::format_latency;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use std::io;

pub(in crate::commands) fn command() -> Command {
    let id = "A URL or an endpoint, or a request's X-Request-Id header or request_id";
    Command::new("explain")
        .about("Show who can reach a URL, or why a recent request failed or was slow")
        .after_help(HELP)
        .arg(Arg::new("id").value_name("URL|REQUEST_ID").required(true).help(id))
        .arg(flag("json", "Print the raw JSON response"))
        .args(admin::arguments())
}

pub(in crate::commands) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let id = matches.get_one::<String>("id").map_or("", |id| id.trim());
    if id.contains("://") {
        return audience::explain(&mut Session::open::<P>(matches)?, id, matches.get_flag("json"));
    }
    if !(1..=128).contains(&id.len()) {
        return Err(Refusal("expected a request ID of 1 to 128 characters".into()).into());
    }
    let target = format!("/status/requests/{}", utf8_percent_encode(id, NON_ALPHANUMERIC));
    let session = &mut Session::open::<P>(matches)?;
    let json = session.get(&target)?;
    let found: Envelope<Requests> = view::parse_response(&json)?;
    let requests = found.fields.requests;
    // A host name or an endpoint ID has the same form as a request ID.
    if requests.is_empty() {
        let full = full_name(session.user_token.as_deref(), id);
        let mut names = [id].into_iter().chain(full.as_deref());
        if names.any(|name| audience::explain(session, name, matches.get_flag("json")).is_ok()) {
            return Ok(());
        }
    }
    let warning = missing::warning(&found.missing);
    if matches.get_flag("json") {
        log::write_stdout(&json)?;
    } else if !requests.is_empty() {
        let mut sections: Vec<String> = requests.iter().map(describe_request).collect();
        sections.extend(warning.clone());
        log::write_stdout(&sections.join("\n"))?;
    }
    if requests.is_empty() {
        let warning = warning.map(|line| format!("\n{line}")).unwrap_or_default();
        let why =
            format!("no record of request {}\n{UNKNOWN_REQUEST_MESSAGE}{warning}", log::escape(id));
        return Err(io::Error::other(why).into());
    }
    Ok(())
}

fn describe_request(request: &Request) -> String {
    let at = Clock::utc(request.at).unwrap_or_default();
    let is_tcp = matches!(&*request.protocol, "tcp" | "udp");
    let status = if is_tcp { String::new() } else { format!(" with status {}", request.status) };
    let client = request.client.map_or("an unknown address".into(), |client| client.to_string());
    let mut lines = vec![
        ("id", request.id.clone()),
        ("time", format!("{at} ({} ago)", format_age(request.age_ms))),
        ("endpoint", traffic::endpoint_of(request)),
        ("request", traffic::request_line(request).trim().into()),
        ("result", request.outcome.clone() + &status),
        ("cause", format!("{} ({})", request.diagnosis, request.cause)),
        ("refused by", request.refused_by.clone().unwrap_or_default()),
        ("key", request.refused_key.clone().unwrap_or_default()),
        ("entry", format!("node {}, from {client}", request.node)),
    ];
    for (number, attempt) in (1..).zip(&request.attempts) {
        lines.push(("attempt", format!("{number}. {}", describe_attempt(attempt, request))));
    }
    match request.attempts.last() {
        None => lines.push(("attempt", "none: the request was not sent to an agent".into())),
        Some(last) if last.error.is_some() && request.response_ms.is_none() => {
            let wait = request.total_ms - (last.start_ms + last.duration_ms);
            let line =
                format!("none further, after {} of waiting for an agent", format_latency(wait));
            lines.extend((wait >= WAIT_DISPLAY_THRESHOLD_MS).then_some(("attempt", line)));
        }
        Some(_) => {}
    }
    let upload = (request.bytes_in != 0 && !is_tcp).then_some(request.upload_ms);
    let response = request.response_ms;
    let end = Some(request.total_ms);
    let times = [("request body", upload), ("response headers", response), ("end", end)];
    let times = times
        .iter()
        .filter_map(|(name, ms)| Some(format!("{name} after {}", format_latency((*ms)?))));
    let received = format_size(request.bytes_in);
    let sent = format_size(request.bytes_out);
    lines.extend([
        ("timing", times.collect::<Vec<_>>().join(", ")),
        ("bytes", format!("{received} from the client, {sent} to the client")),
        ("remedy", request.remedy.clone()),
    ]);
    lines.retain(|(_, value)| !value.is_empty());
    format_key_values(&lines, terminal_width())
}

fn describe_attempt(attempt: &Hop, request: &Request) -> String {
    let node = attempt.node.as_deref().unwrap_or("(unknown)");
    let route = match (attempt.via.as_str(), attempt.tunnel.as_deref().unwrap_or_default()) {
        ("link", _) => format!("link to node {node}"),
        ("shortcut", tunnel) => format!("shortcut {tunnel}, bypassing node {node}"),
        (_, tunnel) => format!("tunnel {tunnel} on node {node}"),
    };
    let result = match attempt.error.as_deref() {
        Some(error) => error,
        None if request.response_ms.is_none() => "no response",
        None => "response",
    };
    let start = format_latency(attempt.start_ms);
    let took = format_latency(attempt.duration_ms);
    format!("{route}, started at {start}: {result} after {took}")
}

/// The time after the last attempt from which the wait for another upstream is shown.
const WAIT_DISPLAY_THRESHOLD_MS: f64 = 100.0;

const UNKNOWN_REQUEST_MESSAGE: &str = "Nodes keep only the latest requests that failed or were \
    slow, until they restart. If an agent's own access rule refused this request, see that \
    agent's log. Otherwise, it may have succeeded, may still be in progress, or may be too old. \
    pico status failures lists the latest ones. If you meant an endpoint, pico status endpoints \
    lists their names.";

const HELP: &str = "\
For a URL, a host name or an endpoint, shows who can reach it, and the rule or flag behind each
condition. For a request ID, shows the route, the timings and the cause, and exits with status 1 if
no node has a record of the request. pico status failures lists recent requests with their IDs.

Examples:
  pico explain https://shop.example.com/admin
  pico explain tcp://example.com:20417
  pico explain 9f2c41d07a3be815";
