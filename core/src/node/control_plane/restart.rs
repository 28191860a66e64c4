//! What a single server, or a cluster after an outage, knows from its previous run.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::history::History;
use crate::cluster::records::{self, Kind, NEVER_EXPIRES};
use crate::node::model::config::NodeConfig;
use crate::node::model::stored_state::SINGLE_KEY;
use crate::routing::EndpointId;

/// How the node has started, which determines the agents that it expects.
#[derive(Debug)]
pub(super) struct Restart(Role);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    /// A single server with storage. It has seeds if it is about to join a cluster.
    SingleWithStorage {
        has_seeds: bool,
        startup_hold: Duration,
    },
    SingleWithoutStorage {
        startup_hold: Duration,
    },
    /// A member of a cluster, all of whose nodes may have stopped.
    Member,
}

/// The endpoints whose agents are expected to reconnect after a restart.
#[derive(Default, Debug)]
pub(super) struct ExpectedEndpoints {
    /// The endpoints that were online, and until when their calls wait.
    deadlines: BTreeMap<EndpointId, Instant>,
    /// Until when all calls wait, on a server that cannot know which endpoints were online.
    all_until: Option<Instant>,
}

impl Restart {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let startup_hold = config.startup_hold;
        Self(if config.starts_single() && config.storage.is_some() {
            Role::SingleWithStorage { has_seeds: !config.seeds.is_empty(), startup_hold }
        } else if config.starts_single() {
            Role::SingleWithoutStorage { startup_hold }
        } else {
            Role::Member
        })
    }

    /// Returns the agents of a single server's previous run, once it has restored its records.
    pub(super) fn expected_at_start(
        &self,
        now: Instant,
        history: Option<&History>,
    ) -> Option<ExpectedEndpoints> {
        let mut expected = ExpectedEndpoints::default();
        match (self.0, history) {
            (Role::SingleWithStorage { .. }, Some(history)) => {
                let online = history.online_at_last_stop();
                expected.deadlines = online.map(|id| (id.clone(), now + RETURN_WINDOW)).collect();
            }
            (
                Role::SingleWithStorage { startup_hold, .. }
                | Role::SingleWithoutStorage { startup_hold },
                _,
            ) => {
                expected.all_until = Some(now + startup_hold);
            }
            (Role::Member, _) => return None,
        }
        Some(expected)
    }

    /// Returns the agents that an outage of the whole cluster has disconnected. Only a node that
    /// becomes ready knows its peers and their history.
    pub(super) fn expected_after_join(
        &self,
        now: Instant,
        history: Option<&History>,
    ) -> Option<ExpectedEndpoints> {
        let offline = history.filter(|_| self.0 == Role::Member)?.offline_since_outage();
        let deadlines = offline.into_iter().map(|id| (id, now + RETURN_WINDOW)).collect();
        Some(ExpectedEndpoints { deadlines, all_until: None })
    }

    /// Marks the storage of a single server.
    pub(super) fn mark_single(&self, records: &mut records::Machine) {
        let needs_mark = matches!(self.0, Role::SingleWithStorage { has_seeds: false, .. })
            && !is_marked_single(records);
        if needs_mark {
            // Without the mark, the next start with seeds merely waits for them.
            _ = records.put(Kind::LOCAL, SINGLE_KEY, &[], NEVER_EXPIRES);
        }
    }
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

/// Records that the node has met another node, which may later have newer records.
pub(super) fn unmark_single(records: &mut records::Machine) {
    if is_marked_single(records) {
        let deleted = records.delete(Kind::LOCAL, SINGLE_KEY);
        debug_assert!(deleted.is_ok(), "a tombstone needs no more space");
    }
}

fn is_marked_single(records: &records::Machine) -> bool {
    records.get(Kind::LOCAL, SINGLE_KEY).is_some()
}

/// How long after a restart calls wait for an agent. This is the agents' longest backoff.
const RETURN_WINDOW: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::unix_time::UnixTime;
    use crate::node::control_plane::test_kit::{empty_records, member_config};
    use crate::node::model::stored_state::StoredState;

    #[test]
    fn single_server_without_storage_expects_every_endpoint_for_a_while() {
        let startup_hold = Duration::from_secs(3);
        let member = NodeConfig { startup_hold, ..member_config() };
        assert!(Restart::new(&member).expected_at_start(Instant::ZERO, None).is_none());
        let single = NodeConfig { seeds: Vec::new(), ..member };
        let expected = Restart::new(&single).expected_at_start(Instant::ZERO, None).unwrap();
        let endpoint = "shop".parse().unwrap();
        let end = Instant::ZERO + startup_hold;
        assert_eq!(expected.deadline(Instant::ZERO, &endpoint), Some(end));
        assert_eq!(expected.deadline(end, &endpoint), None);
    }

    #[test]
    fn storage_is_marked_until_a_single_server_meets_another_node() {
        let storage = Some(StoredState::new(UnixTime::from_unix(1), Vec::new(), Vec::new()));
        let restart = Restart::new(&NodeConfig { seeds: Vec::new(), storage, ..member_config() });
        let mut records = empty_records();
        restart.mark_single(&mut records);
        assert!(is_marked_single(&records));
        let stored = records.summary();
        restart.mark_single(&mut records);
        assert_eq!(records.summary(), stored);
        unmark_single(&mut records);
        assert!(!is_marked_single(&records));
    }
}
