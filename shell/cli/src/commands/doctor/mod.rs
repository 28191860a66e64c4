//! `pico doctor`: checks a server from its own machine or from a user's, and names each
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
mod target;
mod tunnel;
mod web_server;

use super::invite_format::check_url;
use super::{file_option, local_node, option, tls};
use clap::{ArgMatches, Command};
use context::Context;
use dns::Resolver;
use pico_io::config::ProfileSelection;
use pico_io::log::{self, escape};
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::io;
use std::net::{IpAddr, SocketAddr};
use target::{TLS_ARGS, TOKEN_FILE_ARG, TargetServer, URL_ARG};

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
    /// Further independent failures of the same check.
    others: Vec<Self>,
}

/// The name of a check, its function, and the checks after whose failure it would only fail too.
type Check = (&'static str, fn(&mut Context) -> Result<Outcome, Problem>, &'static [&'static str]);

const CHECKS: [Check; 12] = [
    ("Config", config::check, &[]),
    ("DNS", dns::check, &[]),
    (WEB_SERVER, web_server::check, &["DNS"]),
    ("Ports", ports::check, &["Config", "DNS", WEB_SERVER]),
    ("Certificate", certificates::check, &["Config", "DNS", WEB_SERVER, "Ports"]),
    ("Clock", clock::check, REACHABLE),
    ("Cluster", cluster::check, &[]),
    ("Tunnel", tunnel::check, REACHABLE),
    ("Login", login::check, &["Config"]),
    ("Port range", public_ports::check, &["Config", "DNS", WEB_SERVER, "Ports"]),
    ("Domains", domains::check, &["Config", "DNS", WEB_SERVER, "Ports"]),
    ("Problems", problems::check, &[]),
];
/// The checks that must pass before a request can reach the server.
const REACHABLE: &[&str] = &["Config", "DNS", WEB_SERVER, "Ports", "Certificate"];

impl Problem {
    fn new(what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { description: what.into(), fix: fix.into(), others: Vec::new() }
    }

    /// Fails with all of `problems`, if there are any.
    fn all(nested: Vec<Self>) -> Result<(), Self> {
        let mut problems = Vec::new();
        for mut problem in nested {
            let others = std::mem::take(&mut problem.others);
            problems.push(problem);
            problems.extend(others);
        }
        problems.dedup_by(|one, other| one.description == other.description);
        let mut problems = problems.into_iter();
        problems.next().map_or(Ok(()), |first| Err(Self { others: problems.collect(), ..first }))
    }

    /// Adds the likely cause, if there is one. Its fix comes first.
    fn caused_by(self, cause: Option<Self>) -> Self {
        let Some(cause) = cause else { return self };
        let what = format!("{}. The likely cause is that {}", self.description, cause.description);
        let fix = format!("{}. Otherwise, {}", cause.fix, self.fix);
        Self { others: self.others, ..Self::new(what, fix) }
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
            option(URL_ARG, "URL", "Check the server at which agents connect to this URL")
                .value_parser(check_url)
                .conflicts_with_all(["config", ProfileSelection::FLAG]),
            file_option(
                TOKEN_FILE_ARG,
                "File with a token or invite to test [default: PICO_TOKEN]",
            )
            .conflicts_with_all(["config", ProfileSelection::FLAG]),
            option(DNS_SERVER_ARG, "IP[:PORT]", help).value_parser(parse_dns_server),
        ])
        .args(tls::arguments().filter(|flag| TLS_ARGS.contains(&flag.get_id().as_str())))
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let subject = TargetServer::select(matches)?.with_tls(matches)?;
    log::write_stdout(&escape(&format!("Checking {}", subject.title())))?;
    let resolver = Resolver::new::<P>(matches.get_one(DNS_SERVER_ARG).copied());
    let is_behind = web_server::WebServer::detect(&subject).is_some();
    let mut cx = Context::new::<P>(subject, resolver)?;
    let print = |mark: &str, name: &str, text: &str| {
        log::write_stdout(&format!("{mark:<7}  {name:<11}  {}", escape(text)))
    };
    for (name, check, needs) in CHECKS.iter().filter(|(name, ..)| is_behind || *name != WEB_SERVER)
    {
        // A node that is not running has already failed a check, and cannot report on its cluster.
        let is_unanswered =
            *name == "Cluster" && !cx.failed_checks.is_empty() && !cluster::responds(&mut cx);
        if is_unanswered || needs.iter().any(|needed| cx.failed_checks.contains(needed)) {
            continue;
        }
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
            Err(first) => {
                for problem in [&first].into_iter().chain(&first.others) {
                    print("FAILED", name, &problem.description)?;
                    print("", "Fix:", &problem.fix)?;
                }
                cx.failed_checks.push(*name);
                continue;
            }
        };
    }
    let failed = &cx.failed_checks;
    if !failed.is_empty() {
        let checks = if failed.len() == 1 { "check" } else { "checks" };
        let is_needed = |(.., needs): &Check| needs.iter().any(|needed| failed.contains(needed));
        let rest = if CHECKS.iter().any(is_needed) { "; dependent checks did not run" } else { "" };
        let why = format!("the {} {checks} failed{rest}", join_with_commas(failed));
        return Err(io::Error::other(why).into());
    }
    let verdict = if cx.has_open_problems {
        "The server works, apart from the problems that are noted above."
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

const WEB_SERVER: &str = "Web server";
const DNS_SERVER_ARG: &str = "dns-server";

const HELP: &str = "\
Checks the server in --url or of the invite in PICO_TOKEN, or else the node in pico.yaml, or else
the server of the current profile. It prints each failure with its fix, and then exits with status
1. Only a run on another machine shows whether a firewall blocks the ports.

Examples:
  pico doctor
  pico doctor --config /etc/pico/pico.yaml
  pico doctor --url https://example.com --token-file agent.token
  pico doctor --profile work --dns-server 10.0.0.53";
