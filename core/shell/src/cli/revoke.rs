//! `pico revoke` and `pico disconnect`: revoke tokens or close tunnels on all nodes.

use super::admin::{self, Session};
use crate::admin::json::{Ended, Endpoint};
use crate::config::{Refusal, long_duration};
use crate::log;
use crate::run::Failure;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::io;
use std::thread;
use std::time::Duration;

pub(super) fn command() -> Command {
    let sub = |of: &'static str, shown: &'static str, about: &'static str| {
        let help = match of {
            "token" => "ID (jti) of the token, not the token itself".to_owned(),
            _ => format!("Name of the {of}"),
        };
        let name = Arg::new(NAME).value_name(shown).required(true).help(help);
        Command::new(of)
            .about(about)
            .after_help(HELP)
            .arg(name.value_parser(NonEmptyStringValueParser::new()))
            .arg(
                Arg::new(LASTS)
                    .long(LASTS)
                    .value_name("DURATION")
                    .value_parser(parse_lifetime)
                    .help(
                        "How long to keep the revocation; must outlast the affected tokens \
                           [default: 10 years]",
                    ),
            )
            .args(admin::arguments())
    };
    Command::new("revoke")
        .about("Revoke tokens on all nodes immediately")
        .after_help(HELP)
        .subcommand_required(true)
        .subcommand(sub(
            "token",
            "ID",
            "Revoke the token with this ID (jti), as printed by pico token show",
        ))
        .subcommand(sub("subject", "NAME", "Revoke all tokens issued so far to a subject (sub)"))
        .subcommand(sub(
            "endpoint",
            "ENDPOINT",
            "Revoke access to an endpoint for all tokens issued so far",
        ))
}

pub(super) fn disconnect_command() -> Command {
    Command::new("disconnect")
        .about("Close an endpoint's tunnels on all nodes; its agents may reconnect")
        .after_help(DISCONNECT)
        .arg(Arg::new(NAME).value_name("ENDPOINT").required(true).help("Endpoint to disconnect"))
        .args(admin::arguments())
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((of, matches)) = matches.subcommand() else {
        return Err(Refusal("expected pico revoke token, subject or endpoint".into()).into());
    };
    let lasts = matches.get_one::<Duration>(LASTS);
    let lasts = lasts.map(|lasts| format!("&lasts={}", lasts.as_secs().max(1)));
    let name = encoded(matches);
    let target = format!("/revocations?{of}={name}{}", lasts.unwrap_or_default());
    let answer = Session::open::<P>(matches)?.post(&target)?;
    let Ended { name, tunnels, .. } = serde_json::from_str(&answer).map_err(io::Error::other)?;
    if of != "token" {
        wait_for_next_second();
    }
    let what = match of {
        "token" => format!("token {name}"),
        "subject" => format!("all tokens issued so far to {name}"),
        _ => format!("access to {name} for all tokens issued so far"),
    };
    let what = log::escape(&what);
    let closed = match tunnels {
        Some(0) => "no tunnels on this node".into(),
        Some(1) => "1 tunnel on this node".into(),
        Some(tunnels) => format!("{tunnels} tunnels on this node"),
        None => "the connections that used the revoked tokens".into(),
    };
    let others = "other nodes apply the revocation within a second or two";
    log::write_stdout(&format!("Revoked: {what}.\nClosed: {closed}; {others}.\n"))?;
    Ok(())
}

/// Sleeps until the next full second. A token's issue time has one-second resolution, so a token
/// created right after the command returns would otherwise be revoked too.
#[expect(clippy::disallowed_methods, reason = "this waits for the clock, not for an event")]
fn wait_for_next_second() {
    thread::sleep(Duration::from_millis(1_000 - Clock::milliseconds_since_1970() % 1_000));
}

pub(super) fn disconnect<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let (endpoint, mut session) = (encoded(matches), Session::open::<P>(matches)?);
    let found = session.get(&format!("/status/endpoints/{endpoint}")).map_err(|error| {
        let is_unknown = error.to_string().contains("not_found");
        if is_unknown {
            io::Error::other(format!(
                "endpoint {endpoint} has no tunnels on any node; see pico status endpoints"
            ))
        } else {
            error
        }
    })?;
    let found: Endpoint = serde_json::from_str(&found).map_err(io::Error::other)?;
    session.post(&format!("/disconnect?endpoint={endpoint}"))?;
    let places = found.places.iter().map(|place| format!("{} on {}", place.upstreams, place.node));
    let places = places.collect::<Vec<_>>().join(", ");
    let line = format!("Closed the tunnels of {}: {places}.", found.endpoint);
    log::write_stdout(&log::escape(&line))?;
    Ok(())
}

/// Returns the name argument, percent-encoded for use in a URL.
fn encoded(matches: &ArgMatches) -> String {
    let name = matches.get_one::<String>(NAME).map(String::as_str).unwrap_or_default();
    utf8_percent_encode(name, RESERVED).to_string()
}

fn parse_lifetime(text: &str) -> Result<Duration, String> {
    long_duration(text)
}

const NAME: &str = "name";
const LASTS: &str = "lasts";
/// The characters to percent-encode: all except the unreserved ones (RFC 3986, section 2.3).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

const HELP: &str = "\
All nodes apply a revocation within a second or two and close the connections that used a revoked
token. Tokens issued later are not affected. The admin port must have authentication enabled
(admin.auth.keys-file), and this command needs an admin token.

Examples:
  pico revoke subject ci --token-file admin.token
  pico revoke endpoint shop --token-file admin.token
  pico status revocations --token-file admin.token";

const DISCONNECT: &str = "\
Requests in flight on the tunnels are aborted. To keep an agent from reconnecting, revoke its
token. The admin port must have authentication enabled (admin.auth.keys-file), and this command
needs an admin token.

Example:
  pico disconnect shop --token-file admin.token";
