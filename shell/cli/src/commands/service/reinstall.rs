//! Tells the owner of a closed HTTP agent how to install it again with `--public`.
//!
//! Pico never adds the flag itself: the record cannot show whether a rule on the server is meant to
//! protect the endpoint.

use super::account::is_root;
use super::invocation::INHERITED_VARIABLES;
use super::manager::Scope;
use super::record::Record;
use super::status::InstalledService;
use super::step::command_line;
use super::{CONFIG_ARG, ENV_ARG, REPLACE_ARG, RUN_AS_ARG, SERVICE_NAME_ARG, USER_ARG, protection};
use crate::commands::cert::shell_quote_path;
use crate::commands::screen::report::Endpoint;
use crate::commands::sudo;
use pico_io::config::AGENT_KEYS;
use pico_io::transport::system_proxy::SystemProxy;
use std::collections::BTreeMap;
use std::path::Path;

/// Returns the lines for a service that is closed, or that may be closed if its agent has not
/// reported who can reach its `endpoints`.
pub(super) fn describe(
    service: &InstalledService<'_>,
    record: &Record,
    endpoints: Option<&[Endpoint]>,
) -> Vec<String> {
    let is_closed = endpoints.and_then(<[Endpoint]>::first).and_then(Endpoint::is_undeclared);
    if !is_undeclared(record) || !is_closed.unwrap_or_else(|| !file_states_access(record)) {
        return Vec::new();
    }
    let mut lines = vec![if is_closed == Some(true) {
        "Closed     to admit anyone, install the service again with --public:".to_owned()
    } else {
        "Closed     unless a rule on the server protects or publishes it; to admit anyone:".into()
    }];
    let Ok(environment) = service.manager.environment(&service.name) else {
        let command = service.command("status");
        lines.push(format!("           run {command}, which can read the service's settings"));
        return lines;
    };
    let variables = variables_to_repeat(&environment);
    let scope = service.manager.scope();
    let pico = match scope {
        Scope::System => sudo::pico_as_root_keeping(&variables),
        Scope::User => "pico".into(),
    };
    let command = command(&pico, &service.name, scope, record, &environment);
    lines.push(format!("           {command}"));
    if !variables.is_empty() {
        let names = variables.join(", ");
        lines.push(format!("           first set these variables as at the installation: {names}"));
    }
    lines
}

/// Returns whether a service is an HTTP agent that neither protects its endpoint nor states whether
/// it is public.
fn is_undeclared(record: &Record) -> bool {
    record.protocol() == Some("http")
        && !["public", "service.access.public"].iter().any(|name| record.has_setting(name))
        && !protection::selects_clients(record)
}

/// Returns whether the service's configuration file now protects the endpoint, or states whether it
/// is public. The record has neither the declaration nor later edits.
fn file_states_access(record: &Record) -> bool {
    let Some(path) = record.flag_value(CONFIG_ARG) else { return false };
    let Ok(file) = AGENT_KEYS.read_file(Path::new(path), |_| false) else { return false };
    let keys = ["public", "users-file", "allow", "networks"];
    keys.iter().any(|key| file.other_keys.contains(&format!("service.access.{key}")))
}

/// Returns the names of the variables that the user has set for the installation. Their values can
/// be secret.
fn variables_to_repeat(environment: &BTreeMap<String, String>) -> Vec<&str> {
    let is_automatic = |name: &str| {
        name.starts_with("PICO_DAEMON_")
            || ["USER", "HOME"].contains(&name)
            || INHERITED_VARIABLES.contains(&name)
            || name == SystemProxy::VARIABLE
    };
    environment.keys().map(String::as_str).filter(|name| !is_automatic(name)).collect()
}

/// Returns the command that replaces a service with the same one and `--public`.
fn command(
    pico: &str,
    name: &str,
    scope: Scope,
    record: &Record,
    environment: &BTreeMap<String, String>,
) -> String {
    let mut words = vec![format!("--{REPLACE_ARG}"), format!("--{SERVICE_NAME_ARG}={name}")];
    match (scope, environment.get("USER")) {
        (Scope::System, Some(user)) if cfg!(unix) => words.push(format!("--{RUN_AS_ARG}={user}")),
        (Scope::User, _) if is_root() => words.push(format!("--{USER_ARG}")),
        (Scope::System | Scope::User, _) => {}
    }
    // Pico's own variables are passed on without a flag.
    let variables = variables_to_repeat(environment).into_iter();
    let foreign = variables.filter(|variable| !variable.starts_with("PICO_"));
    words.extend(foreign.map(|variable| format!("--{ENV_ARG}={variable}")));
    words.extend(record.arguments.iter().cloned());
    words.push("--public".into());
    let install = format!("{pico} service install {}", command_line(&words));
    // The installation chooses the root directory if no path depends on the working directory.
    if record.directory.parent().is_none() {
        install
    } else {
        format!("cd {} && {install}", shell_quote_path(&record.directory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Returns a stored record. Null `restrictions` stand for a version that recorded none.
    fn record(command: &str, restrictions: &Value) -> Record {
        let listener = json!({
            "endpoint": "shop", "is_tcp": false, "service": "localhost:3000",
            "restrictions": restrictions,
        });
        serde_json::from_value(json!({
            "arguments": command.split(' ').collect::<Vec<_>>(),
            "directory": "/",
            "variables": [],
            "stop_seconds": 20,
            "protection": (!restrictions.is_null()).then_some([listener]),
        }))
        .unwrap()
    }

    #[test]
    fn only_an_http_agent_without_protection_or_declaration_is_undeclared() {
        for (command, restrictions, expected) in [
            ("http 3000", json!([]), true),
            ("agent http shop 3000", json!(["denied networks", "allowed paths"]), true),
            ("http 3000 --public-paths=/a", json!(null), true),
            ("http 3000 --public", json!([]), false),
            ("http 3000 --service.access.public=true", json!([]), false),
            ("http 3000", json!(["password"]), false),
            ("http 3000", json!(["allowed networks"]), false),
            ("http 3000 --allow=ann@example.com", json!(null), false),
            ("tcp 22", json!([]), false),
            ("agent start --config=/agent.yaml", json!([]), false),
        ] {
            assert_eq!(is_undeclared(&record(command, &restrictions)), expected, "{command}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn command_repeats_the_installation_without_its_secrets() {
        let mut record = record("http ./site --name=shop", &json!([]));
        record.directory = "/srv/www".into();
        let environment = [
            ("PICO_CONNECT_TOKEN", "s3cret"),
            ("PICO_DAEMON_ENDPOINT", "shop"),
            ("PATH", "/bin"),
            ("REGION", "eu"),
            ("USER", "ann"),
        ];
        let environment = environment.map(|(name, value)| (name.into(), value.into())).into();
        let line = command("sudo pico", "pico-shop", Scope::System, &record, &environment);
        assert_eq!(
            line.replace('\'', ""),
            "cd /srv/www && sudo pico service install --replace --service-name=pico-shop \
             --run-as=ann --env=REGION http ./site --name=shop --public"
        );
        assert_eq!(variables_to_repeat(&environment), ["PICO_CONNECT_TOKEN", "REGION"]);
    }
}
