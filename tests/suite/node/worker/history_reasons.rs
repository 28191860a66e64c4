//! The reasons that a node's workers report to its history.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::history_kit::story;
use crate::node::kit::{Agent, Rig};
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::host::{Address, Port};
use pico_core::id::WorkerId;
use pico_core::internal::server::ToWorker;
use pico_core::node::Message;
use pico_core::rpc;
use serde_json::Value;
use std::time::Duration;

fn rig(tokens: Vec<Port>) -> Rig {
    Rig::with(2, |config| {
        config.token_ports = tokens;
        config.agents_on_proxy_port = true;
    })
}

fn get(rig: &mut Rig, path: &str) -> Value {
    let at = rig.accept(0, Port::Admin);
    rig.receive(at, format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes());
    serde_json::from_str(rig.text(at).split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[test]
fn history_records_the_reason_for_each_kind_of_tunnel_close() {
    type Close = fn(&mut Rig, &mut Agent);
    let cases: [(&str, Close); 7] = [
        ("shutdown", |rig, agent| agent.tell(rig, rpc::Input::Drain)),
        ("agent_killed", |rig, agent| rig.eof(agent.at)),
        ("agent_killed", |rig, agent| rig.lose(agent.at)),
        ("network_lost", |rig, _| rig.pass(Duration::from_mins(1))),
        ("protocol_error", |rig, agent| {
            rig.receive(agent.at, b"\x81\x80\0\0\0\0");
            rig.eof(agent.at);
        }),
        ("disconnected_by_operator", |rig, _| {
            let message = Message::Worker(ToWorker::Disconnect("a".parse().unwrap()));
            rig.write_to(Address::Worker(WorkerId(1)), message);
        }),
        ("node_drained", |rig, agent| {
            rig.drain();
            agent.tell(rig, rpc::Input::Drain);
        }),
    ];
    for (reason, close) in cases {
        let mut rig = rig(Vec::new()).with_peer();
        let mut agent = Agent::online(&mut rig, 1, "a");
        close(&mut rig, &mut agent);
        rig.pass(Duration::from_secs(1));
        let expected = ["connected".to_owned(), format!("disconnected {reason}")];
        assert_eq!(story(&get(&mut rig, "/status/history/A")), expected);
    }
}

#[test]
fn unauthorized_registrations_are_not_recorded_in_the_endpoint_history() {
    for port in [Port::Upstream, Port::Proxy] {
        let mut rig = rig(vec![Port::Upstream]);
        let register = |rig: &mut Rig, authorization: &str| {
            let request = format!(
                "GET /pico/v1/listener/a HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
                 Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n{authorization}\
                 Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
                 Sec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n"
            );
            let at = rig.accept(1, port);
            rig.receive(at, request.as_bytes());
            rig.pass(Duration::from_secs(1));
        };
        register(&mut rig, "");
        register(&mut rig, "Authorization: Bearer forged\r\n");
        let (endpoints, lasts) =
            (vec![EndpointPattern::parse("b").unwrap()], Duration::from_hours(1));
        rig.grant = Some(Grant { endpoints, lasts, name: "other".into(), ..Grant::default() });
        register(&mut rig, "Authorization: Bearer other\r\n");
        let all = get(&mut rig, "/status/history");
        let expected = ["refused token_missing", "refused token_rejected", "refused forbidden"];
        assert_eq!(story(&all), expected);
        assert_eq!(all["items"][0]["subject"], "other");
        assert_eq!(get(&mut rig, "/status/offline")["total"], 0);
    }
}

#[test]
fn invalid_queries_are_refused() {
    let mut rig = rig(Vec::new());
    for query in [
        "history?since=-1",
        "history?after=x",
        "history/a?node=n",
        "offline?reason=bored",
        "agents?address=nowhere",
        "agents?after=zz-1",
        "agents?outdated=1",
    ] {
        assert_eq!(get(&mut rig, &format!("/status/{query}"))["code"], "invalid_query", "{query}");
    }
    assert_eq!(get(&mut rig, "/status/history/a%20b")["code"], "invalid_endpoint");
    let huge = format!("/status/agents?expires_within={0}&after=-{0:x}", u64::MAX);
    assert_eq!(get(&mut rig, &huge)["total"], 0);
    let huge = format!("/status/history/a?since={0}&after={0}-{0}", u64::MAX);
    assert_eq!(get(&mut rig, &huge)["state"], "unknown");
}
