//! What queries read from a worker.

use crate::access::auth::{Revocation, TokenName};
use crate::basics::id::{InstanceId, WorkerId};
use crate::basics::prelude::*;
use crate::cluster::api::status::Tunnel;
use crate::interface::limit_hits::LimitHits;
use crate::node::model::counters::{Counters, LinkState};
use crate::node::model::status::{Paging, TunnelKey};
use crate::routing::{EndpointId, TenantFilter};

/// Read-only access to one worker. Most results need a pass over the worker's tunnels, so each is
/// computed only if a query asks for it.
pub(crate) trait WorkerView {
    fn id(&self) -> WorkerId;

    /// Returns the state of the worker's link to each other node.
    fn link_states(&self) -> Vec<(InstanceId, LinkState)>;

    /// Returns the worker's candidates for a page of the list of tunnels.
    fn tunnel_page(&self, paging: &Paging, tenant: TenantFilter<'_>) -> TunnelPage;

    /// Returns a snapshot of the worker's metrics.
    fn counters(&self) -> Counters;

    /// Returns the number of connections that count toward the connection limit.
    fn connection_count(&self) -> u64;

    /// Returns the number of tunnels that serve an endpoint.
    fn serving_tunnel_count(&self) -> u64;

    /// Returns the ages and numbers of recently broken tunnels, unless the losses have stopped.
    fn lost_tunnels(&self) -> Vec<(Duration, u64)>;

    /// Returns the endpoint of each tunnel whose agent has rejected its changed configuration file.
    fn endpoints_with_rejected_config(&self) -> Vec<&EndpointId>;

    fn limit_hits(&self) -> &LimitHits;

    /// Returns the endpoints whose allowlist admits a proxy that is not trusted, with its address.
    fn untrusted_proxies(&self) -> Vec<(&EndpointId, IpAddr)>;

    /// Returns the endpoints of up to `most` tunnels whose token has an old key.
    fn endpoints_with_old_key(&self, most: usize) -> Vec<&EndpointId>;

    /// Returns the number of serving tunnels that `revocation` would close.
    fn count_revoked_tunnels(&self, revocation: &Revocation) -> usize;

    /// Returns the issuers of the tunnels that `revocation` would close.
    fn affected_issuers(&self, revocation: &Revocation) -> BTreeSet<TokenName>;
}

/// A worker's first tunnels after the cursor of a page.
#[derive(Clone, Debug)]
pub(crate) struct TunnelPage {
    pub(crate) rows: Vec<(TunnelKey, Tunnel)>,
    /// The number of the worker's tunnels on all pages.
    pub(crate) total: usize,
}
