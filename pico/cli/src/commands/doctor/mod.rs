//! `pico doctor`: checks a server from its own machine or from a user's, and names the first
//! problem and its fix.

mod caa;
mod certificates;
mod clock;
mod cluster;
mod config;
mod context;
mod dns;
mod domains;
mod login;
mod origin;
mod path_diagnostics;
mod ports;
mod probe;
mod problems;
mod public_ports;
mod requests;
mod security_level;
mod target;
mod tunnel;
mod web_server;

use super::{local_node, option, tls};
use clap::{ArgMatches, Command};
use context::Context;
use dns::Resolver;
use pico_io::config::ProfileSelection;
use pico_io::log::{self, escape};
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::io;
use std::net::{IpAddr, SocketAddr};
use target::{CLIENT_CERT_ARGS, TargetServer};

/// The result of a check that found no problem.
enum Outcome {
    /// The check passed, with these findings.
    Passed(String),
    /// The server works, but could be safer. Holds a headline and a list of details.
    Advice(String, Vec<String>),
    /// The check does not apply, for this reason.
    Skipped(String),
    /// The server does not use the feature, which is not worth a line.
    FeatureUnused,
}

/// A failed check.
struct Problem {
    description: String,
    fix: String,
}

type CheckFn = fn(&mut Context) -> Result<Outcome, Problem>;

impl Problem {
    fn new(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { description: what.into(), fix: fix.into() }
    }

    /// Adds the likely cause, if there is one. Its fix comes first.
    fn caused_by(self, cause: Option<Self>) -> Self {
        let Some(cause) = cause else { return self };
        let what = format!("{}. The likely cause is that {}", self.description, cause.description);
        Self::new(what, format!("{}. Otherwise, {}", cause.fix, self.fix))
    }
}

pub(super) fn command() -> Command {
    let help = "Resolve all names with this DNS server [default: the system's]";
    Command::new("doctor")
        .about("Check DNS, ports, certificate, clock, cluster and a tunnel")
        .after_help(HELP)
        .args([
            local_node::config_flag().conflicts_with(ProfileSelection::FLAG),
            ProfileSelection::argument(),
            option(DNS_SERVER_ARG, "IP[:PORT]", help).value_parser(parse_dns_server),
        ])
        .args(tls::arguments().filter(|flag| CLIENT_CERT_ARGS.contains(&flag.get_id().as_str())))
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let subject = TargetServer::select(matches)?.with_tls(matches)?;
    log::write_stdout(&escape(&format!("Checking {}", subject.title())))?;
    let resolver = Resolver::new::<P>(matches.get_one(DNS_SERVER_ARG).copied());
    let is_behind = web_server::WebServer::detect(&subject).is_some();
    let mut cx = Context::new::<P>(subject, resolver)?;
    let all: &[(&str, CheckFn)] = &[
        ("Config", config::check),
        ("Security", security_level::check),
        ("DNS", dns::check),
        (WEB_SERVER_CHECK, web_server::check),
        ("Ports", ports::check),
        ("Certificate", certificates::check),
        ("Clock", clock::check),
        ("Cluster", cluster::check),
        ("Tunnel", tunnel::check),
        ("Login", login::check),
        // Last, because a customer's port or domain must not hide a problem of the server.
        ("Port range", public_ports::check),
        ("Domains", domains::check),
        ("Problems", problems::check),
    ];
    let all: Vec<_> =
        all.iter().filter(|(name, _)| is_behind || *name != WEB_SERVER_CHECK).collect();
    let print = |mark: &str, name: &str, text: &str| {
        log::write_stdout(&format!("{mark:<7}  {name:<11}  {}", escape(text)))
    };
    for (index, (name, check)) in all.iter().enumerate() {
        let mut result = check(&mut cx);
        // These checks connect to every node, so a missing node fails them first.
        if ["Ports", "Certificate"].contains(name) {
            result = result.map_err(|problem| problem.caused_by(problems::missing_node(&mut cx)));
        }
        match result {
            Ok(Outcome::Passed(text)) => print("ok", name, &text)?,
            Ok(Outcome::Skipped(text)) => print("skipped", name, &text)?,
            Ok(Outcome::Advice(headline, details)) => {
                print("note", name, &headline)?;
                for detail in details {
                    print("", "", &format!("- {detail}"))?;
                }
                continue;
            }
            Ok(Outcome::FeatureUnused) => continue,
            Err(Problem { description, fix }) => {
                print("FAILED", name, &description)?;
                print("", "Fix:", &fix)?;
                let rest = if index + 1 < all.len() { "; later checks did not run" } else { "" };
                return Err(io::Error::other(format!("the {name} check failed{rest}")).into());
            }
        };
    }
    let verdict = if cx.has_open_problems {
        "The server works, apart from the problems in the note above."
    } else {
        "No problems found."
    };
    log::write_stdout(verdict)?;
    Ok(())
}

fn parse_dns_server(text: &str) -> Result<SocketAddr, &'static str> {
    let parsed = text.parse().or_else(|_| text.parse().map(|ip: IpAddr| (ip, dns::PORT).into()));
    parsed.map_err(|_| "expected an IP address, with a port if it is not 53")
}

fn join_with_commas(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

const WEB_SERVER_CHECK: &str = "Web server";
const DNS_SERVER_ARG: &str = "dns-server";

const HELP: &str = "\
Checks the node in pico.yaml if this machine has that file, and otherwise the server of the current
profile. It stops at the first failure, prints the fix and exits with status 1. Only a run on
another machine shows whether a firewall blocks the ports.

Examples:
  pico doctor
  pico doctor --config /etc/pico/pico.yaml
  pico doctor --profile work --dns-server 10.0.0.53";
