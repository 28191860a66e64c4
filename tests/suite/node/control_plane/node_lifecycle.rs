//! The life cycle of a node's control plane, from its first DNS lookup to its shutdown.

use crate::node::kit::{default_config, route_key};
use core::time::Duration;
use pico_core::host::{Action, Input};
use pico_core::id::{ConnIds, Side, WorkerId};
use pico_core::internal::server::ToControlPlane;
use pico_core::log_event::{Departure, LogEvent};
use pico_core::node::{ControlPlane, Message};
use pico_core::routing::{RouteChange, Target};
use pico_core::{Instant, Machine as _, Seed};
use pico_sim::case::{Case, Fault, Load, Shape, Span, Traffic};
use pico_sim::kernel::Trace;
use pico_sim::run::Run;

fn drain(node: &mut ControlPlane) -> Vec<Action<Message>> {
    std::iter::from_fn(|| node.poll()).collect()
}

fn tell(node: &mut ControlPlane, message: Message) -> Vec<Action<Message>> {
    node.handle(Instant::ZERO, Input::Letter(message));
    drain(node)
}

fn a_tunnel() -> Message {
    let target = Target::Tunnel { worker: WorkerId(0), conn: ConnIds::new(Side::Accepted).issue() };
    Message::ControlPlane(ToControlPlane::UpstreamChanged(RouteChange::insert(
        route_key("web"),
        target,
        1,
    )))
}

#[test]
fn node_emits_no_actions_after_shutdown() {
    let mut node =
        ControlPlane::new(Instant::ZERO, &default_config(0), &Seed::from_u64(1)).unwrap();
    drain(&mut node);
    tell(&mut node, Message::drain());
    tell(&mut node, Message::ControlPlane(ToControlPlane::WorkerIdle(WorkerId(0))));
    // A route change that is still unpublished at shutdown must not be published after `Done`.
    node.handle(Instant::ZERO, Input::Letter(a_tunnel()));
    let last = tell(&mut node, Message::ControlPlane(ToControlPlane::Closed(0)));
    assert!(matches!(last.last(), Some(Action::Done)), "{last:?}");
    assert!(tell(&mut node, a_tunnel()).is_empty());
    assert_eq!(node.deadline(), None);
}

#[test]
fn tick_leaves_no_expired_deadline() {
    let mut now = Instant::ZERO;
    let mut config = default_config(0);
    config.seeds = vec![("nodes.test".to_owned(), 8004)];
    let mut node = ControlPlane::new(now, &config, &Seed::from_u64(1)).unwrap();
    for _ in 0..100 {
        node.tick(now);
        let due = node.deadline().expect("a deadline for the next DNS lookup");
        assert!(due > now, "the deadline is still {due:?} after a tick at {now:?}");
        drain(&mut node);
        now = due.max(now + Duration::from_millis(1));
    }
}

#[test]
#[ignore = "slow"]
fn graceful_leave_reaches_peers_when_udp_is_blocked() {
    let all = || "nodes".to_owned();
    let (only, at, lasts) = (Traffic::Datagrams, Span::secs(10), Span::secs(120));
    let cut = Fault::Cut { from: all(), to: all(), both: true, only, at, lasts, flaps: None };
    let stop = Fault::Stop { who: "node-1".into(), at: Span::secs(60), back: None, apart: None };
    let case = Case {
        shape: Shape { nodes: 5, agents: 0, clients: 0, keys: true, ..Shape::default() },
        load: Load { requests: 0, late: 0, ..Load::default() },
        faults: vec![cut, stop],
        heal: Span::secs(150),
        ..Case::default()
    };
    let run = Run::play(case, Trace::default());
    assert!(run.violation().is_none(), "{}", run.violation().expect("a violation"));
    // Each of the other four nodes must report that the node left gracefully.
    let gone =
        |event: &LogEvent| matches!(event, LogEvent::NodeGone { node, .. } if node == "node-1");
    let told: Vec<_> = run.world.log_events().iter().filter(|(.., event)| gone(event)).collect();
    assert_eq!(told.len(), 4, "{told:?}");
    let left = |event: &LogEvent| matches!(event, LogEvent::NodeGone { why: Departure::Left, .. });
    assert!(told.iter().all(|(.., event)| left(event)), "{told:?}");
}
