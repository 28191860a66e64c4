//! Requests and formats the list of problems that a node has computed.

use super::units::format_omitted_count;
use super::view::{self, with_protocol};
use crate::commands::admin::Session;
use crate::commands::table::wrap_indented;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::Reason;
use pico_core::internal::api::Envelope;
use pico_core::internal::api::problems::{AffectedResource, Class, Kind, Problem, Problems};
use pico_io::log::escape;
use pico_io::log::units::format_seconds;
use serde_json::{Map, Value};
use std::io;

/// Requests the list of problems.
pub(in crate::commands) fn fetch(session: &mut Session, node: Option<&str>) -> io::Result<String> {
    let query = node.map(|node| format!("?node={}", utf8_percent_encode(node, NON_ALPHANUMERIC)));
    session.get(&format!("/status/problems{}", query.unwrap_or_default()))
}

/// Returns the fields of both responses as one object, which is incomplete if either is.
pub(super) fn merge_responses(traffic: &str, problems: &str) -> io::Result<String> {
    let mut both: [Map<String, Value>; 2] =
        [view::parse_response(traffic)?, view::parse_response(problems)?];
    if both[0].get("complete") == Some(&Value::Bool(false)) {
        both.reverse();
    }
    Ok(format!("{:#}\n", Value::Object(both.into_iter().flatten().collect())))
}

/// Lists each problem with its hint.
pub(super) fn format_problems(found: &Envelope<Problems>, width: Option<usize>) -> String {
    let mut text = String::from(match (found.fields.problems.is_empty(), found.complete) {
        (false, _) => "Needs attention:",
        (true, true) => "Nothing needs attention.",
        (true, false) => "No problems were found in the available data.",
    });
    for problem in &found.fields.problems {
        let more =
            full_list_command(problem).map(|command| format!("to list all: pico status {command}"));
        let notes = problem.hint.as_deref().into_iter().chain(more.as_deref());
        let notes = notes.map(|note| format!("    {note}"));
        for line in [format!("  {}", headline(problem, found.time))].into_iter().chain(notes) {
            text.extend(["\n", &wrap_indented(&escape(&line), 4, width.unwrap_or(usize::MAX))]);
        }
    }
    text
}

/// Describes a problem in one line. `now` is the node's time in Unix seconds.
pub(in crate::commands) fn headline(problem: &Problem, now: u64) -> String {
    let Problem { kind, message, total, affected, .. } = problem;
    let names = affected.iter().map(resource_name).collect::<Vec<_>>().join(", ");
    let more = format_omitted_count(total.saturating_sub(affected.len()));
    let verb = if *total == 1 { "is" } else { "are" };
    let (state, is_past) = match problem.class() {
        Class::Condition | Class::MissingNode => (String::new(), false),
        Class::Event => (String::new(), true),
        Class::State => (format!(" {verb} {kind}"), true),
    };
    let time = match problem.time_ms.map(|ms| ms / 1_000) {
        Some(at) if at <= now => format!(" ({} ago)", format_seconds(now - at)),
        // A past event has a future time only because of clock skew.
        Some(at) if !is_past => {
            format!(" (in {})", format_seconds(at - now))
        }
        Some(_) | None => String::new(),
    };
    format!("{names}{more}{state}: {message}{time}")
}

fn resource_name(
    AffectedResource { name, protocol, possible_endpoint, agents, .. }: &AffectedResource,
) -> String {
    if let Some(endpoint) = possible_endpoint {
        return format!("{name} (possibly {endpoint})");
    }
    let name = with_protocol(name.clone(), protocol.as_deref());
    match agents.as_slice() {
        [] => name,
        [agent] => format!("{name} (agent {agent})"),
        _ => format!("{name} (agents {})", agents.join(", ")),
    }
}

/// Returns the subcommand that lists the names that a problem omits.
fn full_list_command(problem: &Problem) -> Option<String> {
    if problem.total <= problem.affected.len() {
        return None;
    }
    let reason = problem.reason.as_deref();
    if reason == Some(Reason::NoUpstream.codes().code) {
        return Some("top --sort state".into());
    }
    let kind = problem.known_kind()?;
    if kind == Kind::Offline {
        return Some(format!("endpoints --offline --reason {}", reason?));
    }
    kind.row().list_command.map(String::from)
}
