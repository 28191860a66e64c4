//! Token authorization of client requests on ports that require a token.

use super::Exchange;
use crate::auth::{Revocation, RevokedName, Token};
use crate::call::Record;
use crate::head::RequestHead;
use crate::host::Port;
use crate::quotas::Quota;
use crate::reason::Reason;
use crate::routing::EndpointId;
use crate::server::access::Access;
use crate::server::client::Client;
use crate::server::connection::{Action, Admitted};
use alloc::boxed::Box;

/// The token that a client presented most recently, and its verification state.
#[derive(Debug)]
pub(in crate::server::client) struct Shown {
    at: (Port, Token),
    /// The token's permissions, once it is verified.
    access: Option<Access>,
    /// Whether keys or rules have changed since the token was verified.
    stale: bool,
    /// The request that is waiting for the verification.
    pub(super) wanted: Option<Wanted>,
    /// The endpoint that was last requested with the token.
    endpoint: EndpointId,
}

impl Shown {
    /// Returns the presented token.
    pub(super) const fn token(&self) -> &Token {
        &self.at.1
    }

    /// Copies the verification result for another request that may present the same token. Returns
    /// `None` if the result is missing or stale.
    pub(in crate::server::client) fn known(&self) -> Option<Box<Self>> {
        let access = self.access.clone().filter(|_| !self.stale)?;
        let (at, endpoint) = (self.at.clone(), self.endpoint.clone());
        Some(Box::new(Self { at, access: Some(access), stale: false, wanted: None, endpoint }))
    }
}

/// An operation that a client may perform if its token covers the endpoint.
#[derive(Debug)]
pub(super) enum Wanted {
    /// Proxy a request to the endpoint. The flag is `true` if the request has no body.
    Call(EndpointId, RequestHead, bool),
    /// Register as an agent for the endpoint. A refused registration is logged as a failed request.
    Registration(Box<(Admitted, Record)>, bool),
}

impl Wanted {
    fn endpoint(&self) -> &EndpointId {
        match self {
            Self::Call(endpoint, ..) => endpoint,
            Self::Registration(wanted, _) => &wanted.0.endpoint,
        }
    }
}

impl Exchange {
    /// Performs `wanted` if the token allows it, either immediately or after the token is verified.
    pub(super) fn admit(
        &mut self,
        client: &mut Client,
        at: Port,
        token: Result<Option<Token>, Reason>,
        wanted: Wanted,
    ) {
        let token = match token {
            Ok(Some(token)) => token,
            Ok(None) => {
                // This request needs no token, so forget the token of any earlier request.
                self.shown = None;
                return self.decide(client, wanted, Ok(None));
            }
            Err(reason) => return self.decide(client, wanted, Err(reason)),
        };
        let (now, at) = (client.clock.now(), (at, token));
        // Fast path: most clients present the same token on every request.
        if let Some(shown) = self.shown.as_mut().filter(|shown| !shown.stale && shown.at == at)
            && let Some(access) = shown.access.as_ref().filter(|access| !access.is_over(now))
        {
            // Most also request the same endpoint, which has already been checked against the
            // token.
            if matches!(&wanted, Wanted::Call(endpoint, ..) if *endpoint == shown.endpoint) {
                return self.decide(client, wanted, Ok(None));
            }
            let access = access.clone();
            shown.endpoint = wanted.endpoint().clone();
            return self.decide(client, wanted, Ok(Some((at.1, access))));
        }
        let (port, token) = at.clone();
        let endpoint = wanted.endpoint().clone();
        self.shown = Some(Box::new(Shown {
            at,
            access: None,
            stale: false,
            wanted: Some(wanted),
            endpoint,
        }));
        client.actions.push_back(Action::Verify(port, token));
    }

    fn decide(
        &mut self,
        client: &mut Client,
        wanted: Wanted,
        access: Result<Option<(Token, Access)>, Reason>,
    ) {
        let endpoint = wanted.endpoint();
        let access = access.and_then(|found| match found {
            Some((token, access)) => Ok(Some((token, access.to(endpoint)?))),
            None => Ok(None),
        });
        if access.is_err() {
            // Do not keep the token of an unauthorized client in memory.
            self.shown = None;
        }
        match (wanted, access) {
            (Wanted::Call(endpoint, head, end), Ok(_)) => {
                let now = client.clock.now();
                let access = self.shown.as_ref().and_then(|shown| shown.access.as_ref());
                let subject = access.map(Access::name).filter(|name| !name.is_empty());
                if let Some(call) = &mut self.call {
                    if client.settings.log_requests {
                        call.record.subject = subject.map(Into::into);
                    }
                    call.begin(now, endpoint, head, end, &mut client.asked);
                }
            }
            (Wanted::Call(..), Err(reason)) => self.refuse(client, reason),
            (Wanted::Registration(wanted, _), Ok(token)) if !client.leaving => {
                self.registration = Some(Box::new(Admitted { token, ..wanted.0 }));
            }
            // After a refused registration, the connection remains an ordinary client connection.
            (Wanted::Registration(wanted, end), access) => {
                self.open(client, end, false, wanted.1);
                self.refuse(client, access.err().unwrap_or(Reason::Draining));
            }
        }
    }

    /// Returns the subject of the client's token, if there is a per-token rate limit.
    pub(super) fn subject(&self, client: &Client) -> Option<RevokedName> {
        client.settings.quotas.get(Quota::TokenRequests)?;
        self.shown.as_ref()?.access.as_ref()?.subject().cloned()
    }

    /// Drops the operation that waits for a rate limit check or token verification, because the
    /// request was answered or canceled.
    pub(super) fn want_nothing(&mut self) {
        self.charged = None;
        if let Some(shown) = &mut self.shown {
            shown.wanted = None;
        }
    }

    /// Handles the result of verifying a token.
    pub(in crate::server::client) fn verified(
        &mut self,
        client: &mut Client,
        at: &(Port, Token),
        access: Result<Access, Reason>,
    ) {
        let now = client.clock.now();
        let Some(shown) = self.shown.as_mut().filter(|shown| shown.at == *at) else { return };
        if let Some(wanted) = shown.wanted.take() {
            shown.access = access.clone().ok();
            let token = at.1.clone();
            return self.decide(client, wanted, access.map(|access| Some((token, access))));
        }
        match access.and_then(|access| access.to(&shown.endpoint)) {
            Ok(access) => (shown.access, shown.stale) = (Some(access), false),
            // An authorized request continues if the verifier cannot decide, or if the token has
            // merely expired since the request started.
            Err(Reason::VerifierUnavailable | Reason::Overloaded) => {}
            Err(_) if shown.access.as_ref().is_some_and(|access| access.is_over(now)) => {}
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
        let shown = self.shown.as_ref().filter(|shown| shown.wanted.is_none());
        let ends = |shown: &Shown| {
            let grant = shown.access.as_ref().map(Access::grant);
            revocation.ends(&shown.endpoint, grant)
        };
        if shown.is_some_and(|shown| ends(shown)) {
            self.refuse(client, Reason::Unauthenticated);
        }
    }

    /// Marks the token as stale after keys or rules have changed. Returns the token if a request or
    /// registration in progress depends on it.
    pub(in crate::server::client) fn token(&mut self) -> Option<(Port, Token)> {
        let used = self.call.is_some() || self.registration.is_some();
        let shown = self.shown.as_mut()?;
        shown.stale = true;
        Some(shown.at.clone()).filter(|_| used)
    }
}
