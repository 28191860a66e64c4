//! Graceful shutdown of an agent.

use super::registration::{Registration, Stage};
use super::{Agent, Alarm, Phase};
use crate::host::Action;
use crate::id::ConnId;
use crate::note::Note;
use crate::reason::Reason;
use crate::rpc;
use alloc::vec::Vec;

impl Agent {
    /// Starts a graceful shutdown: stops dialing and asks the server to send no new calls.
    pub(super) fn drain(&mut self) {
        match self.phase {
            Phase::Fresh | Phase::Running => {}
            Phase::Draining { .. } | Phase::Done => return,
        }
        let until = self.clock.now() + self.grace;
        self.phase = Phase::Draining { until, cut: 0 };
        self.agenda.want(Alarm::Grace, Some(until));
        let calls = self.calls.len();
        self.actions.push_back(Action::Note(Note::Draining { calls }));
        self.dials.clear();
        for at in 0..self.registrations.len() {
            self.drain_registration(at);
        }
        self.active = 0;
    }

    fn drain_registration(&mut self, at: usize) {
        let Some(registration) = self.registrations.get_mut(at) else { return };
        let conn = registration.conn();
        self.stage(at, Stage::Ended);
        let is_tunnel = |agent: &mut Self, conn| {
            agent.conns.get_mut(conn).is_some_and(|held| held.tunnel_mut().is_some())
        };
        if let Some(conn) = conn {
            if is_tunnel(self, conn) {
                self.registrations.get_mut(at).into_iter().for_each(|r| r.old.push(conn));
            } else {
                self.remove(conn);
            }
        }
        let old = self.registrations.get(at).map(Registration::draining).unwrap_or_default();
        for conn in old {
            self.feed_rpc(conn, rpc::Input::Drain);
        }
    }

    /// Aborts the remaining calls and closes all tunnels once the grace period has expired.
    pub(super) fn on_grace_expired(&mut self) {
        let now = self.clock.now();
        let calls = self.calls.len();
        let Phase::Draining { until, cut } = &mut self.phase else { return };
        if *until > now {
            return self.agenda.want(Alarm::Grace, Some(*until));
        }
        *cut += calls;
        for conn in self.conns.ids().collect::<Vec<_>>() {
            self.close_tunnel(conn, Reason::Draining);
        }
    }

    /// Closes any remaining connections and emits `Action::Done`.
    pub(super) fn end(&mut self) {
        let left: Vec<ConnId> = self.conns.ids().collect();
        for conn in left {
            self.remove(conn);
        }
        if let Phase::Draining { cut, .. } = self.phase {
            self.actions.push_back(Action::Note(Note::Drained { cut }));
        }
        self.actions.push_back(Action::Done);
        self.phase = Phase::Done;
    }
}
