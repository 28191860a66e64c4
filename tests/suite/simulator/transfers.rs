//! A transfer through Pico is nearly as fast as over a direct connection, and a live stream nearly as
//! fresh.

use core::time::Duration;
use pico_sim::run::transfer::{Comparison, Hop, Protocol, Sender, Transfer};
use pico_support::effort;
use std::sync::Mutex;

const MIB: usize = 1024 * 1024;
const SENDERS: [Sender; 2] = [Sender::Client, Sender::Service];
const LAN: Hop = hop(1, 10_000);

const fn hop(round_trip_ms: u64, mbit: u64) -> Hop {
    Hop { round_trip: Duration::from_millis(round_trip_ms), rate: mbit * 125_000 }
}

fn cell(protocol: Protocol, sender: Sender, client_ms: u64, agent_ms: u64, nodes: u8) -> Transfer {
    Transfer {
        protocol,
        sender,
        client: hop(client_ms, 50),
        between_nodes: (nodes == 2).then_some(LAN),
        agent: hop(agent_ms, 50),
        window: 2 * MIB,
    }
}

fn whole_table() -> Vec<Transfer> {
    let mut cells = Vec::new();
    for protocol in Protocol::ALL {
        for sender in SENDERS {
            for client_ms in [1, 30, 100] {
                for agent_ms in [1, 30, 100] {
                    cells.extend(
                        [1, 2].map(|nodes| cell(protocol, sender, client_ms, agent_ms, nodes)),
                    );
                }
            }
        }
    }
    cells
}

fn name(transfer: &Transfer) -> String {
    let direction = if transfer.sender == Sender::Client { "up" } else { "down" };
    let nodes = if transfer.between_nodes.is_some() { "two nodes" } else { "one node" };
    let Transfer { protocol, client, agent, .. } = transfer;
    format!(
        "{protocol:?} {direction}, client {:?}, agent {:?}, {nodes}",
        client.round_trip, agent.round_trip
    )
}

/// With `--nocapture`, prints each cell's share of the direct throughput, the worst first.
#[test]
fn transfer_gets_85_percent_of_the_direct_throughput() {
    let sample = vec![
        cell(Protocol::Http1, Sender::Service, 100, 100, 2),
        cell(Protocol::Http2, Sender::Client, 100, 30, 2),
        cell(Protocol::Grpc, Sender::Client, 100, 1, 1),
        cell(Protocol::WebSocket, Sender::Service, 1, 100, 2),
        cell(Protocol::Tcp, Sender::Client, 30, 100, 1),
        cell(Protocol::Forward, Sender::Client, 100, 100, 2),
    ];
    let cells = if effort::is_full() { whole_table() } else { sample };
    let shares = Mutex::new(Vec::new());
    effort::on_all_cores(cells.into_iter(), |transfer| {
        let Comparison { direct, tunneled } = transfer.duration(32 * MIB as u64);
        let percent = direct.as_millis() * 100 / tunneled.as_millis();
        shares.lock().expect("no thread has panicked").push((percent, name(&transfer)));
    });
    let mut shares = shares.into_inner().expect("no thread has panicked");
    shares.sort();
    for (percent, name) in &shares {
        println!("{percent}% {name}");
    }
    shares.retain(|(percent, _)| *percent < 85);
    assert_eq!(shares, []);
}

#[test]
fn stream_over_a_high_latency_tunnel_or_link_reaches_90_percent_of_tcp_throughput() {
    // The gigabit cases take ten times as long to simulate. Linux lets a TCP window grow to 6 MiB.
    let networks = [(100, 32 * MIB), (1_000, 6 * MIB), (1_000, 32 * MIB)];
    for &(mbit, window) in &networks[..effort::of(1, 1, networks.len())] {
        let distant = hop(100, mbit);
        for (between_nodes, agent) in [(None, distant), (Some(distant), LAN)] {
            for sender in SENDERS {
                let protocol = Protocol::Http1;
                let transfer =
                    Transfer { protocol, sender, client: LAN, between_nodes, agent, window };
                let bytes = transfer.throughput();
                assert!(bytes.tunneled * 10 >= bytes.direct * 9, "{transfer:?}: {bytes:?}");
            }
        }
    }
}

/// The sender is always ahead of the slow hop, which is the worst case for a live stream.
#[test]
fn stream_behind_a_slow_hop_lags_at_most_2_seconds_more_than_a_direct_one() {
    let slow = hop(40, 2);
    let fast = hop(40, 100);
    let mut lags = Vec::new();
    let sample = [Protocol::Http2, Protocol::Forward];
    for &protocol in effort::of(&sample[..], &Protocol::ALL, &Protocol::ALL) {
        for sender in SENDERS {
            for (client, agent) in [(slow, fast), (fast, slow)] {
                let between_nodes = Some(LAN);
                let window = 64 * 1024;
                let transfer = Transfer { protocol, sender, client, between_nodes, agent, window };
                let bytes = transfer.bytes_in_transit();
                let extra_ms = bytes.tunneled.saturating_sub(bytes.direct) * 1_000 / slow.rate;
                let slow_hop = if client == slow { "client" } else { "agent" };
                lags.push((extra_ms, format!("{}, slow {slow_hop}", name(&transfer))));
            }
        }
    }
    lags.sort();
    for (extra_ms, name) in &lags {
        println!("{extra_ms} ms {name}");
    }
    lags.retain(|(extra_ms, _)| *extra_ms > 2_000);
    assert_eq!(lags, []);
}
