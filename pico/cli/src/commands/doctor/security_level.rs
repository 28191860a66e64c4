//! Lists what security level 3 would change on a server (`spec/protection.md`).

use super::context::Context;
use super::{Outcome, Problem, join_with_commas};
use crate::commands::admin::Session;
use crate::commands::cert::shell_quote_path;
use pico_core::internal::api::problems::Kind;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;

#[expect(clippy::unnecessary_wraps, reason = "all checks have the same signature")]
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let Some(node) = cx.target.node() else { return Ok(Outcome::FeatureUnused) };
    let level = node.config_value("security-level").unwrap_or("1");
    if level == "3" {
        return Ok(Outcome::Passed("level 3".into()));
    }
    let path = shell_quote_path(&node.config_path);
    let headline =
        format!("level {level}. With \"security-level: 3\" in {path}, which is recommended:");
    let usage = cx.admin.as_mut().and_then(|admin| Usage::fetch(admin).ok());
    let level_three = describe_level_three(usage.as_ref());
    if level == "2" {
        return Ok(Outcome::Advice(headline, level_three.into()));
    }
    let mut changes = Vec::new();
    for warning in node.load_and_validate().iter().flat_map(|server| &server.ignored_guards) {
        changes.push(format!("the server would not start: {warning}"));
    }
    if let Some(why) = cx.admin.as_mut().and_then(fetch_missing_rules) {
        changes.push(format!("a running node would stop admitting anybody: {why}"));
    }
    changes.extend(level_three);
    changes.extend(describe_changes(usage.as_ref()));
    if !node.server.node.seeds.is_empty() {
        let start = if node.config_value("state-dir").is_some() {
            "after a start with an empty state-dir"
        } else {
            "after every start, for lack of a state-dir"
        };
        changes.push(format!(
            "{start}, a node would admit nobody until it has another node's rules, or all of \
             cluster.join is running"
        ));
    }
    Ok(Outcome::Advice(headline, changes))
}

/// Returns why a node has never had its cluster's rules, which only level 1 tolerates.
fn fetch_missing_rules(admin: &mut Session) -> Option<String> {
    let mut problems = super::problems::fetch_list(admin).ok()??.fields.problems.into_iter();
    Some(problems.find(|problem| problem.known_kind() == Some(Kind::RulesMissing))?.message)
}

/// The names on a running server that a higher level concerns.
struct Usage {
    undeclared_endpoints: BTreeSet<String>,
    open_tcp_endpoints: BTreeSet<String>,
    wide_rules: BTreeSet<String>,
    plain_name_holders: BTreeSet<String>,
}

impl Usage {
    fn fetch(admin: &mut Session) -> io::Result<Self> {
        let endpoints = fetch_list(admin, "/status/traffic/endpoints", "offset")?;
        let rules = fetch_list(admin, "/rules", "after")?;
        let credentials = fetch_list(admin, "/credentials", "after")?;
        let is_open_tcp = |row: &Value| {
            let has_no_credentials = |access: &Vec<Value>| {
                access.iter().all(|name| !CLOSED_TO_STRANGERS.iter().any(|closed| name == closed))
            };
            row["protocol"] == "tcp" && row["access"].as_array().is_some_and(has_no_credentials)
        };
        let is_wide =
            |rule: &Value| rule["endpoint"].as_str().is_some_and(|name| name.ends_with('*'));
        Ok(Self {
            undeclared_endpoints: collect_names(&endpoints, "endpoint", |row| {
                row["undeclared"] == true
            }),
            open_tcp_endpoints: collect_names(&endpoints, "endpoint", is_open_tcp),
            wide_rules: collect_names(&rules, "endpoint", is_wide),
            plain_name_holders: collect_names(&credentials, "tenant", |row| {
                row["plain_names"] == true
            }),
        })
    }
}

/// Describes what level 3 adds to level 2.
fn describe_level_three(usage: Option<&Usage>) -> [String; 4] {
    let closed = format_names("online now", usage.map(|usage| &usage.undeclared_endpoints));
    [
        format!("an HTTP endpoint would be closed unless it is protected or has --public{closed}"),
        "a rule in the endpoints file would add to wider rules, unless it has inherit: false"
            .into(),
        "a password or login on a pattern would no longer apply to TCP and UDP endpoints".into(),
        "a command that widens access as a side effect would need --yes".into(),
    ]
}

/// Describes the changes that apply to every server, with the affected names if they are known.
fn describe_changes(usage: Option<&Usage>) -> [String; 6] {
    let tcp = format_names("open now", usage.map(|usage| &usage.open_tcp_endpoints));
    let rules = format_names("managed patterns", usage.map(|usage| &usage.wide_rules));
    let holders = format_names("plain names now", usage.map(|usage| &usage.plain_name_holders));
    [
        format!("pico forward and CONNECT would need a token, unless a rule sets access{tcp}"),
        format!("a new rule would add to a wider rule instead of replacing it{rules}"),
        format!(
            "a new tenant could not take names in use unasked, and only one tenant could get \
             plain names{holders}"
        ),
        "an open pico agent would get no requests beside an agent with a password".into(),
        "a user's second machine would need --name to expose the same port".into(),
        "an agent with an empty or misspelled access setting would be refused".into(),
    ]
}

/// Fetches all pages of a list. `cursor` is the parameter that takes the `next` of a page.
fn fetch_list(admin: &mut Session, path: &str, cursor: &str) -> io::Result<Vec<Value>> {
    let field = path.rsplit('/').next().unwrap_or_default();
    let mut items = Vec::new();
    let mut target = format!("{path}?limit=1000");
    loop {
        let page: Value = serde_json::from_str(&admin.get(&target)?)?;
        items.extend(page[field].as_array().into_iter().flatten().cloned());
        if page["next"].is_null() {
            return Ok(items);
        }
        let next = page["next"].to_string();
        target = format!("{path}?limit=1000&{cursor}={}", next.trim_matches('"'));
    }
}

fn collect_names(rows: &[Value], field: &str, matches: fn(&Value) -> bool) -> BTreeSet<String> {
    let rows = rows.iter().filter(|row| matches(row));
    rows.filter_map(|row| row[field].as_str()).map(String::from).collect()
}

fn format_names(label: &str, names: Option<&BTreeSet<String>>) -> String {
    let Some(names) = names else { return String::new() };
    let listed = join_with_commas(names.iter().take(NAMES_MAX));
    match names.len() {
        0 => format!(" ({label}: none)"),
        1..=NAMES_MAX => format!(" ({label}: {listed})"),
        count => format!(" ({label}: {listed} and {} more)", count - NAMES_MAX),
    }
}

/// The restrictions under which a client without credentials is refused at every level.
const CLOSED_TO_STRANGERS: [&str; 4] = ["blocked", "private", "token", "password"];
const NAMES_MAX: usize = 10;
