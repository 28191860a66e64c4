//! Remembers the proxies that have passed an allowlist without being trusted.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::routing::EndpointId;

/// The latest such proxy of each endpoint, and when it was seen.
#[derive(Default, Debug)]
pub(super) struct UntrustedProxies(BTreeMap<EndpointId, (IpAddr, Instant)>);

impl UntrustedProxies {
    /// Records a request. Returns `true` if the endpoint is newly affected.
    pub(super) fn record(&mut self, now: Instant, endpoint: &EndpointId, proxy: IpAddr) -> bool {
        self.0.retain(|_, (_, at)| now.since(*at) < QUIET_PERIOD);
        let has_room = self.0.len() < ENDPOINTS_MAX || self.0.contains_key(endpoint);
        has_room && self.0.insert(endpoint.clone(), (proxy, now)).is_none()
    }

    pub(super) fn recent(&self, now: Instant) -> impl Iterator<Item = (&EndpointId, IpAddr)> {
        let recent = self.0.iter().filter(move |(_, (_, at))| now.since(*at) < QUIET_PERIOD);
        recent.map(|(endpoint, (proxy, _))| (endpoint, *proxy))
    }
}

/// How long a proxy stays in the list of problems after its last request.
const QUIET_PERIOD: Duration = Duration::from_mins(5);
const ENDPOINTS_MAX: usize = 32;
