//! `pico rule`.

use super::output::{self, Row};
use super::requests::{find, get, parse, replace, warn};
use super::{action, group, operand, row_limit, tenant_filter, text, texts};
use crate::cli::admin::Session;
use crate::cli::{flag, option};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, ValueHint};
use console::Term;
use pico_core::internal::api::management::Rule;
use pico_core::internal::management::{AccessMode, owner};
use pico_io::config::Refusal;
use pico_io::folder::target::encode;
use pico_io::parse::secret;
use pico_io::run::Failure;
use serde_json::json;
use std::io::{self, IsTerminal as _};

pub(super) fn command() -> Command {
    let endpoint =
        || operand("endpoint", "An endpoint, or 'NAME-*' for those without their own rule");
    let ids = settings().map(|it| it.get_id().clone());
    let about = "Create a rule, or change some of its keys";
    let set = action("set", about, [endpoint()].into_iter().chain(settings()))
        .aliases(["create", "add"])
        .override_usage("pico rule set <ENDPOINT> <OPTIONS>")
        .group(ArgGroup::new("keys").args(ids).required(true).multiple(true));
    let actions = [
        set,
        action("list", "List the rules", [tenant_filter(), row_limit()]),
        action("show", "Show a rule, without its passwords", [endpoint()]),
        action("delete", "Delete a rule with all its restrictions", [endpoint()]),
    ];
    group(
        ("rule", "Restrict an endpoint by login, password, network, method or path"),
        HELP,
        actions,
    )
}

fn settings() -> [Arg; 12] {
    let repeated = |name, value, help| {
        let option = option(name, value, help).action(ArgAction::Append);
        option.value_parser(NonEmptyStringValueParser::new())
    };
    let list = |name, value, help| repeated(name, value, help).value_delimiter(',');
    [
        list("networks", "CIDR,...", "Allow only these client addresses").alias("network"),
        list("methods", "METHOD,...", "Allow only these methods").alias("method"),
        list("paths", "PATH,...", "Allow only these paths, such as '/hooks/*'").alias("path"),
        option("access", "MODE", "Authentication")
            .value_parser(["token", "public", "basic", "login"]),
        list(
            "allow",
            "WHO,...",
            "Require a login as ann@example.com, '*@example.com' or group:NAME",
        ),
        list("public-paths", "PATH,...", "Require no credentials for these paths")
            .alias("public-path"),
        flag("cors-preflight", "Require no credentials for CORS preflight requests"),
        repeated("user", "NAME[:PASSWORD]", "Add a user, or change a password")
            .aliases(["users", "basic-auth"]),
        repeated("remove-user", "NAME", "Remove a user"),
        option("users-file", "FILE", "Replace all users with the NAME:PASSWORD lines of a file")
            .value_hint(ValueHint::FilePath),
        flag("passthrough", "Pass TLS connections through to the service"),
        list("unset", "KEY,...", "Remove a key").alias("clear").value_parser(KEYS),
    ]
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let name = text(matches, "endpoint").unwrap_or_default();
    match verb {
        "set" => set(name, matches, session),
        "list" => output::list::<Rule>(session, "/rules", &["tenant"], matches),
        "delete" => output::delete(session, &path(name), &format!("the rule for {name}"), matches),
        _ => output::show::<Rule>(matches, &get(session, &path(name))?),
    }
}

fn path(endpoint: &str) -> String {
    format!("/rules/{}", encode(endpoint))
}

fn set(name: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let current = find(session, &path(name))?;
    let shared = format!("{}-*", owner(name));
    let hides_shared =
        current.is_none() && name.contains('-') && find(session, &path(&shared))?.is_some();
    // Editing the JSON keeps the restrictions that only a later version of Pico knows.
    let mut body = current.unwrap_or_else(|| json!({}));
    let mut rule: Rule = parse(&body)?;
    let had_users = matches!(rule.access, Some(AccessMode::Basic | AccessMode::Login));
    edit(&mut rule, matches)?;
    if let Some(fields) = body.as_object_mut() {
        let edited = json!(rule);
        fields.retain(|key, _| !KEYS.contains(&key.as_str()));
        fields.extend(KEYS.iter().filter_map(|&key| Some((key.into(), edited.get(key)?.clone()))));
    }
    output::show::<Rule>(matches, &replace(session, &path(name), body["etag"].as_str(), &body)?)?;
    if had_users && rule.access.is_none() {
        warn(&format!(
            "{name} no longer requires a password or a login, and is public unless the server \
             requires tokens"
        ));
    }
    if hides_shared {
        warn(&format!(
            "the rule for {shared} no longer applies to {name}; repeat its restrictions in this \
             rule, or run pico rule delete {name}"
        ));
    }
    Ok(())
}

/// Applies the flags to a rule. Keys without a flag keep their values.
fn edit(rule: &mut Rule, matches: &ArgMatches) -> Result<(), Failure> {
    let unset = texts(matches, "unset");
    let Rule { networks, methods, paths, allow, public_paths, .. } = rule;
    let lists = [
        ("networks", networks),
        ("methods", methods),
        ("paths", paths),
        ("allow", allow),
        ("public-paths", public_paths),
    ];
    for (key, list) in lists {
        if matches.contains_id(key) || unset.contains(&key) {
            *list = texts(matches, key).into_iter().map(String::from).collect();
        }
    }
    let Rule { passthrough, cors_preflight, .. } = rule;
    for (key, enabled) in [("passthrough", passthrough), ("cors-preflight", cors_preflight)] {
        *enabled = (*enabled && !unset.contains(&key)) || matches.get_flag(key);
    }
    rule.access.take_if(|it| *it == AccessMode::Login && unset.contains(&"allow"));
    rule.access.take_if(|_| unset.contains(&"access"));
    if unset.contains(&"users") {
        rule.users.clear();
        rule.access.take_if(|it| *it == AccessMode::Basic);
    }
    edit_users(&mut rule.users, matches)?;
    if let Some(mode) = text(matches, "access") {
        rule.access = parse(&mode.into())?;
    } else if !rule.allow.is_empty() {
        rule.access = Some(AccessMode::Login);
    } else if !rule.users.is_empty() && rule.access != Some(AccessMode::Token) {
        rule.access = Some(AccessMode::Basic);
    }
    let why = match (rule.access == Some(AccessMode::Basic), rule.users.is_empty()) {
        (true, true) => {
            "the rule would have no user; pass --user, or --unset users for no password"
        }
        _ if !rule.users.is_empty() && !rule.allow.is_empty() => {
            "a rule has either passwords or a login; add --unset users or --unset allow"
        }
        (false, false) => "users require --access basic; pass that, or --unset users",
        _ => return Ok(()),
    };
    Err(Refusal(why.into()).into())
}

/// Edits a list of `NAME:PASSWORD`, in which a name alone keeps the current password.
fn edit_users(users: &mut Vec<String>, matches: &ArgMatches) -> Result<(), Failure> {
    if let Some(file) = text(matches, "users-file") {
        *users = read_users(file).map_err(Refusal)?;
    }
    for name in texts(matches, "remove-user") {
        let position = users.iter().position(|line| user_name(line) == name);
        let why = "--remove-user: the rule has no such user; see pico rule show";
        users.remove(position.ok_or_else(|| Refusal(why.into()))?);
    }
    for user in texts(matches, "user") {
        users.retain(|line| user_name(line) != user_name(user));
        let password = (!user.contains(':')).then(|| ask_password(user)).transpose()?;
        users.push(password.map_or_else(|| user.into(), |it| format!("{user}:{it}")));
    }
    Ok(())
}

fn user_name(line: &str) -> &str {
    line.split_once(':').map_or(line, |(name, _)| name)
}

fn read_users(file: &str) -> Result<Vec<String>, String> {
    let text =
        secret::read("--users-file", if file == "-" { "/dev/stdin" } else { file }.as_ref())?;
    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
    let pairs = lines.map(|line| line.split_once(':'));
    let users: Option<Vec<_>> = pairs
        .map(|it| it.map(|(name, password)| [name.trim(), password.trim()].join(":")))
        .collect();
    let expected = "--users-file: expected one or more lines, each with NAME:PASSWORD";
    users.filter(|all| !all.is_empty()).ok_or_else(|| expected.into())
}

/// Reads a password from the terminal without echo, or as one line of standard input.
fn ask_password(user: &str) -> io::Result<String> {
    if !io::stdin().is_terminal() {
        return io::stdin().lines().next().transpose().map(Option::unwrap_or_default);
    }
    let terminal = Term::stderr();
    terminal.write_str(&format!("Password for {}: ", pico_io::log::escape(user)))?;
    terminal.read_secure_line()
}

impl Row for Rule {
    const KEY: &str = "rules";
    const COLUMNS: &[&str] =
        &["ENDPOINT", "ACCESS", "USERS", "NETWORKS", "METHODS", "PATHS", "PUBLIC"];
    const OPTIONAL: &[&str] = &["USERS", "PUBLIC"];

    fn cells(&self) -> Vec<String> {
        let list = |all: &[String]| if all.is_empty() { "all".into() } else { all.join(", ") };
        let access = json!(self.access).as_str().unwrap_or("default").to_owned();
        let preflights = self.cors_preflight.then_some("CORS preflights");
        vec![
            self.endpoint.clone(),
            access + if self.passthrough { ", passthrough" } else { "" },
            [&self.users[..], &self.allow].concat().join(", "),
            list(&self.networks),
            list(&self.methods),
            list(&self.paths),
            self.public_paths
                .iter()
                .map(String::as_str)
                .chain(preflights)
                .collect::<Vec<_>>()
                .join(", "),
        ]
    }
}

const KEYS: [&str; 9] = [
    "networks",
    "methods",
    "paths",
    "access",
    "users",
    "allow",
    "public-paths",
    "cors-preflight",
    "passthrough",
];

const HELP: &str = "\
set changes only the keys that you name, and replaces their lists. --user NAME asks for the
password, or reads it from standard input. A password can be a bcrypt hash. A rule in the server's
endpoints file takes precedence.

Examples:
  pico rule set acme-api --networks 192.0.2.0/24,198.51.100.7
  pico rule set acme-api --user ann --unset networks
  pico rule set acme-app --allow '*@example.com' --public-paths '/hooks/*'
  pico rule set 'acme-*' --users-file acme.htpasswd";
