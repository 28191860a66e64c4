//! Stored rules admit nobody whom they refused in the release that wrote them (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::recovery::save;
use crate::node::connections::inherit::{ADMITTED, PASSWORD, TOKEN, node, visit};
use crate::node::deployment::{ANN, file_rules, with_storage};
use crate::node::kit::{Agent, Cluster, Rig, START, default_config};
use crate::node::management_kit::{UNIX, exchange, managed, ok};
use pico_core::host::{Address, ConnectionInfo, Port};
use pico_core::internal::records::{Kind, Record};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{Message, NodeConfig};
use serde_json::Value;
use std::time::Duration;

/// Who reaches the TCP endpoint `acme-a`: by its port, by CONNECT with the password, and by CONNECT
/// with a token.
type TcpAccess = [bool; 3];

const PASSWORD_APPLIES: TcpAccess = [false, true, false];
const PASSWORD_IS_FOR_HTTP: TcpAccess = [true, false, true];

/// Returns a node on which agents and operators need tokens. Any token covers `acme*`.
fn node_with(is_level_three: bool, change: impl FnOnce(&mut NodeConfig)) -> Rig {
    let mut rig = node(&[Port::Upstream]);
    let grant = rig.grant.take();
    let mut rig = managed(rig.reconfigured(|config| {
        config.has_level_three_rules = is_level_three;
        change(config);
    }));
    rig.grant = grant;
    rig
}

/// Gives a node the rule for `acme-*` as 0.1.6 has stored it.
fn restore_old_rule(rig: &mut Rig, rule: &str) {
    let mut writer = node(&[]);
    ok(&mut writer, "PUT /rules/acme-*", rule);
    let mut record = writer.node.records().iter(Kind::RULE).next().unwrap().clone();
    let mut entry: Value = serde_json::from_slice(record.value.as_ref().unwrap()).unwrap();
    entry.as_object_mut().unwrap().remove("http_only");
    record.value = Some(entry.to_string().as_bytes().into());
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Restore(vec![record])));
}

fn tcp_access(rig: &mut Rig) -> TcpAccess {
    let mut agent = crate::node::connections::tcp_tokens::tcp_agent(rig, "tcp");
    let access = [None, Some(ANN), Some(TOKEN)].map(|header| {
        let mut info = ConnectionInfo::default();
        info.endpoint = "acme-a".parse().ok().filter(|_| header.is_none());
        let client = rig.accept_with(0, Port::Proxy, info);
        if let Some(header) = header {
            rig.receive(client, format!("CONNECT acme-a:1 HTTP/1.0\r\n{header}\r\n").as_bytes());
        }
        agent.pump(rig);
        agent.called.pop_front().is_some()
    });
    rig.lose(agent.at);
    access
}

#[test]
fn old_password_of_a_pattern_applies_to_tcp_unless_the_data_is_from_level_three() {
    for (is_level_three, expected) in [(false, PASSWORD_APPLIES), (true, PASSWORD_IS_FOR_HTTP)] {
        let managed = &mut node_with(is_level_three, |_| {});
        restore_old_rule(managed, PASSWORD);
        let file = "[{endpoint: acme-*, users-file: users}]";
        let from_file = &mut node_with(is_level_three, |config| config.rules = file_rules(file));
        for rig in [managed, from_file] {
            assert_eq!(tcp_access(rig), expected, "{is_level_three}");
            assert_eq!([visit(rig, "GET /", ""), visit(rig, "GET /", TOKEN)], [401; 2]);
        }
    }
}

#[test]
fn new_password_of_a_pattern_is_for_http_on_every_node() {
    let [mut writer, mut other] = [(); 2].map(|()| node(&[Port::Upstream]));
    restore_old_rule(&mut writer, r#"{"deny-networks": "10.0.0.1"}"#);
    ok(&mut writer, "PATCH /rules/acme-*", PASSWORD);
    exchange(&mut writer, &mut other);
    assert_eq!([&mut writer, &mut other].map(tcp_access), [PASSWORD_IS_FOR_HTTP; 2]);
}

#[test]
fn edit_of_an_old_password_opens_no_port() {
    for (line, body) in [
        ("PATCH /rules/acme-*", r#"{"add-users": ["bob:secret"]}"#),
        ("PATCH /rules/acme-*", r#"{"deny-networks": "10.0.0.1"}"#),
        ("PUT /rules/acme-*", r#"{"users": ["ann:secret", "bob:secret"]}"#),
        ("PUT /rules/acme-a", r#"{"deny-networks": "10.0.0.1"}"#),
    ] {
        let rig = &mut node(&[Port::Upstream]);
        restore_old_rule(rig, PASSWORD);
        ok(rig, line, body);
        assert_eq!(tcp_access(rig), PASSWORD_APPLIES, "{line} {body}");
        ok(rig, "PUT /rules/acme-a?confirm=true", r#"{"access": "public"}"#);
        assert_eq!(tcp_access(rig), [true; 3], "{line} {body}");
    }
}

#[test]
fn recovery_of_a_tenant_keeps_the_meaning_of_its_password() {
    for (is_old, expected) in [(true, PASSWORD_APPLIES), (false, PASSWORD_IS_FOR_HTTP)] {
        let rig = &mut node(&[Port::Upstream]);
        ok(rig, "PUT /tenants/acme", "");
        if is_old {
            restore_old_rule(rig, PASSWORD);
        } else {
            ok(rig, "PUT /rules/acme-*", PASSWORD);
        }
        let page = save(rig, "acme")[0].to_string();
        ok(rig, "DELETE /tenants/acme?confirm=true", "");
        ok(rig, "POST /tenants/acme/restore", &page);
        ok(rig, "PATCH /tenants/acme", r#"{"suspended": false}"#);
        // The deletion has invalidated the tokens that were issued until then.
        rig.set_clock(UNIX + 100);
        rig.grant.as_mut().unwrap().issued = UNIX + 100;
        assert_eq!(tcp_access(rig), expected, "{is_old}");
    }
}

#[test]
fn file_rule_without_inherit_inherits_grants_only_in_data_from_level_three() {
    for (wide, ports, line, kept, inherited) in [
        ("access: public", &[Port::Proxy][..], "GET /", 401, ADMITTED),
        ("access: public", &[], "CONNECT", 407, ADMITTED),
        ("public-paths: /*", &[Port::Proxy], "GET /", 401, ADMITTED),
        ("passthrough: true", &[], "GET /", ADMITTED, 421),
        ("networks: 10.0.0.1", &[], "GET /", 403, 403),
        ("users-file: users", &[], "GET /", 401, 401),
    ] {
        for (is_level_three, key, expected) in
            [(false, "", kept), (true, "", inherited), (false, ", inherit: true", inherited)]
        {
            let file = format!(
                "[{{endpoint: acme-a, networks: 192.0.2.7{key}}}, {{endpoint: acme-*, {wide}}}]"
            );
            let rig = &mut node_with(is_level_three, |config| {
                config.token_ports.extend(ports);
                config.rules = file_rules(&file);
            });
            assert_eq!(visit(rig, line, ""), expected, "{file} {line} {is_level_three}");
        }
    }
}

#[test]
fn state_directory_keeps_level_three_after_the_key_is_removed() {
    let run = |has_key: bool, records: Vec<Record>| {
        let mut config = default_config(0);
        config.has_level_three_rules = has_key;
        config.rules = file_rules("[{endpoint: acme-*, users-file: users}]");
        let mut cluster =
            Cluster::of(vec![Rig::start(START, with_storage(&config, records.clone()))]);
        cluster.pass(Duration::from_secs(5));
        let rig = &mut cluster.nodes[0];
        let mut agent = Agent::online(rig, 0, "acme-a/tcp");
        let mut info = ConnectionInfo::default();
        info.endpoint = "acme-a".parse().ok();
        rig.accept_with(0, Port::Proxy, info);
        agent.pump(rig);
        let is_port_open = !agent.called.is_empty();
        (is_port_open, [records, cluster.disks.remove(&0).unwrap_or_default()].concat())
    };
    let mut records = Vec::new();
    for (step, (has_key, expected)) in
        [(false, false), (false, false), (true, true), (false, true), (false, true)]
            .into_iter()
            .enumerate()
    {
        let (is_port_open, stored) = run(has_key, records);
        assert_eq!(is_port_open, expected, "run {step}");
        records = stored;
    }
}
