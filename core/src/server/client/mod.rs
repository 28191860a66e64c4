//! Clients' connections, and what a node changes in the heads that pass between them and services.

mod chunked_offer;
mod exchange;
mod forward;
pub(super) mod http1;
pub(super) mod http2;
mod max_forwards;
mod redirect;

use crate::call::{self, Record};
use crate::head::RequestHead;
use crate::id::{ConnId, WorkerId};
use crate::server::admit::Admission;
use crate::server::connection::{Action, Inactivity};
use crate::server::letter::CallId;
use crate::server::settings::Settings;
use crate::time::{Instant, Monotonic};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::ToString as _;
use alloc::sync::Arc;
use bytes::Bytes;
use core::net::SocketAddr;

/// Who asks by a connection, and what comes of it for the worker: what all requests share that come
/// by it.
#[derive(Debug)]
pub(super) struct Client {
    clock: Monotonic,
    me: (WorkerId, ConnId),
    peer: SocketAddr,
    /// Its address, as services are told it.
    address: Box<str>,
    /// By which scheme it has come.
    scheme: &'static str,
    /// What it has shown for itself, if services are to know.
    certificate: Option<Bytes>,
    /// Requests so far.
    requests: u64,
    /// Makes the request IDs of this connection differ from all others'.
    salt: u64,
    admission: Admission,
    /// The port to which it is sent to ask there by `https://`, if it must.
    redirect: Option<u16>,
    /// Whether somebody has signed in with a service, for this connection.
    signed_in: bool,
    /// Whether the node will stop; by HTTP/2 only until it is planned when the client hears so.
    leaving: bool,
    /// Since when it has asked for nothing, if it does not now.
    idle_since: Instant,
    /// When anything last came from it, went to it, or came for it.
    active: Instant,
    /// What the call at hand asks for.
    asked: VecDeque<call::Action>,
    actions: VecDeque<Action>,
    settings: Arc<Settings>,
}

impl Client {
    /// One that has just connected; one too many, if the node is `full`.
    pub(super) fn new(
        now: Instant,
        me: (WorkerId, ConnId),
        peer: SocketAddr,
        salt: u64,
        full: bool,
        settings: Arc<Settings>,
    ) -> Self {
        let mut clock = Monotonic::default();
        clock.advance(now);
        Self {
            clock,
            me,
            peer,
            address: peer.ip().to_canonical().to_string().into(),
            scheme: "http",
            certificate: None,
            requests: 0,
            salt,
            admission: Admission::new(full, Arc::clone(&settings)),
            redirect: None,
            signed_in: false,
            leaving: false,
            idle_since: now,
            active: now,
            asked: VecDeque::new(),
            actions: VecDeque::new(),
            settings,
        }
    }

    /// Sends it to this port, whatever it asks for.
    pub(super) const fn redirect(&mut self, port: u16) {
        self.redirect = Some(port);
    }

    /// What it does not do, if its connection is `idle`, or all `waits` for it.
    fn inactivity(&self, idle: bool, waits: bool) -> Option<Inactivity> {
        let stalled = waits.then_some(Inactivity::Stalled(self.active));
        let idle = idle.then_some(Inactivity::Idle(self.idle_since));
        idle.or(stalled).filter(|_| self.actions.is_empty())
    }

    /// What is told and counted of a request whose head has just come.
    fn record(&self, head: &RequestHead) -> Record {
        let id = forward::request_id(&head.fields, self.fresh());
        let mut record = Record::new(self.clock.now(), id, Some(head.method.clone()));
        if self.settings.log_requests {
            record.path = call::path(head);
            let peer = self.peer.ip().to_canonical();
            record.client = self.settings.client(peer, &head.fields).or(Some(peer));
        }
        record
    }

    /// Makes an ID for the next request.
    const fn fresh(&self) -> u64 {
        self.salt.wrapping_add(self.requests)
    }

    /// The call of this number, as others name it.
    const fn call(&self, serial: u64) -> CallId {
        CallId { worker: self.me.0, conn: self.me.1, serial }
    }

    /// Does what the call of this number asks for, as far as that is the worker's affair.
    fn carry_out(&mut self, serial: u64, action: call::Action) {
        let call = self.call(serial);
        self.actions.push_back(match action {
            call::Action::Say(place, word) => Action::Ask(place, call, word),
            call::Action::Leave(place) => Action::Leave(place),
            call::Action::Avoid(place) => Action::Avoid(place),
            call::Action::Busy(place) => Action::Busy(place),
            // Those are its exchange's affair, and a client's call is over when its response is sent.
            call::Action::Seek { .. }
            | call::Action::Tell(_)
            | call::Action::Refuse(_)
            | call::Action::Over(_) => return,
        });
    }
}
