//! What every part of a worker reads, and the queues through which the parts act.

use crate::basics::id::{ConnId, WorkerId};
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;
use crate::interface::host::Action;
use crate::interface::log_event::LogEvent;
use crate::node::message::{Message, ToControlPlane};
use crate::node::model::config::NodeConfig;
use crate::node::model::snapshot::Snapshot;
use crate::routing::{Routes, Target};

/// A worker's identity, time, settings and output.
#[derive(Debug)]
pub(super) struct Io {
    pub(super) id: WorkerId,
    pub(super) clock: Monotonic,
    /// The latest wall-clock time from the driver, if any.
    pub(super) unix_time: Option<UnixTime>,
    /// The seed from which those of the parts and connections are derived.
    pub(super) seed: Seed,
    pub(super) config: Arc<NodeConfig>,
    pub(super) snapshot: Arc<Snapshot>,
    /// The router's table, for the admission checks of connections.
    pub(super) routes: Arc<Routes>,
    /// Counts the versions of `routes`, starting at 1.
    pub(super) routes_serial: u64,
    pub(super) actions: VecDeque<Action<Message>>,
}

impl Io {
    pub(super) fn new(now: Instant, id: WorkerId, config: &NodeConfig, seed: &Seed) -> Self {
        Self {
            id,
            clock: Monotonic::starting_at(now),
            unix_time: None,
            seed: seed.fork_at("worker", u64::from(id.0)),
            config: config.to_shared(),
            snapshot: Snapshot::initial(config),
            routes: Arc::default(),
            routes_serial: 1,
            actions: VecDeque::new(),
        }
    }

    pub(super) fn log(&mut self, event: LogEvent) {
        self.actions.push_back(Action::Note(event));
    }

    pub(super) fn send_to_control_plane(&mut self, message: ToControlPlane) {
        self.actions.push_back(message.send());
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// Returns the target under which the node knows this worker's tunnel `conn`.
    pub(super) const fn tunnel(&self, conn: ConnId) -> Target {
        Target::Tunnel { worker: self.id, conn }
    }

    /// Returns whether a tenant exists or has existed.
    pub(super) fn has_tenants(&self) -> bool {
        !self.snapshot.registry.tenants.is_empty()
    }
}
