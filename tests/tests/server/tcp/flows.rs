//! The table of UDP flows (`spec/udp.md`).

use data_encoding::HEXLOWER;
use pico_core::Instant;
use pico_core::id::{ConnId, ConnIds, Side};
use pico_core::internal::udp::{Decoder, DropReason, FlowKey, Flows, ReceiveOutcome};
use std::time::Duration;

struct Table {
    flows: Flows,
    ids: ConnIds,
    now: Instant,
}

impl Table {
    fn new(flows: usize) -> Self {
        let (flows, ids) = (Flows::new(4 * flows, 1_000_000), ConnIds::new(Side::Accepted));
        Self { flows, ids, now: Instant::ZERO }
    }

    fn send(&mut self, port: usize, peer: &str) -> ReceiveOutcome {
        let key = FlowKey { socket_index: port, local_ip: None, peer: peer.parse().unwrap() };
        self.flows.receive(self.now, key, b"hi", || self.ids.issue())
    }

    /// Returns the new flow and the evicted one.
    fn open(&mut self, port: usize, peer: &str) -> Option<(ConnId, Option<ConnId>)> {
        let ReceiveOutcome::Opened { conn, evicted } = self.send(port, peer) else { return None };
        Some((conn, evicted))
    }

    /// Returns how many of `count` replies of 1,000 bytes are sent.
    fn reply(&mut self, conn: ConnId, count: usize) -> usize {
        let (mut sent, bytes) = (0, [&[3, 232][..], &[0; 1_000]].concat().repeat(count));
        self.flows.write_replies(self.now, conn, &bytes, |_, _| {
            sent += 1;
            true
        });
        sent
    }

    fn assured(&mut self, port: usize, peer: &str) -> ConnId {
        let (conn, _) = self.open(port, peer).unwrap();
        self.reply(conn, 1);
        self.send(port, peer);
        conn
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
    }

    fn lost(&self, loss: DropReason) -> u64 {
        self.flows.drops.0[loss as usize]
    }
}

#[test]
fn streams_decode_as_the_vectors_state() {
    let text = pico_sim::table::page("vectors/udp.txt");
    for (stream, expected) in
        text.lines().filter(|it| !it.starts_with('#')).map(|it| it.split_once(" = ").unwrap())
    {
        let (bytes, mut got) =
            (HEXLOWER.decode(stream.replace(' ', "").as_bytes()).unwrap(), Vec::new());
        let show = |it: &[u8]| if it.is_empty() { "-".into() } else { HEXLOWER.encode(it) };
        Decoder::default().push(&bytes, |it| got.push(show(it)));
        assert_eq!(got.join(", "), expected);
    }
}

#[test]
fn a_datagram_that_has_waited_too_long_is_dropped_and_counted() {
    let mut table = Table::new(1);
    let (conn, _) = table.open(0, "192.0.2.1:1").unwrap();
    table.pass(60);
    table.send(0, "192.0.2.1:1");
    table.pass(60);
    assert_eq!(table.flows.read(table.now, conn).unwrap(), &b"\0\x02hi"[..]);
    assert_eq!((table.flows.read(table.now, conn), table.lost(DropReason::Congestion)), (None, 1));
}

#[test]
fn a_flood_evicts_unanswered_flows_and_never_an_assured_one() {
    let mut table = Table::new(3);
    table.assured(0, "192.0.2.1:1");
    let (answered, _) = table.open(0, "192.0.2.2:1").unwrap();
    table.reply(answered, 1);
    let (unanswered, _) = table.open(0, "192.0.2.3:1").unwrap();
    for (peer, victim) in [("192.0.2.4:1", unanswered), ("192.0.2.5:1", answered)] {
        let (conn, evicted) = table.open(0, peer).unwrap();
        assert_eq!(evicted, Some(victim));
        table.reply(conn, 1);
        table.send(0, peer);
    }
    assert_eq!((table.open(0, "192.0.2.6:1"), table.lost(DropReason::FlowLimit)), (None, 1));
}

#[test]
fn a_port_cannot_keep_more_than_its_share_of_a_full_table() {
    let mut table = Table::new(4);
    (0..4).for_each(|port| _ = table.assured(0, &format!("192.0.2.1:{port}")));
    (0..9).for_each(|port| _ = table.open(1, &format!("192.0.2.2:{port}")));
    assert_eq!([0, 1].map(|port| table.flows.flows_on_port(port).count()), [2, 2]);
}

#[test]
fn an_address_or_ipv6_network_starts_a_limited_number_of_flows() {
    let mut table = Table::new(8_000);
    let opened = (0..1_500).filter_map(|host| table.open(0, &format!("[2001:db8::{host}]:1")));
    assert_eq!(opened.count(), 1_000);
    assert!(table.open(0, "[2001:db8:1::1]:1").is_some());
    table.pass(1);
    assert!(table.open(0, "[2001:db8::1]:2").is_some());
}

#[test]
fn a_refused_client_causes_no_call_for_each_datagram() {
    let mut table = Table::new(1);
    for (lifetime, rests) in [(0, true), (500, false)] {
        let (conn, _) = table.open(0, "192.0.2.1:1").unwrap();
        table.pass(lifetime);
        table.flows.close(table.now, conn);
        assert_eq!(table.open(0, "192.0.2.1:1").is_none(), rests);
        table.pass(500);
    }
}

#[test]
fn replies_are_limited_by_address_and_far_more_until_the_client_answers() {
    let mut table = Table::new(4);
    let (forged, _) = table.open(0, "192.0.2.1:1").unwrap();
    assert_eq!(table.reply(forged, 2_000), 10);
    let real = ["192.0.2.2:1", "192.0.2.2:2"].map(|peer| table.assured(0, peer));
    let sent = real.map(|conn| table.reply(conn, 2_000));
    assert!((750..1_000).contains(&sent[0]) && sent[1] == 0, "{sent:?}");
    // Replies in proportion to the requests pass the limit.
    (0..100).for_each(|_| _ = table.send(0, "192.0.2.1:1"));
    assert_eq!(table.reply(forged, 2_000), 8);
    assert!(table.lost(DropReason::ReplyLimit) > 5_000);
}
