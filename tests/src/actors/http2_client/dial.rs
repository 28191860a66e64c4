//! DNS lookup, connection setup and shutdown for the HTTP/2 client.

use super::{Http2Client, Key};
use crate::actors::addresses::CONNECT;
use crate::actors::record::Outcome;
use crate::actors::workload::Target;
use core::net::SocketAddr;
use pico_core::host::{Action, App as _, Held};
use pico_core::http2::client as http2;
use pico_core::id::ConnId;
use std::collections::VecDeque;
use std::sync::Arc;

/// The remote address of a connection, and the state of its connection attempts.
#[derive(Debug, Default)]
pub struct Connection {
    /// Addresses that have not been tried yet.
    left: VecDeque<SocketAddr>,
    pub(super) tried: Vec<ConnId>,
    pub(super) to: Option<SocketAddr>,
}

impl Http2Client {
    /// Starts a new connection.
    pub(super) fn connect(&mut self) {
        let conn = self.reserve(Connection::default());
        match self.config.to.clone() {
            Target::Addresses(all) => self.dial_all(conn, all),
            Target::Name { host, port } => {
                let ask = self.addresses.ask();
                self.asks.insert(ask, conn);
                self.io.timers.set(Key::Connect(conn), self.io.clock.now() + CONNECT);
                self.io.actions.push_back(Action::Resolve { ask, host, port });
            }
        }
    }

    fn reserve(&mut self, connection: Connection) -> ConnId {
        let http = http2::Machine::new(self.io.clock.now(), Arc::clone(&self.limits));
        let conn = self.io.reserve(http, connection);
        self.latest = Some(conn);
        conn
    }

    pub(super) fn dial_all(&mut self, conn: ConnId, all: Vec<SocketAddr>) {
        let left = self.addresses.order(self.io.clock.now(), all);
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.left = left;
            self.dial(conn);
        }
    }

    fn dial(&mut self, conn: ConnId) {
        let now = self.io.clock.now();
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        let Some(to) = connection.left.pop_front() else { return self.unreachable(conn) };
        connection.to = Some(to);
        let timeout = self.addresses.dial(now, to);
        self.io.timers.set(Key::Connect(conn), now + timeout);
        self.io.actions.push_back(Action::Dial { conn, to, wire: self.config.transport });
    }

    /// Handles a failed connection attempt by trying the next address under a new connection ID.
    pub(super) fn unreachable(&mut self, conn: ConnId) {
        self.io.timers.clear(Key::Connect(conn));
        self.asks.retain(|_, asker| *asker != conn);
        if self.io.conns.get(conn).is_some_and(|connection| connection.left.is_empty()) {
            for id in core::mem::take(&mut self.waiting) {
                self.finish_request(id, Outcome::Unreachable);
            }
            self.io.forget(conn);
        } else if let Some(held) = self.io.forget(conn) {
            let mut connection = held.own;
            connection.tried.push(conn);
            let conn = self.reserve(connection);
            self.dial(conn);
        }
    }

    /// Closes all connections after the last request has finished.
    pub(super) fn leave(&mut self) {
        for conn in self.io.conns.iter().map(|(conn, _)| conn).collect::<Vec<_>>() {
            if self.io.conns.get(conn).is_some_and(Held::is_open) {
                self.io.say(conn, http2::Input::Drain);
                self.run(conn);
            } else {
                self.io.timers.clear(Key::Connect(conn));
                self.asks.retain(|_, asker| *asker != conn);
                self.close(conn);
            }
        }
    }
}
