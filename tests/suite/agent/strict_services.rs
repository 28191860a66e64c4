//! One client's calls never end another's at an HTTP/2 service that counts overhead frames, as
//! Tomcat does.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Node, Rig, data, up};
use pico_core::Reason;
use pico_core::http2::PREFACE;
use pico_core::id::{ConnId, StreamId};
use pico_core::log_event::LogEvent;
use pico_core::rpc::{Reset, StreamEvent};
use std::collections::BTreeMap;

/// The settings of Tomcat, which only limits the streams to 100.
const TOMCAT: &[u8] = &[0, 3, 0, 0, 0, 100];

/// An agent whose service starts a response to each request, and never ends it.
struct Stage {
    rig: Rig,
    node: Node,
    settings: &'static [u8],
    /// The overhead count of each connection, which must not exceed zero.
    counts: BTreeMap<ConnId, i32>,
    resets: usize,
}

fn frame(kind: u8, flags: u8, stream: [u8; 4], payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags], &stream[..], payload].concat()
}

impl Stage {
    fn new(settings: &'static [u8]) -> Self {
        let (rig, node) = up();
        Self { rig, node, settings, counts: BTreeMap::new(), resets: 0 }
    }

    fn call(&mut self) -> StreamId {
        self.node.call(&mut self.rig, "POST", &[("Content-Type", "application/grpc")], false)
    }

    fn serve(&mut self) {
        while let Some((conn, _)) = self.rig.dials.pop_front() {
            self.rig.connect(conn);
            self.rig.out.get_mut(&conn).unwrap().drain(..PREFACE.len());
            self.rig.receive(conn, &frame(4, 0, [0; 4], self.settings));
            self.counts.insert(conn, -100);
        }
        for (conn, count) in &mut self.counts {
            let bytes = self.rig.out.remove(conn).unwrap_or_default();
            let mut rest = &bytes[..];
            while let Some(([_, _, length, kind, flags, stream @ ..], more)) =
                rest.split_first_chunk::<9>()
            {
                rest = &more[usize::from(*length)..];
                match (kind, flags) {
                    (1, _) => {
                        *count -= 20;
                        self.rig.receive(*conn, &frame(1, 4, *stream, &[0x88]));
                    }
                    (3, _) => {
                        *count += 50;
                        self.resets += 1;
                    }
                    (4, 0) => {
                        *count += 10 * i32::from(*length / 6).max(1);
                        self.rig.receive(*conn, &frame(4, 1, [0; 4], &[]));
                    }
                    _ => {}
                }
                assert!(*count <= 0, "too much overhead");
            }
        }
        self.node.pump(&mut self.rig);
    }
}

#[test]
fn quiet_stream_outlasts_the_canceled_calls_of_other_clients() {
    let mut stage = Stage::new(TOMCAT);
    // All calls start before the agent has seen the service's settings.
    let [quiet, others @ ..] = [(); 21].map(|()| stage.call());
    stage.serve();
    for call in others {
        let cancel = StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true });
        stage.node.say(&mut stage.rig, call, cancel);
    }
    for _ in 0..200 {
        stage.serve();
        stage.rig.pass([&mut stage.node], 1);
    }
    assert_eq!(stage.resets, 20);
    assert_eq!(stage.node.heard(quiet), ["200"]);
}

#[test]
fn connection_is_reused_unless_a_call_has_sent_a_short_message() {
    for (is_short, connections) in [(false, 1), (true, 2)] {
        let mut stage = Stage::new(TOMCAT);
        let call = stage.call();
        if is_short {
            stage.node.say(&mut stage.rig, call, data(b"short", false));
        }
        stage.serve();
        stage.node.say(&mut stage.rig, call, data(b"last", true));
        let conn = *stage.counts.keys().next().unwrap();
        stage.rig.receive(conn, &frame(0, 1, [0, 0, 0, 1], b"done"));
        stage.call();
        stage.serve();
        assert_eq!(stage.counts.len(), connections);
    }
}

#[test]
fn goaway_is_logged_and_enhance_your_calm_ends_the_sharing_of_connections() {
    for (code, logged, connections) in [
        (0, None, 2),
        (1, Some(r#"PROTOCOL_ERROR "Zu viel\n\u{1b}ü": "#), 2),
        (11, Some(r#"ENHANCE_YOUR_CALM "Zu viel\n\u{1b}ü": "#), 4),
    ] {
        let mut stage = Stage::new(&[]);
        stage.call();
        stage.serve();
        let conn = *stage.counts.keys().next().unwrap();
        let payload = [&[0, 0, 0, 1, 0, 0, 0, code], "Zu viel\n\x1bü".as_bytes()].concat();
        stage.rig.receive(conn, &frame(7, 0, [0; 4], &payload));
        let defect = stage.rig.log_events.iter().find_map(|event| {
            let LogEvent::BadResponse { defect, .. } = event else { return None };
            Some(defect.to_string())
        });
        assert_eq!(defect.as_deref().and_then(|text| text.split("the service").next()), logged);
        for _ in 0..3 {
            stage.call();
        }
        stage.serve();
        assert_eq!(stage.counts.len(), connections, "{code}");
    }
}
