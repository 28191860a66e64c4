//! An endpoint is closed unless it is protected or declared public (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::{PASSWORD, TOKEN, node};
use crate::node::deployment::{ANN, BOB, Deployment, OFFICE, listener, status, with_storage};
use crate::node::kit::{Agent, Cluster, Rig, add_cluster_key, default_config, instance_id, seed};
use pico_core::host::{ConnectionInfo, Port};
use pico_core::internal::records::Record;
use pico_core::log_event::{LogEvent, Restriction};
use std::collections::BTreeMap;
use std::time::Duration;

#[test]
fn undeclared_endpoint_is_closed_at_every_node() {
    for nodes in [1, 2] {
        let site = &mut Deployment::new(nodes);
        for (name, flags) in
            [("a", ""), ("b", "public"), ("c", "password"), ("d", "office"), ("e", "")]
        {
            site.start(listener(&format!("acme-{name}"), flags));
        }
        site.ok("PUT /rules/acme-e", PASSWORD);
        assert_eq!(site.visit("GET acme-a", "x-pico-checked: 1\r\n"), 403, "{nodes}");
        assert_eq!(site.visit("POST acme-a", "content-length: 5\r\n"), 403, "{nodes}");
        let admitted = [
            site.visit("GET acme-b", ""),
            site.visit("GET acme-c", BOB),
            status(&site.fetch(OFFICE, "GET acme-d", "")),
            site.visit("GET acme-e", ANN),
        ];
        assert_eq!(admitted, [200; 4], "{nodes}");
        assert!(!site.agents[1].requests[0].contains("x-pico"));
    }
}

#[test]
fn only_credentials_allowlists_and_grants_open_an_endpoint() {
    for (rule, expected) in [
        (r#"{"methods": "GET", "paths": "/*", "deny-networks": "10.0.0.1"}"#, [403, 403]),
        (r#"{"networks": ["0.0.0.0/0"]}"#, [403, 403]),
        (r#"{"networks": "203.0.113.0/24"}"#, [200, 200]),
        (r#"{"access": "public"}"#, [200, 200]),
        (r#"{"public-paths": "/hook"}"#, [403, 200]),
        (r#"{"networks": "10.0.0.1", "protected-paths": "/hook"}"#, [200, 403]),
    ] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", ""));
        site.ok("PUT /rules/acme-a", rule);
        assert_eq!(
            [site.visit("GET acme-a", ""), site.visit("GET acme-a/hook", "")],
            expected,
            "{rule}"
        );
    }
}

#[test]
fn declaration_lifts_no_rule_and_no_token() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    site.start(listener("acme-db", "public tcp"));
    site.ok("PUT /rules/acme-a", PASSWORD);
    assert_eq!([site.visit("GET acme-a", ""), site.visit("CONNECT acme-db", "")], [401, 407]);
    assert_eq!(site.visit("CONNECT acme-db", TOKEN), 200);
}

#[test]
fn closed_endpoint_is_reported_to_its_agent() {
    let site = &mut Deployment::new(1);
    let agent = site.start(listener("acme-a", ""));
    assert_eq!(
        site.agents[agent].access.restrictions,
        [Restriction::Blocked, Restriction::Undeclared]
    );
    site.ok("PUT /rules/acme-a", PASSWORD);
    assert_eq!(site.agents[agent].access.restrictions, [Restriction::Password]);
}

#[test]
fn visitor_and_owner_learn_that_the_site_is_not_published() {
    let site = &mut Deployment::new(2);
    site.start(listener("acme-a", ""));
    site.pass(Duration::from_secs(2));
    assert_eq!(site.agents[0].refusals, 0);
    for (headers, kind) in [("sec-fetch-mode: navigate\r\n", "text/html"), ("", "json")] {
        let response = site.fetch(OFFICE, "GET acme-a", headers);
        assert!(response.contains(kind) && response.contains("--public"), "{response}");
        assert_eq!((status(&response), site.agents[0].refusals), (403, 1));
    }
    site.pass(Duration::from_secs(61));
    assert_eq!((site.visit("GET acme-a", ""), site.agents[0].refusals), (403, 2));
}

#[test]
fn node_logs_each_time_that_an_endpoint_becomes_closed() {
    let closed = |site: &mut Deployment| {
        site.pass(Duration::from_secs(2));
        let describe = |event| {
            let LogEvent::EndpointClosed { endpoint, is_undeclared, .. } = event else {
                return None;
            };
            Some((endpoint.to_string(), is_undeclared))
        };
        site.cluster.nodes[0].log_events.drain(..).filter_map(describe).collect::<Vec<_>>()
    };
    let site = &mut Deployment::new(1);
    // The Go library asks for no reports.
    site.reports_access = false;
    for (endpoint, flags) in [("acme-a", ""), ("acme-b", "public"), ("acme-c", "password")] {
        site.start(listener(endpoint, flags));
    }
    assert_eq!(closed(site), [("acme-a".into(), true)]);
    site.ok("PUT /rules/acme-a", PASSWORD);
    assert_eq!(closed(site), []);
    site.ok("DELETE /rules/acme-a", "");
    assert_eq!(closed(site), [("acme-a".into(), true)]);
    site.reports_access = true;
    site.start(listener("acme-db", "tcp"));
    assert_eq!(closed(site), []);
    site.ok("PUT /rules/acme-db", r#"{"methods": "GET"}"#);
    assert_eq!(closed(site), [("acme-db".into(), false)]);
}

#[test]
fn lost_state_closes_the_sites_that_rules_protected() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.ok("PUT /rules/acme-a", PASSWORD);
    site.restart(true);
    assert_eq!([site.visit("GET acme-a", ""), site.visit("GET acme-a", ANN)], [401, 200]);
    site.restart(false);
    assert_eq!([site.visit("GET acme-a", ""), site.visit("GET acme-a", ANN)], [403, 403]);
}

#[test]
fn node_that_has_left_a_running_cluster_waits_for_its_rules() {
    let config = |node, disks: &BTreeMap<usize, Vec<Record>>, run: u64| {
        let mut config = default_config(node);
        config.instance_id.0 += 100 * run;
        config.seeds = vec![seed(0), seed(1)];
        add_cluster_key(&mut config);
        with_storage(&config, disks.get(&node).cloned().unwrap_or_default())
    };
    let nodes = [0, 1].map(|node| Rig::of(config(node, &BTreeMap::new(), 0)));
    let cluster = &mut Cluster::of(nodes.into());
    let restart = |cluster: &mut Cluster, node, run| {
        cluster.start(node, config(node, &cluster.disks, run));
        cluster.pass(Duration::from_secs(15));
    };
    let stop = |cluster: &mut Cluster, node: usize| {
        cluster.nodes[node].drain();
        cluster.pass(Duration::from_secs(70));
        cluster.kill(node);
    };
    let is_ready = |cluster: &mut Cluster, node| cluster.metric(node, "pico_ready") == 1;
    cluster.pass(Duration::from_secs(15));

    // Node 0 stops last, and may have confirmed changes that node 1 lacks.
    stop(cluster, 1);
    stop(cluster, 0);
    restart(cluster, 1, 1);
    assert!(!is_ready(cluster, 1));
    stop(cluster, 1);
    restart(cluster, 0, 2);
    assert!(is_ready(cluster, 0));
    restart(cluster, 1, 3);
    assert!(is_ready(cluster, 1));

    // Nodes that stop together start together.
    cluster.nodes[0].drain();
    stop(cluster, 1);
    restart(cluster, 0, 4);
    restart(cluster, 1, 5);
    assert!(is_ready(cluster, 0) && is_ready(cluster, 1));
}

#[test]
fn reload_that_withdraws_a_declaration_closes_the_old_tunnel_too() {
    for flags in ["public", "office", "password"] {
        let site = &mut Deployment::new(1);
        let agent = site.start(listener("acme-a", flags));
        let waiting = site.open(OFFICE, "GET acme-a/wait", BOB);
        site.is_cut_off = true;
        site.reload(agent, listener("acme-a", ""));
        assert_eq!(status(&site.cluster.nodes[0].text(waiting)), 403, "{flags}");
        assert_eq!(site.visit("GET acme-a", ""), 403, "{flags}");
    }
}

#[test]
fn deleting_a_grant_ends_its_calls() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.start(listener("acme-b", "public"));
    site.ok("PUT /rules/acme-a", r#"{"access": "public"}"#);
    let waiting = ["a", "b"].map(|name| site.open(OFFICE, &format!("GET acme-{name}/wait"), ""));
    site.ok("DELETE /rules/acme-a", "");
    assert_eq!(waiting.map(|client| status(&site.cluster.nodes[0].text(client))), [403, 0]);
}

#[test]
fn public_agent_does_not_return_after_a_protected_one() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "public"));
    let protected = site.start(listener("acme-a", "password"));
    assert_eq!(site.visit("GET acme-a", ""), 401);
    site.stop(protected);
    site.restart(true);
    assert_ne!(site.visit("GET acme-a", ""), 200);
}

#[test]
fn undeclared_replica_gets_no_calls_that_it_would_refuse() {
    for (nodes, flag) in [(1, "public"), (2, "office")] {
        let site = &mut Deployment::new(nodes);
        let undeclared = site.start(listener("acme-a", ""));
        let declared = site.start(listener("acme-a", flag));
        let visit_often = |site: &mut Deployment| {
            for _ in 0..20 {
                assert_eq!(status(&site.fetch(OFFICE, "GET acme-a", "")), 200);
            }
        };
        visit_often(site);
        assert!(site.agents[undeclared].access.restrictions.contains(&Restriction::Undeclared));
        assert!(site.ok("GET /status/problems", "").to_string().contains("access_differs"));

        // Under a rule that grants access, the replicas share the calls.
        site.ok("PUT /rules/acme-a", r#"{"access": "public"}"#);
        site.pass(Duration::from_secs(1));
        visit_often(site);
        assert!(!site.agents[undeclared].requests.is_empty());

        site.ok("DELETE /rules/acme-a?confirm=true", "");
        visit_often(site);
        site.stop(declared);
        site.pass(Duration::from_secs(1));
        assert_eq!(status(&site.fetch(OFFICE, "GET acme-a", "")), 403);
    }
}

#[test]
fn outranked_agent_announces_that_it_takes_over() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", "password"));
    let second = site.start(listener("acme-a", ""));
    assert!(site.agents[second].access.takes_over);
}

#[test]
fn rules_of_the_file_inherit_unless_they_state_otherwise() {
    for (key, expected) in [("", 401), (", inherit: false", 200)] {
        let site = &mut Deployment::new(1);
        site.start(listener("acme-a", "public"));
        site.set_file(
            0,
            &format!(
                "[{{endpoint: acme-a, methods: GET{key}}}, {{endpoint: acme-*, users-file: users}}]"
            ),
        );
        assert_eq!([site.visit("GET acme-a", ""), site.visit("PUT acme-a", ANN)], [expected, 405]);
    }
}

#[test]
fn managed_rule_cannot_loosen_the_file() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-a", ""));
    site.set_file(0, "[{endpoint: '*', users-file: users}]");
    for inherit in [true, false] {
        let rule = format!(
            r#"{{"access": "public", "public-paths": "/*", "passthrough": true, "inherit": {inherit}}}"#
        );
        site.call("PUT /rules/acme-a?confirm=true", &rule);
        assert_eq!([site.visit("GET acme-a", ""), site.visit("GET acme-a", ANN)], [401, 200]);
    }
}

/// A node of 0.1.6 that announces a level below 3 applies only the first rule of this file.
#[test]
fn permissive_entry_node_cannot_skip_an_inherited_rule() {
    let site = &mut Deployment::new(1);
    let agent = site.start(listener("acme-a", "public"));
    site.set_file(0, "[{endpoint: acme-a, methods: GET}, {endpoint: acme-*, users-file: users}]");
    for (level, expected) in [("1", 0), ("2", 0), ("3", 1)] {
        let rig = &mut site.cluster.nodes[0];
        let headers = [("x-pico-objects", "1"), ("x-pico-security-level", level)];
        let mut link = Agent::link_with(rig, 0, instance_id(8), &headers);
        link.call(
            rig,
            &[("host", "acme-a"), ("x-pico-endpoint", "acme-a"), ("x-pico-checked", "1")],
        );
        site.pass(Duration::from_secs(1));
        assert_eq!(site.agents[agent].requests.len(), expected, "{level}");
    }
}

#[test]
fn password_of_a_pattern_neither_opens_nor_closes_tcp() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-db", "tcp"));
    site.ok("PUT /rules/acme-*", PASSWORD);
    assert_eq!(
        [site.visit("CONNECT acme-db", ANN), site.visit("CONNECT acme-db", TOKEN)],
        [407, 200]
    );
    site.ok("PUT /rules/acme-db", PASSWORD);
    assert_eq!(
        [site.visit("CONNECT acme-db", ANN), site.visit("CONNECT acme-db", TOKEN)],
        [200, 407]
    );

    let rig = &mut node(&[]);
    let mut agent = Agent::online(rig, 0, "acme-a/tcp");
    crate::node::management_kit::ok(rig, "PUT /rules/acme-*", PASSWORD);
    let mut port = ConnectionInfo::default();
    port.endpoint = "acme-a".parse().ok();
    rig.accept_with(0, Port::Proxy, port);
    agent.called(rig);
}

/// A node of 0.1.6 that announces a level below 3 marks only the calls that it has checked.
#[test]
fn unmarked_call_of_a_permissive_entry_node_needs_a_declared_tunnel() {
    for (header, expected) in [("x-other", 0), ("x-pico-audience", 1)] {
        let rig = &mut node(&[]);
        let path = "/pico/v1/listener/acme-a";
        let mut agent = Agent::open_undeclared(rig, 0, Port::Upstream, path, [(header, "public")]);
        let mut link = Agent::link_with(rig, 0, instance_id(8), &[("x-pico-security-level", "1")]);
        link.call(rig, &[("x-pico-endpoint", "acme-a")]);
        agent.pump(rig);
        assert_eq!(agent.called.len(), expected, "{header}");
    }
}

#[test]
fn public_access_below_a_file_rule_does_not_open_tcp() {
    let site = &mut Deployment::new(1);
    site.start(listener("acme-db", "tcp"));
    site.set_file(0, "[{endpoint: acme-*, users-file: users}, {endpoint: '*', access: public}]");
    assert_eq!(site.visit("CONNECT acme-db", ""), 407);
    site.set_file(0, "[{endpoint: acme-*, networks: 203.0.113.0/24}]");
    site.ok("PUT /rules/acme-db?confirm=true", r#"{"access": "public", "inherit": false}"#);
    assert_eq!(site.visit("CONNECT acme-db", ""), 407);
}

#[test]
fn declaration_that_a_reload_adds_counts_at_other_nodes() {
    let site = &mut Deployment::new(2);
    let agent = site.start(listener("acme-a", ""));
    site.reload(agent, listener("acme-a", "public"));
    site.pass(Duration::from_secs(3));
    assert_eq!(site.visit("GET acme-a", ""), 200);
}

#[test]
fn public_agent_without_access_reports_is_displaced_too() {
    let site = &mut Deployment::new(1);
    site.reports_access = false;
    site.start(listener("acme-a", "public"));
    let protected = site.start(listener("acme-a", "password"));
    site.stop(protected);
    assert_ne!(site.visit("GET acme-a", ""), 200);
}

#[test]
fn agent_that_starts_outranked_takes_over_only_once() {
    let site = &mut Deployment::new(1);
    let first = site.start(listener("acme-a", "password"));
    site.start(listener("acme-a", "public"));
    site.stop(first);
    site.pass(Duration::from_secs(3));
    assert_eq!(site.visit("GET acme-a", ""), 200);
    let second = site.start(listener("acme-a", "password"));
    site.stop(second);
    assert_ne!(site.visit("GET acme-a", ""), 200);
}
