//! When an agent opens and closes a shortcut, which is an additional tunnel to the node where
//! clients connect (`spec/shortcuts.md`).

use crate::agent::kit::{Node, Rig, SERVER, SERVICE, answered, settings, with_tunnels};
use pico_core::agent::{ListenerId, Message, Options};
use pico_core::id::InstanceId;
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Input, Reset, StreamEvent};
use pico_core::{Reason, host};
use std::time::Duration;

const FIRST: InstanceId = InstanceId(1);

/// Creates an agent whose node has just offered it a shortcut to the node `FIRST`.
fn offered(settings: Options) -> (Rig, Node) {
    let mut rig = Rig::new(settings);
    let mut holder = rig.reach(2);
    holder.pump(&mut rig);
    rig.take_log_events();
    holder.rpc(&mut rig, Input::Shortcut(FIRST));
    (rig, holder)
}

/// Creates an agent with an open shortcut, and returns it with the node ends of its regular tunnel
/// and of the shortcut.
fn opened() -> (Rig, Node, Node) {
    let (mut rig, holder) = offered(settings(&["a"]));
    let mut first = rig.reach(FIRST.0);
    first.pump(&mut rig);
    (rig, holder, first)
}

const fn is_about_shortcut(event: &LogEvent) -> bool {
    matches!(event, LogEvent::ShortcutOpened { .. } | LogEvent::ShortcutClosed { .. })
}

#[test]
fn shortcut_is_tried_four_times_and_then_paused_for_a_minute() {
    let (mut rig, mut holder) = offered(settings(&["a"]));
    for _ in 0..4 {
        let conn = rig.dialed(SERVER);
        rig.connect(conn);
        let field = "x-pico-shortcut: 0000000000000001 0000000000000002\r\n";
        assert!(String::from_utf8_lossy(&rig.out[&conn]).contains(field));
        let mut other = Node::accept(&mut rig, conn, 3);
        other.pump(&mut rig);
        assert!(rig.closed.contains(&conn) && !other.tunnel.may_open());
    }
    for (secs, dials) in [(59, 0), (1, 1)] {
        rig.pass([&mut holder], secs);
        holder.rpc(&mut rig, Input::Shortcut(FIRST));
        assert_eq!(rig.dials.len(), dials);
    }
}

#[test]
fn a_shortcut_does_not_wait_for_a_refresh_of_the_servers_name() {
    let mut named = settings(&["a"]);
    named.server.host = "pico.example".into();
    let mut rig = Rig::new(named);
    crate::agent::dns::resolve(&mut rig, SERVER, &[1]);
    let mut holder = rig.reach(2);
    rig.pass([&mut holder], 60);
    holder.rpc(&mut rig, Input::Shortcut(FIRST));
    assert_eq!(rig.dials[0].1, ([10, 0, 0, 1], SERVER).into());
}

#[test]
fn refused_or_lost_shortcut_does_not_affect_the_regular_tunnel() {
    let (mut rig, mut holder, first) = opened();
    rig.lose(first.conn);
    holder.rpc(&mut rig, Input::Shortcut(InstanceId(3)));
    rig.answer("HTTP/1.1 401 No\r\nContent-Length: 26\r\n\r\n{\"code\":\"unauthenticated\"}");
    rig.pass([&mut holder], 90);
    assert_eq!(rig.take_events(is_about_shortcut).len(), 2);
    assert!(
        rig.dials.is_empty() && rig.log_events.is_empty() && !holder.closed,
        "{:?}",
        rig.log_events
    );
}

#[test]
fn closing_shortcut_finishes_its_calls_in_flight() {
    let causes: [fn(&mut Rig, &mut Node, &mut Node); 4] = [
        |rig, holder, _| rig.lose(holder.conn),
        |rig, holder, _| holder.rpc(rig, Input::Drain),
        |rig, _, first| first.rpc(rig, Input::Drain),
        |rig, _, _| rig.drain(),
    ];
    for cause in causes {
        let (mut rig, mut holder, mut first) = opened();
        let call = first.call(&mut rig, "GET", &[], true);
        let local = rig.dialed(SERVICE);
        rig.connect(local);
        cause(&mut rig, &mut holder, &mut first);
        first.pump(&mut rig);
        assert!(first.peer_drains && !first.closed);
        answered(&mut rig, &mut first, local, call);
        assert!(first.closed);
    }
}

#[test]
fn shortcut_stays_open_with_at_least_100_calls_per_minute() {
    let (mut rig, mut holder, mut first) = opened();
    for (calls, left) in [(100, false), (100, false), (99, true)] {
        for _ in 0..calls {
            let call = first.call(&mut rig, "GET", &[], true);
            first.say(
                &mut rig,
                call,
                StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }),
            );
        }
        rig.pass([&mut holder, &mut first], 60);
        assert_eq!(first.closed, left);
    }
}

#[test]
fn shortcut_stays_open_while_it_is_offered_or_has_a_call_in_flight() {
    let (mut rig, mut holder, mut first) = opened();
    for _ in 0..3 {
        rig.pass([&mut holder, &mut first], 50);
        holder.rpc(&mut rig, Input::Shortcut(FIRST));
    }
    first.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.pass([&mut holder, &mut first], 130);
    assert!(!first.peer_drains);
}

#[test]
fn shutdown_waits_for_a_shortcut_only_until_the_grace_period_ends() {
    let (mut rig, mut holder, mut first) = opened();
    first.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    holder.rpc(&mut rig, Input::Shortcut(InstanceId(3)));
    rig.drain();
    assert!(rig.dials.is_empty());
    rig.pass([&mut holder, &mut first], settings(&["a"]).grace_period.as_secs());
    rig.wait(Duration::from_secs(1));
    assert!(rig.done);
}

#[test]
fn shortcuts_open_one_at_a_time_with_one_per_node_and_32_at_most() {
    let (mut rig, mut holder, mut first) = opened();
    first.rpc(&mut rig, Input::Shortcut(InstanceId(99)));
    for instance in [1, 3].into_iter().chain(3..50) {
        holder.rpc(&mut rig, Input::Shortcut(InstanceId(instance)));
    }
    for instance in 3..34 {
        assert_eq!(rig.dials.len(), 1);
        rig.reach(instance).pump(&mut rig);
    }
    assert!(rig.dials.is_empty() && rig.closed.is_empty());
}

#[test]
fn agent_limited_to_one_tunnel_opens_no_shortcut() {
    let (rig, _) = offered(with_tunnels(1));
    assert!(rig.dials.is_empty());
}

#[test]
fn shortcut_opening_and_closing_are_each_reported_once() {
    let (mut rig, mut holder) = offered(settings(&["a"]));
    (0..3).for_each(|_| rig.reach(2).pump(&mut rig));
    assert_eq!(rig.take_events(is_about_shortcut), []);
    let mut first = rig.reach(FIRST.0);
    rig.pass([&mut holder, &mut first], 70);
    let events = rig.take_events(is_about_shortcut);
    let [
        LogEvent::ShortcutOpened { shortcut: opened, .. },
        LogEvent::ShortcutClosed { shortcut, reason, .. },
    ] = &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!((opened.endpoint.as_str(), opened.node.as_str()), ("a", "node"));
    assert_eq!((shortcut, *reason), (opened, Reason::IdleTimeout));
}

#[test]
fn removing_a_listener_drains_its_shortcut() {
    let (mut rig, mut holder, mut first) = opened();
    let call = first.call(&mut rig, "GET", &[], true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    rig.input(host::Input::Letter(Message::RemoveListener(ListenerId(0))));
    holder.pump(&mut rig);
    assert!(holder.closed && !rig.done);
    answered(&mut rig, &mut first, local, call);
    assert!(first.closed && rig.done);
}
