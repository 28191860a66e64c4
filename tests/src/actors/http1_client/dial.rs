//! DNS lookup and connection setup for the HTTP/1.1 client.

use super::{Connection, Exit, Http1Client, Key};
use crate::actors::addresses::CONNECT;
use crate::actors::record::Outcome;
use crate::actors::workload::Target;
use core::net::SocketAddr;
use pico_core::host::{Action, Fault, Raw};
use pico_core::id::{ConnId, QueryId};

impl Http1Client {
    /// Starts a new connection for one of the client's connection slots (lanes).
    pub(super) fn connect(&mut self, lane: usize) -> ConnId {
        let conn = self.io.reserve(Raw::default(), Connection::new(lane));
        self.lanes[lane].conn = Some(conn);
        match self.config.to.clone() {
            Target::Addresses(addresses) => self.try_all(conn, addresses),
            Target::Name { host, port } => {
                let ask = self.addresses.ask();
                self.asks.insert(ask, conn);
                self.io.timers.set(Key::Connect(conn), self.io.clock.now() + CONNECT);
                self.io.actions.push_back(Action::Resolve { ask, host, port });
            }
        }
        conn
    }

    /// Handles the result of a DNS lookup.
    pub(super) fn resolved(&mut self, ask: QueryId, result: Result<Vec<SocketAddr>, Fault>) {
        let Some(conn) = self.asks.remove(&ask) else { return };
        match result {
            Ok(addresses) => self.try_all(conn, addresses),
            Err(_) => self.unreachable(conn),
        }
    }

    /// Starts connecting to the target's addresses, one at a time, until an attempt succeeds.
    fn try_all(&mut self, conn: ConnId, addresses: Vec<SocketAddr>) {
        let left = self.addresses.order(self.io.clock.now(), addresses);
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.left = left;
            self.dial(conn);
        }
    }

    fn dial(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(to) = connection.left.pop_front() else { return self.unreachable(conn) };
        connection.place.to = Some(to);
        let now = self.io.clock.now();
        let timeout = self.addresses.dial(now, to);
        self.io.timers.set(Key::Connect(conn), now + timeout);
        self.io.actions.push_back(Action::Dial { conn, to, wire: self.config.transport });
    }

    /// Records that the address of this connection attempt timed out.
    pub(super) fn mark_timed_out(&mut self, conn: ConnId) {
        if let Some(to) = self.io.conns.get(conn).and_then(|connection| connection.place.to) {
            self.addresses.mark_timed_out(self.io.clock.now(), to);
        }
    }

    /// Handles a failed connection attempt by trying the next address under a new connection ID.
    pub(super) fn unreachable(&mut self, conn: ConnId) {
        let Some(connection) = self.io.conns.get(conn) else { return };
        if connection.left.is_empty() {
            return self.finish_request(conn, Outcome::Unreachable, Exit::Gone);
        }
        let lane = connection.lane;
        let [abort, give_up] = [Key::Abort, Key::GiveUp].map(|key| self.io.timers.get(key(conn)));
        let Some(mut connection) = self.forget(conn) else { return };
        connection.place.tried.push(conn);
        let conn = self.io.reserve(connection.machine, connection.own);
        self.lanes[lane].conn = Some(conn);
        for (key, at) in [(Key::Abort(conn), abort), (Key::GiveUp(conn), give_up)] {
            if let Some(at) = at {
                self.io.timers.set(key, at);
            }
        }
        self.dial(conn);
    }

    pub(super) fn connected(&mut self, conn: ConnId) {
        self.io.timers.clear(Key::Connect(conn));
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.place.to.into_iter().for_each(|to| self.addresses.mark_reachable(to));
        }
        self.pump(conn);
    }
}
