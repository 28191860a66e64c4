//! Exhaustive tests of the two ends of a tunnel, over every ordering of a small set of events.

use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::rpc::{Machine, Reset};
use pico_core::{Limits, Reason};
use pico_laws::choices::Choices;
use pico_laws::exhaust::{self, States};
use pico_laws::model::rpc::Next;
use pico_laws::model::rpc::pair::Pair;

type Ends = Pair<Machine<u64>>;

/// Returns limits under which each frame is a separate message and a window is two bytes.
fn limits() -> Limits {
    Limits {
        message_bytes: 1,
        window_bytes: 2,
        window_bytes_max: 2,
        streams: 2,
        tunnel_bytes: 8,
        ..Limits::default()
    }
}

fn pair() -> Ends {
    let mut pair = Pair::new([limits(), limits()]);
    pair.rest();
    pair
}

fn request() -> RequestHead {
    RequestHead::new(Method::POST, b"/", Fields::new())
}

fn response() -> ResponseHead {
    ResponseHead::new(StatusCode::OK, b"", Fields::new())
}

/// An event that can happen next.
#[derive(Clone, Copy, Debug)]
enum Move {
    /// The next frame arrives at the given side.
    Arrive(usize),
    Open(usize),
    Drain(usize),
    /// The given side responds to its oldest unanswered call.
    Answer(usize, u64),
    /// The caller sends one body byte on a call.
    Data(u64),
    /// The caller ends the body of a call.
    End(u64),
    /// The callee consumes all bytes that it has received on a call.
    Take(u64),
    /// The given side resets a call.
    Reset(usize, u64),
}

fn unanswered(pair: &Ends, side: usize) -> Option<u64> {
    let open = pair.model.open_calls(side).into_iter();
    open.filter(|id| pair.model.calls[id].caller != side)
        .find(|id| pair.model.calls[id].next(side) == Next::Head)
}

/// Applies an event, and puts the resulting frames in flight.
fn make(pair: &mut Ends, next: Move) {
    match next {
        Move::Arrive(side) => drop(pair.read(side, usize::MAX)),
        Move::Open(side) => drop(pair.open(side, &request(), side == 1)),
        Move::Drain(side) => pair.drain(side),
        Move::Answer(side, id) => pair.respond(side, id, &response(), true),
        Move::Data(id) => pair.data(0, id, 1, false),
        Move::End(id) => pair.data(0, id, 0, true),
        Move::Take(id) => pair.take(1, id, usize::MAX),
        Move::Reset(side, id) => {
            let reset = Reset { reason: Reason::Canceled, started: side == 0 };
            pair.reset(side, id, reset);
        }
    }
    for side in [0, 1] {
        pair.write(side, usize::MAX);
    }
}

/// Explores one ordering in which each side opens calls and drains as often as `opens` and `drains`
/// allow, and responds to calls. Asserts that all calls and drains complete.
fn drain(
    choices: &mut Choices,
    states: &mut States,
    mut opens: [usize; 2],
    mut drains: [usize; 2],
) {
    let mut pair = pair();
    loop {
        if states.is_old(choices, &(&pair, opens, drains)) {
            return;
        }
        let mut moves = Vec::new();
        for side in [0, 1] {
            moves.extend(pair.has_mail(side).then_some(Move::Arrive(side)));
            moves.extend((opens[side] > 0).then_some(Move::Open(side)));
            moves.extend((drains[side] > 0).then_some(Move::Drain(side)));
            moves.extend(unanswered(&pair, side).map(|id| Move::Answer(side, id)));
        }
        if moves.is_empty() {
            break;
        }
        let next = *choices.pick(&moves);
        match next {
            Move::Open(side) => opens[side] -= 1,
            Move::Drain(side) => drains[side] -= 1,
            Move::Arrive(_)
            | Move::Answer(..)
            | Move::Data(_)
            | Move::End(_)
            | Move::Take(_)
            | Move::Reset(..) => {}
        }
        make(&mut pair, next);
    }
    // The dialer's calls still have unfinished request bodies, so end them.
    for id in pair.model.open_calls(0) {
        if pair.model.calls[&id].caller == 0 {
            pair.data(0, id, 0, true);
        }
    }
    pair.rest();
    for side in [0, 1] {
        let done = &pair.model.sides[side];
        assert_eq!(done.drains, done.drained, "side {side} has not drained");
        assert!(pair.model.open_calls(side).is_empty(), "calls are left");
    }
}

fn drains(name: &str, opens: [usize; 2], drains: [usize; 2]) {
    let mut states = States::default();
    exhaust::all(name, 60, 2_000_000, |choices| drain(choices, &mut states, opens, drains));
    println!("{name}: {} states", states.len());
}

#[test]
fn one_sided_drain_completes_in_every_interleaving() {
    drains("one drains, both call", [1, 1], [1, 0]);
}

#[test]
fn simultaneous_drains_complete_in_every_interleaving() {
    drains("both drain, both call", [1, 1], [1, 1]);
}

#[test]
fn drain_with_two_outgoing_calls_completes_in_every_interleaving() {
    drains("one drains, it calls twice", [2, 1], [1, 0]);
}

/// Explores one ordering of two calls from side 0, with body lengths `lens` and up to `resets`
/// resets. Then completes the remaining work, and asserts that both calls end.
fn credit(choices: &mut Choices, states: &mut States, lens: [usize; 2], resets: usize) {
    let mut pair = pair();
    let calls = [pair.open(0, &request(), false), pair.open(0, &request(), false)];
    pair.rest();
    let mut resets = resets;
    loop {
        if states.is_old(choices, &(&pair, resets)) {
            return;
        }
        let mut moves = Vec::new();
        for side in [0, 1] {
            moves.extend(pair.has_mail(side).then_some(Move::Arrive(side)));
            let open = pair.model.open_calls(side);
            for id in open.into_iter().filter(|_| resets > 0) {
                moves.push(Move::Reset(side, id));
            }
        }
        for (id, len) in calls.into_iter().zip(lens) {
            let call = &pair.model.calls[&id];
            let says = !call.over[0] && call.next(0) == Next::Body;
            moves.extend(
                (says && call.spent(0) < len && call.credit(0) > 0).then_some(Move::Data(id)),
            );
            moves.extend((says && call.spent(0) == len).then_some(Move::End(id)));
            moves.extend((!call.over[1] && call.untaken(1) > 0).then_some(Move::Take(id)));
        }
        if moves.is_empty() {
            break;
        }
        let next = *choices.pick(&moves);
        resets -= usize::from(matches!(next, Move::Reset(..)));
        make(&mut pair, next);
    }
    for _ in 0..4 {
        pair.rest();
        for (id, len) in calls.into_iter().zip(lens) {
            let call = &pair.model.calls[&id];
            let (left, over) = (len - call.spent(0), call.over);
            if !over[0] && call.next(0) == Next::Body {
                pair.data(0, id, left, left <= pair.model.calls[&id].credit(0));
            }
            if !over[1] {
                pair.respond(1, id, &response(), true);
            }
            pair.take(1, id, usize::MAX);
        }
    }
    pair.rest();
    for (id, call) in &pair.model.calls {
        assert_eq!(call.over, [true; 2], "call {id} never ends");
    }
}

fn credits(name: &str, lens: [usize; 2], resets: usize) {
    let mut states = States::default();
    exhaust::all(name, 60, 2_000_000, |choices| credit(choices, &mut states, lens, resets));
    println!("{name}: {} states", states.len());
}

#[test]
fn flow_control_never_deadlocks_with_tiny_windows() {
    credits("two calls, tiny windows", [3, 1], 0);
}

#[test]
#[ignore = "slow"]
fn reset_at_any_point_does_not_affect_another_call() {
    credits("two calls, tiny windows, a reset", [1, 1], 1);
}

#[test]
#[ignore = "slow"]
fn flow_control_never_deadlocks_with_two_equal_bodies() {
    credits("two calls, equal bodies", [2, 2], 0);
}
