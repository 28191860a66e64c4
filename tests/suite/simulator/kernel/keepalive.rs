//! Tests of simulated TCP keepalive, by which a node's kernel detects a dead peer.

use super::kit::{LEFT, Saw, Stage, calm};
use core::time::Duration;
use pico_core::host::Fault;
use pico_core::id::ConnId;
use pico_sim::case::{Case, Fault as Trouble, Span, Traffic, Way};

const MINUTE: Duration = Duration::from_mins(1);

fn with(faults: Vec<Trouble>) -> Case {
    Case { faults, heal: Span::secs(7_200), ..calm() }
}

fn cut(from: &str, to: &str, at: Span, lasts: Span) -> Trouble {
    let (from, to) = (from.into(), to.into());
    Trouble::Cut { from, to, both: false, only: Traffic::All, at, lasts, flaps: None }
}

/// Returns a fault that drops everything that the client sends from the offset `byte` on.
fn vanishes(byte: u64) -> Vec<Trouble> {
    vec![Trouble::Stall { who: LEFT.name(), dial: 0, way: Way::Up, byte, lasts: None }]
}

fn lost(stage: &Stage, conn: ConnId, fault: Fault) -> bool {
    stage.see(stage.right).has(&Saw::Lost(conn, fault))
}

#[test]
fn keepalive_detects_a_dead_peer_after_a_minute_and_nine_probes() {
    let mut stage = Stage::of_node(&with(vanishes(5)));
    let (near, far) = stage.connect();
    stage.pass_until(Duration::from_secs(10));
    stage.left().say(near, b"hello, and no more");
    let at = stage.when(|stage| lost(stage, far, Fault::TimedOut));
    assert_eq!(at.as_secs(), 10 + 60 + 90);
}

#[test]
fn idle_connection_to_a_live_peer_stays_open_for_hours() {
    let mut stage = Stage::of_node(&with(Vec::new()));
    let (near, far) = stage.connect();
    stage.pass(120 * MINUTE);
    stage.left().say(near, b"still here");
    stage.pass(MINUTE);
    assert_eq!(stage.see(stage.right).conns(), [far]);
    assert_eq!(stage.see(stage.right).heard, b"still here");
}

#[test]
fn connection_survives_a_partition_that_ends_before_the_last_probe() {
    for (from, to) in [("client-0", "node-0"), ("node-0", "client-0")] {
        for (lasts, kept) in [(138, true), (145, false)] {
            let faults = vec![cut(from, to, Span::secs(1), Span::secs(lasts))];
            let mut stage = Stage::of_node(&with(faults));
            let (_, far) = stage.connect();
            stage.pass(10 * MINUTE);
            let found = lost(&stage, far, Fault::TimedOut);
            assert_eq!(found, !kept, "cut from {from} for {lasts} s");
        }
    }
}

#[test]
fn keepalive_times_out_after_power_loss_and_gets_a_reset_after_a_reboot() {
    for (back, fault, from) in [(None, Fault::TimedOut, 150), (Some(70), Fault::Reset, 70)] {
        let mut stage = Stage::of_node(&with(Vec::new()));
        let (_, far) = stage.connect();
        let process = stage.process(LEFT);
        stage.world.power_off(process);
        if let Some(back) = back {
            stage.pass_until(Duration::from_secs(back));
            stage.world.restart(process);
        }
        let at = stage.when(|stage| lost(stage, far, fault));
        assert!((from..=from + 10).contains(&at.as_secs()), "{at:?}");
    }
}

#[test]
fn retransmission_timeout_replaces_keepalive_while_data_is_unacknowledged() {
    let mut stage = Stage::of_node(&with(vanishes(5)));
    let (near, far) = stage.connect();
    stage.left().say(near, b"hello, and no more");
    stage.pass_until(Duration::from_secs(10));
    stage.right().say(far, b"are you there?");
    let at = stage.when(|stage| lost(stage, far, Fault::TimedOut));
    assert_eq!(at.as_secs(), 10 + 15 * 60);
}

#[test]
fn simulated_services_do_not_use_keepalive() {
    let mut stage = Stage::new(&with(vanishes(5)));
    let (near, _) = stage.connect();
    stage.left().say(near, b"hello, and no more");
    stage.pass(14 * MINUTE);
    assert_eq!(stage.see(stage.right).conns().len(), 1);
}
