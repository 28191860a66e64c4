//! Token authorization of client requests on ports that require a token.

use super::Exchange;
use super::admission::{Interruption, PendingCheck};
use super::colleagues::Standing;
use crate::access::auth::{Revocation, Token, TokenName};
use crate::access::quotas::{Owner, Quota};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::management::Registry;
use crate::interface::host::Port;
use crate::node::connections::check::Check;
use crate::node::connections::client::Client;
use crate::node::model::access::Access;
use crate::protocols::bearer::is_api_key;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::{COLLEAGUE_HEADER, PICO_AUTHORIZATION_HEADER, USER_HEADER};
use crate::protocols::resume::ResumeReason;
use crate::routing::EndpointId;

/// A token that a request has presented, and its verification state.
#[derive(Clone, Debug)]
pub(in crate::node::connections::client) struct PresentedToken {
    key: (Port, Token),
    /// The token's permissions, once it is verified.
    access: Option<Access>,
    freshness: Freshness,
    /// The endpoint that was requested with the token.
    endpoint: EndpointId,
    /// Why the verified token is valid for that endpoint.
    standing: Standing,
}

/// Whether the result of verifying a token is still current.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Freshness {
    Current,
    /// The next request needs a new result.
    Stale,
    /// Keys or rules have changed, and the next result also decides on the request in flight.
    Rechecking,
}

impl PresentedToken {
    pub(super) const fn token(&self) -> &Token {
        &self.key.1
    }

    pub(super) const fn access(&self) -> Option<&Access> {
        self.access.as_ref()
    }

    /// Returns whether the token covers its endpoint, and is not merely the login of another user.
    fn covers_endpoint(&self) -> bool {
        self.standing == Standing::Holder
    }

    /// Removes the token from `Authorization` if the cluster has issued it, because the service could
    /// use it for other endpoints. A service may itself verify the token of an identity provider.
    pub(super) fn remove_from(&self, fields: &mut Fields) {
        let is_own = self.access().is_some_and(|access| access.principal().is_issued_by_cluster());
        if is_own && Token::find(fields, "authorization") == Some(Ok(self.token().as_bytes())) {
            fields.retain(|name, _| !name.eq_ignore_ascii_case(b"authorization"));
        }
        // A token of this form would otherwise be forwarded as the agent's API key.
        if is_api_key(self.token().as_bytes()) {
            fields
                .retain(|name, _| !name.eq_ignore_ascii_case(PICO_AUTHORIZATION_HEADER.as_bytes()));
        }
    }

    /// Names the user of a TCP call to the node that holds the tunnel.
    pub(super) fn write_user_headers(&self, registry: &Registry, fields: &mut Fields) {
        let Some(access) = self.access() else { return };
        if self.covers_endpoint() {
            fields.push(USER_HEADER.as_bytes(), access.client_digest().as_bytes());
        }
        if let Some(name) = access.login_name(registry, &self.endpoint) {
            fields.push(COLLEAGUE_HEADER.as_bytes(), name.as_bytes());
        }
    }

    /// Returns whether this is the given token on the given port.
    pub(super) fn matches(&self, at: &(Port, Token)) -> bool {
        self.key == *at
    }

    /// Returns whether a later request with the same token can skip its verification. The access of
    /// a colleague also depends on the rules.
    pub(super) fn is_current(&self) -> bool {
        self.access.is_some() && self.freshness == Freshness::Current && self.covers_endpoint()
    }
}

impl Exchange {
    /// Checks that a token covers `endpoint`. Most clients present the same token on every request,
    /// for the same endpoint, and then need not wait.
    pub(super) fn check_token(
        &mut self,
        client: &Client,
        at: (Port, Token),
        endpoint: &EndpointId,
    ) -> Result<(), Interruption> {
        if let Some(mut known) = self.cached_token.take().filter(|known| known.key == at)
            && let Some(access) =
                known.access().filter(|access| !access.is_past_leeway(client.clock.now()))
            && (known.endpoint == *endpoint
                || access.knows_all_endpoints() && access.covers_endpoint(endpoint))
        {
            known.endpoint.clone_from(endpoint);
            self.request.token = Some(known);
            return Ok(());
        }
        Err(Interruption::Wait(
            PendingCheck::Token,
            self.present_token(at, endpoint, Owner::Endpoint(endpoint.clone())),
        ))
    }

    /// Records the request's token, and returns the check that verifies it from `owner`'s share.
    pub(super) fn present_token(
        &mut self,
        key: (Port, Token),
        endpoint: &EndpointId,
        owner: Owner,
    ) -> Check {
        let check = Check::Token(key.0, key.1.clone(), Some(owner));
        let endpoint = endpoint.clone();
        let freshness = Freshness::Current;
        let standing = Standing::Holder;
        self.request.token =
            Some(Box::new(PresentedToken { key, access: None, freshness, endpoint, standing }));
        check
    }

    /// Handles the verification for which the request has waited. A refused token is forgotten.
    pub(super) fn on_verified(
        &mut self,
        client: &Client,
        access: Result<Access, Reason>,
    ) -> Result<Access, Reason> {
        let mut presented = self.request.token.take().expect("the decision is about this token");
        let access = access?.check_not_expired(client.clock.now())?;
        presented.standing = Standing::of(self, client, &access, &presented.endpoint)?;
        self.request.is_checked &= presented.standing != Standing::Guest;
        presented.access = Some(access.clone());
        presented.freshness = Freshness::Current;
        self.request.token = Some(presented);
        Ok(access)
    }

    /// Returns whether the request has a verified token that the proxy port accepts. Of the tokens
    /// for the upstream port, that is true only of a tenant's credential.
    pub(super) fn has_client_token(&self) -> bool {
        let Some(PresentedToken { key: (port, _), access: Some(access), .. }) =
            self.request.token.as_deref()
        else {
            return false;
        };
        *port == Port::Proxy || access.principal().tenant().is_some()
    }

    /// Returns whether the call belongs to a colleague who is no longer admitted.
    pub(super) fn has_lost_standing(&self, client: &Client) -> bool {
        let presented = self.request.token.as_deref().filter(|token| !token.covers_endpoint());
        let Some(PresentedToken { access: Some(access), endpoint, .. }) = presented else {
            return false;
        };
        Standing::recheck(self, client, access, endpoint).is_err()
    }

    /// Returns the user whose call only an agent can admit, if this is such a call.
    pub(super) fn guest_name(&self) -> Option<&str> {
        let presented = self.request.token.as_deref()?;
        presented.access().filter(|_| presented.standing == Standing::Guest).map(Access::name)
    }

    /// Returns the subject of the client's token, if there is a per-token rate limit.
    pub(super) fn rate_limit_subject(&self, client: &Client) -> Option<TokenName> {
        client.config.quotas.get(Quota::TokenRequests)?;
        self.request.token.as_ref()?.access()?.subject().cloned()
    }

    /// Handles a new result for the presented token, for which no request waits.
    pub(super) fn on_reverified(&mut self, client: &mut Client, access: Result<Access, Reason>) {
        let presented = self.request.token.as_ref().expect("the decision is about this token");
        // Other results are for new requests on this connection, whose token may have expired.
        if presented.freshness != Freshness::Rechecking {
            return;
        }
        let result = access.and_then(|access| {
            Ok((Standing::recheck(self, client, &access, &presented.endpoint)?, access))
        });
        let presented = self.request.token.as_mut().expect("the decision is about this token");
        presented.freshness = Freshness::Stale;
        match result {
            Ok((standing, access)) => {
                presented.standing = standing;
                presented.access = Some(access);
                presented.freshness = Freshness::Current;
            }
            // The token of a request in flight was verified again. Let the request continue while
            // the verifier is waiting for keys.
            Err(Reason::VerifierUnavailable) => {}
            // Another request with this token has timed out, and the result is still to come.
            Err(Reason::Overloaded) => presented.freshness = Freshness::Rechecking,
            Err(Reason::Unauthenticated) if self.may_resume_with_new_token() => {
                let reason = ResumeReason::MovedToNewCall.to_wire();
                if let Some(call) = &mut self.request.call {
                    call.cancel(reason, &mut client.call_actions);
                }
                self.refuse(client, reason);
            }
            Err(reason) => self.refuse(client, reason),
        }
    }

    /// Returns whether the call carries a resumable connection whose token the cluster has signed.
    /// Such a token becomes invalid when its key is removed. After a rotation, the forwarder has a new
    /// token, which the next call must present.
    fn may_resume_with_new_token(&self) -> bool {
        let access = self.request.token.as_ref().and_then(|token| token.access());
        access.is_some_and(|access| access.grant().issuer() == TokenName::no_issuer())
            && self.request.call.as_ref().is_some_and(|call| call.record.is_resumable)
    }

    /// Aborts the request in flight if `revocation` applies to it, even if its token has since
    /// expired.
    pub(in crate::node::connections::client) fn on_revocation(
        &mut self,
        client: &mut Client,
        revocation: &Revocation,
    ) {
        self.abort_if_session_revoked(client, revocation);
        self.cached_token = None;
        let Some(presented) =
            self.request.token.as_mut().filter(|presented| presented.access.is_some())
        else {
            return;
        };
        // The next request may be for another endpoint, so it needs a new result in any case.
        if presented.freshness == Freshness::Current {
            presented.freshness = Freshness::Stale;
        }
        if revocation.ends(&presented.endpoint, presented.access.as_ref().map(Access::grant)) {
            self.refuse(client, Reason::Unauthenticated);
        }
    }

    /// Returns the endpoint for which the request has presented a token.
    pub(in crate::node::connections::client) fn token_endpoint(&self) -> Option<EndpointId> {
        self.request.token.as_ref().map(|presented| presented.endpoint.clone())
    }

    /// Marks the token's verification result as stale after keys or rules have changed. Returns the
    /// token for reverification if a request or registration in progress depends on it.
    pub(in crate::node::connections::client) fn mark_token_stale(
        &mut self,
    ) -> Option<(Port, Token)> {
        self.cached_token = None;
        let used = self.request.call.is_some() || self.registration.is_some();
        let presented = self.request.token.as_mut()?;
        presented.freshness = if used { Freshness::Rechecking } else { Freshness::Stale };
        Some(presented.key.clone()).filter(|_| used)
    }
}
