//! `pico status audit`.

use super::output::{self, Row, format_time};
use super::requests::fetch_pages;
use super::{api_command, row_limit_flag, tenant_filter_flag};
use crate::commands::admin::Session;
use crate::commands::flag;
use clap::{ArgMatches, Command};
use pico_core::internal::api::management::AuditEntry;
use pico_io::run::Failure;

pub(in crate::commands) fn command() -> Command {
    let limit = row_limit_flag().help("Maximum number of rows").default_value("100");
    let watch = flag("watch", "Refresh every two seconds until Ctrl-C");
    api_command(
        "audit",
        "List recent changes and who made them",
        [tenant_filter_flag(), limit, watch],
    )
    .after_help("Example:\n  pico status audit --tenant acme")
}

/// Returns the text to print.
pub(in crate::commands) fn fetch(
    matches: &ArgMatches,
    session: &mut Session,
) -> Result<String, Failure> {
    let page =
        fetch_pages(session, ("/status/audit", AuditEntry::ITEMS_FIELD), &["tenant"], matches)?;
    Ok(if matches.get_flag("json") {
        format!("{page:#}")
    } else {
        output::format_table::<AuditEntry>(&page)?
    })
}

impl Row for AuditEntry {
    const ITEMS_FIELD: &str = "changes";
    const COLUMNS: &[&str] = &["TIME", "BY", "ACTION", "OBJECT", "FIELDS", "TOKEN", "NODE"];
    const OPTIONAL_COLUMNS: &[&str] = &["NODE", "TOKEN", "FIELDS"];

    fn cells(&self) -> Vec<String> {
        vec![
            format_time(self.time),
            format!("{} {}", self.role.name(), self.actor).trim_end().into(),
            self.action.clone(),
            self.object.clone(),
            self.fields.join(", "),
            self.token_id.clone(),
            self.node.clone(),
        ]
    }
}
