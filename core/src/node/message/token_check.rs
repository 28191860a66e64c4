//! The verifier's request to the driver.

use crate::access::auth::Token;
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::cluster::management::Registry;
use crate::interface::host::Port;

/// A request to the driver to decide whether a token is genuine, and valid for a port.
#[derive(Clone, Debug)]
pub struct TokenCheck {
    pub(in crate::node) worker: WorkerId,
    pub(in crate::node) port: Port,
    pub(in crate::node) token: Token,
    pub(in crate::node) is_recheck: bool,
    /// The worker's managed objects, or `None` while the node may lack some.
    pub(in crate::node) registry: Option<Arc<Registry>>,
}

impl TokenCheck {
    /// Creates the check that a worker has requested.
    #[doc(hidden)]
    pub fn new(
        worker: WorkerId,
        port: Port,
        token: Token,
        is_recheck: bool,
        registry: Option<Arc<Registry>>,
    ) -> Self {
        Self { worker, port, token, is_recheck, registry }
    }

    /// Returns the text of the token, without the `Bearer` scheme. It is untrusted input.
    pub fn token(&self) -> &[u8] {
        self.token.as_bytes()
    }

    /// Returns the port for which the token must be valid. Always check it, or a client's token
    /// could also register the endpoints that it may reach.
    pub const fn port(&self) -> Port {
        self.port
    }

    /// Returns whether the token was valid before, and is still in use.
    #[doc(hidden)]
    pub const fn is_recheck(&self) -> bool {
        self.is_recheck
    }
}
