//! Runs the DNS responder on threads of its own, so that a flood of queries delays no worker.

use super::dns_port::{AddressScanner, DnsPort, Sockets};
use crate::driver::DriverConfig;
use crate::driver::mail::Mailboxes;
use crate::driver::process::Threads;
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::{lock, spawn};
use crate::sys::udp_server::UdpServer;
use pico_core::Machine as _;
use pico_core::host::{Action, Address, DATAGRAM_MAX, Input, Port};
use pico_core::internal::challenges::{DnsResponder, Zones};
use std::net::IpAddr;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{io, mem};

/// A running DNS responder. Dropping it closes the port.
pub(super) struct DnsServer {
    listeners: Arc<Mutex<Listeners>>,
    /// The thread that looks for new addresses, and the channel that stops it.
    scan_thread: Option<(Sender<()>, JoinHandle<()>)>,
}

/// The listeners on all addresses, and the zones that they serve.
struct Listeners {
    clock: Clock,
    zones: Arc<Zones>,
    /// All UDP sockets share one state machine, and thus one limit on amplification.
    udp: Arc<Mutex<DnsResponder>>,
    all: Vec<Listener>,
}

/// The threads that serve one address.
struct Listener {
    ip: IpAddr,
    mailboxes: Mailboxes<Arc<Zones>>,
    tcp: Threads<()>,
    _udp: UdpServer,
}

impl DnsServer {
    pub(super) fn start<P: Platform>(clock: Clock, port: DnsPort) -> io::Result<Self> {
        let mut listeners =
            Listeners { clock, zones: Arc::default(), udp: Arc::default(), all: Vec::new() };
        port.sockets.into_iter().try_for_each(|sockets| listeners.add::<P>(sockets))?;
        let listeners = Arc::new(Mutex::new(listeners));
        let Some(mut scanner) = port.scanner else {
            return Ok(Self { listeners, scan_thread: None });
        };
        let shared = Arc::clone(&listeners);
        let (stop, stopped) = channel();
        let thread = spawn("pico-dns-scan", move || {
            while stopped.recv_timeout(SCAN_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                lock(&shared).update::<P>(&mut scanner);
            }
        })?;
        Ok(Self { listeners, scan_thread: Some((stop, thread)) })
    }

    pub(super) fn set_zones(&self, zones: Zones) {
        let mut listeners = lock(&self.listeners);
        let zones = Arc::new(zones);
        lock(&listeners.udp).handle(listeners.clock.now(), Input::Letter(Arc::clone(&zones)));
        for listener in &listeners.all {
            listener.mailboxes.send(Address::Node, Arc::clone(&zones));
        }
        listeners.zones = zones;
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.scan_thread.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

impl Listeners {
    /// Adds and removes listeners to match the machine's addresses.
    fn update<P: Platform>(&mut self, scanner: &mut AddressScanner) {
        for sockets in scanner.scan() {
            let Ok(address) = sockets.0.local_addr() else { continue };
            match self.add::<P>(sockets) {
                Ok(()) => log::listening("dns", address, false),
                Err(_) => scanner.release(address.ip()),
            }
        }
        self.all.retain(|listener| scanner.is_bound(listener.ip));
    }

    fn add<P: Platform>(&mut self, (listener, datagrams): Sockets) -> io::Result<()> {
        let ip = listener.local_addr()?.ip();
        let clock = self.clock;
        let responder = Arc::clone(&self.udp);
        let udp = UdpServer::start("pico-dns-udp", datagrams, move |from, query| {
            let bytes = (query.len() <= DATAGRAM_MAX).then(|| query.into())?;
            let mut responder = lock(&responder);
            responder.handle(clock.now(), Input::Datagram { from, bytes });
            if let Action::Datagram { bytes, .. } = responder.poll()? { Some(bytes) } else { None }
        })?;
        let mailboxes = Mailboxes::new(0);
        let mut tcp = Threads::default();
        mailboxes.send(Address::Node, Arc::clone(&self.zones));
        // The driver has one listener, so the kind of port does not matter.
        let ports = vec![(Port::Proxy, listener)];
        let driver_config =
            DriverConfig { ports, ..DriverConfig::plain(clock, &mailboxes, Address::Node) };
        tcp.spawn::<P, _>("pico-dns", driver_config, DnsResponder::default, |_| ())?;
        self.all.push(Listener { ip, mailboxes, tcp, _udp: udp });
        Ok(())
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.mailboxes.abort();
        _ = mem::take(&mut self.tcp).join();
    }
}

/// The maximum time until a new address, such as a floating IP, is served.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
