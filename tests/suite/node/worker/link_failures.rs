//! Requests for another node that is unreachable, loses its link or leaves the cluster.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::stream_events::{GET, POST, body, called, fields, status};
use crate::node::kit::{At, Cluster, data, default_config, instance_id};
use pico_core::Limits;
use pico_core::host::{Fault, Port};
use pico_core::id::StreamId;
use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_core::routing::PeerHealth;
use pico_core::rpc::StreamEvent;
use std::time::Duration;

#[test]
fn node_that_refuses_connections_is_skipped_and_redialed_with_backoff() {
    let mut c = Cluster::new(&[1, 1, 1]);
    c.shut.insert(1);
    c.route(0, "a", 1);
    let agent = c.agent(2, 0, "a");
    for _ in 0..40 {
        let client = c.ask(0, 0, POST);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200, "the request fails over immediately");
    }
    assert_eq!(c.nodes[0].lost, [instance_id(1)]);
    assert_eq!(c.dials, 2, "each node is dialed once");
    // The backoff doubles from 1 s up to 8 s. The node dials again after each period.
    for span in [1, 2, 4, 8, 8] {
        let before = c.dials;
        c.pass(Duration::from_millis(span * 1000 - 1));
        c.asks(20, GET);
        assert_eq!(c.dials, before, "{span}");
        c.pass(Duration::from_millis(1));
        c.asks(40, GET);
        assert_eq!(c.dials, before + 1, "{span}");
    }
    assert_eq!(c.nodes[0].lost, [instance_id(1); 6]);
}

#[test]
fn link_outage_and_recovery_are_each_logged_once() {
    let mut c = Cluster::new(&[2, 1]);
    c.shut.insert(1);
    let agent = c.agent(1, 0, "a");
    for span in [0, 1, 2, 4] {
        c.pass(Duration::from_secs(span));
        for worker in [0, 1, 0, 1] {
            let refused = c.ask(0, worker, GET);
            assert_eq!(status(&mut c, refused), 502);
        }
    }
    let links = |c: &mut Cluster| {
        let mut log_events = std::mem::take(&mut c.nodes[0].log_events);
        log_events
            .retain(|event| matches!(event, LogEvent::LinkUp { .. } | LogEvent::LinkDown { .. }));
        log_events
    };
    let down =
        |fault| LogEvent::LinkDown { node: "n1".into(), why: Some(DisconnectReason::Fault(fault)) };
    assert_eq!(links(&mut c), [down(Fault::Refused)], "one event for 16 calls on two workers");
    c.shut.clear();
    for _ in 0..3 {
        let client = c.ask(0, 0, GET);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
    let up = LogEvent::LinkUp { node: "n1".into(), again: true };
    assert_eq!(links(&mut c), [up]);
    c.shut.insert(1);
    c.cut(0);
    c.asks(5, GET);
    assert_eq!(links(&mut c), [down(Fault::Reset)]);
}

#[test]
fn request_log_names_the_remote_node() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let client = c.ask(0, 0, GET);
    let (stream, _) = c.called(agent);
    c.respond(agent, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
    let named = c.nodes[0].log_events.iter().find_map(|event| {
        let LogEvent::Request(request) = event else { return None };
        Some(request.node.as_deref())
    });
    assert_eq!(named, Some(Some("n1")));
}

#[test]
fn node_in_backoff_is_dialed_as_a_last_resort_and_avoided_again_after_a_reset() {
    let mut c = Cluster::new(&[1, 1]);
    c.shut.insert(1);
    let agent = c.agent(1, 0, "a");
    for _ in 0..4 {
        let refused = c.ask(0, 0, GET);
        assert_eq!(status(&mut c, refused), 502);
    }
    assert_eq!(c.nodes[0].lost.len(), 1, "only the first failure is reported");
    let told = |event: &&LogEvent| matches!(event, LogEvent::LinkDown { .. });
    assert_eq!(
        c.nodes[0].log_events.iter().filter(told).count(),
        1,
        "only the first failure is logged"
    );
    c.shut.clear();
    let client = c.ask(0, 0, GET);
    let (stream, _) = c.called(agent);
    c.respond(agent, stream, &[], true);
    assert_eq!(
        status(&mut c, client),
        200,
        "the only node for the endpoint is dialed despite the backoff"
    );
    c.shut.insert(1);
    c.cut(0);
    c.agent(0, 0, "a");
    c.pass(Duration::from_millis(1999));
    c.asks(9, GET);
    assert_eq!(c.nodes[0].lost.len(), 2, "the refused dial and the reset");
    c.pass(Duration::from_millis(1));
    c.asks(9, GET);
    assert_eq!(c.nodes[0].lost.len(), 3);
}

#[test]
fn backoff_grows_for_links_that_break_right_after_opening() {
    let mut c = Cluster::new(&[1, 1, 1]);
    for node in [1, 2] {
        c.agent(node, 0, "a");
    }
    c.asks(40, GET);
    assert_eq!(c.dials, 2, "each node is dialed once");
    let cut = |c: &mut Cluster| {
        let link = c.links.iter().rposition(|[_, (other, _)]| *other == 1).unwrap();
        c.cut(link);
    };
    cut(&mut c);
    for span in [1, 2, 4, 8, 8] {
        let before = c.dials;
        c.pass(Duration::from_millis(span * 1000 - 1));
        c.asks(20, GET);
        assert_eq!(c.dials, before, "{span}");
        c.pass(Duration::from_millis(1));
        c.asks(80, GET);
        assert_eq!(c.dials, before + 1, "{span}");
        cut(&mut c);
    }
    // A link that stays up for a while resets the backoff.
    c.pass(Duration::from_secs(8));
    c.asks(80, GET);
    c.pass(Duration::from_secs(8));
    cut(&mut c);
    let before = c.dials;
    c.pass(Duration::from_secs(1));
    c.asks(80, GET);
    assert_eq!(c.dials, before + 1, "the backoff restarts at 1 s");
}

#[test]
fn calls_fail_over_after_a_dial_is_unanswered_for_one_second() {
    let mut c = Cluster::new(&[1, 1, 1]);
    c.mute.insert(1);
    c.route(0, "a", 1);
    let first = c.ask(0, 0, POST);
    let chunked = "PUT /q HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\
                   Transfer-Encoding: chunked\r\n\r\n0\r\nX: y\r\n\r\n";
    let second = c.ask(0, 0, chunked);
    let agent = c.agent(2, 0, "a");
    c.pass(Duration::from_millis(999));
    assert!(c.idle(agent));
    c.pass(Duration::from_millis(1));
    for _ in 0..2 {
        let (stream, head) = c.called(agent);
        let events = c.heard(agent, stream);
        if head.target() == b"/q" {
            assert!(events.contains(&StreamEvent::Trailers(fields(&[("X", "y")]))), "{events:?}");
        } else {
            assert_eq!(body(&events), b"hi");
        }
        c.respond(agent, stream, &[], true);
    }
    assert_eq!([status(&mut c, first), status(&mut c, second)], [200, 200]);
    assert_eq!(c.nodes[0].lost, [instance_id(1)]);
    c.rest();
}

#[test]
fn timed_out_dial_is_retried_if_no_other_node_serves_the_endpoint() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    c.mute.insert(1);
    let clients = [c.ask(0, 0, POST), c.ask(0, 0, GET)];
    c.mute.clear();
    c.pass(Limits::default().link_timeout);
    assert_eq!(c.dials, 2, "both calls share the dials");
    for _ in clients {
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
    }
    assert_eq!(clients.map(|client| status(&mut c, client)), [200, 200]);
    assert_eq!(c.nodes[0].lost, [instance_id(1)], "the failed dial is still reported");
    c.rest();
}

#[test]
fn request_gets_502_after_two_unanswered_dials_to_the_only_serving_node() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    c.mute.insert(1);
    let client = c.ask(0, 0, GET);
    c.pass(Limits::default().link_timeout);
    c.pass(Limits::default().link_timeout * 3);
    assert_eq!(c.text(client), "", "the second dial is in progress");
    c.pass(Limits::default().link_timeout);
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 502 ") && text.contains("\"no_upstream\""), "{text}");
    c.pass(Duration::from_mins(1));
    assert_eq!(c.dials, 2);
    assert!(c.idle(agent));
    c.rest();
}

#[test]
fn started_request_is_not_retried_on_the_same_node_after_link_loss() {
    for request in [GET, POST] {
        let mut c = Cluster::new(&[1, 1]);
        let agent = c.agent(1, 0, "a");
        let client = c.ask(0, 0, request);
        c.called(agent);
        c.cut(0);
        c.await_routes();
        assert_eq!(status(&mut c, client), 502);
        assert!(c.idle(agent), "{request}");
        assert_eq!(c.dials, 1);
        c.rest();
    }
}

#[test]
fn queued_calls_are_sent_when_the_link_opens() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    c.mute.insert(1);
    let clients: Vec<_> = (0..3).map(|_| c.ask(0, 0, POST)).collect();
    let gone = c.ask(0, 0, POST);
    c.nodes[0].lose(gone.1);
    let (node, at) = c.waiting[0];
    c.join(node, at, 1);
    c.settle();
    for client in clients {
        let (stream, _) = c.called(agent);
        assert_eq!(body(&c.heard(agent, stream)), b"hi");
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
    assert!(c.idle(agent), "the canceled call is not sent");
    assert_eq!(c.links.len(), 1);
    c.rest();
}

#[test]
fn link_loss_during_a_call_retries_a_get_but_fails_a_post() {
    for (request, again) in [(POST, false), (GET, true)] {
        let mut c = Cluster::new(&[1, 1, 1]);
        let agents = [c.agent(1, 0, "a"), c.agent(2, 0, "a")];
        let client = c.ask(0, 0, request);
        let (first, _) = called(&mut c, agents);
        c.cut(0);
        let second = agents[usize::from(first == agents[0])];
        assert_eq!(c.idle(second), !again, "{request}");
        assert_eq!(status(&mut c, client), if again { 0 } else { 502 }, "{request}");
        assert_eq!(c.nodes[0].lost, [c.agents[first].0].map(instance_id));
        if again {
            let (stream, _) = c.called(second);
            c.respond(second, stream, &[], true);
            assert_eq!(status(&mut c, client), 200);
        }
        c.rest();
    }
}

#[test]
fn link_loss_during_a_response_truncates_it_without_a_retry() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let agents = [c.agent(1, 0, "a"), c.agent(2, 0, "a")];
    let client = c.ask(0, 0, GET);
    let (first, stream) = called(&mut c, agents);
    c.respond(first, stream, &[("Content-Length", "9")], false);
    c.say(first, stream, data(b"some", false));
    c.cut(0);
    assert!(c.text(client).ends_with("some"));
    assert!(c.nodes[0].finished.contains(&client.1) || c.nodes[0].closed.contains(&client.1));
    assert!(agents.into_iter().all(|agent| c.idle(agent)), "the request is not retried");
    c.rest();
}

#[test]
fn remote_agent_loss_gives_502_upstream_lost() {
    let mut c = Cluster::new(&[1, 2]);
    let agent = c.agent(1, 1, "a");
    let client = c.ask(0, 0, POST);
    c.called(agent);
    let at = c.agents[agent].1.at;
    c.nodes[1].lose(at);
    c.settle();
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 502 ") && text.contains("\"upstream_lost\""), "{text}");
    c.rest();
}

#[test]
fn remote_agent_loss_fails_over_to_another_agent_on_that_node() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let agents = [c.agent(1, 0, "a"), c.agent(1, 0, "a")];
    c.route_with(0, "a", 1, 2);
    // A third node also has a route for the endpoint, but it is suspected of having failed.
    c.shut.insert(2);
    c.route(0, "a", 2);
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
    let client = c.ask(0, 0, GET);
    let first = *agents.iter().find(|agent| !c.idle(**agent)).unwrap();
    let other = *agents.iter().find(|agent| **agent != first).unwrap();
    c.called(first);
    let at = c.agents[first].1.at;
    c.nodes[1].lose(at);
    c.await_routes();
    let (stream, _) = c.called(other);
    c.respond(other, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn forwarded_call_that_races_with_tunnel_loss_uses_another_tunnel_on_that_node() {
    let mut c = Cluster::new(&[1, 2]);
    let agents = [c.agent(1, 1, "a"), c.agent(1, 1, "a")];
    c.ask(0, 0, POST);
    let busy = *agents.iter().find(|agent| !c.idle(**agent)).unwrap();
    let idle = *agents.iter().find(|agent| **agent != busy).unwrap();
    c.called(busy);
    // The next call picks the idle agent. That agent's tunnel has just broken, but the link's
    // worker has not been notified yet.
    c.blocked.insert(0);
    let client = c.ask(0, 0, POST);
    let [(_, here), (_, there)] = c.links[0];
    let bytes = c.nodes[0].bytes(here);
    let lost = c.agents[idle].1.at;
    c.nodes[1].lose_while(lost, there, &bytes);
    c.blocked.clear();
    let (stream, head) = c.called(busy);
    assert_eq!(head.fields.get("x-pico-endpoint"), None, "the link's internal header is removed");
    c.respond(busy, stream, &[], true);
    assert_eq!(status(&mut c, client), 200);
}

#[test]
fn call_that_races_with_a_failed_dial_is_retried_on_another_node() {
    let mut c = Cluster::new(&[1, 1, 1]);
    c.mute.insert(1);
    c.route(0, "a", 1);
    let first = c.ask(0, 0, POST);
    let late = c.nodes[0].accept(0, Port::Proxy);
    let agent = c.agent(2, 0, "a");
    let (_, dialled) = c.waiting[0];
    // Mark the other node as suspect, so that the late call picks the node that is being dialed.
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
    c.nodes[0].lose_while(dialled, late, POST.as_bytes());
    for _ in [first, (0, late)] {
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
    }
    assert_eq!(status(&mut c, first), 200);
    assert_eq!(status(&mut c, (0, late)), 200);
}

#[test]
fn node_unreachable_from_one_worker_is_avoided_by_all_workers() {
    let mut c = Cluster::new(&[2, 1, 1]);
    c.shut.insert(1);
    c.route(0, "a", 1);
    let agent = c.agent(2, 0, "a");
    for at in 0..40 {
        let client = c.ask(0, at % 2, POST);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
    assert_eq!(c.nodes[0].lost, [instance_id(1)], "only one worker reports the failure");
    assert_eq!(c.dials, 3, "one failed dial, and one link per worker");
}

#[test]
fn silent_link_is_closed_after_two_heartbeats() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let client = c.ask(0, 0, POST);
    c.called(agent);
    c.blocked.insert(0);
    c.pass(Limits::default().heartbeat * 2);
    assert_eq!(status(&mut c, client), 502);
    assert_eq!(
        c.nodes[0].lost,
        [instance_id(1)],
        "the loss is reported before the close handshake ends"
    );
    c.pass(Limits::default().linger_timeout);
    assert!(c.links[0].iter().all(|(node, at)| c.nodes[*node].closed.contains(at)));
    c.rest();
}

#[test]
fn node_with_an_unexpected_instance_id_receives_no_calls() {
    let mut c = Cluster::new(&[1, 1, 1]);
    c.agent(1, 0, "a");
    let agent = c.agent(2, 0, "a");
    // Make the peer table list a different instance ID for node 1's address.
    c.know(0, |peers| {
        let old = peers.remove(&instance_id(1)).unwrap();
        peers.insert(instance_id(8), old);
    });
    c.route_to(0, "a", instance_id(8));
    for _ in 0..20 {
        let client = c.ask(0, 0, POST);
        let (stream, _) = c.called(agent);
        c.respond(agent, stream, &[], true);
        assert_eq!(status(&mut c, client), 200);
    }
    assert_eq!(c.relayed(1), 0);
    assert_eq!(c.nodes[0].lost, [instance_id(8)]);
}

#[test]
fn link_is_closed_when_its_peer_is_removed_from_the_cluster() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    let client = c.ask(0, 0, POST);
    let (stream, _) = c.called(agent);
    c.say(agent, stream, StreamEvent::Credit(2));
    c.know(0, |peers| drop(peers.remove(&instance_id(1))));
    assert_eq!(status(&mut c, client), 502);
    let events = c.heard(agent, stream);
    assert!(matches!(events.last(), Some(StreamEvent::Reset(_))), "{events:?}");
    assert!(c.links[0].iter().all(|(node, at)| c.nodes[*node].closed.contains(at)));
    assert!(c.nodes[0].lost.is_empty(), "a deliberate close is not reported as a loss");
    let late = c.ask(0, 0, GET);
    assert!(c.text(late).contains("\"no_upstream\""));
    c.rest();
}

/// Lets node 1 close its ports, by replacing its last call from before the end of the drain delay
/// with a later one, which the agent `serving` gets. Returns the client and stream of that call.
fn close_ports(c: &mut Cluster, earlier: (usize, StreamId), serving: usize) -> (At, StreamId) {
    c.pass(Duration::from_millis(100));
    let (_, client) = c.ask(1, 0, POST);
    let (stream, _) = c.called(serving);
    c.respond(earlier.0, earlier.1, &[], true);
    c.pass(Duration::from_millis(100));
    (client, stream)
}

#[test]
fn draining_node_finishes_forwarded_calls_and_gets_none_after_closing_its_ports() {
    let mut c = Cluster::new(&[1, 2, 1]);
    let (leaving, staying) = (c.agent(1, 1, "a"), c.agent(2, 0, "a"));
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
    let client = c.ask(0, 0, POST);
    let (stream, _) = c.called(leaving);
    c.nodes[1].drain();
    c.pass(default_config(0).drain_delay);
    let (late, second) = close_ports(&mut c, (leaving, stream), staying);
    assert_eq!(status(&mut c, client), 200);
    c.ask(0, 0, POST);
    assert!(c.idle(leaving) && !c.idle(staying), "the draining node gets no new calls");
    c.pass(Duration::from_secs(3));
    assert!(!c.nodes[1].is_done());
    c.respond(staying, second, &[("Content-Length", "2")], false);
    c.say(staying, second, data(b"yo", true));
    assert_eq!(status(&mut c, (1, late)), 200);
    c.nodes[1].eof(late);
    c.pass(Limits::default().linger_timeout);
    assert!(c.nodes[1].is_done(), "the drain ends after the last call");
    let none = LogEvent::Drained { cut: 0 };
    assert!(c.nodes[1].log_events.contains(&none), "{:?}", c.nodes[1].log_events);
    assert!(c.nodes[0].lost.is_empty(), "a deliberate close is not reported as a loss");
}

#[test]
fn node_that_announced_its_drain_on_a_link_is_avoided_without_retries() {
    let mut c = Cluster::new(&[1, 1, 1]);
    let (leaving, staying) = (c.agent(1, 0, "a"), c.agent(2, 0, "a"));
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Suspect);
    c.ask(0, 0, POST);
    let (stream, _) = c.called(leaving);
    c.nodes[1].drain();
    c.pass(default_config(0).drain_delay);
    close_ports(&mut c, (leaving, stream), staying);
    // Gossip has not yet reported that node 1 is leaving, so both nodes appear healthy.
    c.know(0, |peers| peers.get_mut(&instance_id(2)).unwrap().health = PeerHealth::Alive);
    c.asks(20, POST);
    assert!(c.idle(leaving) && !c.idle(staying));
    let calls = c.nodes[0].workers[0].counters().calls;
    assert_eq!(calls.retried, 0, "{calls:?}");
}

#[test]
fn client_gets_503_draining_when_the_only_serving_node_drains() {
    let mut c = Cluster::new(&[1, 1]);
    let agent = c.agent(1, 0, "a");
    c.ask(0, 0, POST);
    let (stream, _) = c.called(agent);
    c.nodes[1].drain();
    // The node waits for its agent to move until 90% of the grace period has passed.
    (0..54).for_each(|_| c.pass(Duration::from_secs(1)));
    close_ports(&mut c, (agent, stream), agent);
    let client = c.ask(0, 0, GET);
    c.await_reconnect();
    let text = c.text(client);
    assert!(text.starts_with("HTTP/1.1 503 ") && text.contains("\"draining\""), "{text}");
    assert!(text.contains("retry-after: 1\r\n"), "{text}");
}
