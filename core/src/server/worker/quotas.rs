//! Connection and tunnel quotas in a worker. The control plane decides on each of them.

use super::Worker;
use super::connections::QuotaState;
use crate::access::quotas::{Claim, Exceeded, Ruling, Usage};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::{Action, Port};
use crate::interface::note::Note;
use crate::routing::RouteKey;
use crate::server::admit::RESERVE;
use crate::server::check::Decision;
use crate::server::message::ToNode;

impl Worker {
    /// Asks the control plane to check a new connection against the per-address connection quota,
    /// if one applies.
    pub(super) fn claim_connection(&mut self, conn: ConnId, port: Port, peer: IpAddr) {
        let Some(claim) = self.options.connection_claim(&self.settings, port, peer) else { return };
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.quota_state = QuotaState::Pending;
        }
        self.send_to_node(ToNode::Usage(Usage::Claimed(self.id, conn, None, Vec::from([claim]))));
    }

    /// Asks the control plane to reserve quota for a new tunnel.
    pub(super) fn claim(&mut self, conn: ConnId, key: &RouteKey, claims: Vec<Claim>) {
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.quota_state = QuotaState::Counted;
            let usage = Usage::Claimed(self.id, conn, Some(key.encode().into_owned()), claims);
            self.send_to_node(ToNode::Usage(usage));
        }
    }

    /// Releases the quota that a closed connection had reserved, if any.
    pub(super) fn release(&mut self, conn: ConnId, quota_state: QuotaState) {
        if quota_state != QuotaState::Uncounted {
            self.send_to_node(ToNode::Usage(Usage::Released(self.id, conn)));
        }
    }

    /// Handles a quota decision or rate limit update from the control plane.
    pub(super) fn handle_ruling(&mut self, ruling: Ruling) {
        let now = self.clock.now();
        let (conn, ruling) = match ruling {
            Ruling::Claimed(conn, ruling) => (conn, ruling),
            Ruling::Spent(all) => {
                return all
                    .iter()
                    .for_each(|(claim, spent)| self.rates.apply_update(now, claim, *spent));
            }
        };
        let Some(entry) = self.conns.get_mut(conn) else { return };
        let is_new = entry.quota_state == QuotaState::Pending;
        entry.quota_state = QuotaState::Counted;
        let allowed = ruling.as_ref().copied().map_err(|exceeded| exceeded.claim.quota);
        if let Some(limit) = ruling.as_ref().err().and_then(|it| it.claim.tenant_limit()) {
            self.with_agent(conn, |agent, now| agent.exceed_tenant_limit(now, limit));
        } else if !is_new {
            self.decide(conn, &Decision::Quota(0, allowed));
        } else if allowed.is_err()
            && let Some(admission) = entry.connection_mut().admission()
        {
            admission.mark_over_quota();
        }
        self.conns.touch(conn);
        if let Err(Exceeded { claim, excess }) = ruling {
            self.exceeded(&claim);
            if is_new && usize::try_from(excess).is_ok_and(|excess| excess > RESERVE) {
                self.drop_excess(conn);
            }
        }
        if is_new {
            self.start(conn);
        }
    }

    /// Closes a connection without a response. Used when its address is so far over the connection
    /// quota that answering every connection would cost too much.
    fn drop_excess(&mut self, conn: ConnId) {
        let Some(role) = self.role(conn) else { return };
        self.tally.port(role).dropped += 1;
        self.tally.refused.add(Reason::QuotaExceeded, 1);
        self.remove(conn);
    }

    /// Logs an exceeded quota, subject to log throttling.
    pub(super) fn exceeded(&mut self, claim: &Claim) {
        if let Some(suppressed) = self.refusals.throttle_quota(claim.quota, self.clock.now()) {
            let (quota, owner) =
                (claim.tenant_limit().unwrap_or(claim.quota.key()), claim.owner.text());
            self.actions.push_back(Action::Note(Note::Exceeded { quota, owner, suppressed }));
        }
    }
}
