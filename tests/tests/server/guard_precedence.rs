//! Which agents of an endpoint get requests if only some have a password (`spec/guards.md`).

use crate::kit::words::GET;
use crate::kit::{Agent, Cluster, Rig};
use pico_core::host::Port;

fn online(rig: &mut Rig, worker: usize, guard: &str) -> Agent {
    Agent::open(rig, worker, Port::Upstream, "/pico/v1/listener/a", Some(("X-Pico-Guard", guard)))
}

fn gets_requests(rig: &mut Rig, agent: &mut Agent) -> bool {
    for request in 0..8 {
        rig.ask(request % 2, GET);
    }
    agent.pump(rig);
    agent.called.drain(..).count() > 0
}

#[test]
fn an_agent_is_on_standby_only_while_a_stronger_guard_serves() {
    for (weak, strong, yields) in [
        ("yield", "exclusive", true),
        ("yield", "password", true),
        ("", "exclusive", true),
        ("", "password", false),
        ("yield", "", false),
        ("password", "exclusive", false),
    ] {
        let mut rig = Rig::new(2);
        let mut agents = [weak, strong, weak].map(|guard| online(&mut rig, 1, guard));
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        let [mut before, guarded, mut after] = agents;
        assert_eq!(gets_requests(&mut rig, &mut before), !yields, "{weak} {strong}");
        assert_eq!(gets_requests(&mut rig, &mut after), !yields, "{weak} {strong}");
        rig.lose(before.at);
        rig.lose(guarded.at);
        assert!(gets_requests(&mut rig, &mut after), "{weak} {strong}");
        rig.lose(after.at);
        assert!(rig.node.routes().is_empty());
    }
}

#[test]
fn a_node_that_states_no_guard_gets_no_requests_beside_an_exclusive_agent() {
    let mut cluster = Cluster::new(&[1, 1]);
    cluster.route(0, "a", 1);
    let guarded = online(&mut cluster.nodes[0], 0, "exclusive");
    cluster.asks(8, GET);
    assert_eq!(cluster.dials, 0);
    cluster.nodes[0].lose(guarded.at);
    cluster.asks(1, GET);
    assert_eq!(cluster.dials, 1);
}
