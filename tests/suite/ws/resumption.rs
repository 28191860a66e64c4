//! The state machine of a resumable connection (`spec/resumption.md`).

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::BytesMut;
use data_encoding::HEXLOWER;
use pico_core::internal::memory::{Account, MemoryBudget};
use pico_core::internal::resume::{
    Action, CloseReason, DEFAULT_SUSPENSION_TIMEOUT, Machine, Role, WINDOW_MIN_BYTES,
};
use pico_core::{Instant, Limits, Reason};
use std::collections::VecDeque;
use std::time::Duration;

const VECTORS: &str = include_str!("../../../spec/vectors/resumption.txt");

fn next_output(machine: &mut Machine, now: Instant) -> Option<String> {
    Some(match machine.poll(now)? {
        Action::Transmit(bytes) => format!(">{}", HEXLOWER.encode(&bytes)),
        Action::Deliver { end: true, .. } => "write-fin".into(),
        Action::Deliver { bytes, .. } => {
            machine.on_written(now, bytes.len());
            format!("write{}", HEXLOWER.encode(&bytes))
        }
        Action::Read(_) => return next_output(machine, now),
        Action::Closed(CloseReason::Reset(reason)) => format!("closed{}", reason.codes().code),
        Action::Closed(end) => format!("closed{end:?}").to_lowercase(),
    })
}

#[test]
fn the_agent_behaves_as_in_the_vectors() {
    for vector in VECTORS.split("\n\n") {
        let mut now = Instant::ZERO;
        let mut machine = Machine::new(
            now,
            Role::Agent,
            DEFAULT_SUSPENSION_TIMEOUT,
            &MemoryBudget::default(),
            Account::default(),
        );
        for line in vector.lines().filter(|line| !line.starts_with('#')) {
            machine.add_credit(1000);
            if let Some(output) = next_output(&mut machine, now) {
                assert_eq!(output, line.replace(' ', ""), "{vector}");
                continue;
            }
            let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
            let bytes = || HEXLOWER.decode(rest.replace(' ', "").as_bytes()).unwrap()[..].into();
            let reason = Reason::ALL.into_iter().find(|reason| reason.codes().code == rest);
            match word {
                "<" | "end" => machine.receive(now, bytes(), word == "end"),
                "read" | "read-fin" => machine.send(now, bytes(), word == "read-fin"),
                "read-reset" => machine.on_local_reset(now, &Limits::default()),
                "lost" => machine.detach_call(now, reason.unwrap()),
                "stopping" => machine.pin_to_call(),
                "resumed" => machine.attach_call(now),
                "wait" => now = now + Duration::from_secs(rest.parse().unwrap()),
                _ => panic!("{line} is missing in {vector}"),
            }
            machine.tick(now);
        }
        assert_eq!(next_output(&mut machine, now), None, "{vector}");
    }
}

/// Two ends on a link of 100 Mbit/s with a round-trip time of 150 ms.
struct Link {
    now: Instant,
    ends: [Machine; 2],
    in_transit: VecDeque<(Instant, usize, BytesMut)>,
    readable: [usize; 2],
}

impl Link {
    fn new(budget: &MemoryBudget) -> Self {
        let now = Instant::ZERO;
        let ends = [Role::Forwarder, Role::Agent].map(|it| {
            Machine::new(now, it, DEFAULT_SUSPENSION_TIMEOUT, budget, Account::default())
        });
        Self { now, ends, in_transit: VecDeque::new(), readable: [0; 2] }
    }

    /// Runs for a second in which only the forwarder's socket accepts data. Returns how much each
    /// end has received.
    fn second(&mut self, sends: bool) -> [usize; 2] {
        let mut received = [0; 2];
        for _ in 0..200 {
            self.now = self.now + Duration::from_millis(5);
            let now = self.now;
            while let Some((_, to, bytes)) = self.in_transit.pop_front_if(|it| it.0 <= now) {
                self.ends[to].receive(now, bytes, false);
            }
            for (side, end) in self.ends.iter_mut().enumerate() {
                let count = self.readable[side].min(62_500);
                if sends && count > 0 {
                    self.readable[side] -= count;
                    end.send(now, BytesMut::zeroed(count), false);
                }
                end.add_credit(1 << 20);
                end.tick(now);
                while let Some(action) = end.poll(now) {
                    match action {
                        Action::Transmit(bytes) => self.in_transit.push_back((
                            now + Duration::from_millis(75),
                            1 - side,
                            bytes,
                        )),
                        Action::Deliver { bytes, .. } => {
                            received[side] += bytes.len();
                            if side == 0 {
                                end.on_written(now, bytes.len());
                            }
                        }
                        Action::Read(count) => self.readable[side] += count,
                        Action::Closed(end) => panic!("{end:?}"),
                    }
                }
                assert!(!end.is_suspended());
            }
        }
        received
    }
}

#[test]
fn one_direction_fills_a_long_link_while_the_other_is_stalled() {
    let budget = MemoryBudget::default();
    let mut link = Link::new(&budget);
    assert_eq!(link.second(true)[1], WINDOW_MIN_BYTES);
    assert_eq!(link.second(true), [12_500_000, 0]);
    (0..30).for_each(|_| _ = link.second(false));
    assert_eq!(budget.growth_bytes(), 0, "an idle connection returns its share");
}

#[test]
fn a_connection_makes_progress_without_any_budget() {
    let budget = MemoryBudget::new(0);
    assert!(Link::new(&budget).second(true)[0] >= 4 * WINDOW_MIN_BYTES);
}
