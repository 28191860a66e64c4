//! The command that a service runs, separated into public arguments and a private environment.

use super::{CONFIG_ARG, ENV_ARG, install_flags};
use crate::commands::manage::arg_value;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, ValueHint};
use pico_io::config::{
    AGENT_KEYS, FILE_NAME, FORWARD_KEYS, Refusal, SERVER_KEYS, SYSTEM_DIRECTORY, server_sources,
};
use pico_io::parse::suggest::format_alternatives;
use pico_io::parse::{file_name, text};
use serde_json::json;
use std::collections::BTreeMap;
use std::env;
use std::path::{self, Path, PathBuf};

/// A command line that means the same when a service manager runs it.
pub(super) struct Invocation {
    /// The arguments after the program's name. They contain no secret.
    pub(super) arguments: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) directory: PathBuf,
    /// The absolute path of the configuration file.
    pub(super) config: Option<PathBuf>,
    /// The name of the service, unless the user chooses one.
    pub(super) name: String,
}

/// Parses a command that a service can run. `pico` is the definition of the whole program.
pub(super) fn parse(pico: &Command, words: &[String]) -> Result<ArgMatches, Refusal> {
    if !words.first().is_some_and(|name| SUPPORTED_COMMANDS.contains(&name.as_str())) {
        let commands = format_alternatives(SUPPORTED_COMMANDS);
        return Err(Refusal(format!("COMMAND: expected {commands}; see pico service --help")));
    }
    let parser = Command::new("pico")
        .subcommands(
            SUPPORTED_COMMANDS.iter().filter_map(|name| pico.find_subcommand(name)).cloned(),
        )
        .args(install_flags().into_iter().map(|flag| flag.global(true)));
    let line = ["pico"].into_iter().chain(words.iter().map(String::as_str));
    let matches = parser.clone().try_get_matches_from(line).map_err(|error| {
        if !error.use_stderr() {
            error.exit();
        }
        crate::commands::usage_error(&error, &parser)
    })?;
    crate::commands::reject_misplaced_invite("", &matches)?;
    Ok(matches)
}

/// Returns the names of the subcommands in `matches`, and the matches of the innermost one.
pub(super) fn innermost_subcommand(mut matches: &ArgMatches) -> (Vec<&str>, &ArgMatches) {
    let mut path = Vec::new();
    while let Some((name, inner)) = matches.subcommand() {
        path.push(name);
        matches = inner;
    }
    (path, matches)
}

impl Invocation {
    /// Converts the result of [`parse`]. `variables` are further variables to pass on.
    pub(super) fn new(
        pico: &Command,
        matches: &ArgMatches,
        variables: &[String],
    ) -> Result<Self, Refusal> {
        let (path, matches) = innermost_subcommand(matches);
        let command = path
            .iter()
            .fold(pico, |command, name| command.find_subcommand(name).unwrap_or(command));
        check_restartable(&path, matches)?;
        let config = config_file(&path, matches)?;
        let mut invocation = Self {
            arguments: path.iter().map(|&name| name.into()).collect(),
            environment: collect_environment(config.as_deref(), variables)?,
            directory: directory(command, matches, config.as_deref())?,
            name: default_name(&path, matches, config.as_deref()),
            config,
        };
        let is_typed = |argument: &&Arg| {
            let id = argument.get_id().as_str();
            id != CONFIG_ARG && matches.value_source(id) == Some(ValueSource::CommandLine)
        };
        for argument in command.get_arguments().filter(is_typed) {
            invocation.add_argument(argument, arg_values(matches, argument))?;
        }
        if let Some(file) = &invocation.config {
            invocation.arguments.push(format!("--{CONFIG_ARG}={}", path_to_text(file)?));
        }
        if invocation.arguments.iter().any(|word| word.contains(char::is_control)) {
            return Err(Refusal("COMMAND: expected arguments without control characters".into()));
        }
        Ok(invocation)
    }

    /// Returns whether the command is `pico server`.
    pub(super) fn is_server(&self) -> bool {
        self.arguments.first().is_some_and(|name| name == "server")
    }

    /// Adds an argument to the command line or, if it is secret, to the environment.
    fn add_argument(&mut self, argument: &Arg, mut values: Vec<String>) -> Result<(), Refusal> {
        let id = argument.get_id().as_str();
        let is_secret = (id == BASIC_AUTH_ARG
            || SERVER_KEYS.is_secret(id)
            || AGENT_KEYS.is_secret(id)
            || FORWARD_KEYS.is_secret(id))
            && values.iter().any(|value| !value.is_empty());
        if id == BASIC_AUTH_ARG && values.len() > 1 {
            return Err(Refusal(format!(
                "--{id}: a service takes one user; list several in --service.access.users-file"
            )));
        }
        if let (BASIC_AUTH_ARG, [user]) = (id, &mut values[..]) {
            *user = crate::commands::password::complete(user)
                .map_err(|why| Refusal(format!("--{id}: {why}")))?;
        }
        match (argument.get_long(), argument.get_env().filter(|_| is_secret)) {
            (_, Some(variable)) => {
                // A header's value can contain commas.
                let is_array = id.ends_with("-headers") && values.len() > 1;
                let value = if is_array { json!(values).to_string() } else { values.join(",") };
                self.environment.insert(variable.to_string_lossy().into(), value);
            }
            (None, None) => self.arguments.extend(values),
            (Some(long), None) if values.is_empty() => self.arguments.push(format!("--{long}")),
            (Some(long), None) => {
                self.arguments.extend(values.iter().map(|value| format!("--{long}={value}")));
            }
        }
        Ok(())
    }
}

/// Returns a path as text that every service manager's files can hold.
pub(super) fn path_to_text(path: &Path) -> Result<&str, Refusal> {
    path.to_str().filter(|text| !text.contains(char::is_control)).ok_or_else(|| {
        let path = pico_io::log::escape(&path.to_string_lossy()).into_owned();
        Refusal(format!("{path}: expected a path in UTF-8 without control characters"))
    })
}

fn arg_values(matches: &ArgMatches, argument: &Arg) -> Vec<String> {
    let raw = matches.try_get_raw(argument.get_id().as_str()).ok().flatten();
    let raw = raw.filter(|_| argument.get_action().takes_values()).unwrap_or_default();
    raw.map(|value| value.to_string_lossy().into()).collect()
}

/// Rejects commands that do not work, or work differently, after a restart.
fn check_restartable(path: &[&str], matches: &ArgMatches) -> Result<(), Refusal> {
    if matches!(matches.try_get_one::<bool>("stdio"), Ok(Some(true))) {
        return Err(Refusal("--stdio: a service has no standard input; name a local port".into()));
    }
    if let ["agent", protocol @ ("http" | "tcp" | "udp")] = path
        && arg_value(matches, ENDPOINT_ARG).is_none()
    {
        return Err(Refusal(format!(
            "a random endpoint name would change at every restart; name the endpoint, or use pico \
             service install {protocol}"
        )));
    }
    for id in matches.ids().map(clap::Id::as_str) {
        let mut values = matches.try_get_raw(id).ok().flatten().unwrap_or_default();
        if values.any(|value| PIPE_PATHS.iter().any(|pipe| Path::new(value).starts_with(pipe))) {
            return Err(Refusal(format!("{id}: a service cannot read a pipe; name a file")));
        }
    }
    Ok(())
}

/// Finds the configuration file as the command would. A server also uses the system's file.
fn config_file(path: &[&str], matches: &ArgMatches) -> Result<Option<PathBuf>, Refusal> {
    let file = if path == ["server"] {
        let system = Path::new(SYSTEM_DIRECTORY).join(FILE_NAME);
        let found = server_sources(matches)?.path().map(PathBuf::from);
        found.or_else(|| system.is_file().then_some(system))
    } else {
        let is_typed = matches.value_source(CONFIG_ARG) == Some(ValueSource::CommandLine);
        arg_value(matches, CONFIG_ARG)
            .filter(|file| is_typed || !file.is_empty())
            .map(PathBuf::from)
    };
    let absolute = |file: PathBuf| {
        let file = file_name::expand_home(&file);
        file_name::check(&file).and_then(|()| path::absolute(&file).map_err(|why| why.to_string()))
    };
    file.map(absolute).transpose().map_err(|why| Refusal(format!("--{CONFIG_ARG}: {why}")))
}

/// Returns the working directory. It is the current one only if a relative path may depend on it.
/// The check of the command decides whether one does.
fn directory(
    command: &Command,
    matches: &ArgMatches,
    config: Option<&Path>,
) -> Result<PathBuf, Refusal> {
    let may_be_path = |argument: &Arg| {
        let is_path = matches!(argument.get_value_hint(), ValueHint::FilePath | ValueHint::DirPath);
        let resembles_path = |value: &String| {
            let is_url = value.starts_with("http://") || value.starts_with("https://");
            value.ends_with('.') || value.contains(path::is_separator) && !is_url
        };
        let id = argument.get_id().as_str();
        let is_secret = id == BASIC_AUTH_ARG || AGENT_KEYS.is_secret(id);
        arg_values(matches, argument)
            .iter()
            .any(|value| !is_secret && (is_path || resembles_path(value)))
    };
    let has_path =
        command.get_arguments().filter(|argument| argument.get_id() != CONFIG_ARG).any(may_be_path);
    let here = env::current_dir()
        .map_err(|why| Refusal(format!("cannot find the current directory: {why}")))?;
    Ok(match config {
        Some(file) if !has_path && file.starts_with(SYSTEM_DIRECTORY) => SYSTEM_DIRECTORY.into(),
        None if !has_path => here.ancestors().last().unwrap_or(&here).into(),
        Some(_) | None => here,
    })
}

/// Collects the variables that affect the command: Pico's own, those that the configuration file
/// expands, and those that the user has named.
fn collect_environment(
    config: Option<&Path>,
    named: &[String],
) -> Result<BTreeMap<String, String>, Refusal> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if !named.iter().all(|name| name.chars().all(is_name) && env::var_os(name).is_some()) {
        return Err(Refusal(format!("--{ENV_ARG}: expected the name of a variable that is set")));
    }
    let file = config.and_then(|file| text::read_cached(file).ok()).unwrap_or_default();
    let expanded = file.split("${").skip(1).filter_map(|rest| rest.split(|c| !is_name(c)).next());
    let own: Vec<_> = env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect();
    let own = own.iter().filter(|name| name.starts_with("PICO_") && name.chars().all(is_name));
    let names = own.chain(named).map(String::as_str).chain(expanded).chain(INHERITED_VARIABLES);
    let mut all = BTreeMap::new();
    for name in names {
        let Some(value) = env::var_os(name) else { continue };
        let invalid = |_| Refusal(format!("{name}: expected a value in UTF-8"));
        all.insert(name.to_owned(), value.into_string().map_err(invalid)?);
    }
    // A relative directory would depend on the working directory.
    if let Some(directory) = all.get_mut("PICO_CONFIG_DIR")
        && let Ok(absolute) = path::absolute(&*directory)
    {
        *directory = path_to_text(&absolute)?.into();
    }
    Ok(all)
}

fn default_name(path: &[&str], matches: &ArgMatches, config: Option<&Path>) -> String {
    let kind = path.last().map_or("", |&kind| if kind == "start" { "agent" } else { kind });
    let stem = config.and_then(Path::file_stem).and_then(|stem| stem.to_str());
    let name = match (kind, arg_value(matches, ENDPOINT_ARG), arg_value(matches, "addr")) {
        ("server", ..) => kind.into(),
        ("forward", Some(endpoint), _) => format!("{kind}-{endpoint}"),
        (_, Some(endpoint), _) => endpoint.into(),
        (_, None, Some(addr)) => {
            let folder = Path::new(addr).canonicalize().ok();
            let folder = folder.as_deref().and_then(Path::file_name).and_then(|name| name.to_str());
            format!("{kind}-{}", folder.unwrap_or(addr))
        }
        (_, None, None) => match stem.filter(|stem| ![kind, "pico"].contains(stem)) {
            Some(stem) => format!("{kind}-{stem}"),
            None => kind.into(),
        },
    };
    let parts = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("-").chars().take(super::record::NAME_MAX).collect()
}

const SUPPORTED_COMMANDS: [&str; 6] = ["server", "http", "tcp", "udp", "agent", "forward"];
const BASIC_AUTH_ARG: &str = "basic-auth";
const ENDPOINT_ARG: &str = "endpoint";
/// The paths of a shell's pipes and process substitutions.
const PIPE_PATHS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self/fd"];
/// The variables without Pico's prefix that select profiles, state, proxies, CAs and programs.
pub(super) const INHERITED_VARIABLES: [&str; 12] = [
    "XDG_CONFIG_HOME",
    "XDG_STATE_HOME",
    "APPDATA",
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "no_proxy",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "PATH",
];
