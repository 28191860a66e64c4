//! The reasons that only the calls of resumable connections have.

use crate::basics::reason::Reason;

/// Why a call that carries a resumable connection is reset, or an attempt to resume is refused.
///
/// Each is sent as the code of an older [`Reason`], so that nodes of all versions can relay it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResumeReason {
    /// From a node: the other end has closed its socket without notice.
    Departed,
    /// The connection continues on another call.
    Moved,
    /// From an agent: it does not hold the connection anymore.
    Gone,
    /// From a node: another agent has started since the connection's agent stopped responding.
    Replaced,
    /// From a node to the forwarder: the connection has reached the idle timeout.
    Idle,
}

impl ResumeReason {
    /// Returns the reason whose codes represent this one in resets, close frames and responses.
    pub const fn to_wire(self) -> Reason {
        match self {
            Self::Departed => Reason::NoUpstream,
            Self::Moved => Reason::Draining,
            Self::Gone => Reason::NotFound,
            // TCP listeners have no path routes, so no version sends this for another cause.
            Self::Replaced => Reason::RouteUnreachable,
            // `IdleTimeout` has the close code of a clean end.
            Self::Idle => Reason::BodyTimeout,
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
    use super::ResumeReason::{Departed, Gone, Idle, Moved, Replaced};

    #[test]
    fn reasons_keep_their_released_rpc_codes() {
        let reasons = [Departed, Moved, Gone, Replaced, Idle];
        assert_eq!(reasons.map(|reason| reason.to_wire().codes().rpc), [31, 35, 11, 47, 23]);
    }
}
