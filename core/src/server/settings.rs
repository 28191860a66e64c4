//! The configuration of a node.

use super::status::{About, Write};
use crate::access::endpoints::EndpointRules;
use crate::access::quotas::Quotas;
use crate::basics::id::Boot;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::interface::host::Port;
use crate::protocols::head::{Fields, address};
use crate::protocols::rpc;
use crate::routing::PublicUrl;
use ipnet::IpNet;

/// The settings of a node, shared by all its workers.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Settings {
    /// The node's name, which appears in logs, in gossip and in the `Via` header.
    pub node_id: String,
    /// The instance ID of this run of the node. With ID 0, the node is in no cluster and accepts no
    /// links.
    pub boot: Boot,
    /// Size limits and timeouts.
    pub limits: Arc<Limits>,
    /// The networks of proxies in front of this node whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether to add a `Via` header to forwarded messages. If `false`, requests get a `CDN-Loop`
    /// header instead, so that loops are still detected.
    pub via: bool,
    /// The HTTPS port to which requests on [`Port::Redirect`] are redirected, if that port is
    /// enabled.
    pub redirect: Option<u16>,
    /// The public URL of endpoints, which the node sends to agents.
    pub public_url: Option<PublicUrl>,
    /// Whether agents may also register on the proxy port.
    pub agents_at_proxy: bool,
    /// Whether clients may use HTTP/2.
    pub http2: bool,
    /// The ports that require a token: any of [`Port::Proxy`], [`Port::Upstream`] and
    /// [`Port::Admin`].
    pub tokens: Vec<Port>,
    /// The initial endpoint rules for the proxy port.
    pub endpoints: Arc<EndpointRules>,
    /// Quotas and rate limits per address, token and endpoint.
    pub quotas: Quotas,
    /// Whether to forward the client certificate to services in the `Client-Cert` header.
    pub client_cert: bool,
    /// The version, runtime and start time of the running program.
    pub about: About,
    /// The function that renders admin pages, metrics and status reports. If `None`, the admin port
    /// serves only health and readiness.
    pub write: Option<Write>,
    /// Whether to log every request.
    pub log_requests: bool,
    /// How long the node keeps accepting requests after a graceful shutdown starts, so that load
    /// balancers have time to deregister it. Each new request restarts the delay, up to half of the
    /// grace period.
    pub drain_delay: Duration,
    /// The maximum duration of a graceful shutdown.
    pub grace_period: Duration,
    /// When to ask agents to move to other nodes of the cluster.
    pub rebalance: Rebalance,
    /// The threshold for offering an agent a shortcut, which is a direct tunnel to the node that
    /// forwards its calls. The offer is made once one node forwards this many calls to one tunnel
    /// within 10 s. 0 disables shortcuts on this node.
    pub shortcut_requests: u32,
}

/// Rebalancing settings: when and how fast a node with more than its share of the cluster's
/// upstreams asks agents to move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rebalance {
    /// How far a node may exceed its share, in thousandths of the share. `None` disables
    /// rebalancing.
    pub threshold_permille: Option<u32>,
    /// The fraction of its upstreams that a node asks to move per second, in thousandths. Rounded
    /// up to at least one upstream.
    pub rate_permille: u32,
    /// A node with this many upstreams or fewer asks none to move.
    pub least: u64,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self { threshold_permille: Some(200), rate_permille: 5, least: 50 }
    }
}

impl Settings {
    /// Returns the endpoint that `host` names under the public URL.
    pub(super) fn endpoint_at(&self, host: &str) -> Option<crate::routing::EndpointId> {
        self.public_url.as_ref()?.endpoint(host.as_bytes())?.ok()
    }

    /// Returns whether `peer` is a trusted proxy.
    pub(super) fn trusts(&self, peer: IpAddr) -> bool {
        let peer = peer.to_canonical();
        self.trusted_proxies.iter().any(|network| network.contains(&peer))
    }

    /// Returns the client's address: `peer` itself or, behind trusted proxies, the last untrusted
    /// address in `X-Forwarded-For`. Returns `None` if that entry cannot be parsed.
    pub(super) fn client(&self, peer: IpAddr, fields: &Fields) -> Option<IpAddr> {
        let mut client = peer.to_canonical();
        if self.trusts(client) {
            // Nearly every request has at most one such header, and then needs no allocation.
            let mut lines = fields.all("x-forwarded-for");
            let (first, more) = (lines.next(), lines.collect::<Vec<_>>());
            let lines = more.into_iter().rev().chain(first);
            let chain = lines.flat_map(|part| part.rsplit(|byte| *byte == b','));
            for text in chain.map(<[u8]>::trim_ascii).filter(|text| !text.is_empty()) {
                client = address(text)?;
                if !self.trusts(client) {
                    break;
                }
            }
        }
        Some(client)
    }

    /// Returns the identity that the node sends in a tunnel's hello.
    pub(super) fn identity(&self) -> rpc::Identity {
        let agent = concat!("pico/", env!("CARGO_PKG_VERSION")).into();
        rpc::Identity { id: self.node_id.clone(), agent }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            node_id: "pico".into(),
            boot: Boot(0),
            limits: Arc::default(),
            trusted_proxies: Vec::new(),
            via: true,
            redirect: None,
            public_url: None,
            agents_at_proxy: false,
            http2: true,
            tokens: Vec::new(),
            endpoints: Arc::default(),
            quotas: Quotas::default(),
            client_cert: false,
            about: About::default(),
            write: None,
            log_requests: true,
            drain_delay: Duration::from_secs(5),
            grace_period: Duration::from_mins(1),
            rebalance: Rebalance::default(),
            shortcut_requests: 1_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_address_is_the_last_untrusted_hop_in_x_forwarded_for() {
        let trusted_proxies = Vec::from(["10.0.0.0/8".parse().unwrap()]);
        let settings = Settings { trusted_proxies, ..Settings::default() };
        let client = |peer: &str, chain: &[&str]| {
            let mut fields = Fields::new();
            for part in chain {
                fields.push(b"X-Forwarded-For", part.as_bytes());
            }
            settings.client(peer.parse().unwrap(), &fields)
        };
        for (peer, chain, found) in [
            ("192.0.2.1", &["198.51.100.1"][..], Some("192.0.2.1")),
            ("::ffff:192.0.2.1", &[], Some("192.0.2.1")),
            ("10.0.0.1", &[], Some("10.0.0.1")),
            ("10.0.0.1", &["1.1.1.1, 198.51.100.1"], Some("198.51.100.1")),
            ("::ffff:10.0.0.1", &["1.1.1.1", "198.51.100.1:80, 10.0.0.2"], Some("198.51.100.1")),
            ("10.0.0.1", &["[2001:db8::1]:80", ""], Some("2001:db8::1")),
            ("10.0.0.1", &["10.0.0.3,10.0.0.2"], Some("10.0.0.3")),
            ("10.0.0.1", &["198.51.100.1, unknown"], None),
        ] {
            assert_eq!(
                client(peer, chain),
                found.map(|found| found.parse().unwrap()),
                "{peer} {chain:?}"
            );
        }
    }
}
