//! `pico usage`.

use super::output::{self, Row};
use super::requests::{fetch_pages, parse};
use super::{api_command, row_limit_flag, tenant_filter_flag};
use crate::commands::admin::Session;
use crate::commands::{flag, option};
use clap::{Arg, ArgAction, ArgMatches, Command};
use pico_core::internal::api::management::Usage;
use pico_io::log::{escape, units};
use pico_io::run::Failure;

pub(super) fn command() -> Command {
    let arguments = [
        tenant_filter_flag(),
        option("period", "PERIOD", "The time that one row covers")
            .alias("by")
            .value_parser(["day", "month"])
            .default_value("day"),
        option("from", "DATE", "First day or month, as YYYY-MM-DD or YYYY-MM"),
        option("to", "DATE", "Last day or month, inclusive"),
        Arg::new("final")
            .long("final")
            .num_args(0)
            .default_missing_value("true")
            .action(ArgAction::Set)
            .requires("to")
            .help("Fail unless the usage up to --to is complete and can no longer change"),
        row_limit_flag(),
        flag("csv", "Print CSV with exact numbers").conflicts_with("json"),
    ];
    api_command("usage", "Show each tenant's requests, connections and bytes", arguments)
        .after_help(HELP)
}

pub(super) fn run(matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let filters = ["tenant", "period", "from", "to", "final"];
    if !matches.get_flag("csv") {
        return output::print_list::<Usage>(session, "/usage", &filters, matches);
    }
    let page = fetch_pages(session, ("/usage", Usage::ITEMS_FIELD), &filters, matches)?;
    let mut csv = Usage::CSV_HEADER.to_owned();
    for row in parse::<Vec<Usage>>(&page[Usage::ITEMS_FIELD])? {
        csv.extend(["\n", &escape(&row.to_csv())]);
    }
    output::print(matches, &page, &csv)
}

impl Row for Usage {
    const ITEMS_FIELD: &str = "usage";
    const COLUMNS: &[&str] = &["TENANT", "PERIOD", "REQUESTS>", "CONNECTIONS>", "IN>", "OUT>"];
    const OPTIONAL_COLUMNS: &[&str] = &[];

    fn cells(&self) -> Vec<String> {
        vec![
            self.tenant.clone(),
            self.period.clone(),
            self.requests.to_string(),
            self.connections.to_string(),
            units::format_size(self.bytes_in),
            units::format_size(self.bytes_out),
        ]
    }
}

const HELP: &str = "\
The numbers cover the whole cluster, and are kept for 13 months. Days and months are in UTC. IN is
the data from clients, and OUT is the data to clients.

Examples:
  pico usage --tenant acme
  pico usage --period month --from 2027-01 --to 2027-03 --final --csv > usage.csv";
