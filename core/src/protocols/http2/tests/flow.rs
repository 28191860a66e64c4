//! Flow control tests: a slow stream blocks no other stream and buffers little.

use super::kit::{GET, POST, Rig, goaway, reset};
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::protocols::http2::frame::{ErrorCode, Kind, read_u31};
use crate::protocols::http2::server::{Action, Input};

/// Returns the stream and increment of each `WINDOW_UPDATE` that the server has sent.
fn windows(rig: &mut Rig) -> Vec<(u32, u32)> {
    let frames = rig.frames().into_iter().filter(|frame| frame.kind == Kind::WindowUpdate);
    frames.map(|frame| (frame.stream, read_u31(&frame.payload))).collect()
}

fn settings(rig: &mut Rig, window: u32) {
    let payload = [&[0, 4][..], &window.to_be_bytes()].concat();
    rig.send(Kind::Settings, 0, 0, &payload);
}

/// Returns the stream and length of each DATA frame that the server has sent.
fn sent(rig: &mut Rig) -> Vec<(u32, usize)> {
    let frames = rig.frames().into_iter().filter(|frame| frame.kind == Kind::Data);
    frames.map(|frame| (frame.stream, frame.payload.len())).collect()
}

#[test]
fn stalled_stream_does_not_block_other_streams() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.head(3, POST, false);
    (0..4).for_each(|_| rig.data(1, &[0; 16_384], false));
    assert_eq!(windows(&mut rig), []);
    rig.actions();
    rig.input(Input::Credit(3, 100_000));
    assert_eq!(windows(&mut rig), [(3, 100_000 - 65_536)]);
    (0..6).for_each(|_| rig.data(3, &[0; 16_384], false));
    let passed = rig.actions();
    assert_eq!(passed.len(), 6);
    assert!(passed.iter().all(|action| matches!(action, Action::Data { stream: 3, .. })));
    // The window is replenished as data is consumed, but only in large increments.
    rig.input(Input::Credit(1, 20_000));
    assert_eq!(windows(&mut rig).len(), 1);
    rig.input(Input::Credit(1, 20_000));
    assert_eq!(windows(&mut rig), [(1, 40_000)]);
    rig.data(1, &[0; 16_384], false);
    rig.data(1, &[0; 16_384], false);
    rig.data(1, &[0; 16_384], false);
    assert_eq!(rig.ended(), [reset(1, ErrorCode::FlowControl)]);
}

#[test]
fn padding_is_credited_back_to_the_window_immediately() {
    let mut rig = Rig::new();
    rig.head(1, POST, false);
    rig.input(Input::Credit(1, 1000));
    let padded = [&[255][..], &[0; 255]].concat();
    let mut grown = 0;
    (0..300).for_each(|_| rig.send(Kind::Data, 8, 1, &padded));
    grown += windows(&mut rig).iter().filter(|(id, _)| *id == 1).map(|(_, more)| more).sum::<u32>();
    assert!(grown >= 32_768, "{grown}");
}

#[test]
fn connection_window_is_replenished_for_data_on_reset_streams() {
    let mut rig = Rig::with(Limits { window_bytes_max: 100_000, ..Limits::default() });
    rig.head(1, POST, false);
    rig.input(Input::Abort(1));
    let mut grown = 0;
    for _ in 0..20 {
        rig.data(1, &[0; 16_384], false);
        grown += windows(&mut rig).iter().map(|(_, more)| more).sum::<u32>();
    }
    assert!(grown > 250_000, "{grown}");
}

#[test]
fn bodies_are_sent_round_robin_within_stream_and_connection_windows() {
    let mut rig = Rig::new();
    settings(&mut rig, 20_000);
    for id in [1, 3, 5] {
        rig.head(id, GET, true);
        rig.respond(id, 200, &[], false);
        rig.body(id, &vec![0; 50_000], true);
    }
    assert_eq!(
        sent(&mut rig),
        [(1, 16_384), (1, 3616), (3, 16_384), (3, 3616), (5, 16_384), (5, 3616)]
    );
    // The connection window has 5,535 bytes left.
    rig.send(Kind::WindowUpdate, 0, 3, &30_000_u32.to_be_bytes());
    assert_eq!(sent(&mut rig), [(3, 5535)]);
    rig.send(Kind::WindowUpdate, 0, 1, &30_000_u32.to_be_bytes());
    rig.send(Kind::WindowUpdate, 0, 5, &30_000_u32.to_be_bytes());
    assert_eq!(sent(&mut rig), []);
    rig.send(Kind::WindowUpdate, 0, 0, &100_000_u32.to_be_bytes());
    let turns = [(5, 16_384), (1, 16_384), (3, 16_384), (5, 13_616), (1, 13_616), (3, 8081)];
    assert_eq!(sent(&mut rig), turns);
    let finished = |action: &Action| matches!(action, Action::Finished(_));
    assert_eq!(rig.actions().iter().filter(|action| finished(action)).count(), 3);
}

#[test]
fn a_window_may_become_negative() {
    let mut rig = Rig::new();
    rig.head(1, GET, true);
    rig.respond(1, 200, &[], false);
    rig.body(1, &vec![0; 30_000], false);
    assert_eq!(sent(&mut rig).len(), 2);
    settings(&mut rig, 10_000);
    rig.body(1, b"more", true);
    assert_eq!(sent(&mut rig), []);
    rig.send(Kind::WindowUpdate, 0, 1, &20_000_u32.to_be_bytes());
    assert_eq!(sent(&mut rig), []);
    rig.send(Kind::WindowUpdate, 0, 1, &1_u32.to_be_bytes());
    assert_eq!(sent(&mut rig), [(1, 1)]);
    settings(&mut rig, 10_003);
    assert_eq!(sent(&mut rig), [(1, 3)]);
}

#[test]
fn connection_window_is_replenished_before_it_runs_out() {
    let mut rig = Rig::with(Limits { window_bytes_max: 0, ..Limits::default() });
    // A frame is charged to the window as soon as its header arrives.
    let head = [0, 64, 0, 0, 0, 0, 0, 0, 1];
    rig.head(1, POST, false);
    for _ in 0..3 {
        rig.feed(&head);
        rig.feed(&vec![0; 16_384]);
    }
    assert_eq!(rig.ended(), []);
    rig.input(Input::Credit(1, 1 << 20));
    for _ in 0..40 {
        rig.data(1, &[0; 16_384], false);
    }
    assert_eq!(rig.ended(), [], "the connection window is replenished in time");
    let _ = goaway(ErrorCode::FlowControl);
}
