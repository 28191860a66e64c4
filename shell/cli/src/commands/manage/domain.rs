//! `pico domain`.

use super::output::{self, Row, format_details};
use super::requests::{
    get, get_if_exists, parse, replace_if_match, send_unconditional, warn_if_unchanged,
};
use super::{
    api_command, arg_value, command_group, endpoint_arg, list_command, positional_arg,
    tenant_filter_flag,
};
use crate::commands::admin::Session;
use crate::commands::confirmation::confirmation_flag;
use crate::commands::flag;
use crate::commands::table::Table;
use clap::{ArgMatches, Command};
use http::Method;
use pico_core::internal::api::management::Domain;
use pico_core::internal::management::{owning_tenant, parse_tenant_name};
use pico_io::folder::target::percent_encode;
use pico_io::log::escape;
use pico_io::run::Failure;
use serde_json::{Value, json};
use std::io;

pub(super) fn command() -> Command {
    let host = || positional_arg("host", "The domain, such as api.example.org or '*.example.org'");
    let endpoint = positional_arg("endpoint", "Name of the endpoint, such as acme-api");
    let claimant = positional_arg("endpoint", "Remove only the domain or claim of this endpoint")
        .required(false);
    let take = flag("move", "Take the domain even if it serves another tenant");
    let actions = [
        api_command(
            "add",
            "Add a domain, or move it to another endpoint",
            [host(), endpoint, take, confirmation_flag()],
        )
        .aliases(["set", "update"]),
        list_command(
            "List the domains and their status",
            tenant_filter_flag(),
            &["active", "pending", "failed"],
        ),
        api_command("show", "Show a domain's status and missing DNS records", [host()])
            .alias("status"),
        api_command("remove", "Remove a domain", [host(), claimant, confirmation_flag()]),
    ];
    command_group(("domain", "Serve an endpoint on a custom domain"), HELP, actions)
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let host = arg_value(matches, "host").unwrap_or_default();
    let target = format!("/domains/{}", percent_encode(host));
    let response = match verb {
        "list" => return output::print_list::<Domain>(session, "/domains", &["tenant"], matches),
        "remove" => return remove(&target, host, matches, session),
        "add" => add(&target, matches, session)?,
        _ => get(session, &target)?,
    };
    let domain: Domain = parse(&response)?;
    let mut text = format_details(&domain);
    let mut records = Table::new(&["NAME", "TYPE", "VALUE"]);
    let kinds: Vec<_> = domain.missing_records.iter().map(|record| record.kind.as_str()).collect();
    let advice = advice_for_records(&kinds);
    for record in domain.missing_records {
        records.add_row([record.name, record.kind, record.value]);
    }
    if records.len() > 0 {
        // People copy these values, so they must not be truncated.
        text = format!("{text}\nIf you have not done so, {advice}:\n{}", records.render(None));
    }
    output::print(matches, &response, &text)
}

/// Explains which of the missing records to create, given their types. Some are alternatives.
fn advice_for_records(kinds: &[&str]) -> &'static str {
    if kinds.contains(&"ALIAS") {
        "create the CNAME record. An apex name cannot have one, and instead needs the ALIAS record"
    } else if kinds.contains(&"CNAME") && kinds.contains(&"TXT") {
        "create the CNAME record. An apex name cannot have one, and instead needs the TXT record \
         and an A record with the server's address"
    } else {
        "create these DNS records"
    }
}

fn remove(
    target: &str,
    host: &str,
    matches: &ArgMatches,
    session: &mut Session,
) -> Result<(), Failure> {
    let Some(endpoint) = &endpoint_arg(matches, session) else {
        let what = format!("the domain {host}");
        return output::delete_object(session, target, &what, matches);
    };
    let target = format!("{target}?endpoint={}", percent_encode(endpoint));
    let response = send_unconditional(session, Method::DELETE, &target, &Value::Null)?;
    let text = format!("Deleted the domain {host} of {endpoint}.");
    output::print(matches, &response, &escape(&text))
}

fn add(target: &str, matches: &ArgMatches, session: &mut Session) -> io::Result<Value> {
    let endpoint = &endpoint_arg(matches, session).unwrap_or_default();
    let before = get_if_exists(session, target)?;
    let current: Option<Domain> = before.as_ref().map(parse).transpose()?;
    if let Some(held) =
        current.as_ref().filter(|domain| domain.verified && !matches.get_flag("move"))
        && let Ok(name) = parse_tenant_name(owning_tenant(&held.endpoint))
        && !name.eq_ignore_ascii_case(owning_tenant(endpoint))
        && get_if_exists(session, &format!("/tenants/{name}"))?.is_some()
    {
        return Err(io::Error::other(format!(
            "nothing changed, because {} serves the tenant {name}; pass --move to take it",
            escape(&held.name)
        )));
    }
    let etag = current.map(|domain| domain.common.etag);
    replace_if_match(session, target, etag.as_deref(), &json!({ "endpoint": endpoint }))
        .inspect(|after| warn_if_unchanged(before.as_ref(), after))
}

impl Row for Domain {
    const ITEMS_FIELD: &str = "domains";
    const COLUMNS: &[&str] = &["DOMAIN", "ENDPOINT", "STATUS", "DETAILS"];
    const OPTIONAL_COLUMNS: &[&str] = &["DETAILS"];

    fn cells(&self) -> Vec<String> {
        [&self.name, &self.endpoint, &self.status, &self.message].map(String::clone).into()
    }
}

const HELP: &str = "\
With automatic HTTPS, a domain gets its certificate once its DNS record leads to the cluster. It is
ready when its status is active. Repeat add to check the DNS records immediately.

Examples:
  pico domain add api.example.org acme-api
  pico domain add '*.home.example.org' alice-home
  pico domain show api.example.org";

#[cfg(test)]
mod tests {
    use super::advice_for_records;

    #[test]
    fn alternative_records_are_not_all_requested() {
        let all = advice_for_records(&["CNAME", "CNAME"]);
        for kind in ["ALIAS", "TXT"] {
            let advice = advice_for_records(&["CNAME", kind]);
            assert!(advice != all && advice.contains(kind), "{advice}");
        }
    }
}
