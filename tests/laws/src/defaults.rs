//! The configuration with which `pico server` runs by default.
//!
//! Test harnesses start from it, so that they test the mode that ships. `project::defaults` compares
//! it with the result of the real loader. A harness differs in two ways. It never runs a trial
//! server, so an endpoint is closed unless it is protected or declared public. It also accepts agents
//! from other machines, as with an explicit `upstream.bind-addr`.

use core::net::{Ipv6Addr, SocketAddr};
use core::time::Duration;
use pico_core::gossip::{self, NodeId};
use pico_core::id::InstanceId;
use pico_core::node::{NodeConfig, Trial};

/// How long after its start a single server holds the calls that have no upstream.
pub const STARTUP_HOLD: Duration = Duration::from_secs(2);

/// Returns the default configuration of the node with these gossip settings.
///
/// The number of workers and the memory budget depend on the machine. Here, they are fixed.
pub fn node_config(gossip: gossip::Settings) -> NodeConfig {
    let mut config = NodeConfig::new(gossip);
    config.trial = Trial::Never;
    config.is_disposable = true;
    config.gossip_port_is_secured = true;
    config.proxy_address = Some((Ipv6Addr::UNSPECIFIED, 8001).into());
    config.is_drain_delay_set = false;
    config.startup_hold = STARTUP_HOLD;
    pico_io::admin::enable_admin_pages(&mut config);
    config
}

/// Returns the default configuration of a single server named `pico`.
pub fn single_server() -> NodeConfig {
    let name = NodeId::parse(b"pico").expect("a valid node ID");
    let address = SocketAddr::from(([127, 0, 0, 1], 8004));
    node_config(gossip::Settings::new(name, InstanceId(1), address, 1))
}
