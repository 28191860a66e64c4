//! Gives up an outranked listener whose return would surprise its user (`spec/precedence.md`).

use super::redundancy::ListenerState;
use super::{RegistrationId, Tunnels};
use crate::agent::io::{Io, Timer};
use crate::basics::id::ConnId;
use crate::interface::log_event::LogEvent;
use crate::protocols::protection::{AccessReport, DISPLACED, NAME_IN_USE, SUPERSEDED};

/// How a listener started, according to its first access report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The listener started by serving.
    Primary,
    /// The listener started outranked, so its user intends it to take over.
    Fallback,
}

impl Tunnels {
    /// Returns whether a listener was displaced. The agent must then keep running, because a
    /// supervisor would restart it, and thereby make the endpoint public again.
    pub(in crate::agent) const fn has_displaced_listener(&self) -> bool {
        self.has_displaced_listener
    }

    pub(super) fn on_access_report(
        &mut self,
        io: &mut Io,
        at: RegistrationId,
        conn: ConnId,
        report: AccessReport,
    ) {
        let AccessReport { outranked, name_in_use, .. } = report;
        let group = self.group_mut(at);
        let is_current = group.state == ListenerState::Active && !group.access.superseded;
        if is_current && group.tcp.is_none() && group.access.is_refusal_notice(conn, &report) {
            let (_, service) = group.endpoint_and_service_names();
            io.log(LogEvent::VisitorRefused { endpoint: group.endpoint.clone(), service });
        }
        if is_current && name_in_use && group.role.is_none() {
            self.groups.deactivate(at.listener, ListenerState::Rejected);
            return self.give_up(io, at, NAME_IN_USE);
        }
        group.role.get_or_insert(if outranked { Role::Fallback } else { Role::Primary });
        // A fallback takes over only once, because a later protection must last.
        let active_since = group.access.active_since.unwrap_or(io.now());
        if io.now().since(active_since) >= TAKEOVER_TIME {
            group.role = Some(Role::Primary);
        }
        group.access.active_since = (!outranked).then_some(active_since);
        group.access.on_access_report(conn, report);
        let terms = self.introduction.sharing_terms(self.group(at));
        // A protected agent yields only to a newer run.
        let is_superseded = terms.run.is_some();
        let is_final = is_superseded || terms.is_displacement_final;
        if is_current && outranked && !name_in_use && is_final {
            self.has_displaced_listener = true;
            self.group_mut(at).access.is_displaced = true;
            self.groups.report_access(io, at.listener);
            self.give_up(io, at, if is_superseded { SUPERSEDED } else { DISPLACED });
            // The old link or password must not keep a WebSocket open.
            if is_superseded {
                io.timers.schedule(Timer::GracePeriod(Some(at.listener)), Some(io.now()));
            }
        }
    }

    fn give_up(&mut self, io: &mut Io, at: RegistrationId, code: &str) {
        self.stop_listeners(io, &[at.listener]);
        let (endpoint, service) = self.group(at).endpoint_and_service_names();
        io.log(LogEvent::Rejected { endpoint, service, status: 409, code: code.into() });
    }
}

/// The time in which all nodes learn that the previous agent has gone. Until then, its successor
/// can be outranked again.
const TAKEOVER_TIME: core::time::Duration = core::time::Duration::from_secs(3);
