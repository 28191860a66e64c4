//! Connects the [history](crate::cluster::history) to the node's records, tenants and membership.

use super::io::Io;
use super::membership::Membership;
use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::{self, Member, State};
use crate::cluster::history::{Action, Deletion, History, Input, PeerState};
use crate::cluster::management::{Registry, TenantState};
use crate::cluster::records::{self, Kind};
use crate::node::message::DriverRequest;
use crate::node::model::config::NodeConfig;

/// Keeps the node's history in its records. Without a history, it ignores all inputs.
#[derive(Debug)]
pub(super) struct Recorder(Option<Box<History>>);

impl Recorder {
    pub(super) fn new(now: Instant, config: &NodeConfig, seed: &Seed) -> Self {
        Self(config.history.clone().map(|options| {
            let elapsed = now.since(Instant::ZERO).as_millis().try_into().unwrap_or(0);
            let me = (config.instance_id, &*config.node_id);
            Box::new(History::new(now, config.build_info.started_ms + elapsed, me, options, seed))
        }))
    }

    /// Handles an input. Its effects wait for the next [`flush`](Self::flush).
    pub(super) fn handle(&mut self, now: Instant, input: Input) {
        if let Some(history) = &mut self.0 {
            history.handle(now, input);
        }
    }

    /// If the wall clock has gone back from `before`, passes the records that only seemed expired,
    /// because the history may have ignored them.
    pub(super) fn revive_records(
        &mut self,
        now: Instant,
        records: &records::Machine,
        before: UnixTime,
        unix_time: UnixTime,
    ) {
        let Some(history) = self.0.as_mut().filter(|_| unix_time < before) else { return };
        let kinds = Kind::ENDPOINT_HISTORY.into_iter().chain([Kind::NODE_HISTORY]);
        for record in kinds.flat_map(|kind| records.iter(kind)) {
            if unix_time < record.expires && record.expires <= before {
                history.handle(now, Input::Record(record.clone()));
            }
        }
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if let Some(history) = &mut self.0 {
            history.tick(now);
        }
    }

    /// Performs the history's actions.
    pub(super) fn flush(
        &mut self,
        io: &mut Io,
        records: &mut records::Machine,
        membership: &Membership,
    ) {
        let Some(history) = &mut self.0 else { return };
        while let Some(action) = history.poll() {
            match action {
                // The history's own budget is below the limit of the records. If a write still
                // fails, this node keeps the change in memory.
                Action::Write { kind, key, value, expires } => {
                    _ = records.put(kind, key.as_bytes(), &value, expires);
                }
                Action::DeliverWebhook(mut delivery) => {
                    delivery.clock_correction =
                        membership.clocks(io.now()).local_clock_correction();
                    io.push(DriverRequest::Webhook(delivery.into()).send());
                }
                Action::Log(event) => io.log(event),
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.history()?.deadline()
    }

    pub(super) fn history(&self) -> Option<&History> {
        self.0.as_deref()
    }
}

/// Returns the state in which the history records a member.
pub(super) fn peer_state(member: &Member, gossip: &gossip::Machine) -> PeerState {
    let latest = gossip.last_of(&member.id);
    match member.state {
        State::Alive | State::Leaving => PeerState::Alive,
        State::Suspect => PeerState::Suspect,
        // A node that restarts before it is declared dead counts as having left.
        State::Left if latest.is_none_or(|latest| latest.boot == member.boot) => PeerState::Left,
        State::Left | State::Dead => PeerState::Dead,
    }
}

/// Returns the deletions of tenants that `registry` has and `before` lacks (`spec/management.md`).
pub(super) fn tenant_deletions(registry: &Registry, before: &Registry) -> Vec<(String, Deletion)> {
    let mut deletions = Vec::new();
    for name in registry.tenants.changes_since(&before.tenants) {
        if let Some(&TenantState { epoch: epoch @ 1.., deleted_at, exists, .. }) =
            registry.tenants.get(name)
            && before.tenants.get(name).is_none_or(|old| (old.epoch, old.exists) != (epoch, exists))
        {
            deletions.push((name.into(), Deletion { epoch, deleted_at, is_name_reused: exists }));
        }
    }
    deletions
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::control_plane::test_kit::{empty_records, member_config};

    /// Runs a node from its start to its stop, and returns whether it has recorded that.
    fn records_its_run(config: &NodeConfig) -> bool {
        let seed = Seed::from_u64(1);
        let membership = Membership::new(Instant::ZERO, config, &seed);
        let mut recorder = Recorder::new(Instant::ZERO, config, &seed);
        let mut records = empty_records();
        for input in [Input::UnixTime(UnixTime::from_unix(1)), Input::Ready, Input::Stop] {
            recorder.handle(Instant::ZERO, input);
        }
        recorder.flush(&mut Io::new(Instant::ZERO, 1), &mut records, &membership);
        records.iter(Kind::NODE_HISTORY).next().is_some()
    }

    #[test]
    fn run_is_recorded_only_if_the_node_keeps_a_history() {
        assert!(records_its_run(&member_config()));
        assert!(!records_its_run(&NodeConfig { history: None, ..member_config() }));
    }
}
