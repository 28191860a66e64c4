//! Formats status API responses as tables.

use super::PAGE_ROWS_MAX;
use super::endpoint_access::{self, EndpointAccess};
use super::traffic::EndpointProblems;
use super::units::format_omitted_count;
use crate::commands::table::{Table, format_key_values};
use pico_core::internal::api::management::Warnings;
use pico_core::internal::api::revocations::Revocations;
use pico_core::internal::api::status::{
    Cluster, Endpoint, Endpoints, Gossip, Links, Nodes, Tunnels,
};
use pico_io::log::units::{format_latency, format_seconds};
use pico_io::sys::clock::Clock;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};
use std::io;

/// A function that fetches one page of a list, given a row limit and the cursor to continue after.
pub(super) type FetchPage<'a> =
    &'a mut dyn FnMut(Option<usize>, Option<&str>) -> io::Result<String>;

/// The maximum number of rows, if the result is a list.
type RowLimit = Option<usize>;
/// The terminal width in columns, or `None` if the output is not a terminal.
type TerminalWidth = Option<usize>;

/// The pagination fields of one page of a list.
struct Pagination {
    total: usize,
    next_cursor: Option<String>,
    complete: bool,
}

/// Formats the output of `pico status nodes`.
pub(super) fn format_nodes(
    fetch: FetchPage<'_>,
    limit: RowLimit,
    width: TerminalWidth,
) -> io::Result<String> {
    let heads = &["NODE", "STATE", "ADDRESS", "VERSION", "ENDPOINTS>", "RTT>", "LINKS", "AGE>"];
    let table =
        Table::new(heads).with_optional_columns(&["VERSION", "RTT", "LINKS", "AGE", "ADDRESS"]);
    format_paged_table(fetch, limit, width, table, |table, found: Nodes| {
        for node in found.nodes {
            let Links { up, dialing, avoided } = node.links;
            table.add_row([
                mark_local_node(node.id, node.this),
                node.state,
                node.address,
                node.version.unwrap_or_default(),
                node.endpoints.to_string(),
                node.rtt_ms.map(format_latency).unwrap_or_default(),
                format_counts([("up", up), ("dialing", dialing), ("avoided", avoided)]),
                node.age_seconds.map(format_seconds).unwrap_or_default(),
            ]);
        }
        Pagination { total: found.total, next_cursor: found.next, complete: found.complete }
    })
}

/// Formats the output of `pico status endpoints`.
pub(super) fn format_endpoints(
    fetch: FetchPage<'_>,
    limit: RowLimit,
    width: TerminalWidth,
    problems: &EndpointProblems,
    reach: &EndpointAccess,
) -> io::Result<String> {
    let table = Table::new(&["ENDPOINT", "UPSTREAMS>", "NODES", "URL", "ACCESS"])
        .with_optional_columns(&["NODES"]);
    format_paged_table(fetch, limit, width, table, |table, found: Endpoints| {
        for row in found.endpoints {
            let more = format_omitted_count(row.nodes_total.saturating_sub(row.nodes.len()));
            let nodes = row.nodes.join(", ") + &more;
            let problem = endpoint_problem(problems, &row.endpoint, &row.protocol);
            let problem = problem.map(|state| format!(" ({state})")).unwrap_or_default();
            let known = reach.get(&row.endpoint, &row.protocol);
            let url = known.and_then(|endpoint| endpoint.urls.first().cloned()).unwrap_or_default();
            let access = known.map(endpoint_access::audience).unwrap_or_default();
            let endpoint = with_protocol(row.endpoint, Some(&row.protocol));
            let sticky = if row.sticky { " (sticky)" } else { "" };
            let avoided = format_avoided_upstreams(row.standby, row.unavailable, row.ejected);
            let endpoint = endpoint + sticky + &problem + &avoided;
            table.add_row([endpoint, row.upstreams.to_string(), nodes, url, access]);
        }
        Pagination { total: found.total, next_cursor: found.next, complete: true }
    })
}

/// Formats the output of `pico status endpoints ENDPOINT`.
pub(super) fn format_endpoint(
    fetch: FetchPage<'_>,
    width: TerminalWidth,
    problems: &EndpointProblems,
    reach: &EndpointAccess,
) -> io::Result<String> {
    let table = Table::new(&["NODE", "STATE", "UPSTREAMS>"]);
    let mut note = None;
    let mut lines = Vec::new();
    let text = format_paged_table(fetch, None, width, table, |table, found: Endpoint| {
        let id = &found.endpoint;
        let protocol = &found.protocol;
        lines = reach.get(id, protocol).map(endpoint_access::detail_lines).unwrap_or_default();
        if found.sticky {
            lines.push(("routing", "each client address stays with one replica".into()));
        }
        let state = endpoint_problem(problems, id, protocol);
        note = state.map(|state| format!("{id} is {state}; see pico status top {id}"));
        for target in found.places {
            let node = mark_local_node(target.node, target.this);
            let state = target.state
                + &format_avoided_upstreams(target.standby, target.unavailable, target.ejected);
            table.add_row([node, state, target.upstreams.to_string()]);
        }
        Pagination { total: found.nodes_total, next_cursor: None, complete: true }
    })?;
    let text =
        if lines.is_empty() { text } else { text + "\n" + &format_key_values(&lines, width) };
    Ok(text + &note.map(|note| format!("\n{}\n", pico_io::log::escape(&note))).unwrap_or_default())
}

/// Returns the state of an endpoint if its traffic shows a problem.
fn endpoint_problem<'a>(
    problems: &'a EndpointProblems,
    id: &str,
    protocol: &str,
) -> Option<&'a String> {
    problems.get(&(id.into(), protocol.into()))
}

/// Formats the output of `pico status revocations`.
pub(super) fn format_revocations(
    fetch: FetchPage<'_>,
    limit: RowLimit,
    width: TerminalWidth,
) -> io::Result<String> {
    let table = Table::new(&["TYPE", "NAME", "REVOKED", "UNTIL", "ISSUER"])
        .with_optional_columns(&["REVOKED"]);
    format_paged_table(fetch, limit, width, table, |table, found: Revocations| {
        for one in found.revocations {
            let date = |seconds| Clock::utc(u64::from(seconds)).unwrap_or_default();
            let until = if one.is_permanent() { "never".into() } else { date(one.until) };
            let issuer = one.issuer.unwrap_or_else(|| "*".into());
            table.add_row([one.of, one.name, date(one.at), until, issuer]);
        }
        Pagination { total: found.total, next_cursor: found.next, complete: true }
    })
}

/// Formats the output of `pico status tunnels`.
pub(super) fn format_tunnels(
    fetch: FetchPage<'_>,
    limit: RowLimit,
    width: TerminalWidth,
) -> io::Result<String> {
    let heads =
        &["ENDPOINT", "TUNNEL", "AGENT", "SOFTWARE", "FROM", "SUBJECT", "CALLS>", "RTT>", "AGE>"];
    let spare = &["SOFTWARE", "TUNNEL", "RTT", "SUBJECT", "FROM", "AGENT"];
    let table = Table::new(heads).with_optional_columns(spare);
    format_paged_table(fetch, limit, width, table, |table, found: Tunnels| {
        for tunnel in found.tunnels {
            let state = (tunnel.state != "available").then(|| format!(" ({})", tunnel.state));
            let shortcut = tunnel.shortcut.map(|kind| format!(" ({kind} shortcut)"));
            table.add_row([
                with_protocol(tunnel.endpoint, Some(&tunnel.protocol))
                    + &shortcut.unwrap_or_default()
                    + if tunnel.standby { " (standby)" } else { "" }
                    + if tunnel.sticky { " (sticky)" } else { "" }
                    + &state.unwrap_or_default(),
                tunnel.id,
                tunnel.agent.id,
                tunnel.agent.software,
                tunnel.peer,
                tunnel.subject.unwrap_or_default(),
                tunnel.calls.to_string(),
                tunnel.rtt_ms.map(format_latency).unwrap_or_default(),
                format_seconds(tunnel.age_seconds),
            ]);
        }
        Pagination { total: found.total, next_cursor: found.next, complete: found.complete }
    })
}

/// Fetches pages until the list ends or `limit` rows are reached, and formats them as one table.
fn format_paged_table<T: DeserializeOwned>(
    fetch: FetchPage<'_>,
    limit: RowLimit,
    width: TerminalWidth,
    mut table: Table,
    mut fill: impl FnMut(&mut Table, T) -> Pagination,
) -> io::Result<String> {
    let mut left = limit;
    let mut after = None::<String>;
    let mut complete = true;
    let mut warnings = BTreeSet::new();
    let Pagination { total, next_cursor: next, .. } = loop {
        let wanted = left.map(|left| left.min(PAGE_ROWS_MAX));
        let page = fetch(wanted, after.as_deref())?;
        let found = fill(&mut table, parse_response(&page)?);
        warnings.extend(parse_response::<Warnings>(&page)?.texts);
        complete &= found.complete;
        left = left.map(|left| left.saturating_sub(PAGE_ROWS_MAX));
        if left == Some(0) || found.next_cursor.is_none() {
            break found;
        }
        after = found.next_cursor;
    };
    let mut text = table.render(width);
    if next.is_some() {
        let _ =
            writeln!(text, "\nshowing {} of {total} rows; use --limit to show more", table.len());
    } else if total == 0 {
        text.push_str("none\n");
    }
    if !complete {
        text.push_str("\nincomplete: a worker on the node did not respond in time\n");
    }
    for warning in warnings {
        let _ = writeln!(text, "\nwarning: {}", pico_io::log::escape(&warning));
    }
    Ok(text)
}

/// Appends `(tcp)` to the ID of a TCP endpoint.
pub(super) fn with_protocol(endpoint: String, protocol: Option<&str>) -> String {
    if let Some(raw @ ("tcp" | "udp")) = protocol {
        format!("{endpoint} ({raw})")
    } else {
        endpoint
    }
}

/// Formats the numbers of avoided upstreams as in ` (1 unavailable)`, or as nothing if both are 0.
fn format_avoided_upstreams(standby: u64, unavailable: u64, ejected: u64) -> String {
    let text =
        format_counts([("standby", standby), ("unavailable", unavailable), ("ejected", ejected)]);
    if text.is_empty() { text } else { format!(" ({text})") }
}

/// Appends `*` to the ID of the node that answered the query.
fn mark_local_node(node: String, this: bool) -> String {
    if this { node + "*" } else { node }
}

/// Formats the output of `pico status gossip`.
pub(super) fn format_gossip(fetch: FetchPage<'_>, width: TerminalWidth) -> io::Result<String> {
    let found: Gossip = parse_response(&fetch(None, None)?)?;
    let state = match (found.draining, found.ready) {
        (true, _) => "draining",
        (false, true) => "ready",
        (false, false) => "not ready",
    };
    let all = found.endpoints;
    let here = found.endpoints_here;
    let mut lines = vec![
        ("node", found.node),
        ("state", state.into()),
        ("endpoints", format!("{all} ({here} on this node)")),
    ];
    lines.extend(cluster_entries(&found.cluster));
    Ok(format_key_values(&lines, width))
}

fn cluster_entries(cluster: &Cluster) -> Vec<(&'static str, String)> {
    let Cluster { behind, sent, received, rejected, states, .. } = cluster;
    let behind = if behind.logs == 0 {
        "up to date".into()
    } else {
        format!("missing {} changes from {} nodes", behind.changes, behind.logs)
    };
    vec![
        ("cluster", cluster.name.clone()),
        ("address", cluster.address.clone()),
        ("instance", format!("{}, incarnation {}", cluster.boot, cluster.incarnation)),
        ("nodes", format_counts(states.iter().map(|(of, count)| (&**of, *count)))),
        ("health", format!("{} (0 is healthy, 8 is worst)", cluster.health)),
        ("directories", behind),
        ("sent", format!("{} datagrams, {} bytes", sent.datagrams, sent.bytes)),
        ("received", format!("{} datagrams, {} bytes", received.datagrams, received.bytes)),
        (
            "rejected",
            format!("{} from other clusters, {} malformed", rejected.strange, rejected.malformed),
        ),
        (
            "detected",
            format!(
                "{} dead, {} suspect; refuted {} suspicions about this node",
                cluster.deaths, cluster.suspicions, cluster.refuted
            ),
        ),
    ]
}

pub(super) fn parse_response<T: DeserializeOwned>(text: &str) -> io::Result<T> {
    let strange = |error| {
        io::Error::other(format!(
            "invalid response: {error}; check that --url points to an admin port"
        ))
    };
    serde_json::from_slice(text.as_bytes()).map_err(strange)
}

/// Formats labeled counts as in `2 up, 1 dialing`, omitting zeros.
pub(super) fn format_counts<'a, N: Display + Default + PartialOrd>(
    all: impl IntoIterator<Item = (&'a str, N)>,
) -> String {
    let some = all.into_iter().filter(|(_, count)| *count > N::default());
    some.map(|(of, count)| format!("{count} {of}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use console::measure_text_width;
    use serde_json::{Value, json};

    #[test]
    fn status_tables_fit_the_terminal_and_keep_essential_columns() {
        let tunnel = json!({
            "id": "11-48213", "worker": 11, "endpoint": "a-shop-with-a-name-of-some-length.eu-central", "calls": 12345,
            "agent": {"id": "build-agent-7.internal.example.com", "software": "pico/0.1.0"},
            "peer": "[2001:db8:85a3::8a2e:370:7334]:51234", "subject": "ci@example.com",
            "protocol": "http", "state": "available", "paused": false,
            "rtt_ms": 12.5, "age_seconds": 90_000,
        });
        let node = json!({
            "id": "pico-0.pico.default.svc.cluster.local", "boot": "0f", "this": true, "state": "suspect",
            "address": "[2001:db8:85a3::8a2e:370:7334]:8004", "version": "0.1.0",
            "endpoints": 12345, "rtt_ms": 12.5, "links": {"up": 4, "dialing": 2, "avoided": 1},
            "age_seconds": 90_000,
        });
        let list = |name: &str, one: &Value| {
            json!({"node": "n", "total": 1, "next": null, "complete": true, name: [one]})
                .to_string()
        };
        for width in [60, 80, 120] {
            let shown = [
                format_tunnels(&mut |_, _| Ok(list("tunnels", &tunnel)), Some(9), Some(width)),
                format_nodes(&mut |_, _| Ok(list("nodes", &node)), Some(9), Some(width)),
            ];
            for (table, matters) in
                shown.into_iter().zip([["a-shop-with", "12345"], ["pico-0.", "suspect"]])
            {
                let table = table.expect("the response is valid");
                assert!(table.lines().all(|line| measure_text_width(line) <= width), "{table}");
                assert!(matters.iter().all(|word| table.contains(word)), "{table}");
                println!("{table}");
            }
        }
    }
}
