//! Delays the last drop of a client while its streams still have output to deliver.

use crate::driver::in_process::{OutputMonitor, Stream};
use std::time::Duration;

/// The outputs of a client's streams. No kernel delivers them after the process has exited.
#[derive(Default)]
pub(super) struct Linger(Vec<OutputMonitor>);

impl Linger {
    pub(super) fn track(&mut self, stream: &Stream) {
        if self.0.len() == self.0.capacity() {
            self.0.retain(OutputMonitor::is_open);
            // Leave enough room that pruning takes amortized constant time.
            self.0.reserve(self.0.len());
        }
        self.0.push(stream.output_monitor());
    }

    /// Waits for the client's thread, until shortly after the output has left the streams or
    /// until the output stalls. Returns whether the thread has exited.
    pub(super) fn wait(&self, exits_within: impl Fn(Duration) -> bool) -> bool {
        let mut before = 0;
        let mut stalled = Duration::ZERO;
        while !exits_within(POLL_INTERVAL) {
            let remaining: usize = self.0.iter().map(OutputMonitor::undelivered_bytes).sum();
            stalled = if remaining == before { stalled + POLL_INTERVAL } else { Duration::ZERO };
            before = remaining;
            let timeout = if remaining == 0 { FLUSH_TIMEOUT } else { STALL_TIMEOUT };
            if stalled >= timeout {
                return false;
            }
        }
        true
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time for output that has left the streams to reach the server.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Credit arrives in steps of up to 256 KiB, so this allows for a peer that reads 26 kB/s.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
