//! The socket options of tunnels. The sockets are real and on loopback, while the time and the
//! peer's address are simulated.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use pico_core::Instant;
use pico_io::sys::send_tuning::SendTuning;
use socket2::{SockRef, Socket};
use std::io::IoSlice;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

const REMOTE: &str = "192.0.2.1";
const KIB: u32 = 1024;

struct Sender {
    socket: Socket,
    _receiver: TcpStream,
    tuning: SendTuning,
    now: Instant,
    peer: IpAddr,
    rtt: Option<Duration>,
    contended: bool,
}

impl Sender {
    fn new(peer: &str, rtt_millis: Option<u64>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        socket.set_nonblocking(true).unwrap();
        socket.set_tcp_notsent_lowat(128 * KIB).unwrap();
        socket.set_tcp_congestion(b"reno").unwrap();
        Self {
            socket,
            _receiver: listener.accept().unwrap().0,
            tuning: SendTuning::default(),
            now: Instant::ZERO,
            peer: peer.parse().unwrap(),
            rtt: rtt_millis.map(Duration::from_millis),
            contended: true,
        }
    }

    /// Records three seconds of writes at `mbit` Mbit/s, and returns the limit on unsent data in KiB.
    fn run(&mut self, mbit: usize, blocks: bool) -> u32 {
        for _ in 0..300 {
            self.now = self.now + Duration::from_millis(10);
            let socket = || SockRef::from(&self.socket);
            let (rtt, contended) = (|| self.rtt, || self.contended);
            self.tuning.record_write(self.now, mbit * 1250, self.peer, socket, rtt, contended);
            if blocks {
                self.tuning.record_blocked();
            }
        }
        self.socket.tcp_notsent_lowat().unwrap() / KIB
    }

    fn uses_bbr(&self) -> bool {
        self.socket.tcp_congestion().unwrap().starts_with(b"bbr")
    }

    /// Returns whether a write of `count` bytes is sent with `MSG_EOR`.
    fn marks(&mut self, count: usize) -> bool {
        let socket = || SockRef::from(&self.socket);
        self.tuning.write(socket, &[IoSlice::new(&vec![0; count])]).transpose().unwrap().is_some()
    }
}

#[test]
fn unsent_data_limit_follows_the_rate_of_the_link() {
    let mut sender = Sender::new(REMOTE, Some(60));
    let limits = [1, 20, 80, 500, 20, 2].map(|mbit| sender.run(mbit, true));
    assert_eq!(limits, [4, 48, 128, 2048, 48, 4]);
}

#[test]
fn light_traffic_does_not_lower_the_unsent_data_limit() {
    let mut sender = Sender::new(REMOTE, Some(60));
    assert_eq!([80, 1].map(|mbit| sender.run(mbit, false)), [128, 128]);
}

#[test]
fn other_sockets_keep_100_ms_of_unsent_data_and_their_congestion_control() {
    let local = ["127.0.0.1", "::1", "::ffff:127.0.0.1"].map(|peer| (peer, Some(60)));
    for (peer, rtt) in local.into_iter().chain([(REMOTE, None)]) {
        let mut sender = Sender::new(peer, rtt);
        assert_eq!(sender.run(2, false), 128, "{peer}");
        assert_eq!([2, 1, 20].map(|mbit| sender.run(mbit, true)), [24, 16, 128], "{peer}");
        assert!(!sender.uses_bbr() && !sender.marks(8192), "{peer}");
    }
}

#[test]
fn tunnel_uses_bbr_beyond_the_local_network_if_allowed() {
    let is_allowed = Sender::new(REMOTE, None).socket.set_tcp_congestion(b"bbr").is_ok();
    for (rtt, expected) in [(1, false), (60, is_allowed)] {
        let mut sender = Sender::new(REMOTE, Some(rtt));
        assert_eq!(sender.run(2, true), 4);
        assert_eq!(sender.uses_bbr(), expected, "{rtt} ms");
    }
}

#[test]
fn single_transfer_and_fast_link_keep_the_system_congestion_control() {
    for (mbit, contended) in [(2, false), (500, true)] {
        let mut sender = Sender::new(REMOTE, Some(60));
        for _ in 0..2 {
            sender.contended = contended;
            sender.run(mbit, true);
            assert!(!sender.uses_bbr(), "{mbit} Mbit/s");
            sender.contended = true;
            sender.run(2, true);
        }
    }
}

#[test]
fn slow_tunnel_ends_a_kernel_buffer_every_4_kib_until_the_socket_is_full() {
    let mut sender = Sender::new(REMOTE, Some(60));
    sender.run(2, true);
    assert_eq!([2048; 3].map(|count| sender.marks(count)), [false, true, false]);
    // A full socket is not an error: the runtime's own write then waits for it.
    assert!((0..100_000).any(|_| !sender.marks(4096)));
}
