//! Reads the wall clocks of other members from their replies (`spec/gossip.md`).

use super::machine::Machine;
use super::member::Member;
use crate::basics::id::InstanceId;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use core::time::Duration;

/// A member's wall-clock time, and when it arrived. The reading does not depend on this node's wall
/// clock, so a jump of that clock changes all offsets immediately.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockSample {
    unix_time: UnixTime,
    received_at: Instant,
}

impl Machine {
    /// Sets the time that this node reports to other members.
    pub(crate) const fn set_unix_time(&mut self, unix_time: UnixTime) {
        self.unix_time = Some(unix_time);
    }

    /// Stores the time in a member's reply to a request that was sent at `asked`. A slow reply is
    /// ignored, as in Cristian's algorithm, because its delay would look like a late clock.
    pub(super) fn record_clock(&mut self, from: InstanceId, asked: Instant, unix_time: UnixTime) {
        let received_at = self.now();
        if received_at.since(asked) <= ROUND_TRIP_MAX
            && let Some(known) = self.members.get_mut(from)
        {
            known.clock = Some(ClockSample { unix_time, received_at });
        }
    }

    /// Iterates over the live members with a recent reading, and the seconds by which each member's
    /// clock is ahead of this node's clock.
    pub(crate) fn clock_offsets(&self, now: Instant) -> impl Iterator<Item = (&Member, i64)> {
        self.members.live_members().filter_map(move |known| {
            let reading =
                known.clock.filter(|reading| now.since(reading.received_at) <= SAMPLE_LIFETIME)?;
            let theirs = reading.unix_time.as_unix() + now.since(reading.received_at).as_secs();
            Some((&known.member, theirs.checked_signed_diff(self.unix_time?.as_unix())?))
        })
    }
}

/// The longest round trip that yields a reading.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// How long a reading is used. A node probes 1,200 members in this time.
const SAMPLE_LIFETIME: Duration = Duration::from_mins(5);
