//! Tests for the load generator, without sockets and with scripted responses.

use super::*;
use bytes::BytesMut;
use pico_core::host::Host as _;
use pico_core::{Machine as _, Outbox};
use std::sync::mpsc::{Receiver, channel};

fn at(millis: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(millis)
}

fn load(rate: Option<u64>) -> (Load, Receiver<Report>) {
    let plan = plan(rate);
    let addresses = vec!["127.0.0.1:1".parse().unwrap()];
    let share = Share { plan: Arc::new(plan), places: addresses, connections: 1, me: (0, 1) };
    let (sender, reports) = channel();
    (Load::new(share, sender), reports)
}

/// Starts the load generator, completes its connection attempt, and returns the connection.
fn connected(load: &mut Load) -> ConnId {
    load.handle(at(0), Input::Letter(Control::Start));
    let Some(Action::Dial { conn, to, .. }) = load.poll() else { panic!("expected a dial") };
    load.handle(at(0), Input::Connected { conn, peer: to });
    conn
}

/// Drains the connection's outgoing bytes and returns whether there were any.
fn sent(load: &mut Load, conn: ConnId, now: Instant) -> bool {
    let count = load.outbox(conn).map_or(0, Outbox::len);
    load.handle(now, Input::Sent { conn, count });
    while load.poll().is_some() {}
    count > 0
}

fn answer(load: &mut Load, conn: ConnId, now: Instant) {
    let bytes = BytesMut::from(&b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"[..]);
    load.handle(now, Input::Received { conn, bytes });
}

fn total(load: &mut Load, reports: &Receiver<Report>) -> Counters {
    load.handle(at(1000), Input::Letter(Control::Stop));
    let mut total = Counters::default();
    while let Ok(report) = reports.try_recv() {
        total.add(&report.tally);
    }
    total
}

#[test]
fn latency_of_a_queued_request_counts_from_its_scheduled_time() {
    let (mut load, reports) = load(Some(10));
    let conn = connected(&mut load);
    assert!(sent(&mut load, conn, at(0)));
    // The slow first response delays the requests scheduled at 100, 200, 300, 400 and 500 ms.
    for _ in 0..6 {
        answer(&mut load, conn, at(550));
        sent(&mut load, conn, at(550));
    }
    assert_eq!(load.deadline(), Some(at(600)));
    let total = total(&mut load, &reports);
    let latencies: Vec<u64> =
        total.latency.iter_recorded().map(|value| value.value_iterated_to() / 1000).collect();
    assert_eq!(latencies, [50, 150, 250, 350, 450, 550]);
    assert_eq!(total.service.value_at_quantile(0.5), 0);
    assert_eq!((total.answers(), total.unsent), (6, 4));
}

#[test]
fn without_a_rate_each_response_triggers_the_next_request() {
    let (mut load, reports) = load(None);
    let conn = connected(&mut load);
    assert!(sent(&mut load, conn, at(0)));
    for millis in 1..=5 {
        answer(&mut load, conn, at(millis));
        assert!(sent(&mut load, conn, at(millis)));
    }
    let mut total = total(&mut load, &reports);
    assert_eq!((total.answers(), total.unsent, total.failures()), (5, 0, 0));
    // The last request never gets a response.
    load.handle(at(1001), Input::Letter(Control::Stop));
    total.add(&reports.try_recv().unwrap().tally);
    assert_eq!(total.errors[UNANSWERED], 1);
}

#[test]
fn failed_connect_is_counted_and_retried() {
    let (mut load, reports) = load(None);
    load.handle(at(0), Input::Letter(Control::Start));
    let Some(Action::Dial { conn, .. }) = load.poll() else { panic!("expected a dial") };
    let fault = pico_core::host::Fault::Refused;
    load.handle(at(0), Input::Unreachable { conn, fault });
    assert_eq!(load.deadline(), Some(at(100)));
    load.tick(at(100));
    assert!(matches!(load.poll(), Some(Action::Dial { .. })));
    assert_eq!(total(&mut load, &reports).errors[UNREACHABLE], 1);
}

#[test]
fn truncated_and_missing_responses_have_distinct_error_codes() {
    let fault = pico_core::host::Fault::Reset;
    let whole = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nok";
    for (said, ends_by_fin, code) in [
        (whole, true, TRUNCATED),
        (whole, false, TRUNCATED),
        (&whole[..20], true, "bad_response"),
        ("", true, "connection_lost"),
        ("", false, "connection_lost"),
        ("SSH-2.0-x\r\n\r\n", true, "bad_response"),
    ] {
        let (mut load, reports) = load(None);
        let conn = connected(&mut load);
        assert!(sent(&mut load, conn, at(0)));
        if !said.is_empty() {
            load.handle(at(1), Input::Received { conn, bytes: BytesMut::from(said) });
        }
        let end = if ends_by_fin { Input::Eof { conn } } else { Input::Lost { conn, fault } };
        load.handle(at(1), end);
        let total = total(&mut load, &reports);
        assert_eq!((total.errors[code], total.failures()), (1, 1), "{said:?} {total:?}");
        assert_eq!(total.answers(), 0);
    }
}

#[test]
fn response_after_the_run_is_counted_without_lowering_throughput() {
    let (mut load, reports) = load(None);
    let conn = connected(&mut load);
    for millis in 1..=4 {
        assert!(sent(&mut load, conn, at(millis)));
        answer(&mut load, conn, at(millis));
    }
    assert!(sent(&mut load, conn, at(5)));
    load.handle(at(10), Input::Letter(Control::Stop));
    answer(&mut load, conn, at(900));
    let total = total(&mut load, &reports);
    assert_eq!((total.answers(), total.responses_in_time(), total.late), (5, 4, 1));
    assert_eq!((total.bytes_in, total.late_bytes_in), (10, 2));
    assert_eq!(total.span, Duration::from_millis(10));
}

#[test]
fn timed_out_request_is_counted_as_unanswered() {
    let (mut load, reports) = load(None);
    let conn = connected(&mut load);
    assert!(sent(&mut load, conn, at(0)));
    load.handle(at(10), Input::Letter(Control::Stop));
    load.tick(at(30_000));
    let total = total(&mut load, &reports);
    assert_eq!((total.errors[UNANSWERED], total.failures()), (1, 1));
}

/// Returns a plan that sends GET requests to one endpoint on one connection for one second.
fn plan(rate: Option<u64>) -> Plan {
    Plan {
        host: "localhost".into(),
        port: 8001,
        tls: None,
        target: "/".into(),
        method: http::Method::GET,
        fields: Vec::new(),
        endpoints: vec!["shop".into()],
        body: 0,
        connections: 1,
        streams: 0,
        rate,
        duration: Duration::from_secs(1),
        timeout: Duration::from_secs(30),
        workers: 1,
        json: false,
    }
}
