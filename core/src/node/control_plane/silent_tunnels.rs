//! Detection of half-open tunnels, whose agent is gone although the socket reports no error.

use super::ControlPlane;
use crate::basics::prelude::*;
use crate::node::message::ToWorker;
use crate::routing::{RouteKey, Target};

impl ControlPlane {
    /// Marks an endpoint's other local tunnels as suspect when it gets a new tunnel. Returns
    /// whether there are any.
    ///
    /// The agent may have changed networks, which leaves its old sockets open. Suspect tunnels are
    /// pinged, and avoided until they respond.
    pub(super) fn suspect_other_tunnels(&mut self, endpoint: &RouteKey, new: Target) -> bool {
        let others = self.routes.upstreams(endpoint).iter().map(|upstream| upstream.place);
        let others: Vec<Target> = others
            .filter(|target| !target.is_remote() && *target != new)
            .take(SUSPECTED_MAX)
            .collect();
        for target in &others {
            self.suspect_tunnel(*target);
        }
        !others.is_empty()
    }

    /// Marks an endpoint's substitutes as possibly dead, so that they are pinged. An agent whose
    /// upstream was added or removed may have left a substitute behind.
    pub(super) fn suspect_substitutes(&mut self, endpoint: &RouteKey) {
        for (target, _) in self.routes.substitutes(endpoint).to_vec() {
            self.suspect_tunnel(target);
        }
    }

    /// Makes the workers ping a tunnel and avoid it until it responds.
    pub(super) fn suspect_tunnel(&mut self, target: Target) {
        if self.suspected_tunnels.insert(target) {
            self.broadcast(&ToWorker::SuspectTunnel(target));
        }
    }

    /// Notifies the workers that a tunnel suspected of being dead has responded or closed.
    pub(super) fn clear_suspicion(&mut self, target: Target) {
        if self.suspected_tunnels.remove(&target) {
            self.broadcast(&ToWorker::ClearSuspicion(target));
        }
        if let Target::Tunnel { worker, conn } = target {
            self.quotas.resume_counting((worker, conn));
        }
    }
}

/// The maximum number of an endpoint's tunnels that are pinged at once.
const SUSPECTED_MAX: usize = 16;
