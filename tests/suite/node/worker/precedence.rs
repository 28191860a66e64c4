//! Which agents of an endpoint get requests if only some have a password (`spec/precedence.md`).

use crate::node::kit::stream_events::GET;
use crate::node::kit::{Agent, Cluster, Rig, public_rule, route_key};
use http::Method;
use pico_core::Machine as _;
use pico_core::endpoints::Rules;
use pico_core::host::{Address, Input, Port};
use pico_core::node::Message;
use pico_core::routing::Hosts;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn online(rig: &mut Rig, worker: usize, protection: &str) -> Agent {
    Agent::open(
        rig,
        worker,
        Port::Upstream,
        "/pico/v1/listener/a",
        Some(("X-Pico-Protection", protection)),
    )
}

fn gets_requests(rig: &mut Rig, agent: &mut Agent) -> bool {
    for request in 0..8 {
        rig.ask(request % 2, GET);
    }
    agent.pump(rig);
    agent.called.drain(..).count() > 0
}

#[test]
fn an_agent_is_outranked_only_while_a_better_protected_agent_serves() {
    for (weak, strong, yields) in [
        ("yield", "exclusive", true),
        ("yield", "password", true),
        ("", "exclusive", true),
        ("", "password", true),
        ("", "yield", false),
        ("yield", "", false),
        ("password", "exclusive", false),
    ] {
        let case = (weak, strong);
        let mut rig = Rig::new(2);
        let mut agents = [weak, strong, weak].map(|protection| online(&mut rig, 1, protection));
        for agent in &mut agents {
            agent.pump(&mut rig);
        }
        let [mut before, protected, mut after] = agents;
        assert_eq!(gets_requests(&mut rig, &mut before), !yields, "{case:?}");
        assert_eq!(gets_requests(&mut rig, &mut after), !yields, "{case:?}");
        rig.lose(before.at);
        rig.lose(protected.at);
        assert!(gets_requests(&mut rig, &mut after), "{case:?}");
        rig.lose(after.at);
        assert!(rig.node.routes().is_empty());
    }
}

#[test]
fn a_node_that_states_no_protection_gets_no_requests_beside_an_exclusive_agent() {
    let mut cluster = Cluster::new(&[1, 1]);
    cluster.route(0, "a", 1);
    let protected = online(&mut cluster.nodes[0], 0, "exclusive");
    cluster.asks(8, GET);
    assert_eq!(cluster.dials, 0);
    cluster.nodes[0].lose(protected.at);
    cluster.asks(1, GET);
    assert_eq!(cluster.dials, 1);
}

#[test]
fn precedence_applies_across_nodes_to_ids_of_any_length() {
    for length in [124, 125, 128] {
        let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
        let id = "a".repeat(length);
        let target = format!("/pico/v1/listener/{id}");
        // The open agent starts outranked, so that it is not displaced.
        let mut agents = [(1, "password"), (0, "yield")].map(|(node, protection)| {
            cluster.pass(SECOND);
            let header = Some(("X-Pico-Protection", protection));
            Agent::open(&mut cluster.nodes[node], 0, Port::Upstream, &target, header)
        });
        agents.reverse();
        let key = route_key(&id);
        for is_protected in [true, false] {
            for _ in 0..3 {
                cluster.pass(SECOND);
                let online = 1 + usize::from(is_protected);
                for (agent, rig) in agents.iter_mut().zip(&mut cluster.nodes).take(online) {
                    agent.pump(rig);
                }
            }
            let upstreams = cluster.nodes[0].node.routes().upstreams(&key).iter();
            let are_remote: Vec<_> = upstreams.map(|it| it.place.is_remote()).collect();
            assert_eq!(are_remote, [is_protected], "{length}");
            if is_protected {
                cluster.nodes[1].lose(agents[1].at);
            }
        }
    }
}

#[test]
fn each_agent_of_a_fleet_receives_only_the_reports_that_have_changed() {
    let mut rig = Rig::new(1);
    let join = |rig: &mut Rig, instance: u64, protection: &str| {
        let instance = format!("{:016x}", 2 * instance);
        let headers = [
            ("X-Pico-Access", "1"),
            ("X-Pico-Protection", protection),
            ("X-Pico-Agent", &instance),
        ];
        Agent::open(rig, 0, Port::Upstream, "/pico/v1/listener/a", headers)
    };
    let report = |rig: &mut Rig, agent: &mut Agent| {
        agent.pump(rig);
        agent.tunnel.take_access().map(|it| (it.shared, it.outranked))
    };
    let mut fleet = [1, 2, 3, 4].map(|instance| join(&mut rig, instance, "password"));
    for agent in &mut fleet {
        assert_eq!(report(&mut rig, agent), Some((true, false)));
    }
    let mut open = join(&mut rig, 5, "yield");
    assert_eq!(report(&mut rig, &mut open), Some((true, true)));
    for agent in fleet {
        assert_eq!(report(&mut rig, &mut open), None);
        rig.lose(agent.at);
    }
    assert_eq!(report(&mut rig, &mut open), Some((false, false)));
}

#[test]
fn reports_for_many_agents_are_written_in_batches() {
    let mut rig = Rig::new(1);
    let connect = |number| {
        let target = format!("/pico/v1/listener/a{number}");
        Agent::open(&mut rig, 0, Port::Upstream, &target, [("X-Pico-Access", "1")])
    };
    let mut agents: Vec<_> = (0..100).map(connect).collect();
    let mut count_reports = |rig: &mut Rig| {
        let reports = agents.iter_mut().filter_map(|agent| {
            agent.pump(rig);
            agent.tunnel.take_access()
        });
        reports.count()
    };
    assert_eq!(count_reports(&mut rig), 100);

    // A driver passes all waiting messages to a worker before it polls that worker.
    rig.deaf.insert(0);
    let rule = public_rule("*", |rule| rule.methods = vec![Method::GET]);
    rig.write_to(Address::Node, Message::set_rules(Rules::new(vec![rule], Hosts::default())));
    rig.deaf.clear();
    for message in std::mem::take(&mut rig.unheard) {
        rig.workers[0].handle(rig.now, Input::Letter(message));
    }
    rig.pass(Duration::ZERO);
    let first = count_reports(&mut rig);
    assert!((1..100).contains(&first), "{first}");
    rig.pass(Duration::from_millis(1));
    assert_eq!(first + count_reports(&mut rig), 100);
}

/// Connects an agent that requests access reports, with one more header.
fn reporting(rig: &mut Rig, protection: &str, header: (&str, &str)) -> Agent {
    let headers = [("X-Pico-Access", "1"), ("X-Pico-Protection", protection), header];
    Agent::open(rig, 0, Port::Upstream, "/pico/v1/listener/a", headers)
}

#[test]
fn displaced_tunnel_stays_outranked_unless_it_started_so() {
    let mut rig = Rig::new(2);
    let mut forgotten = reporting(&mut rig, "yield", ("X-Pico-Standby", "final"));
    let protected = online(&mut rig, 0, "exclusive");
    let mut fallback = reporting(&mut rig, "yield", ("X-Pico-Standby", "final"));
    forgotten.pump(&mut rig);
    rig.lose(protected.at);
    fallback.pump(&mut rig);
    assert!(gets_requests(&mut rig, &mut fallback));
    rig.lose(fallback.at);
    assert!(!gets_requests(&mut rig, &mut forgotten));
}

#[test]
fn protection_that_has_ended_on_another_node_displaces_no_agent() {
    let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
    let protected = online(&mut cluster.nodes[1], 0, "password");
    cluster.pass(SECOND);
    // Gossip sends the loss of the route at once, and the two later changes in one batch.
    cluster.nodes[1].lose(protected.at);
    cluster.settle();
    reporting(&mut cluster.nodes[0], "yield", ("X-Pico-Standby", "final"));
    online(&mut cluster.nodes[1], 0, "yield");
    cluster.pass(SECOND);
    assert_eq!(cluster.nodes[0].node.routes().upstreams(&route_key("a")).len(), 2);
}

#[test]
fn filter_displaces_only_an_agent_that_states_no_restrictions() {
    for (filter, other_protection, other_filter, yields) in [
        ("0", "yield", "1", true),
        ("0", "yield", "0", false),
        ("0", "", "", false),
        ("", "yield", "1", false),
        ("1", "yield", "1", false),
        ("1", "password", "", true),
    ] {
        for node in [0, 1] {
            let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
            let mut first = reporting(&mut cluster.nodes[0], "yield", ("X-Pico-Filtered", filter));
            let header = ("X-Pico-Filtered", other_filter);
            let mut other = reporting(&mut cluster.nodes[node], other_protection, header);
            for _ in 0..3 {
                cluster.pass(SECOND);
                first.pump(&mut cluster.nodes[0]);
                other.pump(&mut cluster.nodes[node]);
            }
            let case = (filter, other_protection, other_filter, node);
            assert_eq!(first.tunnel.take_access().unwrap().outranked, yields, "{case:?}");
            assert!(!other.tunnel.take_access().unwrap().outranked, "{case:?}");
        }
    }
}

/// Connects a protected agent with this machine, start, digest of credentials and digest of source.
fn run(rig: &mut Rig, [machine, started, credentials, source]: [u8; 4]) -> Agent {
    let run = format!("{machine:016x}.{started:016x}.{credentials:08x}.{source:08x}");
    reporting(rig, "exclusive", ("X-Pico-Run", &run))
}

#[test]
fn newer_run_displaces_only_an_agent_of_its_machine_with_other_credentials() {
    for (newer, displaces) in
        [([1, 6, 2, 2], true), ([2, 6, 2, 2], false), ([1, 6, 1, 2], false), ([1, 6, 2, 1], false)]
    {
        // The order of the starts counts, and not that of the registrations.
        for (node, is_older_first) in [(0, true), (0, false), (1, true), (1, false)] {
            let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
            let early = is_older_first.then(|| run(&mut cluster.nodes[0], [1, 5, 1, 1]));
            let mut new = run(&mut cluster.nodes[node], newer);
            let mut old = early.unwrap_or_else(|| run(&mut cluster.nodes[0], [1, 5, 1, 1]));
            cluster.pass(SECOND * 2);
            new.pump(&mut cluster.nodes[node]);
            assert!(!new.tunnel.take_access().unwrap().outranked, "{newer:?}");
            cluster.nodes[node].lose(new.at);
            cluster.pass(SECOND * 2);
            old.pump(&mut cluster.nodes[0]);
            assert_eq!(old.tunnel.take_access().unwrap().outranked, displaces, "{newer:?}");
            cluster.nodes[0].ask(0, GET);
            old.pump(&mut cluster.nodes[0]);
            assert_eq!(old.called.is_empty(), displaces, "{newer:?}");
        }
    }
}

#[test]
fn generated_name_belongs_to_its_first_machine() {
    for (machine, protection, is_shared) in [
        ("1", "yield", false),
        ("1", "exclusive", false),
        ("2", "yield", true),
        ("", "yield", true),
    ] {
        let mut rig = Rig::new(2);
        let mut first = reporting(&mut rig, "yield", ("X-Pico-Machine", "2"));
        let mut second = reporting(&mut rig, protection, ("X-Pico-Machine", machine));
        first.pump(&mut rig);
        assert!(gets_requests(&mut rig, &mut first));
        assert_eq!(gets_requests(&mut rig, &mut second), is_shared, "{machine}");
        assert_eq!(second.tunnel.take_access().unwrap().name_in_use, !is_shared);
        rig.lose(first.at);
        assert!(gets_requests(&mut rig, &mut second));
    }
}

#[test]
fn open_agent_does_not_inherit_a_generated_name_from_a_protected_machine() {
    for (protection, takes_over) in [("exclusive", false), ("yield", true)] {
        let mut rig = Rig::new(2);
        let holder = reporting(&mut rig, protection, ("X-Pico-Machine", "1"));
        let headers = [
            ("X-Pico-Access", "1"),
            ("X-Pico-Protection", "yield"),
            ("X-Pico-Machine", "2"),
            ("X-Pico-Standby", "final"),
        ];
        let mut woken = Agent::open(&mut rig, 0, Port::Upstream, "/pico/v1/listener/a", headers);
        rig.lose(holder.at);
        woken.pump(&mut rig);
        let access = woken.tunnel.take_access().unwrap();
        assert!(!access.name_in_use);
        assert_eq!(access.outranked, !takes_over, "{protection}");
        assert_eq!(gets_requests(&mut rig, &mut woken), takes_over, "{protection}");
    }
}

#[test]
fn nodes_agree_on_the_machine_of_a_generated_name() {
    // Without a head start, the lower machine ID wins.
    for (head_start, holder) in [(2, 0), (0, 1)] {
        let mut cluster = Cluster::with_clocks(&[0, 0], |_| {});
        let first = reporting(&mut cluster.nodes[0], "", ("X-Pico-Machine", "2"));
        if head_start > 0 {
            cluster.pass(SECOND * head_start);
        }
        let mut agents = [first, reporting(&mut cluster.nodes[1], "", ("X-Pico-Machine", "1"))];
        for _ in 0..3 {
            cluster.pass(SECOND);
            for (agent, rig) in agents.iter_mut().zip(&mut cluster.nodes) {
                agent.pump(rig);
            }
        }
        for (index, rig) in cluster.nodes.iter().enumerate() {
            let upstreams = rig.node.routes().upstreams(&route_key("a"));
            assert_eq!(upstreams.len(), 1);
            assert_eq!(upstreams[0].place.is_remote(), index != holder);
        }
    }
}
