//! `pico rule`.

use super::output::{self, Row};
use super::requests::{get, get_if_exists, parse, replace_if_match, warn_if_unchanged};
use super::{
    api_command, arg_value, command_group, flag_values, list_command, positional_arg,
    tenant_filter_flag,
};
use crate::commands::admin::Session;
use crate::commands::confirmation::{self, confirmation_flag};
use crate::commands::{flag, option, password, short_name};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, ValueHint};
use pico_core::internal::rules::{AccessMode, KEYS, RuleKeys, clean, clean_user};
use pico_io::config::{Refusal, parse_user_line};
use pico_io::folder::target::percent_encode;
use pico_io::parse::secret;
use pico_io::run::Failure;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(super) fn command() -> Command {
    let endpoint =
        || positional_arg("endpoint", "An endpoint, or 'NAME-*' for all with that prefix");
    let ids = setting_flags().map(|flag| flag.get_id().clone());
    let about = "Create a rule, or change some of its keys";
    let set = api_command("set", about, [endpoint()].into_iter().chain(setting_flags()))
        .aliases(["create", "add"])
        .arg(confirmation_flag().help_heading(None))
        .override_usage("pico rule set <ENDPOINT> <OPTIONS>")
        .group(ArgGroup::new("keys").args(ids).required(true).multiple(true));
    let actions = [
        set,
        list_command("List the rules", tenant_filter_flag(), &["active", "overridden", "conflict"]),
        api_command("show", "Show a rule, without its passwords", [endpoint()]),
        api_command(
            "delete",
            "Delete a rule with all its restrictions",
            [endpoint(), confirmation_flag()],
        ),
    ];
    command_group(
        ("rule", "Restrict an endpoint by login, password, network, method or path"),
        HELP,
        actions,
    )
}

fn setting_flags() -> impl Iterator<Item = Arg> {
    let repeated = |name, value, help| {
        let option = option(name, value, help).action(ArgAction::Append);
        option.value_parser(NonEmptyStringValueParser::new())
    };
    let keys = KEYS.iter().map(move |key| match key.placeholder() {
        Some(value) => repeated(key.name, value, key.help).aliases(key.name.strip_suffix('s')),
        None => flag(key.name, key.help),
    });
    keys.chain([
        option("access", "MODE", "Authentication").value_parser(AccessMode::ALL.map(|mode| mode.0)),
        repeated("user", "NAME[:PASSWORD]", "Add a user, or change a password")
            .aliases(["users", "basic-auth"]),
        repeated("remove-user", "NAME", "Remove a user"),
        option("users-file", "FILE", "Replace all users with the NAME:PASSWORD lines of a file")
            .value_hint(ValueHint::FilePath),
        repeated("unset", "KEY,...", "Remove a key")
            .value_delimiter(',')
            .alias("clear")
            .value_parser(key_names().collect::<Vec<_>>()),
    ])
}

fn key_names() -> impl Iterator<Item = &'static str> {
    KEYS.iter().map(|key| key.name).chain(["access", "users"])
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let name = clean(arg_value(matches, "endpoint").unwrap_or_default());
    let name = &short_name::for_object(session, &name);
    match verb {
        "set" => set(name, matches, session),
        "list" => output::print_list::<Rule>(session, "/rules", &["tenant"], matches),
        "delete" => {
            let what = format!("the rule for {name}");
            output::delete_object(session, &rule_api_path(name), &what, matches)
        }
        _ => output::print_object::<Rule>(matches, &get(session, &rule_api_path(name))?),
    }
}

fn rule_api_path(endpoint: &str) -> String {
    format!("/rules/{}", percent_encode(endpoint))
}

fn set(name: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let current = get_if_exists(session, &rule_api_path(name))?;
    // Editing the JSON keeps the restrictions that only a later version of Pico knows.
    let Rule(mut rule) = current.as_ref().map(parse).transpose()?.unwrap_or_default();
    let had_denylist = rule.contains_key("deny-networks");
    apply_flags(&mut rule, matches)?;
    if had_denylist && !key_names().any(|key| rule.get(key).is_some_and(|value| *value != false)) {
        let why = format!("an empty rule would replace a wider one; run pico rule delete {name}");
        return Err(Refusal(why).into());
    }
    // The server keeps or chooses `inherit` if the request omits it.
    if flag_values(matches, "unset").contains(&"inherit") {
        rule.entry("inherit").or_insert(Value::Bool(false));
    }
    if rule.is_empty() {
        let why = format!("nothing changed, because {name} has no rule; see pico rule list");
        return Err(Refusal(why).into());
    }
    // Warnings can exceed the size of a request.
    rule.retain(|key, _| !key.starts_with("warning"));
    let body = Value::Object(rule);
    let saved = replace_if_match(session, &rule_api_path(name), body["etag"].as_str(), &body)?;
    output::print_object::<Rule>(matches, &saved)?;
    warn_if_unchanged(current.as_ref(), &saved);
    Ok(())
}

/// Applies the flags to a rule. Keys without a flag keep their values.
fn apply_flags(rule: &mut Map<String, Value>, matches: &ArgMatches) -> Result<(), Failure> {
    let unset = flag_values(matches, "unset");
    rule.retain(|key, _| !unset.contains(&key.as_str()));
    let mut keys = RuleKeys::default();
    for key in KEYS {
        let values = match key.placeholder() {
            Some(_) => flag_values(matches, key.name),
            None => Vec::from_iter(matches.get_flag(key.name).then_some("true")),
        };
        for value in values {
            key.set(&mut keys, value).map_err(|why| Refusal(format!("--{}: {why}", key.name)))?;
        }
    }
    rule.extend(parse::<Map<_, _>>(&json!(keys))?);
    let mut users = rule.remove("users").as_ref().map(parse).transpose()?.unwrap_or_default();
    edit_users(&mut users, matches)?;
    let has_users = !users.is_empty();
    let has_allow = rule.contains_key("allow");
    let before = rule.remove("access");
    let access = match before.as_ref().and_then(Value::as_str) {
        _ if matches.contains_id("access") => arg_value(matches, "access"),
        _ if has_allow => Some("login"),
        before if has_users && before != Some("token") => Some("basic"),
        Some("login") if unset.contains(&"allow") => None,
        Some("basic") if unset.contains(&"users") => None,
        before => before,
    };
    rule.extend(access.map(|mode| ("access".into(), mode.into())));
    rule.extend(has_users.then(|| ("users".into(), users.into())));
    let why = match (access == Some("basic"), has_users) {
        _ if unset.contains(&"access") && (has_users || has_allow) => {
            "--unset access: the rule would still require its password or login; to remove that, \
             pass --unset users or --unset allow"
        }
        (true, false) => {
            "the rule would have no user; pass --user, or --unset users for no password"
        }
        (_, true) if has_allow => {
            "a rule has either passwords or a login; add --unset users or --unset allow"
        }
        (false, true) => "users require --access basic; pass that, or --unset users",
        _ => return Ok(()),
    };
    Err(Refusal(why.into()).into())
}

/// Edits a list of `NAME:PASSWORD`, in which a name alone keeps the current password.
fn edit_users(users: &mut Vec<String>, matches: &ArgMatches) -> Result<(), Failure> {
    if let Some(file) = arg_value(matches, "users-file") {
        *users = read_users(file).map_err(Refusal)?;
    }
    for name in flag_values(matches, "remove-user") {
        let position = users.iter().position(|line| user_name(line) == name);
        let why = "--remove-user: the rule has no such user; see pico rule show";
        users.remove(position.ok_or_else(|| Refusal(why.into()))?);
    }
    for user in &flag_values(matches, "user").into_iter().map(clean_user).collect::<Vec<_>>() {
        if user.split_once(',').is_some_and(|(a, b)| a.contains(':') && b.contains(':')) {
            let why =
                "--user: the comma is part of the password; repeat the flag for several users";
            confirmation::require(why, matches)?;
        }
        users.retain(|line| user_name(line) != user_name(user));
        users.push(password::complete(user)?);
    }
    Ok(())
}

fn user_name(line: &str) -> &str {
    line.split_once(':').map_or(line, |(name, _)| name)
}

fn read_users(file: &str) -> Result<Vec<String>, String> {
    let text =
        secret::read("--users-file", if file == "-" { "/dev/stdin" } else { file }.as_ref())?;
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let users: Option<Vec<_>> = lines.map(|line| parse_user_line(line).ok()).collect();
    let expected = "--users-file: expected one or more lines, each with NAME:PASSWORD";
    users.filter(|all| !all.is_empty()).ok_or_else(|| expected.into())
}

/// A rule as the management API returns it.
#[derive(Default, Deserialize)]
struct Rule(Map<String, Value>);

impl Rule {
    /// Returns whether the server reports that the paths of `key` are not public.
    fn is_restricted(&self, key: &str) -> bool {
        let code = key.replace('-', "_") + "_restricted";
        let codes = self.0.get("warning_codes").and_then(Value::as_array);
        codes.is_some_and(|all| all.contains(&code.into()))
    }
}

impl Row for Rule {
    const ITEMS_FIELD: &str = "rules";
    const COLUMNS: &[&str] =
        &["ENDPOINT", "ACCESS", "USERS", "NETWORKS", "METHODS", "PATHS", "PUBLIC", "OTHER"];
    const OPTIONAL_COLUMNS: &[&str] = &["USERS", "PUBLIC", "OTHER"];

    fn cells(&self) -> Vec<String> {
        let inherits = self.0.contains_key("inherit");
        let items = |key: &&str| match self.0.get(*key) {
            Some(Value::Array(all)) => all.iter().filter_map(Value::as_str).collect(),
            Some(Value::String(one)) => vec![one.as_str()],
            Some(Value::Bool(true)) if *key == "cors-preflight" => vec!["CORS preflights"],
            Some(Value::Bool(true)) if *key == "passthrough" => vec!["passthrough"],
            Some(Value::Bool(true)) => vec!["true"],
            _ if inherits && ["access", "networks", "methods", "paths"].contains(key) => {
                vec!["inherited"]
            }
            _ if *key == "access" => vec!["default"],
            _ if ["networks", "methods", "paths"].contains(key) => vec!["all"],
            _ => Vec::new(),
        };
        let public = ["public-paths", "open-paths", "cors-preflight"].into_iter();
        let public: Vec<_> = public.filter(|key| !self.is_restricted(key)).collect();
        let public = public.join(" ");
        let columns = [
            "endpoint",
            "access passthrough",
            "users allow",
            "networks",
            "methods",
            "paths",
            public.as_str(),
        ];
        let cell = |keys: &str| {
            let mut all: Vec<_> = keys.split(' ').flat_map(|key| items(&key)).collect();
            // A path can be both public and open.
            let mut seen = BTreeSet::new();
            all.retain(|item| seen.insert(*item));
            all.join(", ")
        };
        let has_column =
            |key: &&str| columns.iter().any(|column| column.split(' ').any(|word| word == *key));
        let others = KEYS.iter().map(|key| key.name).filter(|key| !has_column(key));
        let others = others.filter(|key| self.0.contains_key(*key));
        let note = |key| if self.is_restricted(key) { " (restricted)" } else { "" };
        let others: Vec<_> =
            others.map(|key| format!("{key}: {}{}", cell(key), note(key))).collect();
        columns.map(cell).into_iter().chain([others.join("; ")]).collect()
    }
}

const HELP: &str = "\
set changes only the keys that you name, and replaces their lists. --user NAME asks for the
password, or reads it from standard input. A password can be a bcrypt hash.

With --inherit, a rule adds to the rule for 'NAME-*' and to the server's endpoints file. That is the
default for new rules. With --unset inherit, it replaces the rule for 'NAME-*'.

Examples:
  pico rule set acme-api --networks 192.0.2.0/24,198.51.100.7
  pico rule set acme-api --user ann --unset networks
  pico rule set acme-app --allow '*@example.com' --public-paths '/hooks/*'
  pico rule set acme-ci --networks 192.0.2.0/24 --open-paths '/hooks/*'
  pico rule set acme-blog --user ann --protected-paths '/admin/*'
  pico rule set 'acme-*' --users-file acme.htpasswd";
