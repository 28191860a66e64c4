//! `pico cert renew`: orders a new automatic certificate now, and reports the result.

use crate::commands::admin::{self, Session};
use crate::commands::option;
use clap::{Arg, ArgMatches, Command};
use pico_core::Instant;
use pico_core::internal::acme::{RenewalState, parse_certificate_name};
use pico_core::internal::certificates::{Page, RenewalReceipt, Row};
use pico_core::internal::revocations::contains_jwt;
use pico_io::config::{Refusal, parse_long_duration};
use pico_io::folder::target::percent_encode;
use pico_io::log::{self, escape};
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use std::time::Duration;
use std::{io, thread};

pub(super) fn command() -> Command {
    let help = "Name of the certificate, as in pico status certificates";
    let timeout = option(TIMEOUT_ARG, "DURATION", "Maximum time to wait for the result");
    Command::new(COMMAND)
        .about("Order a new automatic (ACME) certificate now, and wait for the result")
        .after_help(HELP)
        .arg(Arg::new(NAME_ARG).value_name("NAME").required(true).help(help))
        .arg(timeout.default_value("10m").value_parser(parse_long_duration))
        .args(admin::arguments())
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let name = matches.get_one::<String>(NAME_ARG).map_or("", String::as_str);
    if contains_jwt(name) {
        return Err(Refusal("expected the name of a certificate, not a token".into()).into());
    }
    let name = parse_certificate_name(name).map_err(Refusal)?;
    let timeout = matches.get_one::<Duration>(TIMEOUT_ARG).copied().unwrap_or_default();
    let mut session = Session::open::<P>(matches)?;
    let receipt = request_renewal(&mut session, &name)?;
    log::write_stderr(&format!("ordering a certificate for {name}"));
    let row = await_result(&mut session, &receipt, timeout)?;
    if row.renewal == Some(RenewalState::Issued) {
        let expires = row.not_after.and_then(Clock::utc).unwrap_or_default();
        log::write_stdout(&format!("Renewed {name}. The new certificate expires at {expires}.\n"))?;
        return Ok(());
    }
    let why = escape(row.last_error.as_deref().unwrap_or("the node has lost the request"));
    let retry = row.next_attempt.and_then(Clock::utc).map(|at| format!("; next attempt: {at}"));
    Err(io::Error::other(format!("cannot renew {name}: {why}{}", retry.unwrap_or_default())).into())
}

fn request_renewal(session: &mut Session, name: &str) -> io::Result<RenewalReceipt> {
    let text = session.post(&format!("/certificates/renew?name={}", percent_encode(name)))?;
    serde_json::from_slice(text.as_bytes()).map_err(io::Error::other)
}

/// Polls the node that has accepted the request, because others may still report an earlier renewal.
fn await_result(
    session: &mut Session,
    receipt: &RenewalReceipt,
    timeout: Duration,
) -> io::Result<Row> {
    let name = percent_encode(&receipt.name);
    let node = percent_encode(&receipt.node);
    let clock = Clock::start();
    loop {
        let text = session.get(&format!("/status/certificates?name={name}&node={node}"))?;
        let page: Page = serde_json::from_slice(text.as_bytes()).map_err(io::Error::other)?;
        let row =
            page.certificates.into_iter().map(|entry| entry.row).find(|row| row.source == "acme");
        let why = "the node no longer reports the certificate; see pico status certificates";
        let row = row.ok_or_else(|| io::Error::other(why))?;
        if !matches!(row.renewal, Some(RenewalState::Requested | RenewalState::Ordering)) {
            return Ok(row);
        }
        if clock.now() - Instant::ZERO >= timeout {
            let why = "timed out, but the renewal continues; see pico status certificates";
            return Err(io::Error::other(why));
        }
        thread::park_timeout(POLL_INTERVAL);
    }
}

pub(super) const COMMAND: &str = "renew";
const NAME_ARG: &str = "name";
const TIMEOUT_ARG: &str = "timeout";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const HELP: &str = "\
Works on any node, also while the name waits after a failure, and needs an admin token.
Let's Encrypt issues at most five certificates per name and week.

Example:
  pico cert renew '*.example.com'";
