//! The `pico` command-line interface.

mod admin;
mod admin_target;
mod agent;
pub mod bench;
mod cert;
#[cfg(unix)]
mod cluster;
mod completions;
mod config;
mod confirmation;
mod daemon;
mod demo;
mod doctor;
mod endpoint_name;
mod expose;
mod expose_help;
mod forward;
mod help;
mod init;
mod invite;
mod invite_format;
mod local_node;
mod login;
mod man;
mod manage;
mod ngrok;
mod password;
mod pause;
mod public_address;
mod public_port;
mod revoke;
mod screen;
mod server;
mod service;
mod short_name;
mod status;
mod sudo;
mod table;
mod tls;
mod token;
mod token_hint;
mod token_variable;
mod watch;

use clap::builder::styling::Styles;
use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use expose::CommandForm;
use pico_core::gossip::Key;
use pico_io::config::{self as settings, Refusal};
use pico_io::driver::process;
use pico_io::log::{self, Logs};
use pico_io::parse::address::parse_authority;
use pico_io::parse::file_name::{self, looks_secret};
use pico_io::parse::invite::{MISPLACED_MESSAGE, contains_invite};
use pico_io::parse::suggest::format_alternatives;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::error::Error as _;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

/// Runs the `pico` program on the runtime `P`: parses the command line and executes the command.
///
/// Returns exit code 0 on success, 1 on a runtime error, and 2 on a usage or configuration error.
pub fn main<P: Platform>() -> ExitCode {
    // Handle SIGXFSZ so that exceeding the file size limit (`ulimit -f`) fails the write, like a
    // full disk, instead of killing the process.
    #[cfg(unix)]
    let _ = signal_hook::flag::register(signal_hook::consts::SIGXFSZ, std::sync::Arc::default());
    let mut pico = command(P::NAME);
    let words = complete_switches(&pico, std::env::args_os().collect());
    if words.len() == 1 {
        let _ = pico.print_help();
    }
    let result = match pico.try_get_matches_from(words) {
        Ok(matches) => run::<P>(&matches),
        Err(error) if !error.use_stderr() => {
            // Print the help or version. Ignore write errors: the reader may have closed the pipe.
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        Err(error) => Err(Failure::Usage(usage_error(&error, &command(P::NAME)))),
    };
    log::finish();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            log::write_stderr(&failure.to_string());
            if matches!(failure, Failure::Usage(_)) && has_non_breaking_space() {
                log::write_stderr(NON_BREAKING_SPACE_HINT);
            }
            ExitCode::from(match failure {
                Failure::Usage(_) => 2,
                Failure::Runtime(_) => 1,
            })
        }
    }
}

/// Runs a command. If a service manager has started it, records why it fails.
fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    dispatch::<P>(matches).inspect_err(|failure| {
        if daemon::is_service_command(matches) {
            screen::report::write_failure(failure);
        }
    })
}

fn dispatch<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    reject_misplaced_invite("", matches)?;
    // The usual soft limit of 1,024 is too low even for the demo.
    process::raise_descriptor_limit();
    match matches.subcommand() {
        Some(("server", matches)) => {
            #[cfg(unix)]
            if let Some(parent) = matches.get_one::<u32>("parent") {
                cluster::exit_with_parent(*parent)?;
            }
            server::run::<P>(matches)
        }
        #[cfg(unix)]
        Some(("cluster", matches)) => cluster::run::<P>(&settings::Cluster::load(matches)?.0),
        Some(("agent", matches)) => expose::run_agent::<P>(matches),
        Some((name @ ("http" | "tcp" | "udp"), matches)) => {
            expose::run::<P>(name, CommandForm::Short, matches)
        }
        Some(("init", matches)) => init::run(matches),
        Some(("invite", matches)) => invite::run::<P>(matches),
        Some(("login", matches)) => login::login(matches),
        Some(("logout", matches)) => login::logout(matches),
        Some(("profile", matches)) => login::run_profile(matches),
        Some(("doctor", matches)) => doctor::run::<P>(matches),
        Some(("forward", matches)) => forward::run::<P>(matches),
        Some(("service", matches)) => service::run::<P>(matches),
        Some(("bench", matches)) => bench::run::<P>(matches),
        Some(("cert", matches)) => cert::run::<P>(matches),
        Some(("config", matches)) => config::run(matches),
        Some(("keygen", _)) => {
            pico_io::sys::private::restrict_stdout();
            Ok(log::write_stdout(&Key::new(process::random_bytes()?).reveal()).map(|_| ())?)
        }
        Some(("token", matches)) => token::run::<P>(matches),
        Some(("revoke", matches)) => revoke::run::<P>(matches),
        Some(("disconnect", matches)) => revoke::disconnect::<P>(matches),
        Some((name, matches)) if manage::commands().any(|command| command.get_name() == name) => {
            manage::run::<P>(name, matches)
        }
        Some(("completions", matches)) => Ok(completions::run(matches, &command(P::NAME))?),
        Some(("man", matches)) => Ok(man::run(matches, command(P::NAME))?),
        Some(("status", matches)) => status::run::<P>(matches),
        Some(("explain", matches)) => status::explain::run::<P>(matches),
        Some(("demo", matches)) => demo::run::<P>(matches.get_flag("once"), Logs::quiet()),
        Some(_) | None => Err(Refusal("expected a command; see pico --help".into()).into()),
    }
}

/// Appends `=true` to each boolean flag that is followed by an address, which the flag would
/// otherwise take as its value.
fn complete_switches(pico: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    fn is_boolean(command: &Command, name: &str) -> bool {
        let takes_boolean =
            |arg: &Arg| arg.get_value_names().is_some_and(|all| all == ["true|false"]);
        command.get_arguments().any(|arg| arg.get_long() == Some(name) && takes_boolean(arg))
            || command.get_subcommands().any(|command| is_boolean(command, name))
    }
    let is_address =
        |word: &str| word.contains([':', '/']) || word.parse::<u16>().is_ok_and(|port| port > 1);
    for index in 1..words.len() {
        let name = words[index - 1].to_str().and_then(|word| word.strip_prefix("--"));
        let next = words[index].to_str().filter(|word| !word.starts_with('-'));
        if next.is_some_and(is_address) && name.is_some_and(|name| is_boolean(pico, name)) {
            words[index - 1].push("=true");
        }
    }
    words
}

/// Returns whether the command line has a space that was copied from a web page or a document. A
/// shell does not split arguments there.
fn has_non_breaking_space() -> bool {
    std::env::args_os().skip(1).any(|word| word.to_string_lossy().contains('\u{a0}'))
}

/// Rejects an invite in an argument that takes no token. A command would print such a value, or
/// send it to a server or a resolver. `name` is the subcommand that `matches` belongs to.
fn reject_misplaced_invite(name: &str, matches: &ArgMatches) -> Result<(), Refusal> {
    for id in matches.ids().map(clap::Id::as_str) {
        let takes_token = matches!(
            (name, id),
            (_, "token" | "connect.token" | "header")
                | ("login", "invite")
                | ("token", "name")
                | ("show", "file")
                | ("install", "command")
        );
        let mut values = matches.try_get_raw(id).ok().flatten().unwrap_or_default();
        if !takes_token && values.any(|value| contains_invite(&value.to_string_lossy())) {
            return Err(Refusal(format!("{id}: {MISPLACED_MESSAGE}")));
        }
    }
    matches.subcommand().map_or(Ok(()), |(name, matches)| reject_misplaced_invite(name, matches))
}

fn command(runtime: &'static str) -> Command {
    let pico = Command::new("pico")
        .version(format!("{} ({runtime})", env!("CARGO_PKG_VERSION")))
        .about("A clustered reverse tunnel for HTTP, TCP and UDP services behind a firewall")
        .propagate_version(true)
        .after_long_help(EXAMPLES)
        .styles(Styles::plain())
        .subcommand_required(true)
        .subcommands(expose::short_commands().map(ngrok::accept_aliases).map(expose_help::tailor))
        .subcommands(login::commands())
        .subcommands([init::command(), invite::command(), doctor::command()])
        .subcommand(
            Command::new("server")
                .about("Run a server node that accepts connections from clients and agents")
                .after_help(settings::SERVER_KEYS.help_summary() + SERVER_EXAMPLES)
                .after_long_help(format!("{SERVER_NOTES}\n\n{SERVER_EXAMPLES}"))
                .args(settings::SERVER_KEYS.arguments()),
        )
        .subcommand(expose::agent_command())
        .subcommand(forward::command())
        .subcommand(service::command())
        .subcommand(status::command())
        .subcommand(status::explain::command())
        .subcommands(manage::commands())
        .subcommand(bench::command().mut_subcommand("http", move_notes_to_long_help))
        .subcommand(config::command())
        .subcommand(cert::command())
        .subcommand(completions::command())
        .subcommand(man::command())
        .subcommand(
            Command::new("keygen")
                .about("Generate a key for encrypting cluster traffic or signing tokens")
                .after_help(KEYGEN_HELP),
        )
        .subcommand(token::command())
        .subcommand(revoke::command())
        .subcommand(revoke::disconnect_command())
        .subcommand(
            Command::new("demo")
                .about("Run a demo in one process: three nodes, agents, a service and requests")
                .after_help(DEMO_HELP)
                .arg(flag("once", "Exit after the checks, even on a terminal")),
        );
    #[cfg(unix)]
    let pico = pico
        .mut_subcommand("server", |server| server.arg(cluster::parent_pid_flag()))
        .subcommand(cluster::command());
    help::group_commands(pico)
}

/// Moves a command's notes and examples to `--help`, so that `-h` fits on one screen.
fn move_notes_to_long_help(command: Command) -> Command {
    let notes = command.get_after_help().cloned().unwrap_or_default();
    command.after_long_help(notes).after_help("Use --help for details and examples.")
}

/// Defines a boolean flag that takes no value.
pub(crate) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// Creates a flag that takes a value.
fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

/// Creates a flag whose value is the path of an existing file.
fn file_option(name: &'static str, help: &'static str) -> Arg {
    option(name, "FILE", help).value_hint(ValueHint::FilePath).value_parser(path_parser())
}

/// Converts a clap error into a one-line usage error.
fn usage_error(error: &clap::Error, pico: &Command) -> Refusal {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        || error.kind() == ErrorKind::MissingSubcommand
    {
        return Refusal(missing_command_message(error));
    }
    let (path, typed) = invoked_subcommands(pico);
    if let Some(why) =
        redacted_error_message(error).or_else(|| ngrok::explain_unsupported(error, &path, typed))
    {
        return Refusal(why);
    }
    if let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg) {
        if argument.contains("gossip.tls.") {
            return Refusal(format!("{argument} {}", settings::UNAVAILABLE_MESSAGE));
        }
        if argument == "--config" && subcommand_before_flag(argument, pico).get_name() == "agent" {
            let why = "expected a subcommand; did you mean pico agent start --config FILE?";
            return Refusal(why.into());
        }
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(why) =
                expose::wrong_protocol_hint(subcommand_before_flag(argument, pico), argument)
        {
            return Refusal(why.into());
        }
        if error.kind() == ErrorKind::UnknownArgument && argument.ends_with("networks-file") {
            return Refusal(format!(
                "unknown flag {argument}; a file of networks belongs in the operator's endpoints \
                 file, and a flag such as --networks or --deny-networks takes the networks directly"
            ));
        }
        let meant = flags_ending_in(argument, pico);
        if error.kind() == ErrorKind::UnknownArgument && !meant.is_empty() {
            let meant = format_alternatives(meant);
            return Refusal(format!("unknown flag {argument}; did you mean {meant}?"));
        }
    }
    let text = error.to_string();
    let lines = text.lines().map(str::trim).take_while(|line| !line.starts_with("Usage:"));
    let lines = lines
        .filter(|line| !line.is_empty() && !line.starts_with("For more information"))
        // No value of any command starts with two hyphens.
        .filter(|line| !line.starts_with("tip: to pass '--"))
        .map(|line| line.trim_start_matches("error: "));
    let mut message = String::new();
    for line in lines {
        let values = line.strip_prefix("[possible values: ").and_then(|v| v.strip_suffix(']'));
        if let Some(values) = values {
            message.push_str(": expected one of ");
            message.push_str(values);
            continue;
        }
        if !message.is_empty() {
            message.push_str(if message.ends_with(':') { " " } else { "; " });
        }
        message.push_str(line);
    }
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand)
        && subcommand_before_flag("--", pico).get_name() == "revoke"
    {
        // The word may instead be a misspelled subcommand.
        let name = error.get(ContextKind::SuggestedSubcommand).map_or(name.as_str(), |_| "NAME");
        message.push_str("; to revoke a user's tokens, run pico revoke subject ");
        message.push_str(&log::escape(name));
    }
    Refusal(message)
}

/// Describes an error about an argument that looks like a secret, which clap would repeat.
fn redacted_error_message(error: &clap::Error) -> Option<String> {
    let text = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = text(ContextKind::InvalidArg);
    let value = text(ContextKind::InvalidValue);
    // The shell splits a wrapped invite into arguments that cannot be recognized on their own.
    let has_invite = std::env::args_os().any(|word| contains_invite(&word.to_string_lossy()));
    let is_secret = |text: &str| {
        looks_secret(text) && parse_authority(text, None).is_err()
            || has_invite && text.len() >= 16 && !text.starts_with('-')
    };
    if error.kind() == ErrorKind::ValueValidation && is_secret(&value) {
        return Some(format!("invalid value for {argument}: {}", error.source()?));
    }
    let is_unknown = error.kind() == ErrorKind::UnknownArgument && is_secret(&argument);
    (is_unknown || is_secret(&value) || is_secret(&text(ContextKind::InvalidSubcommand)))
        .then(|| "unexpected argument that looks like a secret (not shown); see pico --help".into())
}

/// Returns the parser for an argument that names a file or directory that the command may create.
fn creatable_path_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new()
        .try_map(|path| file_name::check_new(&path).map(|()| file_name::expand_home(&path)))
}

/// Returns the parser for an argument that names an existing file or directory.
fn path_parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new()
        .try_map(|path| file_name::check(&path).map(|()| file_name::expand_home(&path)))
}

/// Suggests replacements for the unknown flag `flag`: the subcommand's flags that end in the same
/// name, such as `--connect.url` for `--url`. clap's own suggestions favor a common prefix and
/// would miss such flags.
fn flags_ending_in(flag: &str, pico: &Command) -> Vec<String> {
    let Some(end) = flag.strip_prefix("--").map(|name| format!(".{name}")) else { return vec![] };
    let typed = subcommand_before_flag(flag, pico);
    let shown = typed.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(Arg::get_long);
    let is_meant = |name: &&str| name.trim_end_matches('s').ends_with(end.trim_end_matches('s'));
    shown.filter(is_meant).map(|name| format!("--{name}")).collect()
}

/// Returns the subcommand that the command line names before `flag`.
fn subcommand_before_flag<'a>(flag: &str, pico: &'a Command) -> &'a Command {
    let is_other = |word: &OsString| !word.as_encoded_bytes().starts_with(flag.as_bytes());
    let words = std::env::args_os().skip(1).take_while(is_other);
    words.fold(pico, |command, word| command.find_subcommand(word).unwrap_or(command))
}

/// Returns the names of the subcommands at the start of the command line, and the last subcommand.
fn invoked_subcommands(pico: &Command) -> (Vec<&str>, &Command) {
    let mut path = Vec::new();
    let mut command = pico;
    for word in std::env::args_os().skip(1) {
        let Some(next) = command.find_subcommand(word) else { break };
        path.push(next.get_name());
        command = next;
    }
    (path, command)
}

/// Returns the error message for a missing command or subcommand.
fn missing_command_message(error: &clap::Error) -> String {
    if let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand)
        // Skip the first word, which is the name of the executable.
        && let Some((_, below)) = command.split_once(' ')
        && let Some(ContextValue::Strings(known)) = error.get(ContextKind::ValidSubcommand)
    {
        let known = known.iter().filter(|name| *name != "help");
        return format!("expected {}; see pico {below} --help", format_alternatives(known));
    }
    "expected a command; see pico --help".into()
}

const NON_BREAKING_SPACE_HINT: &str =
    "the command line contains a non-breaking space (U+00A0); replace it with a normal space";

/// The end of the man page.
const EXAMPLES: &str = "\
Examples:
  pico init example.com && pico server --config pico.yaml
      Set up and run a server with automatic HTTPS
  pico invite alice
      On the server, print the line with which a user logs in
  pico login
      On the user's machine, paste that line
  pico http 3000 --public
      Expose the service at localhost:3000 at a URL such as https://alice-7f3k.example.com

The manual is in the docs directory of the source, and in /usr/share/doc/pico-proxy on Debian.

Exit status: 0 on success, 1 on a runtime error, 2 on a usage or configuration error";

const SERVER_NOTES: &str = "\
Every key can be set in a YAML file (nested at the dots), as an environment variable
(proxy.bind-addr is PICO_PROXY_BIND_ADDR) or as a flag. Flags override variables, and variables
override the file. In the file, ${VAR} and ${VAR:default} expand to environment variables.
Without --config, the server reads pico.yaml in the working directory, if that file exists.";

const SERVER_EXAMPLES: &str = "\
Examples:
  pico server
  pico server --proxy.bind-addr :80 --upstream.bind-addr 10.0.0.1:8002
  pico server --config pico.yaml --log.format json";

const KEYGEN_HELP: &str = "\
A key is 32 random bytes in base64. Keep it secret: anyone with a key from cluster.keys can join
the cluster and read traffic between nodes, and anyone with a key from an auth.keys-file can
create tokens.

Examples:
  pico keygen > keys
  pico server --cluster.keys-file keys --gossip.bind-addr 10.0.0.1:8004";

const DEMO_HELP: &str = "\
Each line of output is a check that sends real requests over real sockets. The exit status is 0
only if all checks pass. On a terminal, the demo keeps running until you press Ctrl-C.

Examples:
  pico demo
      Run the checks, then stay up so that you can send requests with curl
  pico demo --once && echo works
      Only check that Pico works on this machine";
