//! The check of this machine's clock.

use super::context::Context;
use super::requests::{NEEDS_MTLS, fetch_acme_directory, request_problem};
use super::{Outcome, Problem};
use pico_io::sys::clock::Clock;

/// Compares this machine's clock with the `Date` header of the CA or of the server.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let (peer, response) = match cx.target.node() {
        Some(node) if node.config_value("acme.domains").is_none() => {
            return Ok(Outcome::Skipped("no ACME CA is configured to compare with".into()));
        }
        Some(_) => ("the CA", fetch_acme_directory(cx)?),
        None => {
            let origin = cx.origins[0].clone();
            let response = cx.requester.probe(&origin);
            if response.is_err() && cx.lacks_client_certificate {
                return Ok(Outcome::Skipped(NEEDS_MTLS.into()));
            }
            ("the server", response.map_err(|error| request_problem(cx, &origin, &error))?)
        }
    };
    let date = response.head.fields.get("date");
    let date =
        date.and_then(|date| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
    let Some(theirs) = date.and_then(|date| u64::try_from(date.as_second()).ok()) else {
        return Ok(Outcome::Skipped(format!("{peer} sends no Date header")));
    };
    let ours = Clock::unix_now();
    let skew = Clock::unix_now().abs_diff(theirs);
    if skew > SKEW_MAX {
        let direction = if ours > theirs { "ahead of" } else { "behind" };
        return Err(Problem::new(
            format!("this machine's clock is {skew} s {direction} the clock of {peer}"),
            "enable time synchronization on the machine whose clock is wrong, for example \
             with: timedatectl set-ntp true",
        ));
    }
    Ok(Outcome::Passed(format!("within {} s of {peer}", skew + 1)))
}

/// The largest accepted difference between clocks in seconds, which is what tokens tolerate.
const SKEW_MAX: u64 = pico_core::internal::revocations::CLOCK_SKEW;
