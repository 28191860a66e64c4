//! Runs the DNS responder on a thread of its own, so that a flood of queries delays no worker.

use crate::driver::Wiring;
use crate::driver::mail::Post;
use crate::driver::process::Threads;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use pico_core::host::{Address, Port};
use pico_core::internal::challenges::{DnsResponder, Zones};
use std::net::{TcpListener, UdpSocket};
use std::sync::Arc;
use std::{io, mem};

/// A running DNS responder. Dropping it closes the port.
pub(super) struct DnsServer {
    post: Post<Arc<Zones>>,
    thread: Threads<()>,
}

impl DnsServer {
    pub(super) fn start<P: Platform>(
        clock: Clock,
        (listener, datagrams): (TcpListener, UdpSocket),
    ) -> io::Result<Self> {
        let (post, mut thread) = (Post::new(0), Threads::default());
        // The responder has one listener, so the kind of port does not matter.
        let (ports, datagrams) = (vec![(Port::Proxy, listener)], Some(datagrams));
        let wiring = Wiring { ports, datagrams, ..Wiring::plain(clock, &post, Address::Node) };
        thread.spawn::<P, _>("pico-dns", wiring, DnsResponder::default, |_| ())?;
        Ok(Self { post, thread })
    }

    pub(super) fn serve(&self, zones: Zones) {
        self.post.send(Address::Node, Arc::new(zones));
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.post.cut();
        _ = mem::take(&mut self.thread).join();
    }
}
