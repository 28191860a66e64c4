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
        let mut flows = Flows::new(4 * flows, 1_000_000);
        for (port, tenant) in ["alice", "bob", "alice"].into_iter().enumerate() {
            flows.open_port(port, tenant.into());
        }
        Self { flows, ids: ConnIds::new(Side::Accepted), now: Instant::ZERO }
    }

    fn send(&mut self, port: usize, peer: &str) -> ReceiveOutcome {
        let key = FlowKey { socket_index: port, local_ip: None, peer: peer.parse().unwrap() };
        self.flows.receive(self.now, key, b"hi", || self.ids.issue())
    }

    /// Returns the new flow and the first flow that has made room.
    fn open(&mut self, port: usize, peer: &str) -> Option<(ConnId, Option<ConnId>)> {
        let ReceiveOutcome::Opened(conn) = self.send(port, peer) else { return None };
        let evicted: Vec<_> = std::iter::from_fn(|| self.flows.poll_evicted()).collect();
        Some((conn, evicted.first().copied()))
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
    let text = pico_support::table::page("vectors/udp.txt");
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
    assert_eq!((table.flows.read(table.now, conn), table.lost(DropReason::Refused)), (None, 1));

    // The tunnel has resumed and stalls again, so it is too slow.
    table.send(0, "192.0.2.1:1");
    table.pass(120);
    assert_eq!((table.flows.read(table.now, conn), table.lost(DropReason::Congestion)), (None, 1));
}

#[test]
fn busy_flow_that_loses_its_route_is_not_congested() {
    let mut table = Table::new(1);
    let (conn, _) = table.open(0, "192.0.2.1:1").unwrap();
    for _ in 0..10_000 {
        table.send(0, "192.0.2.1:1");
        table.flows.read(table.now, conn).unwrap();
    }
    for _ in 0..100 {
        table.send(0, "192.0.2.1:1");
        table.pass(200);
    }
    assert_eq!(table.flows.read(table.now, conn), None);
    assert_eq!((table.lost(DropReason::Refused), table.lost(DropReason::Congestion)), (100, 0));
}

#[test]
fn unanswered_flows_make_room_first_and_then_the_longest_idle_of_the_largest_tenant() {
    let mut table = Table::new(16);
    let bobs = table.assured(1, "192.0.2.9:1");
    let mut alices = Vec::new();
    // Alice's two ports count together.
    for number in 0..14 {
        table.pass(1);
        alices.push(table.assured(number % 2 * 2, &format!("192.0.2.1:{number}")));
    }
    let (unanswered, evicted) = table.open(1, "192.0.2.9:2").unwrap();
    let (last, _) = table.open(0, "192.0.2.1:99").unwrap();
    table.reply(last, 1);
    assert_eq!(evicted, None);
    table.pass(2_000);
    table.send(0, "192.0.2.1:0");
    for (number, expected) in [unanswered, alices[1], alices[2]].into_iter().enumerate() {
        let peer = format!("192.0.2.2:{number}");
        let (conn, evicted) = table.open(0, &peer).unwrap();
        assert_eq!(evicted, Some(expected), "{number}");
        table.reply(conn, 1);
        table.send(0, &peer);
    }
    assert_eq!(table.flows.close_port(1), [bobs]);
}

#[test]
fn forged_datagrams_evict_no_peer_between_its_keep_alives() {
    // The service ignores the datagrams, or answers them, or the forger also sends a second one.
    for round_trips in 0..3 {
        let mut table = Table::new(16);
        let peer = table.assured(0, "192.0.2.1:1");
        if round_trips == 2 {
            table.pass(25_000);
            table.send(0, "192.0.2.1:1");
        }
        for number in 0..2_500 {
            table.pass(10);
            let forged = format!("192.0.2.2:{number}");
            let Some((conn, evicted)) = table.open(0, &forged) else { continue };
            assert_ne!(evicted, Some(peer), "{round_trips}");
            if round_trips > 0 {
                table.reply(conn, 1);
            }
            if round_trips > 1 {
                table.send(0, &forged);
            }
        }
        assert_eq!(table.lost(DropReason::FlowLimit) > 0, round_trips == 2);
    }
}

#[test]
fn new_flows_get_time_for_a_reply_in_a_table_of_finished_visits() {
    let mut table = Table::new(16);
    let visits: Vec<_> = (0..16).map(|it| table.assured(0, &format!("192.0.2.1:{it}"))).collect();
    table.pass(1_000);
    for number in 0..4 {
        let (_, evicted) = table.open(0, &format!("192.0.2.2:{number}")).unwrap();
        assert!(visits.contains(&evicted.unwrap()));
    }
}

#[test]
fn active_flows_stay_and_leave_room_for_another_tenant() {
    let mut table = Table::new(16);
    (0..16).for_each(|number| _ = table.assured(0, &format!("192.0.2.1:{number}")));
    assert_eq!((table.open(2, "192.0.2.2:1"), table.lost(DropReason::FlowLimit)), (None, 1));
    for number in 0..50 {
        let (conn, _) = table.open(1, &format!("192.0.2.3:{number}")).unwrap();
        table.pass(1_000);
        (0..16).for_each(|number| _ = table.send(0, &format!("192.0.2.1:{number}")));
        // Bob's idle flow makes room, but the larger tenant does not get the slot.
        assert_eq!(table.open(0, "192.0.2.2:1"), None);
        assert_eq!(table.flows.poll_evicted(), Some(conn));
    }
    assert_eq!(table.flows.close_port(0).len(), 16);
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
