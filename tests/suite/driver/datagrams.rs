//! Tests of the driver's UDP socket over loopback.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_core::host::{Action, Address, DATAGRAM_MAX, Host, Input};
use pico_core::id::{ConnId, WorkerId};
use pico_core::{Instant, Machine, Outbox};
use pico_io::driver::{Driver, DriverConfig, mail::Mailboxes};
use pico_io::sys::{clock::Clock, listen};
use pico_io::transport::stream::TransportFactory;
use pico_shell::Platform;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

pico_support::on_each_platform!(
    datagrams_up_to_the_maximum_size_are_echoed_intact,
    oversized_incoming_datagram_is_dropped_and_the_next_is_received,
    oversized_outgoing_datagram_is_dropped_and_the_next_is_sent,
    datagram_burst_is_read_in_batches_without_loss,
);

fn datagrams_up_to_the_maximum_size_are_echoed_intact<P: Platform>() {
    let (host, peer, _) = start::<P>(&[]);
    for length in [0, 1, 100, DATAGRAM_MAX] {
        let sent: Vec<u8> = (0..length).map(|at| u8::try_from(at % 251).unwrap()).collect();
        peer.send_to(&sent, host.address).unwrap();
        assert!(receive(&peer) == sent, "{length} bytes");
    }
}

fn oversized_incoming_datagram_is_dropped_and_the_next_is_received<P: Platform>() {
    let (host, peer, _) = start::<P>(&[]);
    peer.send_to(&[1; DATAGRAM_MAX + 1], host.address).unwrap();
    peer.send_to(&[2], host.address).unwrap();
    assert_eq!(receive(&peer), [2]);
}

fn oversized_outgoing_datagram_is_dropped_and_the_next_is_sent<P: Platform>() {
    let (host, peer, _) = start::<P>(&[]);
    peer.send_to(&[DOUBLE; DATAGRAM_MAX / 2 + 1], host.address).unwrap();
    peer.send_to(&[DOUBLE], host.address).unwrap();
    assert_eq!(receive(&peer), [DOUBLE, DOUBLE]);
}

fn datagram_burst_is_read_in_batches_without_loss<P: Platform>() {
    let flood: Vec<u8> = (0..150).collect();
    let (host, peer, turns) = start::<P>(&flood);
    let back: Vec<u8> = flood.iter().flat_map(|_| receive(&peer)).collect();
    assert_eq!(back, flood);
    drop(host);
    let turns: Vec<usize> = turns.iter().collect();
    assert_eq!(turns.iter().sum::<usize>(), flood.len());
    assert!(turns.len() > 1, "{turns:?}");
}

/// A datagram that starts with this byte is echoed with its payload repeated twice.
const DOUBLE: u8 = 255;

/// A host that echoes each datagram to its sender.
struct Echo {
    actions: VecDeque<Action<()>>,
    /// Number of datagrams received in the current turn of the event loop.
    count: usize,
    turns: Sender<usize>,
}

impl Machine for Echo {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, _now: Instant, input: Input<()>) {
        match input {
            Input::Datagram { from, mut bytes } => {
                self.count += 1;
                if bytes.first() == Some(&DOUBLE) {
                    let again = bytes.clone();
                    bytes.unsplit(again);
                }
                self.actions.push_back(Action::Datagram { to: from, bytes: bytes.freeze() });
            }
            Input::Letter(()) => self.actions.push_back(Action::Done),
            Input::Accepted { .. }
            | Input::Connected { .. }
            | Input::Unreachable { .. }
            | Input::Received { .. }
            | Input::Negotiated { .. }
            | Input::Eof { .. }
            | Input::Truncated { .. }
            | Input::Expiring { .. }
            | Input::Sent { .. }
            | Input::Lost { .. }
            | Input::Unlistened(_)
            | Input::Resolved { .. }
            | Input::Wall(_) => {}
        }
    }

    /// Reports the previous turn's datagram count. The driver starts every turn with a tick.
    fn tick(&mut self, _now: Instant) {
        if self.count > 0 {
            // Tests that do not check the counts drop the receiver.
            let _ = self.turns.send(self.count);
            self.count = 0;
        }
    }

    fn poll(&mut self) -> Option<Action<()>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for Echo {
    type Letter = ();

    fn outbox(&self, _conn: ConnId) -> Option<&Outbox> {
        None
    }

    fn read_capacity(&self, _conn: ConnId) -> usize {
        0
    }
}

/// An echo host running on its own driver thread, which is stopped on drop.
struct Running {
    address: SocketAddr,
    mailboxes: Mailboxes<()>,
    thread: Option<JoinHandle<()>>,
}

const ME: Address = Address::Worker(WorkerId(0));

/// Starts an echo host. Each byte of `before` is sent to it as a separate datagram before its
/// driver starts. Returns the host, the peer's socket and the datagram counts per turn.
fn start<P: Platform>(before: &[u8]) -> (Running, UdpSocket, Receiver<usize>) {
    let (_, datagrams) = listen::bind_both((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let address = datagrams.local_addr().unwrap();
    let peer = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    peer.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    for byte in before {
        peer.send_to(&[*byte], address).unwrap();
    }
    let (turns, seen) = channel();
    let mailboxes = Mailboxes::new(1);
    let driver_config = DriverConfig {
        clock: Clock::start(),
        mailboxes: mailboxes.clone(),
        me: ME,
        ports: Vec::new(),
        datagrams: Some(datagrams),
        transports: TransportFactory::plain(),
        log_sink: Arc::new(|_| {}),
    };
    let thread = std::thread::spawn(move || {
        let host = Echo { actions: VecDeque::new(), count: 0, turns };
        P::block_on(async { Driver::<P, Echo>::new(host, driver_config).unwrap().await }).unwrap();
    });
    (Running { address, mailboxes, thread: Some(thread) }, peer, seen)
}

fn receive(peer: &UdpSocket) -> Vec<u8> {
    let mut buffer = vec![0; 2 * DATAGRAM_MAX];
    let (count, _) = peer.recv_from(&mut buffer).unwrap();
    buffer.truncate(count);
    buffer
}

impl Drop for Running {
    fn drop(&mut self) {
        self.mailboxes.send(ME, ());
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))), "the host panicked");
    }
}
