//! Reports the life of an agent's tunnel to the history.

use super::AgentConnection;
use crate::basics::reason::Reason;
use crate::cluster::history::{Agent, AgentReport, Cause, TunnelChange};
use crate::interface::log_event::LogEvent;
use crate::node::connections::history::Report;

impl AgentConnection {
    /// Reports a change, unless the tunnel is a shortcut.
    pub(super) fn report_change(&mut self, change: TunnelChange) {
        if let Some(registration) =
            self.registration.as_ref().filter(|registration| registration.bypassed_node.is_none())
        {
            self.actions.push_back(Report::Tunnel(registration.key.id.clone(), change).into());
        }
    }

    pub(super) fn report_opened(&mut self) {
        let Some(registration) = &mut self.registration else { return };
        let Some(arrival) = registration.arrival.take() else { return };
        let AgentReport { instance, outage } = arrival.agent_report;
        let subject = registration.subject();
        let Some(identity) = &registration.agent_identity else { return };
        let agent = Agent::new(instance, arrival.address, identity, subject);
        let token = registration.lease.as_deref().map(|(_, lease)| lease.access().validity());
        self.report_change(TunnelChange::Opened(agent, token, outage));
    }

    /// Records why the tunnel is about to stop serving, if its [`Reason`] would not show that.
    pub(super) fn set_close_cause(&mut self, cause: Cause) {
        if let Some(registration) = &mut self.registration {
            registration.close_cause.get_or_insert(cause);
        }
    }

    pub(super) fn report_closed(&mut self, reason: Reason) {
        let Some(registration) = &self.registration else { return };
        let mut cause =
            registration.close_cause.unwrap_or_else(|| Cause::from_tunnel_close(reason));
        if cause == Cause::Shutdown && self.admission.is_draining() {
            cause = Cause::NodeDrained;
        }
        if matches!(cause, Cause::TokenExpired | Cause::TokenRevoked)
            && registration.bypassed_node.is_none()
        {
            let event = LogEvent::TokenEnded {
                endpoint: registration.key.id.clone(),
                peer: self.peer,
                subject: registration.subject().into(),
                revoked: cause == Cause::TokenRevoked,
            };
            self.actions.push_back(Report::TokenEnded(event).into());
        }
        self.report_change(TunnelChange::Closed(cause));
    }
}
