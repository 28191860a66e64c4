//! Detection of half-open tunnels, whose agent is gone although the socket reports no error.

use super::{Action, Actions};
use crate::basics::prelude::*;
use crate::node::message::ToWorker;
use crate::routing::{RouteKey, Routes, Target};

/// The tunnels that may be dead and have not yet answered a ping.
#[derive(Default, Debug)]
pub(super) struct Suspicions(BTreeSet<Target>);

impl Suspicions {
    /// Marks an endpoint's other local tunnels as suspect when it gets a new tunnel.
    ///
    /// The agent may have changed networks, which leaves its old sockets open. Suspect tunnels are
    /// pinged, and avoided until they respond.
    pub(super) fn suspect_others(
        &mut self,
        routes: &Routes,
        endpoint: &RouteKey,
        new: Target,
        out: &mut Actions,
    ) {
        let targets = routes.upstreams(endpoint).iter().map(|upstream| upstream.place);
        let others = targets.filter(|target| !target.is_remote() && *target != new);
        for target in others.take(SUSPECTED_MAX) {
            self.suspect(target, out);
        }
    }

    /// Marks an endpoint's substitutes as possibly dead, so that they are pinged. An agent whose
    /// upstream was added or removed may have left a substitute behind.
    pub(super) fn suspect_substitutes(
        &mut self,
        routes: &Routes,
        endpoint: &RouteKey,
        out: &mut Actions,
    ) {
        for (target, _) in routes.substitutes(endpoint) {
            self.suspect(*target, out);
        }
    }

    /// Makes the workers ping a tunnel and avoid it until it responds.
    pub(super) fn suspect(&mut self, target: Target, out: &mut Actions) {
        if self.0.insert(target) {
            out.push_back(Action::Broadcast(ToWorker::SuspectTunnel(target)));
        }
    }

    /// Notifies the workers that a tunnel suspected of being dead has responded or closed.
    pub(super) fn clear(&mut self, target: Target, out: &mut Actions) {
        if self.0.remove(&target) {
            out.push_back(Action::Broadcast(ToWorker::ClearSuspicion(target)));
        }
        if let Target::Tunnel { worker, conn } = target {
            out.push_back(Action::SuspicionCleared(worker, conn));
        }
    }

    pub(super) const fn targets(&self) -> &BTreeSet<Target> {
        &self.0
    }
}

/// The maximum number of an endpoint's tunnels that are pinged at once.
const SUSPECTED_MAX: usize = 16;
