//! Draining a tunnel while other frames are in flight.
#![allow(
    clippy::unwrap_used,
    clippy::wildcard_enum_match_arm,
    reason = "what a test does not expect fails it"
)]

use crate::rpc::kit::{Pair, T0, actions, deliver, get, messages, ok, small};
use bytes::Bytes;
use pico_core::Machine as _;
use pico_core::id::StreamId;
use pico_core::rpc::{Action, Input, Role, StreamEvent};
use std::collections::VecDeque;

const ROLES: [Role; 2] = [Role::Dialer, Role::Acceptor];

/// Tries every order of drains, calls and deliveries. Each call must get a response. Each draining
/// side must report `Drained` exactly once, after the peer's calls have finished.
#[test]
fn drain_loses_no_call_in_any_interleaving() {
    const STEPS: u32 = 5;
    for plan in 0..8_u32.pow(STEPS) {
        let order: Vec<u32> = (0..STEPS).map(|at| plan / 8_u32.pow(at) % 8).collect();
        // The two sides are symmetric, so skip the half of the plans that mirror the rest.
        if order[0].is_multiple_of(2) {
            drain_in(&order);
        }
    }
}

fn drain_in(order: &[u32]) {
    let mut pair = Pair::new(&small());
    let mut wires: [VecDeque<Bytes>; 2] = Default::default();
    let mut opened = [0; 2];
    let mut served: [Vec<StreamId>; 2] = Default::default();
    let mut drains = [false; 2];
    let mut drained = [0; 2];
    let mut answers = [0; 2];
    let rest = [2, 3, 4, 5, 6, 7, 2, 3, 4, 5, 6, 7, 2, 3, 4, 5, 6, 7, 2, 3, 4, 5, 6, 7];
    for (at, step) in order.iter().chain(&rest).enumerate() {
        let side = usize::try_from(step % 2).unwrap();
        let role = ROLES[side];
        match step / 2 {
            0 => {
                drains[side] = true;
                pair.at(role).handle(T0, Input::Drain);
            }
            1 if at < order.len() && pair.at(role).may_open() => {
                opened[side] += 1;
                pair.open(role, 1, get(&[]), true);
            }
            2 => {
                wires[side].extend(messages(pair.at(role)));
                if let Some(message) = wires[side].pop_front() {
                    deliver(pair.at(ROLES[1 - side]), T0, &message);
                }
            }
            3 => {
                for stream in std::mem::take(&mut served[side]) {
                    pair.say(role, stream, StreamEvent::Response { head: ok(&[]), end: true });
                }
            }
            _ => {}
        }
        for side in [0, 1] {
            for action in actions(pair.at(ROLES[side])) {
                match action {
                    Action::Opened { stream, .. } => served[side].push(stream),
                    Action::Said { word: StreamEvent::Response { .. }, .. } => answers[side] += 1,
                    Action::Said { word: StreamEvent::Credit(_), .. } | Action::PeerDrains => {}
                    Action::Drained => drained[side] += 1,
                    other => panic!("{other:?} in {order:?}"),
                }
            }
        }
    }
    assert_eq!(answers, opened, "{order:?}");
    assert_eq!(drained, drains.map(i32::from), "{order:?}");
    assert_eq!((pair.dialer.calls(), pair.acceptor.calls()), (0, 0));
}
