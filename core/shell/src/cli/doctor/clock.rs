//! The check of this machine's clock.

use super::{Outcome, Problem};
use pico_io::http_client::Response;
use pico_io::sys::clock::Clock;

/// Compares the clock with the `Date` header of a response from `peer`.
pub(super) fn compare(peer: &str, response: &Response) -> Result<Outcome, Problem> {
    let date = response.head.fields.get("date");
    let date =
        date.and_then(|date| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
    let Some(theirs) = date.and_then(|date| u64::try_from(date.as_second()).ok()) else {
        return Ok(Outcome::Skipped(format!("{peer} sends no Date header")));
    };
    let (ours, skew) = (Clock::unix_now(), Clock::unix_now().abs_diff(theirs));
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
