//! Fuzzes the DNS responder for ACME challenges.

use crate::choices::Choices;
use bytes::BytesMut;
use pico_core::host::{Action, Host as _, Input, Port};
use pico_core::id::{ConnIds, Side};
use pico_core::internal::challenges::{DnsResponder, Zones};
use pico_core::{Instant, Machine as _};
use std::net::SocketAddr;
use std::sync::Arc;

/// Sends `data` as a query, and also as the question of a query with a valid header.
pub(super) fn query(data: &[u8]) {
    let header: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0";
    let mut choices = Choices::new(data);
    let label = choices.bytes(63);
    let length = Vec::from_iter(u8::try_from(label.len()).ok().filter(|length| *length > 0));
    let kind = [0, *choices.pick(&[1, 2, 6, 16, 252, 255]), 0, 1];
    let in_zone = [header, &length, label, b"\x0f_acme-CHALLENGE\x01a\x04test\0", &kind].concat();
    for query in [data, &[header, data].concat(), &in_zone] {
        let response = over_udp(query);
        if let Some(response) = &response {
            check(query, response);
        }
        let size = u16::try_from(query.len()).unwrap_or(u16::MAX).to_be_bytes();
        let stream = [&size, query].concat();
        let whole = over_tcp(&stream, stream.len());
        assert_eq!(over_tcp(&stream, choices.between(1, 20)), whole, "chunking changed the output");
        if query.len() <= 1_200 {
            assert_eq!(whole.get(2..), response.as_deref(), "UDP and TCP agree");
        }
    }
    assert!(over_tcp(data, 7).len() <= 32 * 514, "the output of a connection is bounded");
}

fn check(query: &[u8], response: &[u8]) {
    assert_eq!(response[..2], query[..2], "the response ID differs from the query ID");
    assert!(response[2] & 0x80 != 0 && response[3] & 0x80 == 0, "QR must be set and RA clear");
    assert_eq!(over_udp(response), None, "two responders cannot form a loop");
    let is_authoritative = response[2] & 0x04 != 0;
    let zone = b"\x0f_acme-challenge\x01a\x04test\0";
    let names_zone = query.windows(zone.len()).any(|name| name.eq_ignore_ascii_case(zone));
    assert!(names_zone || !is_authoritative, "only the zone is served");
    let growth = if is_authoritative { 2 * 56 } else { 0 };
    assert!(response.len() <= query.len() + growth, "the response is at most two records larger");
}

fn responder() -> DnsResponder {
    let mut zones = Zones::new(["*.a.test"], None);
    for message in ["x", "y"] {
        zones.add("_acme-challenge.a.test", &message.repeat(43));
    }
    let mut responder = DnsResponder::default();
    responder.handle(Instant::ZERO, Input::Letter(Arc::new(zones)));
    responder
}

fn over_udp(query: &[u8]) -> Option<Vec<u8>> {
    let mut responder = responder();
    responder.handle(Instant::ZERO, Input::Datagram { from: PEER, bytes: query.into() });
    let Action::Datagram { to: PEER, bytes } = responder.poll()? else {
        panic!("a datagram causes only a datagram to its sender")
    };
    assert!(responder.poll().is_none() && responder.deadline().is_none(), "UDP leaves no state");
    Some(bytes.into())
}

/// Returns the output for `stream`, which arrives in pieces of `size` bytes.
fn over_tcp(stream: &[u8], size: usize) -> Vec<u8> {
    let (mut responder, conn) = (responder(), ConnIds::new(Side::Accepted).issue());
    responder.handle(Instant::ZERO, Input::Accepted { conn, port: Port::Proxy, peer: PEER });
    for piece in stream.chunks(size) {
        responder.handle(Instant::ZERO, Input::Received { conn, bytes: BytesMut::from(piece) });
    }
    let output = responder.outbox(conn).expect("the connection is open").pieces().flatten();
    let output = output.copied().collect();
    responder.tick(responder.deadline().expect("a connection has a timeout"));
    assert!(
        responder.outbox(conn).is_none() && responder.deadline().is_none(),
        "the connection is closed after its timeout"
    );
    output
}

const PEER: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 53);
