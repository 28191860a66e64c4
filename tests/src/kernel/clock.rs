//! Simulated clocks: a monotonic clock with offset and drift, and a wall clock.

use pico_core::{Instant, UnixTime};

/// The monotonic clock of one process, with nanosecond resolution.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// The clock's reading in nanoseconds at the start of the simulation.
    offset: u64,
    /// The clock's rate: how many microseconds it advances per second of simulation time.
    rate: u32,
}

impl Clock {
    /// Creates a clock that runs fast by `ppm` parts per million. The rate is clamped to at least a
    /// thousandth of normal speed, so the clock never stops or runs backward.
    pub(super) fn new(offset: u64, ppm: i64) -> Self {
        let rate = (i64::from(MILLION) + ppm).clamp(1_000, i64::from(u32::MAX));
        Self { offset, rate: u32::try_from(rate).expect("the rate is clamped to the u32 range") }
    }

    /// Converts simulation time to this clock's time.
    pub(super) fn local(self, world: Instant) -> Instant {
        let elapsed = if self.rate == MILLION {
            world.as_nanos()
        } else {
            let scaled = u128::from(world.as_nanos()) * u128::from(self.rate);
            narrow(scaled / u128::from(MILLION))
        };
        Instant::from_nanos(elapsed.saturating_add(self.offset))
    }

    /// Returns the earliest simulation time at which this clock reads `local` or later.
    pub(super) fn world(self, local: Instant) -> Instant {
        let elapsed = local.as_nanos().saturating_sub(self.offset);
        if self.rate == MILLION {
            return Instant::from_nanos(elapsed);
        }
        let scaled = u128::from(elapsed) * u128::from(MILLION);
        Instant::from_nanos(narrow(scaled.div_ceil(u128::from(self.rate))))
    }
}

/// A host's wall clock, which an injected fault can set ahead or behind for a period.
#[derive(Clone, Debug, Default)]
pub(super) struct WallClock(Vec<ClockError>);

/// A period in which the wall clock is `ahead` seconds fast, or slow if `ahead` is negative.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockError {
    pub(super) from: Instant,
    pub(super) to: Instant,
    pub(super) ahead: i64,
}

impl WallClock {
    pub(super) const fn new(wrong: Vec<ClockError>) -> Self {
        Self(wrong)
    }

    /// Returns the host's wall-clock time. The true time starts on January 1, 2027.
    pub(super) fn read(&self, now: Instant) -> UnixTime {
        let wrong = self.0.iter().filter(|wrong| (wrong.from..wrong.to).contains(&now));
        let ahead = wrong.map(|wrong| wrong.ahead).sum();
        UnixTime::from_unix(
            (START_UNIX_SECS + now.as_nanos() / 1_000_000_000).saturating_add_signed(ahead),
        )
    }
}

fn narrow(wide: u128) -> u64 {
    u64::try_from(wide).unwrap_or(u64::MAX)
}

const MILLION: u32 = 1_000_000;
/// The wall-clock time at which every simulation starts, in seconds since the Unix epoch.
pub const START_UNIX_SECS: u64 = 1_798_761_600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_on_a_drifting_clock_is_exact_to_the_nanosecond() {
        for ppm in [-200_000, -101, -1, 0, 1, 99, 5_000, 1_000_000] {
            let clock = Clock::new(12_345, ppm);
            for world in [0, 1, 999_999, 1_000_003, 3_600_000_000_017] {
                let now = Instant::from_nanos(world);
                for ahead in [0, 1, 2, 7, 1_000_001] {
                    let goal = Instant::from_nanos(clock.local(now).as_nanos() + ahead);
                    let at = clock.world(goal);
                    assert!(clock.local(at) >= goal, "{ppm} {world} {ahead}");
                    let before = Instant::from_nanos(at.as_nanos().saturating_sub(1));
                    assert!(at == before || clock.local(before) < goal, "{ppm} {world} {ahead}");
                }
            }
        }
    }
}
