//! What workers report to the history.

use super::{Agent, Cause, Outage, UnattributedFailure};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::{AgentState, EndpointId, Target};

/// Something that happened to an agent's connection on this node.
#[derive(Clone, Debug)]
pub enum Observation {
    /// A tunnel that serves this endpoint has changed. Shortcuts are not reported.
    Tunnel(EndpointId, Target, TunnelChange),
    /// The node refused an agent whose token has a valid signature and covers the endpoint, or an
    /// agent that needs no token.
    Refused {
        /// The endpoint that the agent asked for.
        endpoint: EndpointId,
        /// The agent, whose name and version are not known yet.
        agent: Agent,
        /// Why the agent was refused.
        cause: Cause,
        /// Whether the token names the endpoint without a wildcard. Otherwise its holder could make
        /// up any number of endpoints, so the refusal does not start a history.
        is_named: bool,
    },
    /// A connection failed that cannot be attributed to an endpoint.
    Unattributed(UnattributedFailure),
}

/// A step in the life of a tunnel.
#[derive(Clone, Debug)]
pub enum TunnelChange {
    /// The tunnel has started serving.
    Opened(Agent, Option<TokenValidity>, Option<Outage>),
    /// The agent has replaced its token with one for this subject.
    TokenRenewed(String, TokenValidity),
    /// The agent was paused or resumed, or the health of its service changed.
    State(AgentState),
    /// The tunnel has stopped serving.
    Closed(Cause),
}

/// The lifetime of a tunnel's token.
#[derive(Clone, Copy, Debug)]
pub struct TokenValidity {
    /// When the token expires.
    pub expires: Instant,
    /// How long before that time the token counts as expiring soon.
    pub warning_period: Duration,
}

impl TokenValidity {
    /// Returns whether the token ever expires.
    pub(super) fn is_limited(&self) -> bool {
        self.expires < Instant::NEVER
    }
}
