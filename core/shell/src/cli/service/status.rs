//! `pico service status`.

use super::manager::{Flags, Manager, State};
use super::record::full_name;
use super::{JSON, NAME};
use crate::cli::table::Table;
use clap::ArgMatches;
use pico_io::config::Refusal;
use pico_io::log;
use pico_io::run::Failure;
use serde_json::{Value, json};
use std::io;

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let flags = Flags(vec![matches]);
    let (managers, named) = (flags.managers()?, flags.get::<String>(NAME));
    let mut table = Table::new(&["NAME", "STATE", "SCOPE", "COMMAND"]);
    let (mut objects, mut logs, mut idle) = (Vec::new(), Vec::new(), None);
    for (manager, name) in find(&managers, named.as_deref())? {
        let (state, scope, log) = (manager.state(&name), manager.scope(), manager.log(&name));
        let record = manager.directory(&name).record().ok();
        let command = record.as_ref().map(super::record::Record::command_line);
        table.row([
            name.clone(),
            state.name().into(),
            scope.name().into(),
            command.unwrap_or_default(),
        ]);
        objects.push(json!({
            "name": name,
            "state": state.name(),
            "scope": scope.name(),
            "arguments": record.map(|record| record.arguments),
            "log": log,
        }));
        if named.is_some() || state != State::Running {
            logs.push(format!("Log of {name}: {log}"));
        }
        if named.is_some() && state != State::Running {
            idle = Some(io::Error::other(format!("{name} is not running")));
        }
    }
    log::write_stdout(&if flags.is_set(JSON) {
        Value::Array(objects).to_string()
    } else if objects.is_empty() {
        "No service is installed. See pico service install --help.".into()
    } else {
        format!("{}\n\n{}", table.text(None).trim_end(), logs.join("\n"))
    })?;
    idle.map_or(Ok(()), |why| Err(why.into()))
}

/// Returns the installed services, or only those named `name`, of which one must exist.
pub(super) fn find<'a>(
    managers: &'a [Box<dyn Manager>],
    name: Option<&str>,
) -> Result<Vec<(&'a dyn Manager, String)>, Refusal> {
    let wanted = name.map(full_name).transpose()?;
    let mut found: Vec<(&dyn Manager, String)> = Vec::new();
    for manager in managers {
        let names = manager.names().into_iter();
        for name in names.filter(|name| wanted.as_ref().is_none_or(|wanted| name == wanted)) {
            found.push((&**manager, name));
        }
    }
    match wanted {
        Some(name) if found.is_empty() => Err(Refusal(format!(
            "no service is named {name}; see pico service status, which lists your own services \
             only without sudo"
        ))),
        Some(_) | None => Ok(found),
    }
}
