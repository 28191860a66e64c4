//! Rejects a configuration that cannot work, or that is unsafe.

use super::NodeConfig;

/// The reason why a [`NodeConfig`] is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The number of workers is 0.
    #[error("a node needs at least one worker")]
    NoWorkers,
    /// The gossip settings violate this requirement.
    #[error("invalid gossip settings: {0}")]
    Gossip(&'static str),
    /// The node needs [`NodeConfig::gossip_port_is_secured`].
    #[error(
        "a node trusts every TCP connection to its gossip port, even with cluster keys; encrypt \
         and authenticate them, or use a trusted network, and then set gossip_port_is_secured"
    )]
    UnsecuredGossipPort,
    /// Neither the range of public ports nor [`NodeConfig::proxy_address`] has an IP address.
    #[error("the public ports have no IP address; set one in the range, or set proxy_address")]
    NoPublicPortAddress,
}

impl NodeConfig {
    pub(in crate::node) fn validate(&self) -> Result<(), ConfigError> {
        if self.workers == 0 {
            return Err(ConfigError::NoWorkers);
        }
        self.gossip.validate().map_err(ConfigError::Gossip)?;
        let is_reachable = !self.gossip.addr.ip().to_canonical().is_loopback();
        if (is_reachable || self.shares_objects()) && !self.gossip_port_is_secured {
            return Err(ConfigError::UnsecuredGossipPort);
        }
        if let Some(range) = &self.public_ports
            && range.ip.is_none()
            && self.proxy_address.is_none()
        {
            return Err(ConfigError::NoPublicPortAddress);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::InstanceId;
    use crate::cluster::gossip::{Key, NodeId, Settings};
    use crate::node::model::config::PortRange;

    fn gossip(instance: u64, address: &str) -> Settings {
        Settings::new(
            NodeId::parse(b"a").unwrap(),
            InstanceId(instance),
            address.parse().unwrap(),
            1,
        )
    }

    #[test]
    fn keys_and_reachable_addresses_require_a_secured_gossip_port() {
        let mut with_keys = gossip(1, "127.0.0.1:1");
        with_keys.keys = [Key::new([1; 32])].into_iter().collect();
        for gossip in [with_keys, gossip(1, "192.0.2.1:1")] {
            let mut config = NodeConfig::new(gossip);
            assert_eq!(config.validate(), Err(ConfigError::UnsecuredGossipPort));
            config.gossip_port_is_secured = true;
            assert_eq!(config.validate(), Ok(()));
        }
    }

    #[test]
    fn configuration_that_cannot_work_is_refused() {
        for invalid in [gossip(0, "127.0.0.1:1"), gossip(1, "127.0.0.1:0"), gossip(1, "0.0.0.0:1")]
        {
            assert!(matches!(NodeConfig::new(invalid).validate(), Err(ConfigError::Gossip(_))));
        }
        let mut config = NodeConfig::new(gossip(1, "127.0.0.1:1"));
        assert_eq!(config.validate(), Ok(()));
        config.public_ports = Some(PortRange::new(None, 1..=2));
        assert_eq!(config.validate(), Err(ConfigError::NoPublicPortAddress));
        config.workers = 0;
        assert_eq!(config.validate(), Err(ConfigError::NoWorkers));
    }
}
