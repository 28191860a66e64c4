//! Admits the login of a user whose token does not cover the endpoint (`spec/access.md`).

use super::Exchange;
use crate::access::endpoints::{Authentication, EffectiveRule};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::connections::client::Client;
use crate::node::model::access::Access;
use crate::protocols::rpc::StreamEvent;
use crate::protocols::tcp::call::is_private_refusal;
use crate::routing::EndpointId;

/// Why a verified token lets a call proceed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    /// The token covers the endpoint.
    Holder,
    /// The token is the login of another user, whom the endpoint's rule admits.
    Colleague,
    /// The token is the login of another user, whom only an agent can admit.
    Guest,
}

impl Standing {
    /// Decides on a token that `exchange` has received for `endpoint`.
    pub(super) fn of(
        exchange: &Exchange,
        client: &Client,
        access: &Access,
        endpoint: &EndpointId,
    ) -> Result<Self, Reason> {
        if access.covers_endpoint(endpoint) {
            return Ok(Self::Holder);
        }
        // An agent's registration has no admitted request, so a colleague can never serve.
        let is_client = exchange.request.call.as_ref().is_some_and(|call| call.admitted.is_some());
        let name = access.login_name(&client.admission.snapshot.registry, endpoint);
        let Some(name) = name.filter(|_| is_client) else { return Err(Reason::Forbidden) };
        let is_tcp = exchange.request.connect_method.is_some();
        let rule = exchange.current_rule(&client.admission, endpoint);
        let deciding = rule.filter(EffectiveRule::decides_authentication);
        match deciding.as_ref().map(EffectiveRule::authentication) {
            Some(Authentication::Login(list)) if list.has_colleague(name) => Ok(Self::Colleague),
            Some(Authentication::Public) => Ok(Self::Colleague),
            None if is_tcp => Ok(Self::Guest),
            Some(_) | None => Err(Reason::Forbidden),
        }
    }

    /// Like [`Self::of`], for a call in flight. A call that a rule has admitted cannot continue as
    /// that of a guest, because no agent had to list its user.
    pub(super) fn recheck(
        exchange: &Exchange,
        client: &Client,
        access: &Access,
        endpoint: &EndpointId,
    ) -> Result<Self, Reason> {
        match Self::of(exchange, client, access, endpoint)? {
            Self::Guest if exchange.request.is_checked => Err(Reason::Forbidden),
            standing @ (Self::Holder | Self::Colleague | Self::Guest) => Ok(standing),
        }
    }
}

/// Returns the message for the guest `name`, if `event` is a node's refusal of that user's call.
pub(super) fn explain_refusal(name: &str, event: &StreamEvent) -> Option<String> {
    if matches!(event, StreamEvent::Response { head, .. } if is_private_refusal(head)) {
        Some(format!(
            "this endpoint is not shared with {name}: ask its owner to restart pico tcp with \
             --allow {name}"
        ))
    } else if matches!(event, StreamEvent::Reset(reset) if reset.reason == Reason::MissingEndpoint)
    {
        Some(OLD_NODE_MESSAGE.into())
    } else {
        None
    }
}

const OLD_NODE_MESSAGE: &str = "the node that holds this endpoint's tunnel is too old to admit \
    other users: ask the server's operator to upgrade it";
