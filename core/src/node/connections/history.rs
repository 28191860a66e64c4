//! What an agent's connection reports for the node's [history](crate::cluster::history).

use super::admit::AdmittedRegistration;
use super::connection::Action;
use crate::access::auth::Token;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::{Cause, TunnelChange};
use crate::interface::log_event::LogEvent;
use crate::routing::EndpointId;

/// What an agent's connection reports to its worker.
#[derive(Debug)]
pub(in crate::node) enum Report {
    Tunnel(EndpointId, TunnelChange),
    Refused(Refusal),
    /// The tunnel's token has expired or was revoked.
    TokenEnded(LogEvent),
}

/// A registration that was refused.
#[derive(Debug)]
pub(in crate::node) struct Refusal {
    pub(in crate::node) endpoint: EndpointId,
    pub(in crate::node) address: IpAddr,
    pub(in crate::node) instance: Option<u64>,
    pub(in crate::node) token: Option<Token>,
    pub(in crate::node) reason: Reason,
    /// The cause, if it does not follow from the reason and the token.
    pub(in crate::node) cause: Option<Cause>,
    pub(in crate::node) on_proxy_port: bool,
}

impl From<Report> for Action {
    fn from(report: Report) -> Self {
        Self::ReportHistory(Box::new(report))
    }
}

impl AdmittedRegistration {
    /// Returns the action that reports the refusal of this registration, unless it is a shortcut.
    pub(in crate::node) fn refusal_report(
        &self,
        token: Option<&Token>,
        reason: Reason,
    ) -> Option<Action> {
        self.refusal_report_with_cause(token, reason, None)
    }

    /// Like [`Self::refusal_report`], for a cause that the reason does not show.
    pub(in crate::node) fn refusal_report_with_cause(
        &self,
        token: Option<&Token>,
        reason: Reason,
        cause: Option<Cause>,
    ) -> Option<Action> {
        let refusal = Refusal {
            endpoint: self.key.id.clone(),
            address: self.arrival.address,
            instance: self.arrival.agent_report.instance,
            token: token.cloned(),
            reason,
            cause,
            on_proxy_port: self.arrival.on_proxy_port,
        };
        self.shortcut.is_none().then(|| Report::Refused(refusal).into())
    }
}
