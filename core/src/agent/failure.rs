//! The result of a failed attempt to connect to the server.

use crate::host::Fault;
use crate::note::Why;
use core::time::Duration;

/// Why connecting to one server address failed, and the retry delay that the server requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) why: Why,
    pub(super) retry_after: Duration,
    /// Whether the connection worked but reached an unsuitable node. Either the listener already
    /// has a tunnel to that node, or the node did not grant the shortcut that the agent requested.
    pub(super) wrong_node: bool,
}

impl Failure {
    /// Returns `true` if a proxy rejected the agent's username and password.
    pub(super) fn is_auth_failure(&self) -> bool {
        matches!(self.why, Why::Fault(Fault::Proxy(why)) if why.is_auth_failure())
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Why::Fault(fault).into()
    }
}

impl From<Why> for Failure {
    fn from(why: Why) -> Self {
        Self { why, retry_after: Duration::ZERO, wrong_node: false }
    }
}
