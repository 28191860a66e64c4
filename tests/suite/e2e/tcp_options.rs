//! Tests the TCP options of Pico's sockets by reading the kernel's socket table, `/proc/net/tcp`.
#![cfg(target_os = "linux")]

use crate::wire::stage;
use pico_support::e2e::{Client, Pair, until, until_some};
use std::io;
use std::thread;

pico_support::on_each_runtime!(
    client_and_service_connections_have_tcp_keepalive_enabled,
    slow_half_closed_client_stays_connected_with_a_small_send_queue,
);

/// Returns the send queue length and the active TCP timer of Pico's end of a connection.
fn other_end(ours: &Client) -> Option<(u64, u64)> {
    let ours = ours.writer();
    let ends = [ours.peer_addr().ok()?, ours.local_addr().ok()?];
    let [from, to] = ends.map(|end| format!("0100007F:{:04X}", end.port()));
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let (_, row) = table.split_once(&format!("{from} {to} "))?;
    let numbers =
        row.split(' ').skip(1).map(|pair| u64::from_str_radix(pair.split(':').next()?, 16).ok());
    let numbers: Vec<u64> = numbers.take(2).collect::<Option<_>>()?;
    Some((numbers[0], numbers[1]))
}

const KEEP_ALIVE: u64 = 2;
/// The code in `/proc/net/tcp` for the persist timer, which probes a zero window.
const PERSIST: u64 = 4;

fn client_and_service_connections_have_tcp_keepalive_enabled(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "connection: upgrade\r\nupgrade: raw\r\n");
    for ours in [&service.accept(), &client] {
        until("keep-alive", || other_end(ours) == Some((0, KEEP_ALIVE)));
    }
}

fn slow_half_closed_client_stays_connected_with_a_small_send_queue(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("GET", "/", "a", "");
    let mut local = service.accept();
    local.next_head();
    local.send("HTTP/1.1 200 OK\r\n\r\n").expect("the write succeeds");
    let mut writer = local.writer();
    thread::spawn(move || io::copy(&mut io::repeat(0), &mut writer));
    let stalled =
        |client| until_some("full window", || other_end(client).filter(|end| end.1 == PERSIST));
    stalled(&client);
    client.finish();
    // A half-closed client with no pending data times out. The slow reader must outlast that
    // client.
    let mut gone = server.client();
    gone.head("GET", "/", "a", "");
    let _silent = service.accept();
    gone.finish();
    gone.until_closed();
    let (held, _) = stalled(&client);
    assert!(held <= 256 * 1024, "{held}");
}
