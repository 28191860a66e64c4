//! What a single server, or a cluster after an outage, knows from its previous run
//! (`spec/restart.md#startup`).

use super::ControlPlane;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::records::{Kind, NEVER_EXPIRES};
use crate::node::model::config::NodeConfig;
use crate::node::model::stored_state::SINGLE_KEY;
use crate::routing::EndpointId;

/// The endpoints whose agents are expected to reconnect after a restart.
#[derive(Default, Debug)]
pub(super) struct ExpectedEndpoints {
    /// The endpoints that were online, and until when their calls wait.
    deadlines: BTreeMap<EndpointId, Instant>,
    /// Until when all calls wait, on a server that cannot know which endpoints were online.
    all_until: Option<Instant>,
}

impl ExpectedEndpoints {
    /// Records that an endpoint has an upstream again. Its agents for other protocols get until
    /// `latest`.
    pub(super) fn on_returned(&mut self, endpoint: &EndpointId, latest: Instant) {
        if let Some(deadline) = self.deadlines.get_mut(endpoint) {
            *deadline = latest.min(*deadline);
        }
    }

    pub(super) fn prune(&mut self, now: Instant) {
        self.deadlines.retain(|_, deadline| *deadline > now);
    }

    pub(super) fn was_online(&self, endpoint: &EndpointId) -> bool {
        self.deadlines.contains_key(endpoint)
    }

    /// Returns until when a call waits for the endpoint's agent, if it still does.
    pub(super) fn deadline(&self, now: Instant, endpoint: &EndpointId) -> Option<Instant> {
        self.deadlines.get(endpoint).copied().or(self.all_until).filter(|until| *until > now)
    }
}

impl ControlPlane {
    /// Prepares a single server for the agents of its previous run, once it has restored its
    /// records.
    pub(super) fn resume_single_server(&mut self, now: Instant, config: &NodeConfig) {
        if !config.starts_single() {
            return;
        }
        let mut expected = ExpectedEndpoints::default();
        if let Some(history) = self.history().filter(|_| config.storage.is_some()) {
            let online = history.online_at_last_stop();
            expected.deadlines = online.map(|id| (id.clone(), now + RETURN_WINDOW)).collect();
        } else {
            expected.all_until = Some(now + config.startup_hold);
        }
        self.routing.expect(expected);
        if config.storage.is_some() && config.seeds.is_empty() && !self.is_marked_single() {
            // Without the mark, the next start with seeds merely waits for them.
            _ = self.records.put(Kind::LOCAL, SINGLE_KEY, &[], NEVER_EXPIRES);
            self.pump_records();
        }
    }

    /// Prepares a node that becomes ready for the agents that an outage of its whole cluster has
    /// disconnected. Only now does the node know its peers and their history.
    pub(super) fn resume_after_outage(&mut self) {
        let Some(history) = self.history() else { return };
        let until = self.clock.now() + RETURN_WINDOW;
        let deadlines = history.offline_since_outage().into_iter().map(|id| (id, until)).collect();
        self.routing.expect(ExpectedEndpoints { deadlines, all_until: None });
    }

    /// Records that the node has met another node, which may later have newer records.
    pub(super) fn unmark_single_server(&mut self) {
        if self.is_marked_single() {
            let deleted = self.records.delete(Kind::LOCAL, SINGLE_KEY);
            debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
            self.pump_records();
        }
    }

    /// Returns whether the node has no peers, and no seeds through which it could find any.
    pub(in crate::node) fn is_single_server(&self) -> bool {
        self.config.may_be_single
            && self.config.seeds.is_empty()
            && self.cluster.as_ref().is_none_or(|cluster| cluster.peers.is_empty())
    }

    fn is_marked_single(&self) -> bool {
        self.records.get(Kind::LOCAL, SINGLE_KEY).is_some()
    }
}

/// How long after a restart calls wait for an agent. This is the agents' longest backoff.
const RETURN_WINDOW: Duration = Duration::from_secs(15);
