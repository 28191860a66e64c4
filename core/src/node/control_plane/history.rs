//! Connects the [history](crate::cluster::history) to the node's records, routes and membership.

use super::ControlPlane;
use crate::basics::machine::Machine as _;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::gossip::{Member, State};
use crate::cluster::history::{Action, History, Input, PeerState};
use crate::cluster::records::Kind;
use crate::node::message::DriverRequest;

impl ControlPlane {
    /// Returns the node's history, if it keeps one.
    #[doc(hidden)]
    pub fn history(&self) -> Option<&History> {
        self.history.as_deref()
    }

    pub(super) fn send_to_history(&mut self, input: Input) {
        if let Some(history) = &mut self.history {
            history.handle(self.clock.now(), input);
            self.pump_history();
        }
    }

    /// Passes the wall-clock time to the history. If the clock has gone back from `before`, also
    /// passes the records that only seemed expired, because the history may have ignored them.
    pub(super) fn set_history_time(&mut self, before: UnixTime, unix_time: UnixTime) {
        self.send_to_history(Input::UnixTime(unix_time));
        let Some(history) = self.history.as_mut().filter(|_| unix_time < before) else { return };
        let kinds = Kind::ENDPOINT_HISTORY.into_iter().chain([Kind::NODE_HISTORY]);
        let records = kinds.flat_map(|kind| self.records.iter(kind));
        for record in records.filter(|it| unix_time < it.expires && it.expires <= before) {
            history.handle(self.clock.now(), Input::Record(record.clone()));
        }
    }

    pub(super) fn tick_history(&mut self, now: Instant) {
        if let Some(history) = &mut self.history {
            history.tick(now);
            self.pump_history();
        }
    }

    pub(super) fn report_member(&mut self, member: &Member) {
        let latest = self.gossip().and_then(|gossip| gossip.last_of(&member.id));
        let state = match member.state {
            State::Alive | State::Leaving => PeerState::Alive,
            State::Suspect => PeerState::Suspect,
            // A node that restarts before it is declared dead counts as having left.
            State::Left if latest.is_none_or(|latest| latest.boot == member.boot) => {
                PeerState::Left
            }
            State::Left | State::Dead => PeerState::Dead,
        };
        self.send_to_history(Input::Peer(member.boot, state));
    }

    fn pump_history(&mut self) {
        let mut has_written = false;
        while let Some(action) = self.history.as_mut().and_then(|history| history.poll()) {
            match action {
                // The history's own budget is below the limit of the records. If a write still
                // fails, this node keeps the change in memory.
                Action::Write { kind, key, value, expires } => {
                    has_written |= self.records.put(kind, key.as_bytes(), &value, expires).is_ok();
                }
                Action::DeliverWebhook(mut delivery) => {
                    delivery.clock_correction = self.clocks().local_clock_correction();
                    self.actions.push_back(DriverRequest::Webhook(delivery.into()).send());
                }
                Action::Event(event) => self.events.push(event),
            }
        }
        if has_written {
            self.pump_records();
        }
    }
}
