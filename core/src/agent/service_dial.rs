//! Obtains a service connection for a call, by reusing an idle connection or dialing a new one.

use super::Agent;
use super::call::{CallId, Path};
use super::conn::{Conn, Kind};
use super::names::{Lookup, Waiter};
use super::service::ServiceConnection;
use super::shared::SharedConnection;
use crate::host::{Action, Fault, Wire};
use crate::http1::client;
use crate::id::ConnId;
use crate::note::Note;
use crate::reason::Reason;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::string::ToString as _;
use alloc::sync::Arc;

impl Agent {
    /// Assigns a call to an existing service connection, or opens a new one.
    pub(super) fn connect(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Some(service) = self.listeners.get(call.listener).map(|one| one.service) else {
            return;
        };
        let (at, http2) = (call.listener, call.http2.is_some());
        if http2 {
            self.share(at, id);
        } else if call.retries > 0 || !self.reuse(service, id) {
            self.resolve_service(id);
        }
    }

    /// Resolves the name of a call's service, and dials it if the addresses are cached.
    pub(super) fn resolve_service(&mut self, id: CallId) {
        let Some(service) = self.service_of(id) else { return };
        match self.lookup(service, Waiter::Call(id)) {
            Lookup::Known => self.dial_service(id, 0, true, Fault::NoSuchHost),
            Lookup::Waiting | Lookup::Ask(..) => {}
        }
    }

    /// Continues a call with the result of its service's DNS lookup.
    pub(super) fn service_resolved(&mut self, id: CallId, result: Result<bool, Fault>) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Path::Resolving { stale } = call.path else { return };
        match (result, stale) {
            (Err(fault), _) | (Ok(false), Some(fault)) => self.unreachable_service(id, fault),
            (Ok(_), _) => self.dial_service(id, 0, false, Fault::NoSuchHost),
        }
    }

    /// Dials the next address of a call's service. `tried` is the number of addresses that have
    /// already failed, and `fault` is the last error.
    fn dial_service(&mut self, id: CallId, tried: usize, cached: bool, fault: Fault) {
        let Some(service) = self.service_of(id) else { return };
        let Some(to) = self.names.address(service, 0, tried) else {
            return self.service_exhausted(id, cached, fault);
        };
        let due = self.clock.now() + self.limits.dial_timeout;
        let conn = self.ids.issue();
        let Some(call) = self.calls.get_mut(id) else { return };
        call.path = Path::Dialing { conn, tried, cached };
        let at = call.listener;
        let (wire, kind) = if let Some(wire) = call.http2 {
            (wire, Kind::Shared(Box::new(SharedConnection::new(at, id, due))))
        } else {
            self.track_new_connection(service, conn);
            let wire = self.listeners.get(at).map_or(Wire::Plain, |listener| listener.wire);
            (wire, Kind::Service(Box::new(ServiceConnection::new(service, at, id, due))))
        };
        self.conns.insert(conn, Conn::new(kind, wire));
        self.actions.push_back(Action::Dial { conn, to, wire });
        self.mark(conn);
    }

    /// Handles the failure of all of a service's addresses. If they came from the cache, resolves
    /// the name again before failing the call.
    fn service_exhausted(&mut self, id: CallId, cached: bool, fault: Fault) {
        let Some(service) = self.service_of(id) else { return };
        self.names.invalidate(service);
        if let Some(call) = self.calls.get_mut(id).filter(|_| cached) {
            call.path = Path::Resolving { stale: Some(fault) };
            match self.lookup(service, Waiter::Call(id)) {
                Lookup::Waiting | Lookup::Ask(..) => return,
                Lookup::Known => {}
            }
        }
        self.unreachable_service(id, fault);
    }

    pub(super) fn unreachable_service(&mut self, id: CallId, fault: Fault) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let (at, shares) = (call.listener, call.http2.is_some());
        let failed = if shares { self.on_shared_dial_failed(at, id) } else { VecDeque::from([id]) };
        let Some(listener) = self.listeners.get_mut(at).filter(|_| !failed.is_empty()) else {
            return;
        };
        if !core::mem::replace(&mut listener.unreachable, true) {
            let endpoint = listener.endpoint.to_string();
            let service = listener.name.clone();
            let note = Note::ServiceUnreachable { endpoint, service, fault };
            self.actions.push_back(Action::Note(note));
        }
        for id in failed {
            if let Some(call) = self.calls.get_mut(id) {
                let started = call.started;
                self.reset(id, Reason::ServiceUnreachable, started);
            }
        }
    }

    /// Sends the waiting call's request on a newly established HTTP/1 connection.
    pub(super) fn local_connected(&mut self, conn: ConnId) {
        let now = self.clock.now();
        let Some(local) = self.conns.get_mut(conn).and_then(Conn::service_mut) else { return };
        if local.http.is_some() {
            return;
        }
        local.http = Some(client::Machine::new(now, Arc::clone(&self.service_limits)));
        local.due = None;
        let call = local.call;
        if let Some(listener) = self.listeners.get_mut(local.listener) {
            listener.unreachable = false;
        }
        if let Some(id) = call {
            self.send_request(conn, id);
        }
    }

    /// Handles a failed attempt to connect to a service, by trying the next address.
    pub(super) fn on_service_dial_failed(&mut self, conn: ConnId, fault: Fault) {
        let call = self.conns.get_mut(conn).and_then(Conn::take_dialer);
        self.remove(conn);
        let Some(id) = call else { return };
        let Some(call) = self.calls.get_mut(id) else { return };
        match call.path {
            Path::Dialing { tried, cached, .. } => self.dial_service(id, tried + 1, cached, fault),
            Path::Resolving { .. } | Path::Open { .. } => {}
        }
    }

    fn service_of(&mut self, id: CallId) -> Option<super::names::NameId> {
        let listener = self.calls.get_mut(id)?.listener;
        self.listeners.get(listener).map(|listener| listener.service)
    }
}
