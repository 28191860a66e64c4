//! Runs a node's ACME client and its DNS responder, on threads of their own.

mod client;
mod dns;
mod dns_port;
mod export;

use super::server::bind;
use super::watch::Watcher;
use crate::config::Server;
use crate::driver::mail::Mailboxes;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::spawn;
use client::Client;
pub(super) use client::Event;
use dns::DnsServer;
use dns_port::DnsPort;
use pico_core::Seed;
use pico_core::internal::records;
use pico_core::internal::server::Snapshot;
use pico_core::node::Message;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread::JoinHandle;

/// An ACME client whose port is bound and that is ready to run.
pub(super) struct BoundClient {
    /// The channel needs no limit: it carries changes of records and files, and one result for each
    /// of the client's own requests.
    events: Sender<Event>,
    /// The mutex only keeps the node's public `BoundClient` type `Sync`.
    receiver: Mutex<Receiver<Event>>,
    dns: Option<DnsPort>,
}

/// A running ACME client. Dropping it stops the client.
pub(super) struct RunningClient {
    events: Sender<Event>,
    thread: Option<JoinHandle<()>>,
}

impl BoundClient {
    /// Binds the DNS port. Returns `None` if the node has no automatic certificates.
    pub(super) fn bind(server: &Server) -> Result<Option<Self>, String> {
        let Some(acme) = &server.acme else { return Ok(None) };
        let dns = acme.dns_address.map(|at| bind("acme.dns.bind-addr", at, DnsPort::bind));
        let (events, receiver) = channel();
        Ok(Some(Self { events, receiver: Mutex::new(receiver), dns: dns.transpose()? }))
    }

    pub(super) fn inbox(&self) -> Sender<Event> {
        self.events.clone()
    }

    pub(super) fn log_port(&self) -> io::Result<()> {
        self.dns.as_ref().map_or(Ok(()), DnsPort::log)
    }

    /// Starts the client. The certificates among the node's `records` are in use when this
    /// function returns, so a restarted node fails no handshake.
    pub(super) fn start<P: Platform>(
        self,
        server: &Server,
        (clock, seed): (Clock, &Seed),
        (mailboxes, watcher): (Mailboxes<Message>, Option<Watcher>),
        snapshot: &Arc<Snapshot>,
        records: &records::Machine,
    ) -> io::Result<RunningClient> {
        let events = self.events;
        let receiver = self.receiver.into_inner().unwrap_or_else(PoisonError::into_inner);
        let dns = self.dns.map(|sockets| DnsServer::start::<P>(clock, sockets)).transpose()?;
        let outputs =
            client::Outputs { mailboxes, expiry_watcher: watcher, dns, events: events.clone() };
        let client = Client::new::<P>(server, (clock, seed), outputs, snapshot, records);
        let thread = spawn("pico-acme", move || client.run(&receiver))?;
        Ok(RunningClient { events, thread: Some(thread) })
    }
}

impl Drop for RunningClient {
    fn drop(&mut self) {
        _ = self.events.send(Event::Stop);
        _ = self.thread.take().map(JoinHandle::join);
    }
}
