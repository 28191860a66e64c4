//! Finds an address at which a call's service accepts a connection.

use crate::agent::backends::{Backend, BackendKey};
use crate::agent::calls::CallId;
use crate::agent::dns_cache::{NameId, ResolveResult, Waiter};
use crate::agent::in_process::InProcess;
use crate::agent::io::Io;
use crate::agent::listeners::{Listener, ListenerKey};
use crate::basics::id::ConnId;
use crate::interface::host::{Fault, Transport};
use crate::protocols::http2;
use core::net::SocketAddr;

/// Where a call goes, and how far it has got.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Route {
    pub(crate) listener: ListenerKey,
    pub(crate) backend: BackendKey,
    pub(crate) http2: bool,
    pub(crate) tcp: bool,
    /// Whether the call is a UDP flow.
    pub(crate) udp: bool,
    pub(super) service: NameId,
    pub(super) transport: Transport,
    pub(super) conn_state: ServiceConnState,
}

/// The state of a call's connection to its service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ServiceConnState {
    /// The call is waiting for a DNS lookup, its turn to dial, or an HTTP/2 connection. If the
    /// lookup was started because all cached addresses failed, `stale` holds the last connection
    /// error.
    Resolving { stale: Option<Fault> },
    /// The call is connecting to the address of its service at `index`. `tried` is the number of
    /// addresses that have already failed, and `cached` is set if they came from the DNS cache.
    Dialing { conn: ConnId, index: usize, tried: usize, cached: bool },
    /// The call is on an open connection. `stream` is used only for HTTP/2.
    Open { conn: ConnId, stream: http2::StreamId },
}

/// The next step toward a new connection for a call.
#[derive(Clone, Copy)]
pub(super) enum DialStep {
    /// Wait for a DNS lookup.
    AwaitLookup,
    /// Dial this address, with this connection ID.
    Dial(ConnId, SocketAddr),
    /// Give up, because the service is unreachable.
    Fail(Fault),
}

impl Route {
    /// Creates the route of a new call. `http2` is the transport if the call uses HTTP/2.
    pub(crate) fn new(listener: &Listener, backend: &Backend, http2: Option<Transport>) -> Self {
        Self {
            listener: backend.key.listener,
            backend: backend.key,
            http2: http2.is_some(),
            tcp: listener.tcp.is_some_and(|tcp| !tcp.udp),
            udp: listener.tcp.is_some_and(|tcp| tcp.udp),
            service: backend.service,
            transport: backend.in_process_transport.or(http2).unwrap_or(backend.transport),
            conn_state: ServiceConnState::Resolving { stale: None },
        }
    }

    /// Returns the call's connection, if it is open.
    pub(super) const fn conn(&self) -> Option<ConnId> {
        if let ServiceConnState::Open { conn, .. } = self.conn_state { Some(conn) } else { None }
    }

    pub(super) fn is_in_process(&self) -> bool {
        InProcess::index_of(self.transport).is_some()
    }

    /// Records that the call needs a connection again.
    pub(crate) const fn mark_disconnected(&mut self) {
        self.conn_state = ServiceConnState::Resolving { stale: None };
    }

    /// Resolves the service's name, and starts with its first address if the addresses are cached.
    /// An in-process service is dialed with the client's address, `peer`, instead.
    pub(super) fn resolve(
        &mut self,
        io: &mut Io,
        id: CallId,
        peer: Option<SocketAddr>,
    ) -> DialStep {
        if let Some(peer) = peer {
            let conn = io.allocate_id();
            self.conn_state = ServiceConnState::Dialing { conn, index: 0, tried: 0, cached: false };
            return DialStep::Dial(conn, peer);
        }
        let cached = io.resolve(self.service, Waiter::Call(id));
        if cached { self.try_first_address(io, id, true) } else { DialStep::AwaitLookup }
    }

    /// Continues with the result of the service's DNS lookup.
    pub(super) fn on_resolved(
        &mut self,
        io: &mut Io,
        id: CallId,
        result: ResolveResult,
    ) -> DialStep {
        let ServiceConnState::Resolving { stale } = self.conn_state else {
            debug_assert!(false, "a call that waits for DNS has no connection");
            return DialStep::AwaitLookup;
        };
        match (result, stale) {
            (Err(fault), _) | (Ok(false), Some(fault)) => DialStep::Fail(fault),
            (Ok(_), _) => self.try_first_address(io, id, false),
        }
    }

    /// Continues with the next address after a failed dial.
    pub(super) fn on_dial_failed(&mut self, io: &mut Io, id: CallId, fault: Fault) -> DialStep {
        let ServiceConnState::Dialing { index, tried, cached, .. } = self.conn_state else {
            debug_assert!(false, "a connection is dialed only for a call that is dialing");
            return DialStep::AwaitLookup;
        };
        if self.is_in_process() {
            self.mark_disconnected();
            return DialStep::Fail(fault);
        }
        io.dns_cache.record_dial_failure(self.service, index, fault);
        self.try_address(io, id, (index + 1, tried + 1), cached, fault)
    }

    fn try_first_address(&mut self, io: &mut Io, id: CallId, cached: bool) -> DialStep {
        let first = io.dns_cache.first_address_index(self.service)
            + if self.udp { io.dns_cache.first_ipv4_index(self.service) } else { 0 };
        self.try_address(io, id, (first, 0), cached, Fault::NoSuchHost)
    }

    /// Selects the address at `index` after `tried` have failed, the last with `fault`. If none is
    /// left and the addresses came from the cache, resolves the name again before giving up.
    fn try_address(
        &mut self,
        io: &mut Io,
        id: CallId,
        (index, tried): (usize, usize),
        cached: bool,
        fault: Fault,
    ) -> DialStep {
        if let Some(to) = io.dns_cache.nth_address(self.service, index - tried, tried) {
            if io.may_reach_inspector(to) {
                return self.try_address(io, id, (index + 1, tried + 1), cached, Fault::Refused);
            }
            let conn = io.allocate_id();
            self.conn_state = ServiceConnState::Dialing { conn, index, tried, cached };
            return DialStep::Dial(conn, to);
        }
        io.dns_cache.invalidate(self.service);
        self.conn_state = ServiceConnState::Resolving { stale: Some(fault) };
        if cached && !io.resolve(self.service, Waiter::Call(id)) {
            DialStep::AwaitLookup
        } else {
            DialStep::Fail(fault)
        }
    }
}
