//! Connection and tunnel quotas in a worker. The control plane decides on each of them.

use super::Worker;
use super::connections::QuotaState;
use super::waits::Wait;
use crate::access::quotas::{Claim, LimitExceeded, QuotaDecision, QuotaRequest};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::connections::admit::OVERFLOW_CONNECTIONS;
use crate::node::connections::check::Decision;
use crate::node::message::ToControlPlane;
use crate::routing::RouteKey;

impl Worker {
    /// Asks the control plane to check a new connection against the per-address connection quota,
    /// if one applies.
    pub(super) fn claim_connection_quota(&mut self, conn: ConnId, port: Port, peer: IpAddr) {
        let Some(claim) = self.config.connection_claim(port, peer) else { return };
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.quota_state = QuotaState::Pending;
        }
        self.waits.begin(self.clock.now(), Wait::Quota(conn));
        let claims = Vec::from([claim]);
        let request = QuotaRequest::Reserve {
            worker: self.id,
            conn,
            route: None,
            claims,
            plain_name_user: None,
        };
        self.send_to_control_plane(ToControlPlane::Quota(request));
    }

    /// Asks the control plane to reserve quota for a new tunnel.
    pub(super) fn claim_tunnel_quota(
        &mut self,
        conn: ConnId,
        key: RouteKey,
        claims: Vec<Claim>,
        plain_name_user: Option<Arc<str>>,
    ) {
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.quota_state = QuotaState::Counted;
            self.waits.begin(self.clock.now(), Wait::Quota(conn));
            let request = QuotaRequest::Reserve {
                worker: self.id,
                conn,
                route: Some(key),
                claims,
                plain_name_user,
            };
            self.send_to_control_plane(ToControlPlane::Quota(request));
        }
    }

    /// Releases the quota that a closed connection had reserved, if any.
    pub(super) fn release_quota(&mut self, conn: ConnId, quota_state: QuotaState) {
        if quota_state != QuotaState::Uncounted {
            self.waits.finish(Wait::Quota(conn));
            self.send_to_control_plane(ToControlPlane::Quota(QuotaRequest::Release {
                worker: self.id,
                conn,
            }));
        }
    }

    /// Handles a quota decision or rate limit update from the control plane.
    pub(super) fn handle_quota_decision(&mut self, decision: QuotaDecision) {
        match decision {
            QuotaDecision::Reservation(conn, result) => self.handle_reservation(conn, result),
            QuotaDecision::RatesExceeded(rates) => {
                for (key, filled) in &*rates {
                    self.rate_limits.apply_update(self.clock.now(), key, *filled);
                }
            }
        }
    }

    /// Continues or refuses a new connection or tunnel.
    fn handle_reservation(&mut self, conn: ConnId, result: Result<(), LimitExceeded>) {
        self.waits.finish(Wait::Quota(conn));
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let is_new = entry.quota_state == QuotaState::Pending;
        entry.quota_state = QuotaState::Counted;
        let allowed = result.as_ref().copied().map_err(LimitExceeded::limit);
        if !is_new {
            self.deliver_decision(conn, &Decision::Quota(0, allowed));
        } else if allowed.is_err()
            && let Some(admission) = entry.connection_mut().admission()
        {
            admission.mark_over_quota();
        }
        self.conns.mark_dirty(conn);
        if let Err(exceeded) = result {
            self.report_quota(exceeded.limit(), exceeded.endpoint(), || exceeded.format_owner());
            if is_new
                && let LimitExceeded::Node { excess, .. } = exceeded
                && usize::try_from(excess).is_ok_and(|excess| excess > OVERFLOW_CONNECTIONS)
            {
                self.drop_excess_connection(conn);
            }
        }
        if is_new {
            self.start_connection(conn);
        }
    }

    /// Closes a connection without a response. Used when its address is so far over the connection
    /// quota that answering every connection would cost too much.
    fn drop_excess_connection(&mut self, conn: ConnId) {
        let Some(role) = self.connection_role(conn) else { return };
        self.counters.port(role).dropped += 1;
        self.counters.refused.add(Reason::QuotaExceeded, 1);
        self.remove_connection(conn);
    }
}
