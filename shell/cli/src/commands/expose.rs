//! The command lines that start an agent: `pico agent`, and its short forms `pico http`,
//! `pico tcp` and `pico udp`.

use super::screen::OutputMode;
use super::watch::ConfigWatch;
use super::{agent, endpoint_name, flag, option, password, public_port};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use pico_core::agent::ListenerOptions;
use pico_io::config::{self, AGENT_KEYS, Agent, Folder, Refusal};
use pico_io::log::{self, Part};
use pico_io::run::Failure;
use pico_io::sys::file_watch::wait_for_writers;
use pico_io::sys::platform::Platform;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

/// How a command line names its endpoint.
#[derive(Clone, Copy)]
pub(super) enum CommandForm {
    /// `pico agent`: an optional argument, or else a random name.
    Long,
    /// `pico http` and `pico tcp`: `--name`, or else a name that is the same in every run.
    Short,
}

/// The service that a command line names.
enum ExposedService {
    /// An HTTP service, and whether it uses TLS.
    Http(ListenerOptions, bool),
    Tcp(ListenerOptions),
    Udp(ListenerOptions),
    Folder(ListenerOptions, Folder),
}

impl ExposedService {
    fn parse(protocol: &str, endpoint: &str, addr: &str) -> Result<Self, Refusal> {
        if protocol == TCP {
            config::parse_tcp_listener(endpoint, addr).map(Self::Tcp)
        } else if protocol == UDP {
            config::parse_udp_listener(endpoint, addr).map(Self::Udp)
        } else if Folder::is_path(addr) {
            // With nothing else to serve, a missing folder is most likely a typing error.
            let folder =
                Folder::parse(addr).and_then(|folder| folder.check_readable().map(|()| folder));
            let folder = folder.map_err(|why| Refusal(format!("SERVICE: {why}")))?;
            Ok(Self::Folder(Agent::in_process_listener(endpoint)?, folder))
        } else {
            config::parse_listener(endpoint, addr).map(|(listener, tls)| Self::Http(listener, tls))
        }
    }
}

/// Defines `pico agent`.
pub(super) fn agent_command() -> Command {
    let help = |command: Command| {
        command
            .after_help(AGENT_KEYS.help_summary() + AGENT_EXAMPLES)
            .after_long_help(format!("{AGENT_NOTES}\n\n{AGENT_EXAMPLES}"))
    };
    let start =
        Command::new(START_COMMAND).about("Expose the services listed in a configuration file");
    Command::new("agent")
        .about("Run an agent that exposes local services through a server")
        .help_template(AGENT_HELP_TEMPLATE)
        .after_help(AGENT_OVERVIEW)
        .subcommand_required(true)
        .subcommand(
            help(single_service_command(HTTP, CommandForm::Long))
                .about("Expose one HTTP service as an endpoint"),
        )
        .subcommand(
            help(single_service_command(TCP, CommandForm::Long))
                .about("Expose one TCP service, such as SSH or a database")
                .after_help(TCP_EXAMPLES),
        )
        .subcommand(
            help(single_service_command(UDP, CommandForm::Long))
                .about("Expose one UDP service, such as WireGuard or a game server")
                .after_help(UDP_EXAMPLES),
        )
        .subcommand(help(start).arg(ConfigWatch::flag()).args(common_flags()))
}

/// Defines `pico http`, `pico tcp` and `pico udp`.
pub(super) fn short_commands() -> [Command; 3] {
    [
        (HTTP, "Expose a local HTTP service at a public URL", SHORT_HTTP_EXAMPLES),
        (TCP, "Expose a local TCP service, such as SSH or a database", SHORT_TCP_EXAMPLES),
        (UDP, "Expose a local UDP service, such as WireGuard or a game server", UDP_EXAMPLES),
    ]
    .map(|(name, about, examples)| {
        single_service_command(name, CommandForm::Short)
            .about(about)
            .after_help(examples)
            .after_long_help(format!("{SHORT_NOTES}\n\n{examples}"))
    })
}

/// Defines a command that exposes one service. `protocol` is `http`, `tcp` or `udp`.
fn single_service_command(protocol: &'static str, form: CommandForm) -> Command {
    let endpoint = Arg::new(ENDPOINT_ARG);
    let endpoint = match form {
        CommandForm::Long => endpoint
            .value_name("ENDPOINT")
            .help("Endpoint name that clients use to reach the service [default: a random name]"),
        CommandForm::Short => endpoint
            .long("name")
            .value_name("NAME")
            .help("Endpoint name [default: derived from your name and the port]"),
    };
    let service =
        Arg::new(ADDR_ARG).value_name("SERVICE").required(true).help(if protocol == UDP {
            "Address of the service: a port or HOST:PORT"
        } else if protocol == TCP {
            "Address of the service: a port, HOST:PORT or unix:PATH"
        } else {
            "A port, HOST:PORT, an http(s):// URL, unix:PATH, or a folder such as ./public"
        });
    let basic_auth = option(BASIC_AUTH_ARG, "USER", "Require a password (also an API key)")
        .long_help(
            "Require HTTP Basic authentication, and prompt for the password. The variable and the \
             flag also take USER:PASSWORD",
        )
        .action(ArgAction::Append)
        .env("PICO_BASIC_AUTH")
        .hide_env_values(true);
    let route =
        option(ROUTE_ARG, "PATH=SERVICE", "Send a path to another service, as in /api=8000")
            .long_help(ROUTE_HELP)
            .action(ArgAction::Append);
    let spa = flag(SPA_ARG, "Serve a folder's index.html for the pages of a single-page app");
    Command::new(protocol)
        .allow_missing_positional(true)
        .args([endpoint, service])
        .args((protocol == HTTP).then_some(basic_auth))
        .args((protocol != HTTP).then(public_port::argument))
        .args(access_flags(protocol))
        .args([route, spa].into_iter().filter(|_| protocol == HTTP))
        .arg(flag(STANDBY_ARG, "Serve only while the endpoint has no other usable agent"))
        .arg(flag(STICKY_ARG, "Keep each client address with one of the endpoint's agents"))
        .args(common_flags())
}

/// Defines the short forms of `service.access` keys.
fn access_flags(protocol: &str) -> Vec<Arg> {
    // The configuration explains why the flag does not open a TCP or UDP endpoint.
    let public = flag(PUBLIC_ARG, "Allow anyone; an unprotected endpoint is otherwise closed")
        .hide(protocol != HTTP);
    if protocol == UDP {
        return vec![public];
    } else if protocol == TCP {
        let help = "Allow only clients that are logged in as the same user";
        let allow = option(ALLOW_ARG, "USER", "Like --private, but also allow this user's login");
        return vec![public, flag(PRIVATE_ARG, help), allow.action(ArgAction::Append)];
    }
    vec![
        public,
        flag(PRIVATE_ARG, "Print a link, and allow only clients that have opened it"),
        option(
            ALLOW_ARG,
            "ACCOUNT",
            "Require a browser login, such as '*@example.com' or group:NAME",
        )
        .action(ArgAction::Append),
        option(PUBLIC_PATHS_ARG, "PATH,...", "Require no credentials for paths, as in '/hooks/*'")
            .alias("public-path")
            .action(ArgAction::Append),
        option(OPEN_PATHS_ARG, "PATH,...", "Like --public-paths, and also from any network")
            .alias("open-path")
            .hide_short_help(true)
            .action(ArgAction::Append),
        option(PROTECTED_PATHS_ARG, "PATH,...", "Protect only these paths, as in '/admin/*'")
            .alias("protected-path")
            .hide_short_help(true)
            .action(ArgAction::Append),
        option(LINK_LIFETIME_ARG, "DURATION", "Time after which the link expires [default: 24h]")
            .hide_short_help(true),
        option(CORS_PREFLIGHT_ARG, "true|false", "Do not protect CORS preflight requests")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .hide_short_help(true),
    ]
}

/// Applies the flags of [`access_flags`].
fn apply_access_flags(agent: &mut Agent, name: &str, matches: &ArgMatches) -> Result<(), Refusal> {
    let is_private = matches!(matches.try_get_one::<bool>(PRIVATE_ARG), Ok(Some(true)));
    if name == TCP
        && agent.options.token.is_none()
        && (is_private || matches.contains_id(ALLOW_ARG))
    {
        let flag = if is_private { PRIVATE_ARG } else { ALLOW_ARG };
        let why = format!("--{flag} requires a token; run pico login, or set connect.token-file");
        return Err(Refusal(why));
    }
    if is_private {
        agent.set_access(PRIVATE_ARG, ["true"].into_iter()).map_err(Refusal)?;
    }
    if matches!(matches.try_get_one::<bool>(PUBLIC_ARG), Ok(Some(true))) {
        agent.set_access(PUBLIC_ARG, ["true"].into_iter()).map_err(Refusal)?;
    }
    for key in [
        ALLOW_ARG,
        PUBLIC_PATHS_ARG,
        OPEN_PATHS_ARG,
        PROTECTED_PATHS_ARG,
        LINK_LIFETIME_ARG,
        CORS_PREFLIGHT_ARG,
    ] {
        if let Ok(Some(values)) = matches.try_get_many::<String>(key) {
            let set = agent.set_access(key, values.map(String::as_str));
            set.map_err(|why| Refusal(format!("--{key}: {why}")))?;
        }
    }
    Ok(())
}

/// Explains a `flag` that `command` lacks because it belongs to the other protocol.
pub(super) fn wrong_protocol_hint(command: &Command, flag: &str) -> Option<&'static str> {
    let has = |name: &str| command.get_arguments().any(|argument| argument.get_id() == name);
    match flag.strip_prefix("--")? {
        ALLOW_ARG | BASIC_AUTH_ARG | PRIVATE_ARG if command.get_name() == UDP => {
            Some("UDP clients cannot present credentials; use --networks")
        }
        LINK_LIFETIME_ARG if has(PRIVATE_ARG) => {
            Some("--link-lifetime applies only to HTTP; a private TCP endpoint has no link")
        }
        public_port::FLAG if has(BASIC_AUTH_ARG) => {
            Some("--public-port applies only to TCP and UDP; an HTTP endpoint has a public URL")
        }
        public_port::FLAG if command.get_name() == START_COMMAND => {
            Some("set public-port: true for each listener in the file that needs a port")
        }
        UDP | TCP if has(public_port::FLAG) => {
            Some("the command selects the protocol: pico tcp or pico udp")
        }
        ROUTE_ARG | SPA_ARG if has(PRIVATE_ARG) => Some("--route and --spa apply only to HTTP"),
        CORS_PREFLIGHT_ARG if has(PRIVATE_ARG) => Some("--cors-preflight applies only to HTTP"),
        PUBLIC_PATHS_ARG if has(PRIVATE_ARG) => Some("--public-paths applies only to HTTP"),
        OPEN_PATHS_ARG if has(PRIVATE_ARG) => Some("--open-paths applies only to HTTP"),
        PROTECTED_PATHS_ARG if has(PRIVATE_ARG) => Some("--protected-paths applies only to HTTP"),
        STANDBY_ARG | STICKY_ARG if command.get_name() == START_COMMAND => {
            Some("set standby: true or sticky: true for a listener in the file")
        }
        PUBLIC_ARG if command.get_name() == START_COMMAND => {
            Some("set access.public: true for each listener in the file that anyone may use")
        }
        BASIC_AUTH_ARG if has(PRIVATE_ARG) => {
            Some("--basic-auth applies only to HTTP; for TCP, use --private or --networks")
        }
        _ => None,
    }
}

/// Returns the flags of every command that starts an agent.
fn common_flags() -> Vec<Arg> {
    let mut all = vec![
        flag(JSON_ARG, "Print events as JSON, one object per line"),
        flag(QUIET_ARG, "Print only the log").conflicts_with(JSON_ARG),
    ];
    all.extend(AGENT_KEYS.arguments());
    all
}

/// Runs `pico agent`.
pub(super) fn run_agent<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((name, matches)) = matches.subcommand() else {
        let why = "expected pico agent http, pico agent tcp, pico agent udp or pico agent start";
        return Err(Refusal(why.into()).into());
    };
    if name == START_COMMAND && !matches.contains_id("config") {
        let why = "pico agent start requires --config FILE with a list of listeners";
        return Err(Refusal(why.into()).into());
    }
    // Ignoring the variable would expose services that the user believes to be protected.
    if name == START_COMMAND && std::env::var_os("PICO_BASIC_AUTH").is_some() {
        let why = "PICO_BASIC_AUTH does not apply to pico agent start; unset it, and set \
                   access.users-file for each listener that needs a password";
        return Err(Refusal(why.into()).into());
    }
    run::<P>(name, CommandForm::Long, matches)
}

pub(super) fn run<P: Platform>(
    name: &str,
    form: CommandForm,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    if matches!(name, TCP | UDP) && std::env::var_os("PICO_BASIC_AUTH").is_some() {
        let why = "PICO_BASIC_AUTH cannot be enforced on a TCP or UDP listener; unset it, and use \
                   --networks, or --private for TCP";
        return Err(Refusal(why.into()).into());
    }
    let mut sources = AGENT_KEYS.sources(matches);
    // On a terminal, the user can read the error and correct the file.
    if super::daemon::status_file().is_some() {
        sources = sources.tolerate_broken_lists();
    }
    let (mut agent, show) = wait_for_writers(|| load_settings(name, form, matches, sources))?;
    if let CommandForm::Short = form {
        agent.options.prefer_protected_agents = true;
        agent.options.machine =
            agent.options.host_id.filter(|_| !matches.contains_id(ENDPOINT_ARG));
    }
    if let (HTTP, CommandForm::Short) = (name, form) {
        agent.options.run = endpoint_name::describe_run(&agent);
        agent.inspector.enabled.get_or_insert_with(|| io::stdout().is_terminal());
    }
    let has_port_flag = public_port::is_requested(matches);
    // A generated name depends on the protocol, and a port belongs to one name.
    let has_generated_name = agent.options.machine.is_some();
    if name == UDP && has_port_flag && has_generated_name && show == OutputMode::Auto {
        log::write_stderr("to share the port with pico tcp, give both commands the same --name");
    }
    agent::run::<P>(agent, show, ConfigWatch::from_matches(matches)?, has_port_flag)
}

/// Loads the configuration for the command `name`, which is `http`, `tcp` or `start`.
pub(super) fn load_settings(
    name: &str,
    form: CommandForm,
    matches: &ArgMatches,
    sources: config::Sources,
) -> Result<(Agent, OutputMode), Refusal> {
    let loaded = Agent::load(sources, name == START_COMMAND);
    let token = loaded.as_ref().ok().and_then(|(agent, _)| agent.token());
    let named = matches.try_get_one::<String>(ADDR_ARG).ok().flatten().map(|addr| {
        let endpoint = choose_endpoint_name(name, form, matches, addr, token)?;
        ExposedService::parse(name, &endpoint, addr)
    });
    let ((mut agent, effective), named) = match (loaded, named.transpose()) {
        (Ok(loaded), Ok(named)) => (loaded, named),
        (Err(Refusal(other)), Err(Refusal(one))) => return Err(Refusal(format!("{one}\n{other}"))),
        (Err(one), Ok(_)) | (Ok(_), Err(one)) => return Err(one),
    };
    for credentials in
        matches.try_get_many::<String>(BASIC_AUTH_ARG).ok().flatten().unwrap_or_default()
    {
        // A program that sets the variable cannot answer a prompt.
        let is_typed = matches.value_source(BASIC_AUTH_ARG) == Some(ValueSource::CommandLine);
        let completed =
            if is_typed { password::complete(credentials) } else { Ok(credentials.clone()) };
        let added = completed.map_err(|why| why.to_string()).and_then(|user| agent.add_user(&user));
        added.map_err(|why| Refusal(format!("--{BASIC_AUTH_ARG}: {why}")))?;
    }
    apply_access_flags(&mut agent, name, matches)?;
    let has_flag = |name| matches!(matches.try_get_one::<bool>(name), Ok(Some(true)));
    let role = agent.default_role_mut();
    role.standby |= has_flag(STANDBY_ARG);
    role.sticky |= has_flag(STICKY_ARG);
    for route in matches.try_get_many::<String>(ROUTE_ARG).ok().flatten().unwrap_or_default() {
        agent.add_route_flag(route)?;
    }
    match named {
        Some(ExposedService::Http(listener, tls)) => agent.set_only_listener(listener, tls)?,
        Some(ExposedService::Tcp(listener)) => agent.set_only_tcp_listener(listener)?,
        Some(ExposedService::Udp(listener)) => agent.set_only_udp_listener(listener)?,
        Some(ExposedService::Folder(listener, folder)) => {
            agent.set_only_folder(listener, folder)?;
        }
        None => {}
    }
    if has_flag(SPA_ARG) {
        agent.set_spa()?;
    }
    public_port::apply_flag(&mut agent, matches)?;
    let show = match (matches.get_flag(QUIET_ARG), matches.get_flag(JSON_ARG)) {
        (true, _) => OutputMode::Quiet,
        (_, true) => OutputMode::Json,
        (false, false) => OutputMode::Auto,
    };
    if show == OutputMode::Quiet && agent.links.has_links() {
        let why = "--quiet would hide the private link, which is never logged; use --json instead";
        return Err(Refusal(why.into()));
    }
    // Do not also log the events that the screen shows, unless `log.level` was set explicitly.
    let is_set = |key: &str| effective.iter().any(|row| row.key == key && row.from != "default");
    if show != OutputMode::Quiet && !is_set("log.level") {
        agent.logs.levels.silence(&[Part::Tunnel, Part::Service]);
    }
    agent.options.grace_period =
        super::daemon::grace_period(&effective).unwrap_or(agent.options.grace_period);
    // A browser tab keeps WebSockets and long polls open for as long as the agent would wait.
    if matches!(form, CommandForm::Short) && io::stdout().is_terminal() && !is_set("grace-period") {
        agent.options.grace_period = TERMINAL_GRACE;
    }
    if matches!((form, show), (CommandForm::Short, OutputMode::Auto)) && !is_set("connect.url") {
        log::write_stderr("using the server on this machine; to use another, run pico login");
    }
    Ok((agent, show))
}

/// Returns the endpoint name for the service at `addr`.
fn choose_endpoint_name(
    protocol: &str,
    form: CommandForm,
    matches: &ArgMatches,
    addr: &str,
    token: Option<&str>,
) -> Result<String, Refusal> {
    if let (CommandForm::Short, Some(name)) = (form, endpoint_name::pinned(token)) {
        return Ok(name);
    }
    match (form, matches.get_one::<String>(ENDPOINT_ARG)) {
        (CommandForm::Long, Some(name)) => Ok(name.clone()),
        (CommandForm::Long, None) if public_port::is_requested(matches) => Err(Refusal(
            "--public-port: a random name would take another port in every run; name the endpoint"
                .into(),
        )),
        (CommandForm::Long, None) => {
            endpoint_name::random(token).map_err(|why| Refusal(why.to_string()))
        }
        (CommandForm::Short, Some(name)) => endpoint_name::resolve_requested(token, name)
            .map_err(|why| Refusal(format!("--name: {why}"))),
        (CommandForm::Short, None) => {
            Ok(endpoint_name::stable(token, &endpoint_name::service_key(protocol, addr)))
        }
    }
}

/// The default `grace-period` of `pico http` and `pico tcp` on a terminal.
const TERMINAL_GRACE: Duration = Duration::from_secs(1);

const HTTP: &str = "http";
const TCP: &str = "tcp";
const UDP: &str = "udp";
const START_COMMAND: &str = "start";
const ADDR_ARG: &str = "addr";
const ALLOW_ARG: &str = "allow";
const BASIC_AUTH_ARG: &str = "basic-auth";
const CORS_PREFLIGHT_ARG: &str = "cors-preflight";
const ENDPOINT_ARG: &str = "endpoint";
const JSON_ARG: &str = "json";
const LINK_LIFETIME_ARG: &str = "link-lifetime";
const PRIVATE_ARG: &str = "private";
const OPEN_PATHS_ARG: &str = "open-paths";
const PROTECTED_PATHS_ARG: &str = "protected-paths";
const PUBLIC_ARG: &str = "public";
const PUBLIC_PATHS_ARG: &str = "public-paths";
const QUIET_ARG: &str = "quiet";
const ROUTE_ARG: &str = "route";
const SPA_ARG: &str = "spa";
const STANDBY_ARG: &str = "standby";
const STICKY_ARG: &str = "sticky";

const ROUTE_HELP: &str = "\
Send a path and everything below it to another service or to a folder, as in /api=8000. Options \
follow after commas: strip-prefix removes the path before forwarding, host-header=keep or \
host-header=rewrite overrides --service.host-header, and spa serves a folder as a single-page app
[repeatable]";

const SHORT_NOTES: &str = "\
Connects to the server of the current profile (see pico login), unless connect.url is set. The
generated name, such as alice-7f3k, is the same in every run for the same user and port. It is not
a secret. If the token allows only names such as alice-*, --name shop selects alice-shop.

This is a short form of pico agent, and accepts the same configuration keys.";

const SHORT_HTTP_EXAMPLES: &str = "\
Examples:
  pico http 3000 --private
  pico http 3000 --public
  pico http 3000 --name shop --basic-auth guest
  pico http ./site --public
  pico http 3000 --private --request-header 'X-Api-Key: abc' --response-header 'Vary: Cookie'
  pico http 5173 --private --host-header rewrite --route /api=8000,host-header=keep";

const SHORT_TCP_EXAMPLES: &str = "\
Examples:
  pico tcp 25565 --public-port
  pico tcp 22 --private
  pico tcp 5432 --name db --allow bob
      Clients connect with pico forward, as in pico forward alice-db 15432";

/// Omits the subcommands that overlap with `pico http`, `pico tcp` and `pico udp`. Hiding them
/// would also remove their man pages and shell completions.
const AGENT_HELP_TEMPLATE: &str = "\
{about-with-newline}
{usage-heading} {usage}

Commands:
  start  Expose the services listed in a configuration file

Options:
{options}{after-help}";

const AGENT_OVERVIEW: &str = "\
To expose a single service, use pico http, pico tcp or pico udp. Their long forms, such as
pico agent http ENDPOINT SERVICE, use the endpoint name exactly as given.

Examples:
  pico agent start --config agent.yaml
  pico agent start --config agent.yaml --watch

Use pico agent start --help to list all options.";

const AGENT_NOTES: &str = "\
Every key can be set in a YAML file (nested at the dots), as an environment variable
(connect.url is PICO_CONNECT_URL) or as a flag. Flags override variables, and variables override
the file. In the file, `listeners` lists the services to expose. Each has an `endpoint`, an `addr`
and optional keys such as `host-header`; see pico config reference.

On a terminal, the agent shows a live status screen. Otherwise it prints plain lines.";

const AGENT_EXAMPLES: &str = "\
Examples:
  pico agent http my-endpoint 3000 --public
  pico agent http 3000 --private
  pico agent http my-endpoint 10.0.0.7:8080 --public --connect.url http://pico.example.com:8002
  pico agent start --config agent.yaml
  pico agent http my-endpoint 3000 --public --json | jq .event";

const TCP_EXAMPLES: &str = "\
Examples:
  pico agent tcp db 5432 --private
  pico agent tcp ssh 10.0.0.7:22 --connect.url https://pico.example.com:8002
      Clients connect with pico forward, as in pico forward ssh 2222
  pico agent tcp mail 25 --public-port --service.proxy-protocol v2

Use --help to list all options.";

const UDP_EXAMPLES: &str = "\
Examples:
  pico udp 51820 --public-port
  pico udp 10.0.0.7:53 --name dns --public-port --networks 192.0.2.0/24";
