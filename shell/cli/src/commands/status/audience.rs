//! `pico explain URL`: shows who can reach an address, and why (`spec/management.md`).

use super::{missing, view};
use crate::commands::admin::Session;
use crate::commands::table::{format_key_values, terminal_width};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pico_core::internal::api::Envelope;
use pico_core::internal::api::access::{Address, Explanation};
use pico_io::log;
use pico_io::run::Failure;

pub(super) fn explain(session: &mut Session, url: &str, as_json: bool) -> Result<(), Failure> {
    // A query or a fragment does not affect access, and can contain a secret.
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let url = utf8_percent_encode(url, NON_ALPHANUMERIC);
    let json = session.get(&format!("/status/access?url={url}"))?;
    if as_json {
        log::write_stdout(&json)?;
        return Ok(());
    }
    let found: Envelope<Explanation> = view::parse_response(&json)?;
    let addresses = &found.fields.addresses;
    let differs = addresses.windows(2).any(|pair| pair[0].nodes != pair[1].nodes);
    let mut sections: Vec<_> = addresses.iter().map(|address| describe(address, differs)).collect();
    sections.extend(differs.then(|| NODES_DIFFER_MESSAGE.into()));
    sections.extend(missing::warning(&found.missing));
    log::write_stdout(&sections.join("\n"))?;
    Ok(())
}

fn describe(address: &Address, names_nodes: bool) -> String {
    let state = if address.online { "online" } else { "offline" };
    let mut lines = vec![
        ("address", address.address.clone()),
        ("endpoint", format!("{} ({}, {state})", address.endpoint, address.protocol)),
    ];
    if names_nodes {
        lines.push(("nodes", address.nodes.join(", ")));
    }
    lines.push(("access", address.audience.clone()));
    for condition in &address.conditions {
        lines.push(("because", format!("{} ({})", condition.text, condition.source)));
    }
    if address.conditions.is_empty() {
        lines.push(("because", "no restriction of a rule or an agent applies".into()));
    }
    if address.sticky {
        lines.push(("routing", "each client address stays with one replica (--sticky)".into()));
    }
    if address.standby {
        lines.push(("routing", "a standby serves while no other agent can (--standby)".into()));
    }
    lines.extend(address.advice.clone().map(|advice| ("remedy", advice)));
    format_key_values(&lines, terminal_width())
}

const NODES_DIFFER_MESSAGE: &str =
    "The nodes differ, and a client can choose its node. The most open one is listed first.";
