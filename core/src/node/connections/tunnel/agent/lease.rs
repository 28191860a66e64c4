//! Binds the lifetime of an agent's tunnel to its token (`spec/tokens.md`).

use super::{AgentConnection, PendingCheck, Stage};
use crate::access::auth::{Revocation, Revoked, Token};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::cluster::history::{Cause, TunnelChange};
use crate::interface::host::Port;
use crate::node::model::access::{Access, AccessWithdrawal, Lease, LeaseAction};
use crate::routing::EndpointId;

impl AgentConnection {
    /// Handles the result of verifying the token of a handshake, a replacement token, or the
    /// tunnel's current token.
    pub(super) fn handle_verification(
        &mut self,
        now: Instant,
        at: &(Port, Token),
        access: Result<Access, Reason>,
    ) {
        let is_asked = |waiting: &mut Box<PendingCheck>| match &**waiting {
            PendingCheck::Token(_, token) => *token == at.1,
            PendingCheck::Quotas(_) => false,
        };
        if let Some(PendingCheck::Token(mut admitted, token)) =
            self.pending_check.take_if(is_asked).map(|waiting| *waiting)
        {
            let subject = access.as_ref().map_or_else(|_| String::new(), |one| one.name().into());
            // A suspension has a response of its own, after which the agent retries.
            let check = |access: Access| {
                if access.is_suspended() {
                    Ok(access)
                } else {
                    access.check_endpoint_allowed(&admitted.key.id)
                }
            };
            match access.and_then(|access| check(access.check_not_expired(now)?)) {
                Ok(access) => {
                    admitted.token = Some((token, access));
                    self.claim_quota(now, admitted);
                }
                Err(reason) => self.refuse_agent(now, reason, &admitted, Some(&token), &subject),
            }
        } else if let Some(registration) = &mut self.registration
            && let Some(token) = registration.replacement_token.take_if(|token| **token == at.1)
        {
            // Reject the replacement token if it does not cover the endpoint. Also reject it if its
            // subject differs and quotas count tunnels per subject. The tunnel then keeps its
            // current token, and the agent reconnects when that token expires.
            let counted = self.admission.config.quotas.counts_tunnels_by_token();
            let may_follow = |lease: &Lease, access: &Access| {
                !lease.has_ended() && (!counted || lease.access().subject() == access.subject())
            };
            if let Ok(access) = access.and_then(|one| {
                one.check_not_expired(now)?.check_endpoint_allowed(&registration.key.id)
            }) && registration
                .lease
                .as_deref()
                .is_some_and(|(_, lease)| may_follow(lease, &access))
            {
                let change = TunnelChange::TokenRenewed(access.name().into(), access.validity());
                registration.lease = Some(Box::new((*token, Lease::new(now, access))));
                self.report_change(change);
            }
        } else if let Some((endpoint, token, _)) = self.credentials()
            && (Port::Upstream, token) == (at.0, &at.1)
        {
            if access.as_ref().is_ok_and(Access::is_suspended) {
                let withdrawal = AccessWithdrawal::TenantSuspended;
                return self.reject_token(now, withdrawal.to_wire(), withdrawal.cause());
            }
            match access.and_then(|access| access.check_endpoint_allowed(endpoint)) {
                Ok(access) => {
                    let lease = self.registration.as_mut().and_then(|one| one.lease.as_deref_mut());
                    if let Some((_, lease)) = lease {
                        lease.renew(access);
                    }
                }
                // The token was valid before and the verifier is waiting for keys, so keep the
                // tunnel open.
                Err(Reason::VerifierUnavailable | Reason::Overloaded) => {}
                Err(reason @ Reason::Forbidden) => self.reject_token(now, reason, Cause::Forbidden),
                Err(reason) => self.reject_token(now, reason, Cause::TokenRejected),
            }
        }
    }

    /// Returns the endpoint and the verified token of the tunnel, or of a registration that is
    /// waiting for a quota decision.
    pub(in crate::node) fn credentials(&self) -> Option<(&EndpointId, &Token, &Access)> {
        if let Some(PendingCheck::Quotas(admitted)) = self.pending_check.as_deref() {
            let (token, access) = admitted.token.as_ref()?;
            return Some((&admitted.key.id, token, access));
        }
        let registration = self.registration.as_ref()?;
        let (token, lease) = registration.lease.as_deref()?;
        Some((&registration.key.id, token, lease.access()))
    }

    /// Closes the tunnel, or refuses the registration, because its token is no longer accepted.
    fn reject_token(&mut self, now: Instant, reason: Reason, cause: Cause) {
        if let Some(PendingCheck::Quotas(admitted)) =
            self.pending_check.take().map(|waiting| *waiting)
        {
            let subject = admitted.token.as_ref().map_or("", |(_, access)| access.name());
            let token = admitted.token.as_ref().map(|(token, _)| token);
            self.refuse_agent(now, reason, &admitted, token, subject);
        } else {
            self.set_close_cause(cause);
            self.stop_serving(reason);
            self.stage.close(now, reason);
        }
    }

    /// Closes the tunnel because of a change to its tenant or credential. A registration that waits
    /// for its quotas is checked again once it serves.
    pub(in crate::node) fn withdraw_access(&mut self, now: Instant, withdrawal: AccessWithdrawal) {
        if self.registration.is_some() {
            self.reject_token(now, withdrawal.to_wire(), withdrawal.cause());
        }
    }

    /// Closes the tunnel if `revocation` applies to it.
    pub(super) fn handle_revocation(&mut self, now: Instant, revocation: &Revocation) {
        if self.is_revoked_by(revocation) {
            let still_valid = revocation.of == Revoked::Endpoint;
            let reason = if still_valid { Reason::Forbidden } else { Reason::Unauthenticated };
            self.reject_token(now, reason, Cause::TokenRevoked);
        }
    }

    /// Returns whether `revocation` applies to this tunnel's token.
    pub(in crate::node) fn is_revoked_by(&self, revocation: &Revocation) -> bool {
        self.credentials().is_some_and(|(id, _, access)| revocation.ends(id, Some(access.grant())))
    }

    /// Performs the actions that are due because the token has expired.
    pub(super) fn tick_lease(&mut self, now: Instant) {
        while let Some(registration) = &mut self.registration
            && let Some((_, lease)) = registration.lease.as_deref_mut()
            && let Some(due) = lease.tick(now, self.admission.config.grace_period)
        {
            match due {
                LeaseAction::Renew => self.ask_to_move(now),
                LeaseAction::StopRouting => {
                    self.set_close_cause(Cause::TokenExpired);
                    self.stop_serving(Reason::Unauthenticated);
                }
                LeaseAction::Close => self.stage.close(now, Reason::Unauthenticated),
            }
        }
    }

    /// Closes a tunnel whose token is no longer accepted, once its last call has finished. Returns
    /// whether the tunnel was closed.
    pub(super) fn close_if_expired_and_idle(&mut self, now: Instant) -> bool {
        let lease = self.registration.as_ref().and_then(|one| one.lease.as_deref());
        let over = lease.is_some_and(|(_, lease)| lease.has_ended());
        let spent = over
            && matches!(&self.stage, Stage::Open(tunnel) if tunnel.is_open() && tunnel.calls() == 0);
        if spent {
            self.stage.close(now, Reason::Unauthenticated);
        }
        spent
    }
}
