//! Checks that the test harnesses start from the configuration with which `pico server` runs.

use pico_io::config::{Server, Sources};
use pico_io::run::server::Plan;
use pico_sim::defaults;
use std::sync::Arc;

#[test]
fn harnesses_use_the_default_configuration_of_the_binary() {
    let (mut server, _) = Server::load(Sources::default(), false).unwrap();
    let proxy_address = server.proxy;
    for address in [&mut server.proxy, &mut server.upstream, &mut server.admin, &mut server.gossip]
    {
        *address = ([127, 0, 0, 1], 0).into();
    }
    // `pico server` takes the same steps.
    let mut shipped =
        Plan::bind(server, Arc::new(|_| {})).unwrap().expecting_agents().node_config();
    shipped.proxy_address = Some(proxy_address);

    let mut tested = defaults::node_config(shipped.gossip.clone());
    // A harness never runs a trial server.
    tested.trial = shipped.trial;
    // A harness accepts changes without storage.
    tested.is_disposable = shipped.is_disposable;
    // A harness has an explicit address for agents.
    tested.local_agent_ports.clone_from(&shipped.local_agent_ports);
    // These values depend on the machine and on the time.
    tested.workers = shipped.workers;
    tested.quotas.workers = shipped.workers;
    tested.memory = shipped.memory.clone();
    tested.build_info.started_ms = shipped.build_info.started_ms;

    let shipped = format!("{shipped:#?}");
    let tested = format!("{tested:#?}");
    for (shipped, tested) in shipped.lines().zip(tested.lines()) {
        assert_eq!(shipped, tested);
    }
}
