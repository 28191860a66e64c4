//! A host's request to open or close a public port.

use crate::basics::prelude::*;
use crate::routing::{EndpointId, Protocol};

/// A worker's request to open or close a public port.
///
/// The driver must close its public port with this number and protocol, if it has one, and then
/// listen for `endpoint`. It must respond with [`Notice::PortChanged`](super::Notice::PortChanged).
/// A driver without UDP responds with an error, which the management API shows to the user.
///
/// Report each connection to the port as one to [`Port::Proxy`](super::Port::Proxy), after a
/// [`Notice::Accepting`](super::Notice::Accepting) that names `endpoint`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PortChange {
    /// The address to listen on.
    pub address: SocketAddr,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The endpoint of the port's connections or flows, or `None` if the port stays closed.
    pub endpoint: Option<EndpointId>,
    /// The maximum number of UDP flows, and the limit on replies to one address.
    #[doc(hidden)]
    pub flow_limits: (usize, usize),
    /// The tenant to whom the UDP flows count.
    #[doc(hidden)]
    pub tenant: Arc<str>,
}
