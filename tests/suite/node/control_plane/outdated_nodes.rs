//! A node older than 0.1.6 cannot join a cluster (`spec/README.md`).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Rig, address, admin, gossip_settings, instance_id, route_key};
use bytes::Bytes;
use pico_core::gossip::{self, METADATA_PROGRAM};
use pico_core::id::QueryId;
use pico_core::log_event::LogEvent;
use pico_core::{Machine as _, Seed};
use std::time::Duration;

/// Lets a node of `version`, which serves `b`, try to join for five seconds. Returns its gossip.
fn try_to_join(rig: &mut Rig, version: &str) -> gossip::Machine {
    let mut settings = gossip_settings(1);
    settings.metadata = vec![(METADATA_PROGRAM, version.to_owned().into())];
    let mut other = gossip::Machine::new(rig.now, settings, &Seed::from_u64(1));
    other.handle(rig.now, gossip::Input::Serve { endpoint: "b".parse().unwrap(), upstreams: 1 });
    other.handle(rig.now, gossip::Input::Seeds(vec![address(0)]));
    for _ in 0..50 {
        while let Some(action) = other.poll() {
            if let gossip::Action::Datagram { bytes, .. } = action {
                rig.datagram(address(1), bytes.into());
            } else if let gossip::Action::Consult { ask, bytes, .. } = action {
                sync(rig, &mut other, ask, &bytes);
            }
        }
        rig.pass(Duration::from_millis(100));
        for (_, bytes) in rig.datagrams.drain(..) {
            other
                .handle(rig.now, gossip::Input::Datagram { from: address(0), bytes: bytes.into() });
        }
        other.tick(rig.now);
    }
    other
}

/// Carries a sync request of `other` to the node, and the response back.
fn sync(rig: &mut Rig, other: &mut gossip::Machine, ask: QueryId, body: &[u8]) {
    let head = format!(
        "POST /pico/v1/gossip HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    let response = rig.answer_peer(&[head.as_bytes(), body].concat());
    let head_length = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    let answer = response
        .starts_with(b"HTTP/1.1 200")
        .then(|| Bytes::copy_from_slice(&response[head_length + 4..]));
    other.handle(rig.now, gossip::Input::Answered { ask, answer });
}

#[test]
fn only_an_outdated_node_is_refused_logged_and_reported() {
    for (version, is_refused) in [("0.1.6", false), ("0.1.5", true), ("0.1.0", true)] {
        let rig = &mut Rig::new(1);
        let _agent = Agent::online(rig, 0, "a");
        let other = try_to_join(rig, version);
        let has_routes =
            other.directory(instance_id(0)).is_some_and(|entries| entries.iter().count() > 0);
        assert_eq!(has_routes, !is_refused, "{version}");
        assert_eq!(
            rig.node.routes().upstreams(&route_key("b")).is_empty(),
            is_refused,
            "{version}"
        );

        let logged = rig.take_events(|event| {
            matches!(event, LogEvent::OutdatedNodeRefused { node, addr, .. }
                if node == "n1" && *addr == address(1))
        });
        assert_eq!(logged.len(), usize::from(is_refused), "{version}");
        let (_, status) = admin::get(rig, "/status/problems?node=n0");
        let is_reported = status["problems"].as_array().unwrap().iter().any(|problem| {
            problem["kind"] == "protection_not_enforced" && problem["reason"] == "version"
        });
        assert_eq!(is_reported, is_refused, "{status}");
    }
}
