//! Keeps the facts that a node only reports to operators, and notices the faults that consist of
//! something not happening.

use super::io::Io;
use crate::basics::pause::PauseDetector;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::log_event::LogEvent;
use crate::node::api::problems::{Digests, FileStatus};
use crate::node::model::clocks::{Clocks, SkewLog};
use crate::node::model::config::NodeConfig;
use crate::node::model::roster::SILENCE;

/// The state behind the node's own metrics, problems and warnings. It affects no request.
#[derive(Default, Debug)]
pub(super) struct Diagnostics {
    /// When a certificate's renewal is overdue, by port name.
    renewal_deadlines: BTreeMap<&'static str, u64>,
    /// The digests of the settings that all nodes should share.
    config_digests: Digests,
    file_status: FileStatus,
    /// The advertised address and the source of the routes to the seeds, if they differ.
    seed_route: Option<(IpAddr, IpAddr)>,
    skew_log: SkewLog,
    /// Since when this node has lacked some changes of the other nodes' endpoints.
    lagging_since: Option<Instant>,
    was_storage_stalled: bool,
}

impl Diagnostics {
    pub(super) fn new(config: &NodeConfig) -> Self {
        // The same rules have another meaning at level 3. Nodes of 0.1.6 send these texts.
        let level = if config.is_level_three() { "Three" } else { "One" }.into();
        Self { config_digests: [("security-level".into(), Some(level))].into(), ..Self::default() }
    }

    /// Records when the renewal of a port's certificate is overdue, or 0 if it has no certificate.
    pub(super) fn set_renewal_deadline(&mut self, port: &'static str, unix: u64) {
        self.renewal_deadlines.insert_or_remove(port, (unix != 0).then_some(unix));
    }

    pub(super) fn set_config_digest(&mut self, key: String, digest: Option<String>) {
        self.config_digests.insert(key, digest);
    }

    pub(super) const fn set_seed_route(&mut self, advertised: IpAddr, source: IpAddr) {
        self.seed_route = Some((advertised, source));
    }

    pub(super) const fn seed_route(&self) -> Option<(IpAddr, IpAddr)> {
        self.seed_route
    }

    pub(super) fn set_file_status(&mut self, status: FileStatus) {
        self.file_status = status;
    }

    /// Reports a pause of the process, which shows as a timer that was `due` long before `now`, and
    /// excludes the pause from the watched durations. Returns whether there was a pause. Call this
    /// before the clock advances to `now`.
    pub(super) fn detect_pause(&mut self, io: &mut Io, now: Instant, due: Instant) -> bool {
        let Some(duration) = PauseDetector::new(SILENCE).pause(now, due.max(io.now())) else {
            return false;
        };
        let inactive = now.since(io.now());
        io.log(LogEvent::ProcessPaused { duration });
        self.lagging_since = self.lagging_since.map(|since| since + inactive);
        true
    }

    /// Logs when the skew of a clock starts and ends.
    pub(super) fn watch_clocks(&mut self, io: &mut Io, clocks: &Clocks<'_>) {
        for event in self.skew_log.update(io.now(), clocks) {
            io.log(event);
        }
    }

    /// Records whether this node lacks some changes of the other nodes' endpoints.
    pub(super) fn watch_gossip(&mut self, now: Instant, is_lagging: bool) {
        let since = self.lagging_since.unwrap_or(now);
        self.lagging_since = is_lagging.then_some(since);
    }

    /// Logs when a write to storage starts to hang.
    pub(super) fn watch_storage(&mut self, io: &mut Io, is_stalled: bool) {
        if is_stalled && !self.was_storage_stalled {
            io.log(LogEvent::StorageStalled);
        }
        self.was_storage_stalled = is_stalled;
    }

    /// Returns whether the routing table has been behind the other nodes for too long.
    pub(super) fn has_outdated_routes(&self, now: Instant) -> bool {
        self.lagging_since.is_some_and(|since| since + LAG_MAX <= now)
    }

    pub(super) const fn renewal_deadlines(&self) -> &BTreeMap<&'static str, u64> {
        &self.renewal_deadlines
    }

    pub(super) const fn config_digests(&self) -> &Digests {
        &self.config_digests
    }

    pub(super) const fn file_status(&self) -> &FileStatus {
        &self.file_status
    }
}

/// The longest time for which gossip may lag, even after a large change.
const LAG_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_of_the_process_does_not_count_as_lag() {
        let mut io = Io::new(Instant::ZERO, 1);
        let mut diagnostics = Diagnostics::default();
        diagnostics.watch_gossip(Instant::ZERO, true);
        let later = Instant::ZERO + LAG_MAX;
        assert!(!diagnostics.detect_pause(&mut io, later, later), "an idle node is not paused");
        assert!(diagnostics.has_outdated_routes(later));
        assert!(diagnostics.detect_pause(&mut io, later, Instant::ZERO));
        assert!(!diagnostics.has_outdated_routes(later));
    }

    #[test]
    fn each_stall_of_the_storage_is_logged_once() {
        let mut io = Io::new(Instant::ZERO, 1);
        let mut diagnostics = Diagnostics::default();
        for is_stalled in [true, true, false, true] {
            diagnostics.watch_storage(&mut io, is_stalled);
        }
        assert_eq!(core::iter::from_fn(|| io.poll()).count(), 2);
    }
}
