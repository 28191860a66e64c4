//! `pico forward`: connects local ports, or standard input and output, to TCP endpoints.

mod ports;
mod stdio;

pub(super) use ports::BoundPorts;

use super::flag;
use clap::{Arg, ArgMatches, Command};
use pico_core::routing::EndpointId;
use pico_io::config::{
    FORWARD_KEYS, Forward, Refusal, Warning, parse_local_addresses, parse_tcp_endpoint,
};
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;

/// Defines `pico forward`. Its flags also accept the agent's spelling, such as `--connect.url`.
pub(super) fn command() -> Command {
    let keys = FORWARD_KEYS.arguments().into_iter().map(super::tls::with_agent_alias);
    let addr = "Local port on 127.0.0.1 and ::1, or HOST:PORT to listen on";
    let stdio = "Forward one connection over standard input and output";
    Command::new("forward")
        .about("Connect a local port to a TCP endpoint")
        .after_help(FORWARD_KEYS.help_summary() + EXAMPLES)
        .after_long_help(format!("{NOTES}\n\n{EXAMPLES}"))
        .arg(Arg::new(ENDPOINT_ARG).value_name("ENDPOINT").help("Name of the TCP endpoint"))
        .arg(Arg::new(ADDR_ARG).value_name("PORT").help(addr))
        .arg(flag(STDIO_ARG, stdio).requires(ENDPOINT_ARG).conflicts_with(ADDR_ARG))
        .args(keys)
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let mut config = Forward::load(FORWARD_KEYS.sources(matches))?.0;
    config.accepts_short_names = true;
    if let Some(endpoint) = parse_endpoint(matches)?.filter(|_| matches.get_flag(STDIO_ARG)) {
        config.warnings.iter().for_each(Warning::print);
        if let Some(profile) = &config.login_profile {
            log::write_stderr(&format!("using profile {} ({})", profile.name, profile.url));
        }
        return stdio::run::<P>(&config, &endpoint);
    }
    set_listeners(&mut config, matches)?;
    log::start(config.logs);
    config.warnings.iter().for_each(Warning::log);
    if let Some(profile) = &config.login_profile {
        log::using_profile(&profile.name, &profile.url);
    }
    Ok(BoundPorts::bind(config)?.run::<P>(true)?)
}

/// Replaces the listeners with the one on the command line, if any. Fails if there is no listener.
pub(super) fn set_listeners(config: &mut Forward, matches: &ArgMatches) -> Result<(), Refusal> {
    if let Some(endpoint) = parse_endpoint(matches)? {
        let addr = matches
            .get_one::<String>(ADDR_ARG)
            .ok_or_else(|| Refusal(MISSING_ARGUMENTS_MESSAGE.into()))?;
        let addr = parse_local_addresses(addr).map_err(|why| Refusal(format!("PORT: {why}")))?;
        config.listeners = vec![(endpoint, addr)];
    }
    if config.listeners.is_empty() {
        return Err(Refusal(MISSING_ARGUMENTS_MESSAGE.into()));
    }
    Ok(())
}

fn parse_endpoint(matches: &ArgMatches) -> Result<Option<EndpointId>, Refusal> {
    let endpoint = matches.get_one::<String>(ENDPOINT_ARG).map(|name| parse_tcp_endpoint(name));
    endpoint.transpose().map_err(|why| Refusal(format!("ENDPOINT: {why}")))
}

const ENDPOINT_ARG: &str = "endpoint";
const ADDR_ARG: &str = "addr";
const STDIO_ARG: &str = "stdio";

const MISSING_ARGUMENTS_MESSAGE: &str = "expected ENDPOINT PORT, ENDPOINT --stdio, or --config \
    FILE with a list of listeners; see pico forward --help";

const NOTES: &str = "\
Each connection travels over its own WebSocket to the server's proxy port, so it passes HTTP load
balancers and corporate proxies. An agent must serve the endpoint with pico agent tcp.

Every key can be set in a YAML file, as an environment variable or as a flag. In the file,
`listeners` lists the ports to open. Each has an `endpoint` and a local `addr`.

With --stdio, the exit status is 0 only if both directions ended cleanly.";

const EXAMPLES: &str = "\
Examples:
  pico forward db 15432 --url https://pico.example.com --token-file db.token
  ssh -o ProxyCommand='pico forward %h --stdio --url https://pico.example.com' my-host
  pico forward --config forward.yaml";
