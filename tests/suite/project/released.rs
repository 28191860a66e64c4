//! Checks that every command, flag, configuration key, metric, admin path, response field and error
//! code of the last release still exists.
//!
//! `released.txt` lists them, one per line. To add a new release's items, run `PICO_RELEASE=1 cargo
//! test --workspace --test project released`. Removing a line is a breaking change.

use pico_core::Reason;
use pico_support::e2e::{Client, Runtime, Server, UNLISTED_COMMANDS};
use pico_support::scrape;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

pico_support::once!(released_flags_keys_metrics_paths_and_error_codes_still_exist);

fn released_flags_keys_metrics_paths_and_error_codes_still_exist(on: &'static Runtime) {
    let mut now = BTreeSet::new();
    now.extend(commands_and_flags(on, &[]));
    for command in UNLISTED_COMMANDS {
        now.insert(format!("command {command}"));
        now.extend(commands_and_flags(on, &command.split(' ').collect::<Vec<_>>()));
    }
    now.extend(
        ["server", "agent", "forward", "cluster"].iter().flat_map(|process| keys(on, process)),
    );
    now.extend(told_by_a_node(on));
    now.extend(Reason::ALL.iter().map(|reason| format!("code {}", reason.codes().code)));
    let released = fs::read_to_string(LIST).expect("released.txt is readable");
    let hidden: Vec<&str> = released
        .lines()
        .filter(|line| {
            !now.contains(*line) && (is_hidden_flag(on, line) || is_hidden_key(on, line))
        })
        .collect();
    now.extend(hidden.into_iter().map(String::from));
    let gone: Vec<&str> = released.lines().filter(|line| !now.contains(*line)).collect();
    assert!(
        released.lines().count() > 200 && gone.is_empty(),
        "released items are missing: {gone:#?}"
    );
    if std::env::var_os("PICO_RELEASE").is_some() {
        let lines: Vec<&str> = now.iter().map(String::as_str).collect();
        fs::write(LIST, lines.join("\n") + "\n").expect("the list can be written");
    }
}

fn output(on: &Runtime, arguments: &[&str]) -> String {
    let output =
        on.command().args(arguments).stdin(Stdio::null()).output().expect("the command starts");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the flags and subcommands that a command lists in its help, recursively.
fn commands_and_flags(on: &Runtime, command: &[&str]) -> Vec<String> {
    let mut help = output(on, &[command, &["--help"]].concat());
    if help.contains("--help-all") {
        help = output(on, &[command, &["--help-all"]].concat());
    }
    let name = command.join(" ");
    let name = if command.is_empty() { "pico" } else { &name };
    let lines = help.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
    let flags = lines.filter_map(|line| line.split([' ', '=', '[']).find(|w| w.starts_with("--")));
    let mut found: Vec<String> = flags.map(|flag| format!("flag {name} {flag}")).collect();
    for subcommand in pico_support::e2e::listed_commands(&help) {
        let command = [command, &[subcommand]].concat();
        found.push(format!("command {}", command.join(" ")));
        found.extend(commands_and_flags(on, &command));
    }
    found
}

/// Returns whether a line of the list names a flag that its command accepts without showing it.
fn is_hidden_flag(on: &Runtime, line: &str) -> bool {
    let Some(arguments) = line.strip_prefix("flag ") else { return false };
    // An unknown flag is an error before `--help` takes effect.
    ["=true", "=3", ""].into_iter().any(|value| {
        let arguments = format!("{arguments}{value} --help");
        let output = on.command().args(arguments.split(' ')).output().expect("the command starts");
        output.status.success()
    })
}

/// Returns whether a line of the list names a key that `pico config show` lists only if it is set.
fn is_hidden_key(on: &Runtime, line: &str) -> bool {
    let Some(key) = line.strip_prefix("key server ") else { return false };
    let arguments = ["config", "show", "server", "--json", &format!("--{key}=3")];
    let output = on.command().args(arguments).output().expect("the command starts");
    output.status.success()
        && String::from_utf8_lossy(&output.stdout).contains(&format!("\"{key}\""))
}

/// Returns the configuration keys of the command `process`, such as `server`.
fn keys(on: &Runtime, process: &str) -> Vec<String> {
    let shown = output(on, &["config", "show", process, "--json"]);
    let all: Vec<Value> = serde_json::from_str(&shown).expect("a list");
    let keys = all.iter().filter_map(|setting| setting["key"].as_str());
    keys.map(|key| format!("key {process} {key}")).collect()
}

/// Starts a node and returns its metrics, its admin paths and the fields of its admin responses.
fn told_by_a_node(on: &Runtime) -> Vec<String> {
    let server = Server::start(on, &[]);
    let get = |path: &str| Client::connect(server.admin).call("GET", path, "-", "");
    let families = scrape::families(&get("/metrics").text());
    let mut lines: Vec<String> =
        families.iter().map(|family| format!("metric {} {}", family.name, family.kind)).collect();
    let api: Value =
        serde_json::from_str(&get("/openapi.json").text()).expect("an OpenAPI document");
    let object = |value: &Value| value.as_object().cloned().unwrap_or_default();
    let described = object(&api["paths"]).into_iter().map(|(path, _)| path);
    let others = PATHS.iter().filter(|path| get(path).status != 404).map(|path| (*path).to_owned());
    lines.extend(described.chain(others).map(|path| format!("path {path}")));
    for (name, schema) in object(&api["components"]["schemas"]) {
        let fields = object(&schema["properties"]).into_iter();
        lines.extend(fields.map(|(field, _)| format!("field {name} {field}")));
    }
    lines
}

const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../released.txt");

/// The admin paths that `openapi.json` does not list.
const PATHS: [&str; 5] = ["/", "/health", "/ready", "/metrics", "/openapi.json"];
