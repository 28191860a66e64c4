//! Real agents with the roles of `--standby` and `--sticky`, on the entry node or on another.

use crate::node::deployment::{Deployment, STRANGER, listener};
use serde_json::json;
use std::time::Duration;

/// Returns the agent that gets a call from `peer`.
fn visit(site: &mut Deployment, peer: &str, protocol: &str) -> Option<usize> {
    if protocol != "http" {
        return site.visit_port(peer, "acme-a", protocol);
    }
    let before: Vec<_> = site.agents.iter().map(|agent| agent.requests.len()).collect();
    site.fetch(peer, "GET acme-a", "");
    site.agents.iter().zip(before).position(|(agent, before)| agent.requests.len() > before)
}

/// Returns the agent of each of 16 clients, whose source port is `port`.
fn assignment(site: &mut Deployment, protocol: &str, port: u16) -> Vec<usize> {
    let peers = (1..=16).map(|client| format!("203.0.113.{client}:{port}"));
    peers.map(|peer| visit(site, &peer, protocol).expect("a replica")).collect()
}

const PROTOCOLS: [(&str, &str); 3] = [("http", "public"), ("tcp", "tcp port"), ("udp", "udp port")];

#[test]
fn standby_serves_only_while_no_primary_does() {
    for (protocol, flags) in PROTOCOLS {
        for nodes in [1, 2] {
            let site = &mut Deployment::new(nodes);
            let standby = site.start(listener("acme-a", &format!("{flags} standby")));
            let primary = site.start(listener("acme-a", flags));
            assert_eq!(assignment(site, protocol, 1), [primary; 16], "{protocol}");
            assert!(site.agents.iter().all(|agent| !agent.access.shared));
            assert_eq!(site.ok("GET /status/endpoints", "")["endpoints"][0]["standby"], json!(1));
            site.stop(primary);
            assert_eq!(assignment(site, protocol, 2), [standby; 16], "{protocol}");
            let successor = site.start(listener("acme-a", flags));
            assert_eq!(assignment(site, protocol, 3), [successor; 16], "{protocol}");
        }
    }
}

#[test]
fn one_sticky_agent_binds_the_clients_of_all_agents_until_it_leaves() {
    for (protocol, flags) in PROTOCOLS {
        let site = &mut Deployment::new(2);
        site.start(listener("acme-a", flags));
        let sticky = site.start(listener("acme-a", &format!("{flags} sticky")));
        let first = assignment(site, protocol, 1);
        assert!(first.contains(&0) && first.contains(&sticky), "{protocol}: {first:?}");
        assert_eq!(assignment(site, protocol, 2), first, "{protocol}");
        assert_eq!(site.ok("GET /status/endpoints", "")["endpoints"][0]["sticky"], json!(true));
        site.stop(sticky);
        assert_eq!(site.ok("GET /status/endpoints", "")["endpoints"][0]["sticky"], json!(false));
    }
}

#[test]
fn call_waits_for_a_primary_that_may_only_be_moving() {
    let site = &mut Deployment::new(1);
    let standby = site.start(listener("acme-a", "public standby"));
    let primary = site.start(listener("acme-a", "public"));
    site.cut_tunnels_of(primary);
    site.open(STRANGER, "GET acme-a", "");
    assert!(site.agents[standby].requests.is_empty());
    site.pass(Duration::from_secs(1));
    assert_eq!(site.agents.iter().map(|agent| agent.requests.len()).sum::<usize>(), 1);
}

#[test]
fn protected_standby_outranks_an_open_primary() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    site.start(listener("acme-a", "password standby"));
    assert_eq!(site.visit("GET acme-a", ""), 401);
}

#[test]
fn reload_changes_the_role_of_a_listener() {
    let site = &mut Deployment::new(1);
    let first = site.start(listener("acme-a", "public"));
    let second = site.start(listener("acme-a", "public standby"));
    site.reload(first, listener("acme-a", "public standby"));
    site.reload(second, listener("acme-a", "public"));
    site.pass(Duration::from_secs(2));
    assert!((0..8).all(|_| visit(site, STRANGER, "http") == Some(second)));
}
