//! The rate limit and the bandwidth limit of a tenant.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::silent_tunnels::run_for;
use crate::node::connections::tcp::{accept, direct};
use crate::node::kit::stream_events::{GET, body, fields};
use crate::node::kit::{Agent, At, Cluster, Rig, Uploader, data};
use crate::node::management_kit::{managed, node, ok};
use http::StatusCode;
use pico_core::head::ResponseHead;
use pico_core::host::Port;
use pico_core::rpc::{self, Reset, StreamEvent};
use pico_core::{Limits, Machine as _, Reason, tunnel};
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn limit(rig: &mut Rig, limits: &str) {
    ok(rig, "PUT /tenants/a", &format!(r#"{{"adopt": true, "limits": {{{limits}}}}}"#));
}

/// Returns a node whose tenant `a` has 1,000 bytes per second, and whose timeouts are short.
fn limited() -> Rig {
    let limits = Limits { response_timeout: SECOND, body_timeout: SECOND, ..Limits::default() };
    let mut rig = managed(Rig::with(2, |config| {
        config.limits = Arc::new(limits);
        config.token_ports = vec![Port::Admin];
    }));
    limit(&mut rig, r#""bandwidth": 1000"#);
    rig
}

fn download(rig: &mut Rig, agent: &mut Agent, worker: usize, length: usize) -> At {
    let client = rig.ask(worker, GET);
    let (stream, _) = agent.called(rig);
    agent.respond(rig, stream, &[], false);
    agent.say(rig, stream, data(&vec![b'#'; length], true));
    client
}

/// Returns the number of body bytes that a client has received since the last call.
fn received(rig: &mut Rig, client: At) -> usize {
    rig.text(client).matches('#').count()
}

#[track_caller]
fn assert_near(actual: usize, expected: usize) {
    assert!(actual.abs_diff(expected) <= expected / 10, "{actual} instead of {expected}");
}

#[test]
fn rate_limit_covers_all_endpoints_of_the_tenant_and_no_others() {
    let mut rig = node(0);
    limit(&mut rig, r#""requests": 2"#);
    let _agents = ["a", "a-b", "ab"].map(|name| Agent::online(&mut rig, 0, name));
    let is_refused = |rig: &mut Rig, name| {
        let client = rig.ask(0, &GET.replace(": a", &format!(": {name}")));
        let text = rig.text(client);
        text.starts_with("HTTP/1.1 429") && text.contains("quota_exceeded")
    };
    let refused = ["a", "a-b", "a", "a-b", "ab"].map(|name| is_refused(&mut rig, name));
    assert_eq!(refused, [false, false, true, true, false]);
    rig.pass(SECOND);
    assert!(!is_refused(&mut rig, "a"));
}

#[test]
fn responses_of_any_size_share_the_limit_fairly_across_workers() {
    for count in [1, 2, 20] {
        let mut rig = limited();
        let mut agent = Agent::online(&mut rig, 0, "a");
        let burst = download(&mut rig, &mut agent, 0, 1_000);
        assert_eq!(received(&mut rig, burst), 1_000);
        let clients: Vec<_> =
            (0..count).map(|at| download(&mut rig, &mut agent, at % 2, 4_000 / count)).collect();
        for _ in 0..2 {
            rig.pass(SECOND * 2);
            for client in &clients {
                assert_near(received(&mut rig, *client), 2_000 / count);
            }
        }
        rig.pass(SECOND);
        assert_eq!(rig.calls(), 0);
    }
}

#[test]
fn uploads_and_their_responses_are_slowed_down_without_a_timeout() {
    for http2 in [false, true] {
        let mut c = Cluster::of(vec![limited()]);
        let agent = c.agent(0, 1, "a");
        let mut client = Uploader::begin(&mut c, http2, 4_500);
        client.send(&mut c, &[b'#'; 4_500], true);
        let (stream, _) = c.called(agent);
        c.pass(SECOND * 3);
        let first = body(&c.heard(agent, stream)).len();
        assert_near(first, 4_000);
        c.pass(SECOND);
        assert_eq!(first + body(&c.heard(agent, stream)).len(), 4_500);
        c.respond(agent, stream, &[], false);
        c.say(agent, stream, data(&[b'#'; 2_500], false));
        c.say(agent, stream, StreamEvent::Trailers(fields(&[("sum", "1")])));
        c.pass(SECOND);
        client.pump(&mut c);
        assert_near(client.body.len(), 2_000);
        c.pass(SECOND);
        client.pump(&mut c);
        assert_eq!((client.status, client.body.len()), (200, 2_500));
        c.rest();
    }
}

#[test]
fn delayed_response_of_a_second_attempt_outlives_the_reset_of_the_first() {
    let mut rig = node(0);
    limit(&mut rig, r#""bandwidth": 1000"#);
    let mut frozen = Agent::online(&mut rig, 0, "a");
    let client = rig.ask(0, GET);
    frozen.called(&mut rig);
    let mut healthy = Agent::online(&mut rig, 0, "a");
    run_for(&mut rig, SECOND * 3, &mut [&mut healthy]);
    let (stream, _) = healthy.called(&mut rig);
    // The headers and the body arrive in one read.
    let head = ResponseHead::new(StatusCode::OK, b"OK", fields(&[]));
    let word = StreamEvent::Response { head, end: false };
    healthy.tunnel.handle(rig.now, tunnel::Input::Rpc(rpc::Input::Say { stream, word }));
    healthy.say(&mut rig, stream, data(&[b'#'; 3_000], true));
    run_for(&mut rig, SECOND * 3, &mut [&mut healthy]);
    assert_eq!(received(&mut rig, client), 3_000);
    assert_eq!(rig.calls(), 0);
}

#[test]
fn changed_limit_applies_to_an_open_connection() {
    let mut rig = node(0);
    let mut agent = Agent::online(&mut rig, 0, "a/tcp");
    let client = direct(&mut rig);
    let stream = accept(&mut rig, &mut agent);
    limit(&mut rig, r#""bandwidth": 1000"#);
    agent.say(&mut rig, stream, data(&vec![b'#'; 50_000], false));
    for (expected, next) in [(2_000, r#""bandwidth": 8000"#), (8_000, ""), (40_000, "")] {
        rig.pass(SECOND);
        assert_near(received(&mut rig, client), expected);
        limit(&mut rig, next);
    }
}

#[test]
fn delayed_data_precedes_a_reset_of_the_service_but_not_a_refusal() {
    for (reason, expected) in [(Reason::ServiceReset, 3_000), (Reason::Forbidden, 1_000)] {
        let mut rig = limited();
        let mut agent = Agent::online(&mut rig, 0, "a/tcp");
        let client = direct(&mut rig);
        let stream = accept(&mut rig, &mut agent);
        agent.say(&mut rig, stream, data(&[b'#'; 3_000], false));
        agent.say(&mut rig, stream, StreamEvent::Reset(Reset { reason, started: true }));
        rig.pass(SECOND * 9);
        assert_eq!(received(&mut rig, client), expected);
        assert!(rig.closed.contains(&client) && !rig.finished.contains(&client));
    }
}

#[test]
fn client_that_has_left_uses_no_bandwidth() {
    let mut rig = limited();
    let mut agent = Agent::online(&mut rig, 0, "a");
    let [gone, client] = [(); 2].map(|()| download(&mut rig, &mut agent, 0, 9_000));
    rig.lose(gone);
    rig.pass(SECOND * 2);
    assert_near(received(&mut rig, client), 2_000);
}
