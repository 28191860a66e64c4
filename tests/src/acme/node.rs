//! The thread of a node that runs its ACME client and DNS responder, in the main simulator.

use super::server::{decode, encode};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{self, App, Event, Io, Raw};
use pico_core::id::ConnId;
use pico_core::internal::acme::{Input, Response};
use pico_core::internal::certificates::{AcmeClient, Action};
use pico_core::internal::challenges::DnsResponder;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DriverRequest, Message};
use pico_core::{Machine as _, UnixTime};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Performs the actions of an [`AcmeClient`], as the shell does.
#[derive(Debug)]
pub struct AcmeDriver {
    /// The client.
    pub client: AcmeClient,
    /// The expiry of each certificate that the node serves.
    pub installed: BTreeMap<String, UnixTime>,
    /// A name whose renewal the operator requests as soon as the node has its certificate.
    pub to_renew: Option<&'static str>,
    responder: DnsResponder,
    ca: SocketAddr,
    io: Io<Self>,
}

impl AcmeDriver {
    /// Creates the driver of a client whose CA listens at `ca`.
    pub fn new(client: AcmeClient, ca: SocketAddr) -> Self {
        let (installed, responder, io) = Default::default();
        Self { client, installed, to_renew: None, responder, ca, io }
    }

    /// Reports the result of the request on a connection, and closes the connection.
    fn conclude(&mut self, conn: ConnId, result: Result<Response, String>) {
        self.io.timers.clear(Some(conn));
        if let Some(held) = self.close(conn) {
            self.client.handle(self.io.clock.now(), Input::Response { id: held.own.0, result });
        }
    }

    fn perform(&mut self, action: Action) {
        let now = self.io.clock.now();
        match action {
            Action::ToControlPlane(update) => {
                self.io.actions.push_back(ToControlPlane::Certificates(update).send());
            }
            Action::Request(id, request) => {
                let mut socket = Raw::default();
                socket.outbox.put(&encode(&(request.url, request.body.map(Vec::from))));
                let conn = self.io.dial(self.ca, socket, (id, Vec::new()));
                self.io.timers.set(Some(conn), now + REQUEST_TIMEOUT);
            }
            Action::Zones(zones) => {
                self.responder.handle(now, host::Input::Letter(Arc::new(zones)));
            }
            Action::Install => {
                let certificates = self.client.manager().certificates();
                self.installed = certificates.map(|it| (it.name.clone(), it.not_after)).collect();
                if let Some(name) = self.to_renew.take_if(|name| self.installed.contains_key(*name))
                {
                    self.client.handle(now, Input::Renew(name.into()));
                }
            }
            Action::Event(_) | Action::WriteFailed(_) => {}
            Action::Command { .. } | Action::HostSkipped(_) => {
                panic!("no simulated configuration causes {action:?}");
            }
        }
    }
}

impl App for AcmeDriver {
    type Machine = Raw;
    /// The ID of a request, and the bytes of its response so far.
    type Own = (u64, Vec<u8>);
    /// The timeout of a request, or `None` for the client's deadline.
    type Key = Option<ConnId>;
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: host::Input<Message>) {
        let now = self.io.clock.now();
        if let host::Input::Letter(Message::Driver(DriverRequest::Acme(message))) = input {
            self.client.receive(now, message);
        } else if let host::Input::Wall(unix_time) = input {
            self.client.handle(now, Input::UnixTime(unix_time));
        } else if let host::Input::Unreachable { conn, fault } = input {
            self.conclude(conn, Err(format!("{fault:?}")));
        } else if let host::Input::Datagram { from, bytes } = input {
            self.responder.handle(now, host::Input::Datagram { from, bytes });
            while let Some(host::Action::Datagram { to, bytes }) = self.responder.poll() {
                self.io.actions.push_back(host::Action::Datagram { to, bytes });
            }
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        match event {
            Event::Received(bytes) => {
                let held = self.io.conns.get_mut(conn).expect("the connection is open");
                held.own.1.extend(bytes);
                if let Some((status, headers, body)) = decode::<(_, _, Vec<u8>)>(&held.own.1) {
                    self.conclude(conn, Ok(Response { status, headers, body: body.into() }));
                }
            }
            Event::Sent(_) => {}
            Event::Eof | Event::Truncated | Event::Lost(_) => {
                self.conclude(conn, Err("the connection was closed".into()));
            }
        }
    }

    fn fire(&mut self, key: Option<ConnId>) {
        if let Some(conn) = key {
            self.conclude(conn, Err("timed out".into()));
        }
    }

    fn settle(&mut self) {
        let now = self.io.clock.now();
        self.client.tick(now);
        while let Some(action) = self.client.poll() {
            self.perform(action);
        }
        let wake = now + WAKE_INTERVAL;
        self.io
            .timers
            .set(None, self.client.manager().deadline().map_or(wake, |due| due.min(wake)));
    }
}

/// The shell's timeout for a request to the CA.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time between two readings of the wall clock, as in the shell.
const WAKE_INTERVAL: Duration = Duration::from_secs(10);
