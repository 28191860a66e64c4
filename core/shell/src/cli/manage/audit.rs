//! `pico status audit`.

use super::output::{self, Row, time};
use super::requests::fetch_pages;
use super::{api_command, row_limit, tenant_filter};
use crate::cli::admin::Session;
use crate::cli::flag;
use clap::{ArgMatches, Command};
use pico_core::internal::api::management::AuditEntry;
use pico_io::run::Failure;

pub(in crate::cli) fn command() -> Command {
    let limit = row_limit().help("Maximum number of rows").default_value("100");
    let watch = flag("watch", "Refresh every two seconds until Ctrl-C");
    api_command("audit", "List recent changes and who made them", [tenant_filter(), limit, watch])
        .after_help("Example:\n  pico status audit --tenant acme")
}

/// Returns the text to print.
pub(in crate::cli) fn fetch(
    matches: &ArgMatches,
    session: &mut Session,
) -> Result<String, Failure> {
    let page = fetch_pages(session, ("/status/audit", AuditEntry::KEY), &["tenant"], matches)?;
    Ok(if matches.get_flag("json") {
        format!("{page:#}")
    } else {
        output::table::<AuditEntry>(&page)?
    })
}

impl Row for AuditEntry {
    const KEY: &str = "changes";
    const COLUMNS: &[&str] = &["TIME", "BY", "ACTION", "OBJECT", "FIELDS", "TOKEN", "NODE"];
    const OPTIONAL: &[&str] = &["NODE", "TOKEN", "FIELDS"];

    fn cells(&self) -> Vec<String> {
        vec![
            time(self.time),
            format!("{} {}", self.role, self.actor).trim_end().into(),
            self.action.clone(),
            self.object.clone(),
            self.fields.join(", "),
            self.token_id.clone(),
            self.node.clone(),
        ]
    }
}
