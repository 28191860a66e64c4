//! `pico status clients`: who has recently used the endpoints.

use super::units::format_age;
use super::view;
use crate::commands::option;
use crate::commands::table::Table;
use clap::{Arg, Command};
use pico_core::internal::api::traffic::Clients;

/// Adds the arguments and the help of `pico status clients`.
pub(super) fn add_args(command: Command) -> Command {
    command.after_help(HELP).args([
        Arg::new("endpoint").value_name("ENDPOINT").help("List only this endpoint's clients"),
        option("limit", "NUMBER", "Maximum number of rows, up to 1000 [default: 100]"),
    ])
}

pub(super) fn format_clients(found: &Clients, width: Option<usize>) -> String {
    if !found.enabled {
        return "the nodes keep no list of clients (admin.recent-clients)".into();
    }
    let heads = &["ENDPOINT", "ADDRESS", "USER", "REQUESTS>", "REFUSED>", "OPEN>", "LAST VISIT>"];
    let mut table = Table::new(heads).with_optional_columns(&["OPEN", "REFUSED"]);
    for client in &found.clients {
        table.add_row([
            view::with_protocol(client.endpoint.clone(), Some(&client.protocol)),
            client.address.map(|address| address.to_string()).unwrap_or_default(),
            client.user.clone().unwrap_or_else(|| "-".into()),
            client.requests.to_string(),
            client.refused.to_string(),
            client.open.to_string(),
            format!("{} ago", format_age(client.age_ms)),
        ]);
    }
    let footer = match (found.clients.is_empty(), found.truncated) {
        (true, _) => "none",
        (false, true) => "more clients exist; see pico status clients --limit",
        (false, false) => "",
    };
    table.render(width) + footer
}

const HELP: &str = "\
Covers the whole cluster and the past hour. Clients with an open connection come first, and then
the most recent ones. REQUESTS also counts TCP connections and UDP flows.

Examples:
  pico status clients
  pico status clients my-endpoint --watch";
