//! The DNS responder for ACME challenges.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_core::host::{Action, Host as _, Input, Port};
use pico_core::id::{ConnId, ConnIds, Side};
use pico_core::internal::challenges::{
    DNS_CONNECTIONS_MAX, DnsResponder, UDP_EXCESS_BYTES_PER_SECOND, Zones,
};
use pico_core::{Instant, Machine as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

const ZONE: &str = "_acme-challenge.a.test";
const A: u8 = 1;
const NS: u8 = 2;
const SOA: u8 = 6;
const TXT: u8 = 16;
const AXFR: u8 = 252;

fn responder() -> DnsResponder {
    let mut zones = Zones::new(["*.a.test"], Some("ns.b.test"));
    zones.add(ZONE, "one");
    zones.add(ZONE, "two");
    zones.add("_acme-challenge.customer.test", "three");
    let mut responder = DnsResponder::default();
    responder.handle(Instant::ZERO, Input::Letter(Arc::new(zones)));
    responder
}

fn query(name: &str, kind: u8) -> Vec<u8> {
    let mut query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0".to_vec();
    for label in name.split('.') {
        query.push(label.len().try_into().unwrap());
        query.extend(label.bytes());
    }
    query.extend([0, 0, kind, 0, 1]);
    query
}

fn ask(responder: &mut DnsResponder, now: Instant, query: &[u8]) -> Vec<u8> {
    let from = SocketAddr::from(([192, 0, 2, 1], 53));
    responder.handle(now, Input::Datagram { from, bytes: query.into() });
    let Some(Action::Datagram { bytes, .. }) = responder.poll() else { panic!("no response") };
    bytes.into()
}

fn accept(responder: &mut DnsResponder, ids: &mut ConnIds, host: u8) -> ConnId {
    let (conn, peer) = (ids.issue(), SocketAddr::from(([192, 0, 2, host], 1)));
    responder.handle(Instant::ZERO, Input::Accepted { conn, port: Port::Proxy, peer });
    conn
}

#[test]
fn responses_have_the_records_of_the_zone_and_repeat_the_question() {
    let text = |value: &[u8]| [b"\xc0\x0c\0\x10\0\x01\0\0\0\x01\0", value].concat();
    let server = b"\x02ns\x01b\x04test\0";
    let ns = [b"\xc0\x0c\0\x02\0\x01\0\0\0\x3c\0\x0b".as_slice(), server].concat();
    let soa = |owner: u8| {
        let timers = [1, 3_600, 600, 86_400, 1].map(u32::to_be_bytes);
        let head = [0xc0, owner, 0, 6, 0, 1, 0, 0, 0, 1, 0, 33];
        [head.as_slice(), server, &[0xc0, owner + 16], timers.as_flattened()].concat()
    };
    // The flags and the response code, the numbers of answers and authority records, and those.
    for (name, kind, flags, [answers, authority], records) in [
        (
            "_ACME-challenge.A.tEsT",
            TXT,
            [0x85, 0],
            [2, 0],
            [text(b"\x04\x03one"), text(b"\x04\x03two")].concat(),
        ),
        (&format!("customer.test.{ZONE}"), TXT, [0x85, 0], [1, 0], text(b"\x06\x05three")),
        (ZONE, NS, [0x85, 0], [1, 0], ns),
        (ZONE, SOA, [0x85, 0], [1, 0], soa(12)),
        (ZONE, A, [0x85, 0], [0, 1], soa(12)),
        (&format!("x.{ZONE}"), TXT, [0x85, 0], [0, 1], soa(14)),
        (ZONE, AXFR, [0x81, 5], [0, 0], vec![]),
        ("a.test", SOA, [0x81, 5], [0, 0], vec![]),
        ("_acme-challenge.customer.test", TXT, [0x81, 5], [0, 0], vec![]),
    ] {
        let query = query(name, kind);
        let counts = [0, 1, 0, answers, 0, authority, 0, 0];
        let expected = [&query[..2], &flags, &counts, &query[12..], &records].concat();
        assert_eq!(ask(&mut responder(), Instant::ZERO, &query), expected, "{name} {kind}");
    }
}

#[test]
fn edns_is_answered_with_version_0() {
    for (version, extended_code, answers) in [(0, 0, 2), (1, 1, 0)] {
        let mut query = query(ZONE, TXT);
        query[11] = 1;
        query.extend([0, 0, 41, 16, 0, 0, version, 0x80, 0, 0, 4, 0xfd, 0xe9, 0, 0]);
        let response = ask(&mut responder(), Instant::ZERO, &query);
        assert_eq!((response[3], response[7], response[11]), (0, answers, 1));
        assert!(response.ends_with(&[0, 0, 41, 4, 176, extended_code, 0, 0x80, 0, 0, 0]));
    }
}

#[test]
fn a_flood_is_not_amplified_and_tcp_still_answers() {
    let (mut responder, query) = (responder(), query(ZONE, TXT));
    let complete = ask(&mut responder, Instant::ZERO, &query);
    let sent: usize = (0..2_000).map(|_| ask(&mut responder, Instant::ZERO, &query).len()).sum();
    assert!(sent <= 2_000 * query.len() + UDP_EXCESS_BYTES_PER_SECOND);
    assert_eq!(ask(&mut responder, Instant::ZERO, &query)[2] & 2, 2, "the response is truncated");

    let conn = accept(&mut responder, &mut ConnIds::new(Side::Accepted), 1);
    let framed = |message: &[u8]| [&[0, message.len().try_into().unwrap()], message].concat();
    let bytes = framed(&query).repeat(2).as_slice().into();
    responder.handle(Instant::ZERO, Input::Received { conn, bytes });
    let output: Vec<u8> = responder.outbox(conn).unwrap().pieces().flatten().copied().collect();
    assert_eq!(output, framed(&complete).repeat(2));
    while responder.poll().is_some() {}
    assert_eq!(ask(&mut responder, Instant::ZERO + Duration::from_secs(1), &query), complete);
}

#[test]
fn idle_connections_of_one_address_do_not_lock_out_another() {
    let (mut responder, mut ids) = (responder(), ConnIds::new(Side::Accepted));
    let ca = accept(&mut responder, &mut ids, 1);
    let flood: Vec<_> = (0..200).map(|_| accept(&mut responder, &mut ids, 2)).collect();
    let open = flood.iter().filter(|conn| responder.outbox(**conn).is_some()).count();
    assert_eq!(open, DNS_CONNECTIONS_MAX - 1);
    assert!(responder.outbox(ca).is_some());
}
