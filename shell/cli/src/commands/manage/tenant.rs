//! `pico tenant`.

use super::output::{self, Row, format_time};
use super::requests::{
    ensure_tenant, get, get_if_exists, replace_if_match, update, warn, warn_if_unchanged,
};
use super::{
    adopt_flag, api_command, arg_value, command_group, flag_values, list_command, positional_arg,
    with_adopt,
};
use crate::commands::admin::Session;
use crate::commands::confirmation::{agrees_to, is_interactive};
use crate::commands::revoke::wait_for_next_second;
use crate::commands::{flag, option};
use clap::{Arg, ArgAction, ArgMatches, Command};
use pico_core::internal::api::management::Tenant;
use pico_core::internal::management::parse_tenant_name;
use pico_io::config::{Refusal, parse_bandwidth, parse_count};
use pico_io::log::units;
use pico_io::run::Failure;
use serde_json::{Map, Value, json};
use std::io;

pub(super) fn command() -> Command {
    let name = || {
        positional_arg("name", "The tenant, who owns NAME and NAME-*")
            .value_parser(parse_tenant_name)
    };
    let editing =
        |verb, about| api_command(verb, about, [name()].into_iter().chain(setting_flags()));
    let unset = option(UNSET_METADATA_ARG, "KEY", "Remove this key from the metadata")
        .action(ArgAction::Append);
    let yes = flag("yes", "Do not ask for confirmation on a terminal").short('y');
    let having = option("metadata", "KEY=VALUE", "Show only tenants with this metadata");
    let actions = [
        editing("create", "Create a tenant; an existing one keeps its other settings")
            .arg(flag("new", "Fail if the tenant already exists").help_heading(None))
            .arg(adopt_flag().help_heading(None)),
        list_command("List the tenants", having, &["active", "suspended"]),
        api_command("show", "Show a tenant's limits and metadata", [name()]),
        editing("set", "Change some of a tenant's limits or metadata")
            .arg(unset.help_heading(None)),
        api_command(
            "suspend",
            "Close a tenant's tunnels, and refuse its agents and clients",
            [name()],
        ),
        api_command("resume", "End a suspension", [name()]).alias("unsuspend"),
        api_command("delete", "Delete a tenant and everything that it owns", [name(), yes]),
    ];
    command_group(("tenant", "Create, limit, suspend and delete tenants"), HELP, actions)
}

fn setting_flags() -> [Arg; 6] {
    let number = |name, help| {
        option(name, "NUMBER", help)
            .value_parser(|text: &str| parse_limit(text, |text| parse_count(text, COUNT_MAX)))
    };
    [
        number("endpoints", "Maximum number of online endpoints, or off"),
        number("tunnels", "Maximum number of tunnels, or off"),
        number("requests", "Maximum requests per second, or off"),
        option("bandwidth", "RATE", "Maximum data per second, such as 10MiB or 50Mbit, or off")
            .value_parser(|text: &str| parse_limit(text, parse_bandwidth)),
        option("ports", "NUMBER", "Number of public ports to reserve for the tenant").value_parser(
            |text: &str| {
                text.parse::<u16>().map_err(
                    |_| "expected a count, such as 16; for a certain number, use pico port add",
                )
            },
        ),
        option(
            "metadata",
            "KEY=VALUE",
            "Set a key of the metadata, or merge a JSON object into it",
        )
        .value_parser(parse_metadata)
        .action(ArgAction::Append),
    ]
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let name = arg_value(matches, "name").unwrap_or_default();
    let target = format!("/tenants/{name}");
    let tenant = match verb {
        "list" => return output::print_list::<Tenant>(session, "/tenants", &["metadata"], matches),
        "delete" => {
            confirm_deletion(name, matches)?;
            output::delete_object(session, &target, &format!("the tenant {name}"), matches)?;
            wait_for_next_second();
            return Ok(());
        }
        "create" if matches.get_flag("new") => {
            let body = with_adopt(build_merge_patch(matches, &[]), matches);
            replace_if_match(session, &target, None, &body)?
        }
        "create" => {
            let before = get_if_exists(session, &target)?;
            let body = with_adopt(build_merge_patch(matches, &[]), matches);
            let (tenant, is_new) = ensure_tenant(session, name, &body)?;
            warn_if_unchanged(before.as_ref(), &tenant);
            if !is_new {
                warn(&format!("{name} already exists, and keeps its other settings; see --new"));
            }
            tenant
        }
        "set" => {
            let changes = build_merge_patch(matches, &flag_values(matches, UNSET_METADATA_ARG));
            if changes == json!({}) {
                return Err(Refusal("nothing to change; see pico tenant set --help".into()).into());
            }
            update(session, &target, &changes)?
        }
        "suspend" | "resume" => {
            update(session, &target, &json!({ "suspended": verb == "suspend" }))?
        }
        _ => get(session, &target)?,
    };
    output::print_object::<Tenant>(matches, &tenant)
}

/// Returns the flags as a JSON merge patch, which also removes the metadata keys in `unset`.
fn build_merge_patch(matches: &ArgMatches, unset: &[&str]) -> Value {
    let mut patch = json!({});
    for name in ["endpoints", "tunnels", "requests", "bandwidth"] {
        if let Some(limit) = matches.get_one::<Option<usize>>(name) {
            patch["limits"][name] = json!(limit);
        }
    }
    if let Some(count) = matches.get_one::<u16>("ports") {
        patch["ports"] = json!(count);
    }
    for key in unset {
        patch["metadata"][key] = Value::Null;
    }
    let given = matches.get_many::<Map<String, Value>>("metadata").unwrap_or_default();
    for (key, value) in given.flatten() {
        patch["metadata"][key] = value.clone();
    }
    patch
}

fn confirm_deletion(name: &str, matches: &ArgMatches) -> io::Result<()> {
    if matches.get_flag("yes") || !is_interactive() {
        return Ok(());
    }
    let question =
        format!("Delete {name} with its credentials, rules, domains, ports, history and usage?");
    if agrees_to(&question)? { Ok(()) } else { Err(io::Error::other("nothing was deleted")) }
}

fn parse_limit(
    text: &str,
    parse: fn(&str) -> Result<usize, String>,
) -> Result<Option<usize>, String> {
    if ["off", "none", "unlimited"].contains(&text) {
        return Ok(None);
    }
    parse(text).map(Some).map_err(|why| why + "; off removes the limit")
}

fn parse_metadata(text: &str) -> Result<Map<String, Value>, String> {
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|why| format!("invalid JSON: {why}"));
    }
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.ok_or("expected KEY=VALUE or a JSON object")?;
    Ok(Map::from_iter([(key.into(), value.into())]))
}

impl Row for Tenant {
    const ITEMS_FIELD: &str = "tenants";
    const COLUMNS: &[&str] = &["TENANT", "STATE", "LIMITS", "CREATED", "METADATA"];
    const OPTIONAL_COLUMNS: &[&str] = &["CREATED", "METADATA"];

    fn cells(&self) -> Vec<String> {
        let limits = [
            self.limits.endpoints.map(|count| format!("{count} endpoints")),
            self.limits.tunnels.map(|count| format!("{count} tunnels")),
            self.limits.requests.map(|count| format!("{count} requests/s")),
            self.limits.bandwidth.map(|bytes| units::format_size(bytes) + "/s"),
            self.port_ranges.as_ref().map(|ranges| format!("ports {ranges}")),
        ];
        let limits = limits.into_iter().flatten().reduce(|all, one| all + ", " + &one);
        let state = if self.suspended {
            "suspended"
        } else if self.common.warnings.codes.iter().any(|code| code == "revoked") {
            "revoked"
        } else {
            "active"
        };
        vec![
            self.name.clone(),
            state.into(),
            limits.unwrap_or_else(|| "none".into()),
            format_time(self.common.created),
            if self.metadata.is_empty() { String::new() } else { json!(self.metadata).to_string() },
        ]
    }
}

const UNSET_METADATA_ARG: &str = "unset-metadata";
const COUNT_MAX: usize = 1_000_000_000;

const HELP: &str = "\
A tenant owns the endpoints NAME and NAME-*. The limits on tunnels, requests and bandwidth apply to
each node. Deleting a tenant revokes its tokens and deletes its usage, so run pico usage first.

Examples:
  pico tenant create acme --new --endpoints 10 --bandwidth 50Mbit --metadata plan=pro
  pico tenant set acme --requests 100 --bandwidth off
  pico tenant suspend acme";
