//! Ends a call whose client the current rules no longer admit (`spec/access.md`).

use super::Exchange;
use super::admission::UnadmittedCall;
use crate::access::endpoints::admitted::{RecheckContext, Withdrawal};
use crate::access::endpoints::{EffectiveRule, basic_challenge};
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::connections::admit::Refusal;
use crate::node::connections::client::Client;
use crate::node::model::login::Error;
use crate::routing::EndpointId;

impl Exchange {
    /// Ends the call in flight if it has lost its access. Returns whether the call has ended.
    pub(in crate::node::connections::client) fn recheck_access(
        &mut self,
        client: &mut Client,
    ) -> bool {
        // `start_verified_call` checks such a request once its credentials are known.
        if self.request.suspended.is_some() {
            return false;
        }
        let Some(call) = &self.request.call else { return false };
        let (Some(admitted), Some(key)) = (&call.admitted, &call.stats.endpoint) else {
            return false;
        };
        if self.has_lost_session_key(client) {
            self.end_session(client, &Error::SessionEnded);
            return true;
        }
        if self.has_lost_standing(client) {
            let endpoint = key.id.clone();
            self.withdraw_access(client, endpoint, Withdrawal::Visitor(Reason::Forbidden));
            return true;
        }
        let rule = client.admission.rule(&key.id, self.request.connect_method.is_some());
        let rule = rule.as_ref();
        let Err(cause) = admitted.recheck(rule, self.recheck_context(client, rule)) else {
            self.request.is_restricted |= rule.is_some_and(EffectiveRule::has_private_allowlist);
            return false;
        };
        let endpoint = key.id.clone();
        self.withdraw_access(client, endpoint, cause);
        true
    }

    /// Starts a call that has waited for its credentials, while the rules may have changed.
    pub(super) fn start_verified_call(&mut self, client: &mut Client, call: UnadmittedCall) {
        if !self.recheck_access(client) {
            self.start_call(client, call);
        }
    }

    fn recheck_context(
        &self,
        client: &Client,
        rule: Option<&EffectiveRule<'_>>,
    ) -> RecheckContext<'_> {
        let is_required_for_tcp = self.needs_tcp_token(client, rule);
        let has_any_token =
            self.request.token.as_ref().is_some_and(|token| token.access().is_some());
        RecheckContext {
            requires_token: is_required_for_tcp || client.config.token_ports.contains(&Port::Proxy),
            requires_grant: !self.request.has_trial_grant
                && !client.admission.is_checked_by_way(rule, self.request.connect_method),
            has_token: if is_required_for_tcp { has_any_token } else { self.has_client_token() },
            user: self.session().map(|session| &session.user),
            now: None,
        }
    }

    /// Refuses the request like a new one, or aborts the response if it has started.
    fn withdraw_access(&mut self, client: &mut Client, endpoint: EndpointId, cause: Withdrawal) {
        let Some(call) = &mut self.request.call else { return };
        call.admitted = None;
        let refusal = match cause {
            Withdrawal::List(violation) => Refusal::ByList(violation),
            Withdrawal::Grant => Refusal::Undeclared,
            Withdrawal::Token => Refusal::Token(Reason::Unauthenticated),
            Withdrawal::Password => Refusal::ByRule(basic_challenge(endpoint.as_str())),
            Withdrawal::Visitor(reason) => Refusal::ByRule((reason, None)),
        };
        self.deny(client, Some(endpoint), refusal);
    }
}
