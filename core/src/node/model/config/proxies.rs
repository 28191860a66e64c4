//! Which peers a node treats as proxies, and whose address a request then has.

use super::NodeConfig;
use crate::access::endpoints::networks::NetworkSet;
use crate::access::quotas::{Claim, Owner, Quota};
use crate::basics::prelude::*;
use crate::interface::host::Port;
use crate::protocols::head::{Fields, parse_forwarded_ip};
use ipnet::IpNet;

/// The networks of a node's proxies, in the form for lookups.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ProxyNetworks {
    /// The trusted proxies of the configuration.
    configured: NetworkSet,
    /// The current contents of the file of trusted proxies.
    pub(in crate::node) listed: NetworkSet,
    layer4: NetworkSet,
}

/// The proxies of the configuration, together with those in the file of trusted proxies.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Proxies<'a> {
    config: &'a NodeConfig,
    networks: &'a ProxyNetworks,
}

impl ProxyNetworks {
    pub(in crate::node) fn new(config: &NodeConfig) -> Self {
        Self {
            configured: NetworkSet::new(config.trusted_proxies.clone()),
            listed: config.listed_proxies.clone(),
            layer4: NetworkSet::new(config.layer4_networks().to_vec()),
        }
    }
}

impl NodeConfig {
    /// Returns the node's proxies, given their current networks.
    pub(in crate::node) const fn proxies<'a>(&'a self, networks: &'a ProxyNetworks) -> Proxies<'a> {
        Proxies { config: self, networks }
    }

    /// Returns the networks of the layer 4 proxies, which default to the trusted proxies.
    #[doc(hidden)]
    pub fn layer4_networks(&self) -> &[IpNet] {
        if self.layer4_proxies.is_empty() { &self.trusted_proxies } else { &self.layer4_proxies }
    }
}

impl Proxies<'_> {
    pub(in crate::node) fn is_layer4_proxy(self, peer: IpAddr) -> bool {
        self.networks.layer4.contains(peer.to_canonical())
    }

    /// Returns whether `peer` is a trusted proxy.
    pub(in crate::node) fn is_trusted_proxy(self, peer: IpAddr) -> bool {
        let ProxyNetworks { configured, listed, layer4 } = self.networks;
        let peer = peer.to_canonical();
        if !configured.contains(peer) && !listed.contains(peer) {
            return false;
        }
        if self.config.layer4_proxies.is_empty() || !layer4.contains(peer) {
            return true;
        }
        // A layer 4 proxy passes on its clients' headers, so it must not be trusted merely because
        // it is inside a wider network of HTTP proxies.
        let in_file = listed.find(peer).map(IpNet::prefix_len);
        let trusted = longest_prefix(&self.config.trusted_proxies, peer).max(in_file);
        trusted >= longest_prefix(&self.config.layer4_proxies, peer)
    }

    /// Returns the client's address: `peer` itself or, behind trusted proxies, the last untrusted
    /// address in `X-Forwarded-For`. Returns `None` if that entry cannot be parsed.
    pub(in crate::node) fn client_address(self, peer: IpAddr, fields: &Fields) -> Option<IpAddr> {
        let mut client = peer.to_canonical();
        if self.is_trusted_proxy(client) {
            // Nearly every request has at most one such header, and then needs no allocation.
            let mut lines = fields.all("x-forwarded-for");
            let first = lines.next();
            let more: Vec<_> = lines.collect();
            let lines = more.into_iter().rev().chain(first);
            let chain = lines.flat_map(|part| part.rsplit(|byte| *byte == b','));
            for text in chain.map(<[u8]>::trim_ascii).filter(|text| !text.is_empty()) {
                client = parse_forwarded_ip(text)?;
                if !self.is_trusted_proxy(client) {
                    break;
                }
            }
        }
        Some(client)
    }

    /// Returns what a connection from `peer` must reserve of the per-address quota of `port`.
    /// Proxies are exempt, because they connect on behalf of many clients.
    pub(in crate::node) fn connection_claim(self, port: Port, peer: IpAddr) -> Option<Claim> {
        let quota =
            Quota::of_port(port).filter(|quota| self.config.quotas.get(*quota).is_some())?;
        if self.is_trusted_proxy(peer) || self.is_layer4_proxy(peer) {
            return None;
        }
        Some(Claim { quota, owner: Owner::from_address(peer) })
    }
}

/// Returns the prefix length of the most specific network that contains `address`.
fn longest_prefix(networks: &[IpNet], address: IpAddr) -> Option<u8> {
    networks.iter().filter(|network| network.contains(&address)).map(IpNet::prefix_len).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_address_is_the_last_untrusted_hop_in_x_forwarded_for() {
        let trusted_proxies = Vec::from(["10.0.0.0/31".parse().unwrap()]);
        let listed_proxies = "10.0.0.2/31".parse().unwrap();
        let config = NodeConfig { trusted_proxies, listed_proxies, ..NodeConfig::for_test() };
        let networks = ProxyNetworks::new(&config);
        let client = |peer: &str, chain: &[&str]| {
            let mut fields = Fields::new();
            for part in chain {
                fields.push(b"X-Forwarded-For", part.as_bytes());
            }
            config.proxies(&networks).client_address(peer.parse().unwrap(), &fields)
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
