//! The setup that the benchmarks of a node share.

use pico_core::gossip;
use pico_core::node::{NodeConfig, Trial};

/// Returns the configuration of a node that serves only protected and declared endpoints.
pub(crate) fn node_config(gossip: gossip::Settings) -> NodeConfig {
    let mut config = NodeConfig::new(gossip);
    config.trial = Trial::Never;
    config
}
