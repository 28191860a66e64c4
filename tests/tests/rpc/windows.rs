//! Flow-control windows grow until they no longer limit a stream's throughput, even on high-latency
//! links.

use core::time::Duration;
use pico_sim::case::Span;
use pico_sim::effort;
use pico_sim::run::distance::{By, Distance, Sender};

#[test]
fn stream_over_a_high_latency_tunnel_reaches_90_percent_of_tcp_throughput() {
    carry(By::Tunnel);
}

#[test]
fn stream_over_a_high_latency_node_link_reaches_90_percent_of_tcp_throughput() {
    carry(By::Link);
}

fn carry(by: By) {
    // The gigabit cases take ten times as long to simulate, so they run only at full effort.
    let ways = [(MBIT_100, LARGE), (GBIT_1, SMALL), (GBIT_1, LARGE)];
    let ways = &ways[..effort::of(1, 1, ways.len())];
    for sender in [Sender::Client, Sender::Service] {
        for &(rate, window) in ways {
            let way = Distance { round_trip: Span::millis(100), rate, window, sender, by };
            let carried = way.throughput(Duration::from_secs(1));
            assert!(carried.through * 10 >= carried.alone * 9, "{way:?}: {carried:?}");
            println!("{way:?}: {carried:?}");
        }
    }
}

/// 100 Mbit/s, in bytes per second.
const MBIT_100: u64 = 12_500_000;
/// 1 Gbit/s, in bytes per second.
const GBIT_1: u64 = 125_000_000;
/// The size to which Linux lets the TCP window of a socket grow.
const SMALL: usize = 6 * 1024 * 1024;
/// A TCP window that exceeds the bandwidth-delay product of the simulated path.
const LARGE: usize = 32 * 1024 * 1024;
