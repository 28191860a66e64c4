//! `pico credential`.

use super::output::{self, Row, format_details, format_time};
use super::requests::{get, parse, send_unconditional, update, warn};
use super::{api_command, arg_value, command_group, list_command, positional_arg};
use crate::commands::admin::Session;
use crate::commands::token::{parse_lifetime, parse_pattern};
use crate::commands::{flag, option, short_name};
use clap::{ArgAction, ArgGroup, ArgMatches, Command};
use http::Method;
use pico_core::auth::EndpointPattern;
use pico_core::internal::api::management::Credential;
use pico_core::internal::management::{Scope, parse_tenant_name};
use pico_io::log::{self, escape};
use pico_io::run::Failure;
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _};
use std::time::Duration;

pub(super) fn command() -> Command {
    let tenant = || positional_arg("tenant", "Name of the tenant").value_parser(parse_tenant_name);
    let id = || positional_arg("id", "ID of the credential").value_parser(parse_credential_id);
    let description = || option("description", "TEXT", "What the credential is used for");
    let create = [
        tenant(),
        description(),
        option("scope", "SCOPE", "read only sees status; manage also changes rules and domains")
            .value_parser(["connect", "read", "manage"])
            .default_value("connect"),
        option("endpoint", "PATTERN", "Allow only these endpoints; * matches any characters")
            .alias("endpoints")
            .value_parser(parse_pattern)
            .value_delimiter(',')
            .action(ArgAction::Append),
        flag("plain-names", "Also allow every name that no other tenant owns")
            .conflicts_with("endpoint"),
        option("lifetime", "DURATION", "Time until the token expires [default: never]")
            .value_parser(parse_lifetime),
        flag("invite", "Print only the invite, for pico login").conflicts_with("json"),
    ];
    let extension = option("lifetime", "DURATION", "New time until the token expires, or never")
        .value_parser(|text: &str| (text != "never").then(|| parse_lifetime(text)).transpose());
    let changes = ArgGroup::new("changes").args(["description", "lifetime"]);
    let actions = [
        api_command("create", "Create a credential, and print its token once", create),
        list_command(
            "List a tenant's credentials and their last use",
            tenant(),
            &["active", "expired", "revoked"],
        ),
        api_command("show", "Show a credential, without its token", [tenant(), id()]),
        api_command(
            "set",
            "Extend or describe a credential",
            [tenant(), id(), description(), extension],
        )
        .group(changes.required(true).multiple(true)),
        api_command("delete", "Delete a credential, and close its tunnels", [tenant(), id()])
            .alias("revoke"),
    ];
    command_group(("credential", "Create and delete the tokens of a tenant"), HELP, actions)
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let [tenant, id] = ["tenant", "id"].map(|name| arg_value(matches, name).unwrap_or_default());
    let all = format!("/tenants/{tenant}/credentials");
    let target = format!("{all}/{id}");
    match verb {
        "create" => create(&all, matches, session),
        "list" => output::print_list::<Credential>(session, &all, &[], matches),
        "delete" => {
            output::delete_object(session, &target, &format!("the credential {id}"), matches)
        }
        "set" => {
            let mut patch = json!({});
            if let Some(description) = arg_value(matches, "description") {
                patch["description"] = description.into();
            }
            match matches.get_one::<Option<Duration>>("lifetime") {
                Some(Some(lifetime)) => patch["lifetime"] = lifetime.as_secs().into(),
                Some(None) => patch["expires"] = Value::Null,
                None => {}
            }
            output::print_object::<Credential>(matches, &update(session, &target, &patch)?)
        }
        _ => output::print_object::<Credential>(matches, &get(session, &target)?),
    }
}

fn create(target: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let endpoints = matches.get_many::<EndpointPattern>("endpoint").map(|all| {
        all.map(|pattern| short_name::for_object(session, pattern.as_str())).collect::<Value>()
    });
    let mut body = json!({
        "description": arg_value(matches, "description"),
        "scope": arg_value(matches, "scope"),
        "endpoints": endpoints,
        "lifetime": matches.get_one::<Duration>("lifetime").map(Duration::as_secs),
    });
    if matches.get_flag("plain-names") {
        body["plain_names"] = true.into();
    }
    let response = send_unconditional(session, Method::POST, target, &body)?;
    let credential: Credential = parse(&response)?;
    let token = escape(parse(&response["token"])?);
    let invite = credential.invite.as_deref().map(escape);
    let text = if matches.get_flag("invite") {
        if invite.is_none() {
            warn("printing the token, because the node needs proxy.public-url to create an invite");
        }
        invite.unwrap_or(token)
    } else if io::stdout().is_terminal() {
        let invite = invite.map(|invite| format!("\nInvite, for pico login:\n{invite}"));
        format!("{}\nToken:\n{token}\n{}", format_details(&credential), invite.unwrap_or_default())
            .into()
    } else {
        token
    };
    pico_io::sys::private::restrict_stdout();
    output::print(matches, &response, &text)?;
    let id = escape(&credential.id);
    log::write_stderr(&format!("created the credential {id}; its token cannot be shown again"));
    Ok(())
}

/// Checks an ID, so that a token in its place never becomes part of a URL.
fn parse_credential_id(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let expected = "expected 16 hex digits, as in pico credential list or pico token show";
    is_valid.then(|| text.to_ascii_lowercase()).ok_or(expected)
}

impl Row for Credential {
    const ITEMS_FIELD: &str = "credentials";
    const COLUMNS: &[&str] = &[
        "ID",
        "SCOPE",
        "ENDPOINTS",
        "CREATED",
        "CREATED BY",
        "EXPIRES",
        "LAST USED",
        "DESCRIPTION",
    ];
    const OPTIONAL_COLUMNS: &[&str] = &["CREATED", "CREATED BY", "ENDPOINTS", "EXPIRES"];

    fn cells(&self) -> Vec<String> {
        let scope = match self.scope {
            Scope::Connect => "connect",
            Scope::Read => "read",
            Scope::Manage => "manage",
        };
        let mark = if self.state == "expired" { " (expired)" } else { "" };
        let creator = self.created_by.as_ref().map(|creator| match creator.role.name() {
            "tenant" => format!("credential {}", creator.token_id),
            role => format!("{role} {}", creator.actor).trim_end().into(),
        });
        vec![
            self.id.clone(),
            [scope, if self.revoked { " (revoked)" } else { mark }].concat(),
            self.endpoints
                .iter()
                .map(String::as_str)
                .chain(self.plain_names.then_some("plain names"))
                .collect::<Vec<_>>()
                .join(", "),
            format_time(self.common.created),
            creator.unwrap_or_default(),
            format_time(self.expires),
            format_time(self.last_used),
            self.description.clone(),
        ]
    }
}

const HELP: &str = "\
The cluster stores only a hash of each token. If the output is not a terminal, create prints only
the token. To rotate a credential, create a new one, give it to the agent, and delete the old one.
With the scope connect, a token reaches a private endpoint only if --endpoint names that endpoint,
or if the endpoint's agent has the same token.

Examples:
  pico credential create acme --endpoint acme-api > acme.token
  pico credential create acme --scope manage --invite
  pico credential set acme 7f3a9c2e51d04b68 --lifetime 30d
  pico credential delete acme 7f3a9c2e51d04b68";
