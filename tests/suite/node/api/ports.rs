//! Reservations, assignments and the status of public ports (`spec/management.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::api::credentials::{self, PLAIN, create};
use crate::node::api::domains::call_as;
use crate::node::kit::Rig;
use crate::node::management_kit::{UNIX, backup, call, exchange, managed, node, ok, restore};
use pico_core::host::Port;
use pico_core::log_event::LogEvent;
use pico_core::node::PortRange;
use pico_core::routing::PublicUrl;
use serde_json::{Value, json};
use std::time::Duration;

const MONTH: u64 = 30 * 24 * 60 * 60;

/// Returns a node with the ports from 100 to `last`.
pub(crate) fn ported(number: usize, last: u16) -> Rig {
    let public_url = PublicUrl::parse("https://*.pico.test");
    managed(Rig::numbered(number, 2, |config| {
        config.token_ports = vec![Port::Admin];
        config.public_url = public_url;
        config.public_ports = Some(PortRange::new(Some([127, 0, 0, 1].into()), 100..=last));
    }))
}

fn reserve(rig: &mut Rig, tenant: &str, count: usize) -> (u16, Value) {
    call(rig, &format!("PUT /tenants/{tenant}"), &json!({ "ports": count }).to_string())
}

/// Asks for a port as the endpoint's tenant, as `--public-port` does.
fn ask(rig: &mut Rig, endpoint: &str, protocol: &str) -> (u16, Value) {
    let body = json!({ "endpoint": endpoint, "protocols": [protocol] }).to_string();
    call_as(rig, endpoint.split('-').next().unwrap(), "POST /ports", &body)
}

fn open(rig: &Rig) -> Vec<String> {
    rig.public_ports
        .iter()
        .map(|((port, protocol), to)| format!("{port}/{protocol} {to}"))
        .collect()
}

fn mentions((_, response): &(u16, Value), text: &str) -> bool {
    response["error"].as_str().unwrap().contains(text)
}

#[test]
fn port_opens_only_for_the_requested_protocols_and_stays_with_its_endpoint() {
    let rig = &mut ported(0, 103);
    assert_eq!(reserve(rig, "acme", 4).1["port_ranges"], "100-103");
    assert_eq!((open(rig).len(), &ok(rig, "GET /ports", "")["ports"]), (0, &json!([])));
    let (status, mut port) = ask(rig, "acme-game", "tcp");
    assert_eq!((status, &port["urls"]), (201, &json!(["tcp://acme-game.pico.test:100"])));
    port.as_object_mut().unwrap().retain(|key, _| !key.starts_with("access_changes"));
    assert_eq!(ask(rig, "acme-game", "tcp"), (200, port));
    assert_eq!(ask(rig, "acme-vpn", "udp").1["port"], 101);
    assert_eq!(open(rig), ["100/tcp acme-game", "101/udp acme-vpn"]);
    let both = ask(rig, "acme-game", "udp").1;
    assert_eq!(ok(rig, "PUT /ports/100", &both.to_string())["etag"], both["etag"]);
    assert_eq!(ok(rig, "GET /ports?limit=1&after=00100", "")["ports"][0]["port"], 101);

    for _ in 0..2 {
        assert_eq!(call_as(rig, "acme", "DELETE /ports/101", "").0, 200);
    }
    assert_eq!(ask(rig, "acme-db", "tcp").1["port"], 102, "a used number comes last");
    call_as(rig, "acme", "PATCH /ports/102", r#"{"endpoint": "acme-new"}"#);
    assert_eq!(open(rig), ["100/tcp acme-game", "100/udp acme-game", "102/tcp acme-new"]);
    let log = call_as(rig, "acme", "GET /status/audit", "").1;
    let change =
        |at: usize| ["action", "object", "fields"].map(|it| log["changes"][at][it].clone());
    assert_eq!(change(0), [json!("update"), json!("port 102"), json!(["endpoint"])]);
    assert_eq!(change(2), [json!("delete"), json!("port 101"), json!([])]);

    let replacement = &mut ported(1, 103);
    restore(replacement, &backup(rig));
    assert_eq!(open(replacement), open(rig));
}

#[test]
fn tenant_neither_takes_nor_sees_the_port_of_another() {
    let rig = &mut ported(0, 102);
    reserve(rig, "acme", 1);
    reserve(rig, "bob", 1);
    let taken = ask(rig, "acme", "tcp").1["port"].to_string();
    let own = ok(rig, "GET /tenants/bob", "")["port_ranges"].as_str().unwrap().to_owned();
    let free = ["100", "101", "102"].into_iter().find(|it| *it != taken && *it != own).unwrap();
    for (method, status) in [("GET", 404), ("PUT", 403), ("PATCH", 404), ("DELETE", 404)] {
        let [one, other] = [&*taken, free].map(|port| {
            let (status, body) =
                call_as(rig, "bob", &format!("{method} /ports/{port}"), r#"{"endpoint": "bob"}"#);
            (status, body.to_string().replace(port, "N"))
        });
        assert_eq!((one.0, one), (status, other), "{method}");
    }
    for body in [
        format!(r#"{{"endpoint": "bob", "port": {taken}}}"#),
        format!(r#"{{"endpoint": "bob", "port": {taken}, "force": true}}"#),
        r#"{"endpoint": "acme"}"#.into(),
    ] {
        assert_eq!(call_as(rig, "bob", "POST /ports", &body).0, 403, "{body}");
    }
    assert_eq!(call_as(rig, "bob", "GET /ports", "").1["ports"], json!([]));
    assert_eq!(call(rig, &format!("PUT /ports/{taken}"), r#"{"endpoint": "bob"}"#).0, 409);
    assert_eq!(open(rig), [format!("{taken}/tcp acme")]);
}

#[test]
fn errors_name_what_the_operator_must_do() {
    let disabled = &mut node(0);
    assert!(mentions(&reserve(disabled, "acme", 1), "proxy.ports"));
    assert_eq!(call(disabled, "GET /tenants/acme", "").0, 404);
    reserve(disabled, "acme", 0);
    assert_eq!(ask(disabled, "acme", "tcp").1["code"], "ports_disabled");

    let rig = &mut ported(0, 100);
    reserve(rig, "acme", 0);
    assert!(mentions(&ask(rig, "acme", "tcp"), "pico tenant set acme --ports 16"));
    assert_eq!(reserve(rig, "acme", 16).1["warning_codes"][0], "ports_exhausted");
    assert_eq!(ask(rig, "acme", "tcp").0, 201);
    assert!(mentions(&ask(rig, "acme-db", "tcp"), "pico port delete"));
    assert!(mentions(&reserve(rig, "bob", 1), "widen proxy.ports"));
    assert_eq!(reserve(rig, "acme", 0).0, 409);
    for body in
        [r#"{"endpoint": "a", "port": 99}"#, r#"{"endpoint": "a", "protocols": ["http"]}"#, "{}"]
    {
        assert_eq!(call(rig, "POST /ports", body).0, 400, "{body}");
    }
}

#[test]
fn standard_port_is_assigned_only_by_its_number() {
    let ports = PortRange::new(Some([127, 0, 0, 1].into()), [25, 100, 101, 51_820]);
    let rig = &mut managed(ported(0, 100).reconfigured(|config| config.public_ports = Some(ports)));
    assert_eq!(reserve(rig, "acme", 16).1["port_ranges"], "100-101");
    assert_eq!(call(rig, "POST /ports", r#"{"endpoint": "mail"}"#).0, 409);
    assert_eq!(call(rig, "POST /ports", r#"{"endpoint": "mail", "port": 25}"#).0, 201);
    let refusal = call(rig, "POST /ports", r#"{"endpoint": "dns", "port": 53}"#);
    assert!(mentions(&refusal, "25, 100-101, 51820"), "{refusal:?}");
}

#[test]
fn released_port_rests_if_it_has_ever_been_open() {
    for release in ["DELETE /tenants/acme", "PATCH /tenants/acme"] {
        let rig = &mut ported(0, 101);
        reserve(rig, "acme", 2);
        ask(rig, "acme", "tcp");
        if release.starts_with("PATCH") {
            ok(rig, "DELETE /ports/100", "");
        }
        ok(rig, release, r#"{"ports": 0}"#);
        assert_eq!(open(rig), [""; 0]);
        rig.set_clock(UNIX + MONTH - 1);
        assert_eq!(reserve(rig, "acme", 2).1["port_ranges"], "101", "{release}");
        assert_eq!(call(rig, "PUT /ports/100", r#"{"endpoint": "acme"}"#).0, 409);
        rig.set_clock(UNIX + MONTH);
        assert_eq!(reserve(rig, "bob", 1).1["port_ranges"], "100");
    }
}

#[test]
fn suspension_closes_a_tenants_port_for_a_plain_name() {
    let rig = &mut ported(0, 100);
    reserve(rig, "acme", 1);
    let (token, _) = create(rig, PLAIN);
    assert_eq!(credentials::call_as(rig, &token, "POST /ports", r#"{"endpoint": "git"}"#).0, 201);
    for suspended in [true, false] {
        ok(rig, "PATCH /tenants/acme", &json!({ "suspended": suspended }).to_string());
        assert_eq!(open(rig).is_empty(), suspended);
    }
}

#[test]
fn operators_port_closes_when_a_new_tenant_takes_the_name() {
    let rig = &mut ported(0, 100);
    ok(rig, "POST /ports", r#"{"endpoint": "git"}"#);
    assert_eq!(open(rig), ["100/tcp git"]);
    assert_eq!(
        ok(rig, "PUT /tenants/git", r#"{"adopt": true}"#)["warning_codes"][0],
        "plain_name_taken"
    );
    for (line, body) in [("DELETE /tenants/git", ""), ("PUT /tenants/git", r#"{"adopt": true}"#)] {
        assert_eq!(
            (open(rig).len(), &ok(rig, "GET /ports/100", "")["status"]),
            (0, &json!("failed"))
        );
        ok(rig, line, body);
    }
    assert_eq!(ok(rig, "PATCH /ports/100", r#"{"force": true}"#)["tenant"], "git");
    assert_eq!(open(rig), ["100/tcp git"]);
    ok(rig, "PATCH /tenants/git", r#"{"suspended": true}"#);
    assert_eq!(ok(rig, "GET /ports/100", "")["status"], "failed");
}

#[test]
fn restore_returns_a_used_port_that_a_replacement_server_has_only_reserved() {
    let (old, new) = &mut (ported(0, 101), ported(1, 101));
    reserve(old, "acme", 2);
    ask(old, "acme", "tcp");
    new.set_clock(UNIX + 100);
    reserve(new, "bob", 2);
    for _ in 0..2 {
        restore(new, &backup(old));
        assert_eq!(open(new), ["100/tcp acme"]);
        assert_eq!(ok(new, "GET /tenants/bob", "")["port_ranges"], "101");
    }
}

#[test]
fn merge_after_a_partition_opens_nothing_that_either_side_lacks() {
    for (line, body, expected) in [
        ("DELETE /ports/100", "", &[][..]),
        ("DELETE /tenants/acme", "", &[]),
        ("PUT /ports/100", r#"{"endpoint": "acme-db"}"#, &[]),
        ("PUT /ports/100", r#"{"endpoint": "acme", "protocols": "udp"}"#, &["100/udp acme"]),
        ("PUT /ports/100", r#"{"endpoint": "bob", "force": true}"#, &[]),
    ] {
        let (one, other) = &mut (ported(0, 100), ported(1, 100));
        reserve(one, "acme", 1);
        ask(one, "acme", "tcp");
        exchange(one, other);
        ok(other, line, body);
        one.set_clock(UNIX + 100);
        ask(one, "acme", "udp");
        exchange(one, other);
        assert_eq!([open(one), open(other)], [expected; 2], "{line} {body}");
        let listed = ok(one, "GET /ports?state=failed", "")["ports"].as_array().unwrap().len();
        assert_eq!(
            listed,
            usize::from(line.starts_with("PUT") && expected.is_empty()),
            "{line} {body}"
        );
    }
}

#[test]
fn port_with_two_holders_is_closed_and_reported_until_it_is_deleted() {
    let (one, other) = &mut (ported(0, 100), ported(1, 100));
    for (rig, tenant) in [(&mut *one, "acme"), (&mut *other, "bob")] {
        reserve(rig, tenant, 1);
        ask(rig, tenant, "tcp");
    }
    exchange(one, other);
    assert_eq!((open(one), open(other)), (vec![], vec![]));
    assert_eq!(ask(one, "acme", "tcp").0, 409);
    assert_eq!(ok(one, "GET /status/problems", "")["problems"][0]["kind"], "port_contested");
    ok(one, "DELETE /ports/100", "");
    assert_eq!(ok(one, "GET /status/problems", "")["problems"], json!([]));
    assert_eq!(reserve(one, "acme", 1).0, 409);
}

#[test]
fn idle_port_with_two_holders_goes_to_neither() {
    let (one, other) = &mut (ported(0, 100), ported(1, 100));
    for (rig, tenant) in [(&mut *one, "acme"), (&mut *other, "bob")] {
        reserve(rig, tenant, 1);
        ask(rig, tenant, "tcp");
        ok(rig, "DELETE /ports/100", "");
    }
    exchange(one, other);
    assert_eq!([ask(one, "acme", "tcp").0, ask(other, "bob", "tcp").0], [409; 2]);
    assert_eq!((open(one), open(other)), (vec![], vec![]));
}

#[test]
fn port_in_use_is_reported_in_the_response_and_retried() {
    let rig = &mut ported(0, 101);
    rig.busy_ports.insert(101);
    let port = ok(rig, "PUT /ports/101", r#"{"endpoint": "db"}"#);
    assert!(port["status"] == "failed" && port["message"].to_string().contains("in use"), "{port}");
    rig.pass(Duration::from_secs(9));
    let events = rig.log_events.iter();
    assert_eq!(
        events.filter(|it| matches!(it, LogEvent::PortUnavailable { port: 101, .. })).count(),
        1
    );
    assert_eq!(ok(rig, "GET /status/problems", "")["problems"][0]["kind"], "port_unavailable");

    // A node with the same ID inherits the report, and a node with a smaller range makes its own.
    for (last, status) in [(101, "active"), (100, "failed")] {
        let successor = &mut ported(0, last);
        restore(successor, &backup(rig));
        assert_eq!(ok(successor, "GET /ports/101", "")["status"], status);
    }
    rig.busy_ports.clear();
    rig.pass(Duration::from_secs(2));
    assert_eq!((open(rig).len(), &ok(rig, "GET /ports/101", "")["status"]), (1, &json!("active")));
    ok(rig, "PUT /rules/db", r#"{"users": ["a:b"]}"#);
    assert_eq!(ok(rig, "GET /ports?state=failed", "")["ports"][0]["port"], 101);
}
