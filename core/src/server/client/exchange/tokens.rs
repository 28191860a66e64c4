//! Token authorization of client requests on ports that require a token.

use super::{Exchange, Suspended};
use crate::access::auth::{Revocation, RevokedName, Token};
use crate::access::quotas::{Owner, Quota};
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::rules;
use crate::proxy::call::Record;
use crate::routing::EndpointId;
use crate::server::access::Access;
use crate::server::check::Check;
use crate::server::client::Client;
use crate::server::connection::Admitted;
use alloc::boxed::Box;

/// The token that a client presented most recently, and its verification state.
#[derive(Debug)]
pub(in crate::server::client) struct PresentedToken {
    at: (Port, Token),
    /// The token's permissions, once it is verified.
    access: Option<Access>,
    freshness: Freshness,
    /// The endpoint that was last requested with the token.
    endpoint: EndpointId,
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
    /// Returns the presented token.
    pub(super) const fn token(&self) -> &Token {
        &self.at.1
    }

    /// Returns whether this is the given token on the given port.
    pub(super) fn is(&self, at: &(Port, Token)) -> bool {
        self.at == *at
    }

    /// Copies the token and its verification result, so that a later request with the same token
    /// can skip verification. Returns `None` if the result is missing or stale.
    pub(in crate::server::client) fn known(&self) -> Option<Box<Self>> {
        let access = self.access.clone().filter(|_| self.freshness == Freshness::Current)?;
        let (at, endpoint) = (self.at.clone(), self.endpoint.clone());
        Some(Box::new(Self { at, access: Some(access), freshness: self.freshness, endpoint }))
    }
}

/// An operation that a client may perform if its token covers the endpoint.
#[derive(Debug)]
pub(super) enum Operation {
    /// Proxy a request to the endpoint. The flag is `true` if the request has no body.
    Call(EndpointId, RequestHead, bool),
    /// Register as an agent for the endpoint. A refused registration is logged as a failed request.
    Registration(Box<(Admitted, Record)>, bool),
}

impl Operation {
    pub(super) fn endpoint(&self) -> &EndpointId {
        match self {
            Self::Call(endpoint, ..) => endpoint,
            Self::Registration(operation, _) => &operation.0.endpoint,
        }
    }
}

impl Exchange {
    /// Performs `operation` if the token allows it, immediately or after the token is verified.
    pub(super) fn admit(
        &mut self,
        client: &mut Client,
        at: Port,
        token: Result<Option<Token>, Reason>,
        operation: Operation,
    ) {
        let token = match token {
            Ok(Some(token)) => token,
            Ok(None) => {
                // This request needs no token, so forget the token of any earlier request.
                self.presented = None;
                return self.decide(client, operation, Ok(None));
            }
            Err(reason) => {
                self.presented = None;
                return self.decide(client, operation, Err(reason));
            }
        };
        let (now, at) = (client.clock.now(), (at, token));
        // Fast path: most clients present the same token on every request.
        if let Some(presented) = self
            .presented
            .as_mut()
            .filter(|one| one.freshness == Freshness::Current && one.at == at)
            && let Some(access) = presented.access.as_ref().filter(|access| !access.is_over(now))
        {
            // Most clients also request the same endpoint each time. The token is already known to
            // cover that endpoint, so skip the check.
            if matches!(&operation, Operation::Call(id, ..) if *id == presented.endpoint) {
                return self.decide(client, operation, Ok(None));
            }
            if access.knows_all_endpoints() {
                let access = access.clone();
                presented.endpoint = operation.endpoint().clone();
                return self.decide(client, operation, Ok(Some((at.1, access))));
            }
        }
        let (port, token) = at.clone();
        let endpoint = operation.endpoint().clone();
        let owner = match operation {
            Operation::Call(..) => Owner::Endpoint(endpoint.clone()),
            Operation::Registration(..) => Owner::at(client.peer.ip()),
        };
        self.presented = Some(Box::new(PresentedToken {
            at,
            access: None,
            freshness: Freshness::Current,
            endpoint,
        }));
        self.suspend(client, Check::Token(port, token, Some(owner)), Suspended::Token(operation));
    }

    fn decide(
        &mut self,
        client: &mut Client,
        operation: Operation,
        access: Result<Option<(Token, Access)>, Reason>,
    ) {
        let endpoint = operation.endpoint();
        let access = access.and_then(|found| match found {
            Some((token, access)) => Ok(Some((token, access.to(endpoint)?))),
            None => Ok(None),
        });
        if let Err(reason) = access {
            if let Operation::Registration(operation, _) = &operation {
                let token = self.presented.as_ref().map(|presented| presented.token());
                client.actions.extend(operation.0.refusal(token, reason));
            }
            // Do not keep the token of an unauthorized client in memory.
            self.presented = None;
        }
        match (operation, access) {
            (Operation::Call(endpoint, mut head, end), Ok(_)) => {
                let now = client.clock.now();
                let access =
                    self.presented.as_ref().and_then(|presented| presented.access.as_ref());
                let subject = access.map(Access::name).filter(|name| !name.is_empty());
                if let Some(call) = &mut self.call {
                    if subject.is_some() && client.settings.log_requests {
                        call.record.subject = subject.map(Into::into);
                    }
                    if let Some(access) = access.filter(|_| call.record.is_tcp()) {
                        head.fields.push(rules::USER.as_bytes(), access.user().as_bytes());
                    }
                    let key =
                        if call.record.is_tcp() { endpoint.tcp_key() } else { Some(endpoint) };
                    match (self.own_response.take(), key) {
                        (Some(reply), _) => self.answer(client, *reply, None),
                        (None, Some(key)) => {
                            call.begin(now, key, head, end, &mut client.call_actions);
                        }
                        (None, None) => self.refuse(client, Reason::InvalidEndpoint),
                    }
                }
            }
            (Operation::Call(..), Err(reason)) => self.refuse(client, reason),
            (Operation::Registration(operation, _), Ok(token)) if !client.leaving => {
                self.registration = Some(Box::new(Admitted { token, ..operation.0 }));
            }
            // After a refused registration, the connection remains an ordinary client connection.
            (Operation::Registration(operation, end), access) => {
                self.open(client, end, false, operation.1);
                self.refuse(client, access.err().unwrap_or(Reason::Draining));
            }
        }
    }

    /// Returns the subject of the client's token, if there is a per-token rate limit.
    pub(super) fn subject(&self, client: &Client) -> Option<RevokedName> {
        client.settings.quotas.get(Quota::TokenRequests)?;
        self.presented.as_ref()?.access.as_ref()?.subject().cloned()
    }

    /// Performs or refuses the operation that waited for the verification of the presented token.
    pub(super) fn verified(
        &mut self,
        client: &mut Client,
        operation: Operation,
        access: Result<Access, Reason>,
    ) {
        let presented = self.presented.as_mut().expect("the decision is about this token");
        let access = access.and_then(|access| access.unexpired(client.clock.now()));
        // A call has a token for the upstream port only if the token is optional.
        if let (Port::Upstream, Operation::Call(endpoint, ..)) = (presented.at.0, &operation)
            && access.clone().and_then(|access| access.to(endpoint)).is_err()
        {
            return self.admit(client, Port::Proxy, Ok(None), operation);
        }
        (presented.access, presented.freshness) = (access.clone().ok(), Freshness::Current);
        let token = presented.at.1.clone();
        self.decide(client, operation, access.map(|access| Some((token, access))));
    }

    /// Handles a new result for the presented token, for which no operation waits.
    pub(super) fn reverified(&mut self, client: &mut Client, access: Result<Access, Reason>) {
        let presented = self.presented.as_mut().expect("the decision is about this token");
        // Other results are for new requests on this connection, whose token may have expired.
        if presented.freshness != Freshness::Rechecking {
            return;
        }
        presented.freshness = Freshness::Stale;
        match access.and_then(|access| access.to(&presented.endpoint)) {
            Ok(access) => {
                (presented.access, presented.freshness) = (Some(access), Freshness::Current);
            }
            // The token of a request in flight was verified again. Let the request continue while
            // the verifier is waiting for keys.
            Err(Reason::VerifierUnavailable | Reason::Overloaded) => {}
            Err(reason) => self.refuse(client, reason),
        }
    }

    /// Aborts the request in flight if `revocation` applies to it, even if its token has since
    /// expired.
    pub(in crate::server::client) fn revoked(
        &mut self,
        client: &mut Client,
        revocation: &Revocation,
    ) {
        self.revoke_session(client, revocation);
        let is_verifying = matches!(self.suspended.as_deref(), Some(Suspended::Token(_)));
        let Some(presented) = self.presented.as_mut().filter(|_| !is_verifying) else { return };
        // The next request may be for another endpoint, so it needs a new result in any case.
        if presented.freshness == Freshness::Current {
            presented.freshness = Freshness::Stale;
        }
        if revocation.ends(&presented.endpoint, presented.access.as_ref().map(Access::grant)) {
            self.refuse(client, Reason::Unauthenticated);
        }
    }

    /// Returns the endpoint for which the token was last presented.
    pub(in crate::server::client) fn token_endpoint(&self) -> Option<EndpointId> {
        self.presented.as_ref().map(|presented| presented.endpoint.clone())
    }

    /// Marks the token's verification result as stale after keys or rules have changed. Returns the
    /// token for reverification if a request or registration in progress depends on it.
    pub(in crate::server::client) fn token(&mut self) -> Option<(Port, Token)> {
        let used = self.call.is_some() || self.registration.is_some();
        let presented = self.presented.as_mut()?;
        presented.freshness = if used { Freshness::Rechecking } else { Freshness::Stale };
        Some(presented.at.clone()).filter(|_| used)
    }
}
