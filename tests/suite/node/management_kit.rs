//! A test harness for the management API of one node.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::admin::response;
use crate::node::kit::{At, Rig};
use pico_core::auth::Grant;
use pico_core::host::Port;
use serde_json::Value;
use std::time::Duration;

/// The wall-clock time of a new node, in Unix seconds.
pub(crate) const UNIX: u64 = 1_800_000_000;

/// Returns a single server with two workers, whose admin port accepts every token as `ann`'s.
pub(crate) fn node(number: usize) -> Rig {
    managed(Rig::numbered(number, 2, |config| config.token_ports = vec![Port::Admin]))
}

/// Sets a node's wall clock, and makes it accept every token as `ann`'s.
pub(crate) fn managed(mut rig: Rig) -> Rig {
    let lasts = Duration::from_hours(100_000);
    rig.grant = Some(Grant { name: "ann".into(), lasts, ..Grant::default() });
    rig.set_clock(UNIX);
    rig
}

/// Sends a request such as `PUT /tenants/acme`. Each of the `headers` ends with CRLF.
pub(crate) fn send(rig: &mut Rig, line: &str, headers: &str, body: &str) -> At {
    let (at, length) = (rig.accept(0, Port::Admin), body.len());
    let head =
        format!("{line} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer t\r\n{headers}");
    rig.receive(at, format!("{head}content-length: {length}\r\n\r\n").as_bytes());
    body.as_bytes().chunks(16 << 10).for_each(|piece| rig.receive(at, piece));
    at
}

/// Returns the status and the JSON body of the response to a request.
pub(crate) fn call(rig: &mut Rig, line: &str, body: &str) -> (u16, Value) {
    let at = send(rig, line, "", body);
    let result = response(rig, at);
    rig.eof(at);
    result
}

/// Returns the response to a request that must succeed.
#[track_caller]
pub(crate) fn ok(rig: &mut Rig, line: &str, body: &str) -> Value {
    let (status, json) = call(rig, line, body);
    assert!(matches!(status, 200 | 201), "{line}: {status} {json}");
    json
}

/// Returns the pages of a backup.
pub(crate) fn backup(rig: &mut Rig) -> Vec<Value> {
    let mut pages = vec![ok(rig, "POST /backup", "")];
    while let Some(next) = pages.last().unwrap()["next"].as_str() {
        pages.push(ok(rig, "POST /backup", &format!(r#"{{"after": "{next}"}}"#)));
    }
    pages
}

pub(crate) fn restore(rig: &mut Rig, pages: &[Value]) {
    for page in pages {
        ok(rig, "POST /restore", &page.to_string());
    }
}

/// Gives each of two nodes the other's records, as the end of a partition does.
pub(crate) fn exchange(one: &mut Rig, other: &mut Rig) {
    let pages = [backup(one), backup(other)];
    restore(other, &pages[0]);
    restore(one, &pages[1]);
}
