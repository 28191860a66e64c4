//! The CPU model of a process: when it is paused, and how much CPU time each driver turn takes.

use pico_core::Instant;

/// The pauses and slowdowns of one process.
#[derive(Clone, Debug, Default)]
pub(super) struct Cpu {
    /// Periods in which the process is paused, as sorted, disjoint, half-open intervals.
    pauses: Vec<(Instant, Instant)>,
    /// Periods in which the process is slowed down, each with its slowdown factor.
    slow: Vec<(Instant, Instant, u32)>,
}

impl Cpu {
    pub(super) fn new(
        mut pauses: Vec<(Instant, Instant)>,
        slow: Vec<(Instant, Instant, u32)>,
    ) -> Self {
        pauses.retain(|(from, to)| from < to);
        pauses.sort_unstable();
        pauses.dedup_by(|later, earlier| {
            let touch = later.0 <= earlier.1;
            if touch {
                earlier.1 = earlier.1.max(later.1);
            }
            touch
        });
        Self { pauses, slow }
    }

    /// Returns the earliest time at or after `at` when the process is not paused.
    pub(super) fn resumes_at(&self, at: Instant) -> Instant {
        let pause = self.pauses.iter().find(|(from, to)| (*from..*to).contains(&at));
        pause.map_or(at, |(_, end)| *end)
    }

    /// Returns the CPU time in nanoseconds of a driver turn that starts at `at`.
    pub(super) fn cost(&self, at: Instant, inputs: u64, bytes: u64) -> u64 {
        let times = self.slow.iter().filter(|(from, to, _)| (*from..*to).contains(&at));
        let times = times.map(|(_, _, times)| u64::from(*times)).max().unwrap_or(1);
        let nanos = TURN_NANOS + inputs * INPUT_NANOS + bytes / BYTES_PER_NANO;
        nanos.saturating_mul(times.max(1))
    }
}

/// Fixed CPU time per driver turn, for waking up and polling.
const TURN_NANOS: u64 = 2_000;
/// CPU time per input, for one system call and the state machine's processing.
const INPUT_NANOS: u64 = 1_000;
/// Throughput of copying and masking data, in bytes per nanosecond.
const BYTES_PER_NANO: u64 = 4;
