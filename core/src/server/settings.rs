//! What an operator decides about a node.

use super::status::{About, Write};
use crate::endpoints::EndpointRules;
use crate::head::Fields;
use crate::host::Port;
use crate::id::Boot;
use crate::limits::Limits;
use crate::quotas::{Quota, Quotas};
use crate::routing::PublicUrl;
use crate::rpc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;
use ipnet::IpNet;

/// The settings of a node, the same for all its workers.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a decision of its own")]
pub struct Settings {
    /// The node's name, for people, peers and `Via`.
    pub node_id: String,
    /// This run of the node. One whose number is 0 is in no cluster and takes no links.
    pub boot: Boot,
    /// Bounds and time-outs.
    pub limits: Arc<Limits>,
    /// Whose word on the clients behind them is taken: the proxies in front of this node.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether services are told by `Via` that a request has come this way. Without, `CDN-Loop`
    /// says so, for the sake of requests that go round.
    pub via: bool,
    /// The port where clients of [`Port::Redirect`](crate::host::Port::Redirect) are to ask by
    /// `https://`, if there are such.
    pub redirect: Option<u16>,
    /// How clients reach the endpoints, as agents are told.
    pub public_url: Option<PublicUrl>,
    /// Whether agents may register by the port for clients, too.
    pub agents_at_proxy: bool,
    /// Whether clients may speak HTTP/2.
    pub http2: bool,
    /// The ports where those who connect have to show a token: of [`Port::Proxy`],
    /// [`Port::Upstream`] and [`Port::Admin`].
    pub tokens: Vec<Port>,
    /// What is said of endpoints at the port for clients, until a letter says otherwise.
    pub endpoints: Arc<EndpointRules>,
    /// How much one address, token or endpoint may have of this node.
    pub quotas: Quotas,
    /// Whether services are told by `Client-Cert` which certificate a client has shown.
    pub client_cert: bool,
    /// The program that runs.
    pub about: About,
    /// Writes what operators are shown; without it they are shown health and readiness only.
    pub write: Option<Write>,
    /// Whether to note every request.
    pub log_requests: bool,
    /// How long a node that was told to stop goes on taking new requests, because load balancers
    /// retire late. Each that comes begins this anew, for half of the grace period at most.
    pub drain_delay: Duration,
    /// How long a drain may take in all.
    pub grace_period: Duration,
    /// When agents are asked to move to other nodes of the cluster.
    pub rebalance: Rebalance,
    /// With so many calls from one node within 10 s, a tunnel's agent is offered a shortcut to that. With 0
    /// the node takes no part in shortcuts.
    pub shortcut_requests: u32,
}

/// When a node that holds more than its share of the cluster's upstreams asks agents to move, and
/// how gently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rebalance {
    /// By how many thousandths of its share a node may exceed it; `None` for any number.
    pub threshold_permille: Option<u32>,
    /// How many thousandths of its upstreams it asks to move in a second, and at least one.
    pub rate_permille: u32,
    /// With so many or fewer, it asks none.
    pub least: u64,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self { threshold_permille: Some(200), rate_permille: 5, least: 50 }
    }
}

impl Settings {
    /// Whether what `peer` says of the clients behind it is taken.
    pub(super) fn trusts(&self, peer: IpAddr) -> bool {
        let peer = peer.to_canonical();
        self.trusted_proxies.iter().any(|network| network.contains(&peer))
    }

    /// Who asks, if that is `peer` or can be told from what it says: the last one on the way whose word
    /// on others is not taken.
    pub(super) fn client(&self, peer: IpAddr, fields: &Fields) -> Option<IpAddr> {
        let mut client = peer.to_canonical();
        if self.trusts(client) {
            let way: Vec<&[u8]> = fields.all("x-forwarded-for").collect();
            let way = way.iter().rev().flat_map(|part| part.rsplit(|byte| *byte == b','));
            for text in way.map(<[u8]>::trim_ascii).filter(|text| !text.is_empty()) {
                client = address(text)?;
                if !self.trusts(client) {
                    break;
                }
            }
        }
        Some(client)
    }

    /// Whether the node takes part in shortcuts. They would use up what agents may have of it.
    pub(super) fn has_shortcuts(&self) -> bool {
        let shared = Quota::of_port(Port::Proxy).filter(|_| self.agents_at_proxy);
        let quotas = [Some(Quota::EndpointTunnels), Quota::of_port(Port::Upstream), shared];
        let counted = quotas.into_iter().flatten().any(|quota| self.quotas.get(quota).is_some());
        self.shortcut_requests > 0 && !counted && !self.quotas.counts_tunnels_by_token()
    }

    /// What the node says of itself on a tunnel.
    pub(super) fn identity(&self) -> rpc::Identity {
        let agent = concat!("pico/", env!("CARGO_PKG_VERSION")).into();
        rpc::Identity { id: self.node_id.clone(), agent }
    }
}

/// An address as proxies write it: some add the port.
pub(crate) fn address(text: &[u8]) -> Option<IpAddr> {
    let text = core::str::from_utf8(text).ok()?;
    let with_port = || text.parse().map(|address: SocketAddr| address.ip());
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    bare.parse().or_else(|_| with_port()).ok().map(|address: IpAddr| address.to_canonical())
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
    fn a_client_is_the_last_on_the_way_who_is_no_trusted_proxy() {
        let trusted_proxies = Vec::from(["10.0.0.0/8".parse().unwrap()]);
        let settings = Settings { trusted_proxies, ..Settings::default() };
        let client = |peer: &str, way: &[&str]| {
            let mut fields = Fields::new();
            for part in way {
                fields.push(b"X-Forwarded-For", part.as_bytes());
            }
            settings.client(peer.parse().unwrap(), &fields)
        };
        for (peer, way, found) in [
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
                client(peer, way),
                found.map(|found| found.parse().unwrap()),
                "{peer} {way:?}"
            );
        }
    }
}
