//! Dispatches the driver's connection events by connection kind, and removes closed connections.

use super::conn::{Conn, Kind};
use super::{Agent, Alarm};
use crate::host::{self, Action, Event, Fault};
use crate::id::ConnId;

impl Agent {
    pub(super) fn connected(&mut self, conn: ConnId) {
        match self.conns.get(conn).map(|held| &held.kind) {
            Some(Kind::Uplink(uplink)) if uplink.is_dialing() => {
                self.start_handshake(conn);
                self.on_server_reached();
            }
            Some(Kind::Uplink(_)) | None => {}
            Some(Kind::Service(_)) => self.local_connected(conn),
            Some(Kind::Shared(_)) => self.shared_connected(conn),
        }
    }

    pub(super) fn unreachable(&mut self, conn: ConnId, fault: Fault) {
        let Some(held) = self.conns.get_mut(conn) else { return };
        held.lost = Some(fault);
        match &held.kind {
            Kind::Uplink(uplink) => {
                let at = uplink.registration;
                self.remove(conn);
                self.on_dial_failed(at, conn, fault.into());
            }
            Kind::Service(_) | Kind::Shared(_) => self.on_service_dial_failed(conn, fault),
        }
    }

    pub(super) fn feed(&mut self, conn: ConnId, event: Event) {
        let now = self.clock.now();
        if let Some(held) = self.conns.get_mut(conn) {
            held.feed(now, event);
            held.sync_interest(conn, &mut self.actions);
            self.mark(conn);
        }
    }

    /// Stops using a connection for new calls, because its encryption keys are approaching their
    /// usage limit. A tunnel is replaced, and a service connection closes after its calls finish.
    pub(super) fn expire(&mut self, conn: ConnId) {
        match self.conns.get_mut(conn).map(|held| &mut held.kind) {
            Some(Kind::Uplink(_)) => self.replace_tunnel(conn),
            Some(Kind::Service(service)) => service.expires = true,
            Some(Kind::Shared(_)) => self.leave_shared(conn),
            None => {}
        }
    }

    pub(super) fn lost(&mut self, conn: ConnId, fault: Fault) {
        if self.conns.get(conn).is_some_and(Conn::is_dialing) {
            return self.unreachable(conn, fault);
        }
        match self.conns.get(conn).map(|held| &held.kind) {
            Some(Kind::Uplink(_)) => self.uplink_lost(conn, fault),
            Some(Kind::Service(_)) => self.local_lost(conn, fault),
            Some(Kind::Shared(_)) => self.shared_lost(conn, fault),
            None => {}
        }
    }

    /// Removes a connection, and asks the driver to close its socket unless the socket has already
    /// failed.
    pub(super) fn remove(&mut self, conn: ConnId) {
        let Some(held) = self.conns.remove(conn) else { return };
        self.agenda.forget(Alarm::Conn(conn));
        self.ids.release(conn);
        if held.lost.is_none() {
            if held.is_idle() {
                // Close an idle connection with a FIN, because the service would treat a reset as
                // an error.
                self.actions.push_back(Action::Finish(conn));
            }
            host::close(conn, held.was_cut(), &mut self.actions);
        }
        match held.kind {
            Kind::Uplink(_) => self.uplinks = self.uplinks.saturating_sub(1),
            Kind::Service(service) => self.forget_pooled(conn, &service),
            Kind::Shared(shared) => {
                if let Some(listener) = self.listeners.get_mut(shared.listener) {
                    listener.sharing.forget(conn);
                }
            }
        }
    }
}
