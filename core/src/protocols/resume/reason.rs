//! The reasons that only the calls of resumable connections have.

use crate::basics::reason::Reason;

/// Why a call that carries a resumable connection is reset, or an attempt to resume is refused.
///
/// Each is sent as the code of an older [`Reason`], so that nodes of all versions can relay it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResumeReason {
    /// From a node: the other end has closed its socket without notice.
    PeerDisconnected,
    /// The connection continues on another call.
    MovedToNewCall,
    /// From an agent: it does not hold the connection anymore.
    ConnectionGone,
    /// From a node: another agent has started since the connection's agent stopped responding.
    AgentReplaced,
    /// From a node to the forwarder: the connection has reached the idle timeout.
    IdleTimeout,
}

impl ResumeReason {
    /// Returns the reason whose codes represent this one in resets, close frames and responses.
    pub const fn to_wire(self) -> Reason {
        match self {
            Self::PeerDisconnected => Reason::NoUpstream,
            Self::MovedToNewCall => Reason::Draining,
            Self::ConnectionGone => Reason::NotFound,
            // TCP listeners have no path routes, so no version sends this for another cause.
            Self::AgentReplaced => Reason::RouteUnreachable,
            // `IdleTimeout` has the close code of a clean end.
            Self::IdleTimeout => Reason::BodyTimeout,
        }
    }

    /// Returns whether `received`, on a resumable call, represents this reason.
    #[inline]
    pub fn matches(self, received: Reason) -> bool {
        self.to_wire() == received
    }
}

#[cfg(test)]
mod tests {
    use super::ResumeReason::{
        AgentReplaced, ConnectionGone, IdleTimeout, MovedToNewCall, PeerDisconnected,
    };

    #[test]
    fn reasons_keep_their_released_rpc_codes() {
        let reasons =
            [PeerDisconnected, MovedToNewCall, ConnectionGone, AgentReplaced, IdleTimeout];
        assert_eq!(reasons.map(|reason| reason.to_wire().codes().rpc), [31, 35, 11, 47, 23]);
    }
}
