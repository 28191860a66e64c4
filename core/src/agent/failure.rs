//! How an attempt to reach the server fails.

use crate::host::Fault;
use crate::note::Why;
use core::time::Duration;

/// How one address of the server failed, and for how long it wants to be left alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) why: Why,
    pub(super) after: Duration,
    /// Whether it is only the wrong node: another registration has a tunnel to it, or it grants no
    /// shortcut.
    pub(super) taken: bool,
}

impl Failure {
    /// Whether a proxy does not take the user and the password.
    pub(super) fn is_of_user(&self) -> bool {
        matches!(self.why, Why::Fault(Fault::Proxy(why)) if why.is_of_user())
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Why::Fault(fault).into()
    }
}

impl From<Why> for Failure {
    fn from(why: Why) -> Self {
        Self { why, after: Duration::ZERO, taken: false }
    }
}
