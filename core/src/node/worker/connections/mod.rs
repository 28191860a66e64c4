//! A worker's table of connections, with the queues of those that must be polled or ticked.

mod entry;

pub(super) use entry::{Entry, Kind, QuotaState};

use super::io::Io;
use crate::basics::id::{ConnId, ConnMap, WorkerId};
use crate::basics::memory::Buffer;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::timers::TimerQueue;
use crate::node::connections::check::Decision;
use crate::node::connections::client::http1::Http1Connection;
use crate::node::connections::connection::{Connection, Role};
use crate::node::connections::tunnel::agent::AgentConnection;
use crate::node::connections::tunnel::outbound::OutboundLink;
use crate::node::message::CallId;
use crate::proxy::call::Call;
use core::ops::Deref;

/// The connections of a worker, by ID.
#[derive(Debug)]
pub(super) struct Connections {
    entries: ConnMap<Entry>,
    /// Client and admin connections that need to be polled.
    dirty_clients: VecDeque<ConnId>,
    /// Agent and node connections that need to be polled.
    dirty_tunnels: VecDeque<ConnId>,
    timer_queue: TimerQueue<ConnId>,
    caller_count: usize,
    peer_query_count: usize,
}

impl Connections {
    pub(super) fn new() -> Self {
        Self {
            entries: ConnMap::new(),
            dirty_clients: VecDeque::new(),
            dirty_tunnels: VecDeque::new(),
            timer_queue: TimerQueue::new(),
            caller_count: 0,
            peer_query_count: 0,
        }
    }

    pub(super) fn insert(&mut self, conn: ConnId, kind: Kind) {
        self.entries.insert(conn, Entry::new(kind));
    }

    pub(super) fn remove(&mut self, conn: ConnId) -> Option<Entry> {
        let entry = self.entries.remove(conn)?;
        self.timer_queue.forget(conn);
        self.decrement_role_count(entry.counted_role);
        Some(entry)
    }

    /// Converts an HTTP/1 client connection to another kind of client connection.
    pub(super) fn convert_http1(
        &mut self,
        conn: ConnId,
        convert: impl FnOnce(Http1Connection) -> Kind,
    ) {
        if let Some(entry) = self.entries.remove(conn) {
            self.entries.insert(conn, entry.convert_http1(convert));
        }
    }

    /// Updates the per-role connection counts to match the connection's current role.
    pub(super) fn update_role_counts(&mut self, conn: ConnId) {
        let Some(entry) = self.entries.get_mut(conn) else { return };
        let role = Some(entry.connection().role());
        let before = core::mem::replace(&mut entry.counted_role, role);
        if role != before {
            self.decrement_role_count(before);
            if let Some(count) = self.role_count(role) {
                *count += 1;
            }
        }
    }

    /// Schedules a connection for polling, because it may have new actions.
    pub(super) fn mark_dirty(&mut self, conn: ConnId) {
        let Some(entry) = self.entries.get_mut(conn) else { return };
        if !core::mem::replace(&mut entry.is_dirty, true) {
            let is_client = matches!(entry.connection().role(), Role::Client | Role::Operator);
            if is_client { &mut self.dirty_clients } else { &mut self.dirty_tunnels }
                .push_back(conn);
        }
    }

    /// Cancels the polling of the agents' connections after the first `kept` tunnels in the queue,
    /// and passes each to `postpone`.
    pub(super) fn postpone_agents(&mut self, kept: usize, mut postpone: impl FnMut(ConnId)) {
        for conn in self.dirty_tunnels.split_off(kept.min(self.dirty_tunnels.len())) {
            match self.entries.get_mut(conn) {
                Some(entry) if matches!(entry.kind, Kind::Agent(_)) => {
                    entry.is_dirty = false;
                    postpone(conn);
                }
                Some(_) | None => self.dirty_tunnels.push_back(conn),
            }
        }
    }

    /// Takes the next connection to poll. Clients precede tunnels.
    pub(super) fn next_dirty(&mut self, io: &Io) -> Option<ConnId> {
        let conn = self.dirty_clients.pop_front().or_else(|| self.dirty_tunnels.pop_front())?;
        if let Some(entry) = self.entries.get_mut(conn) {
            entry.is_dirty = false;
            entry.update_tables(io);
        }
        Some(conn)
    }

    /// Reports a connection's I/O interest to the driver, and its deadline to the timer queue.
    /// Returns `true` if that is the first change since the connection's buffers were measured.
    pub(super) fn sync_interest(&mut self, io: &mut Io, conn: ConnId) -> bool {
        let Some(entry) = self.entries.get_mut(conn) else { return false };
        entry.report_interest(conn, &mut io.actions);
        let deadline = entry.connection().deadline();
        if deadline.is_some_and(|at| entry.scheduled_deadline.is_none_or(|due| at < due)) {
            entry.scheduled_deadline = deadline;
            self.timer_queue.schedule(conn, deadline);
        }
        !core::mem::replace(&mut entry.awaits_measurement, true)
    }

    /// Adds the data that a connection holds to `buffers`, for the memory budget.
    pub(super) fn list_buffers(&mut self, conn: ConnId, buffers: &mut Vec<Buffer>) {
        if let Some(entry) = self.entries.get_mut(conn) {
            entry.awaits_measurement = false;
            entry.connection().list_buffers(buffers);
        }
    }

    /// Fires the expired timers of all connections.
    pub(super) fn tick(&mut self, io: &Io) {
        while let Some(conn) = self.timer_queue.pop(io.now()) {
            if let Some(entry) = self.entries.get_mut(conn) {
                entry.scheduled_deadline = None;
                entry.refreshed_connection(io).tick(io.now());
                self.mark_dirty(conn);
            }
        }
    }

    /// Passes an input to a connection, unless it has closed, and schedules it for polling.
    #[inline]
    pub(super) fn with_connection<T>(
        &mut self,
        io: &Io,
        conn: ConnId,
        act: impl FnOnce(&mut dyn Connection, Instant) -> T,
    ) -> Option<T> {
        let result = act(self.entries.get_mut(conn)?.refreshed_connection(io), io.now());
        self.mark_dirty(conn);
        Some(result)
    }

    /// Delivers a decision, unless the connection has closed.
    pub(super) fn deliver_decision(&mut self, io: &Io, conn: ConnId, decision: &Decision) {
        self.with_connection(io, conn, |connection, now| connection.on_decision(now, decision));
    }

    /// Applies a function to an agent's connection, and schedules the connection for polling.
    pub(super) fn with_agent(
        &mut self,
        io: &Io,
        conn: ConnId,
        act: impl FnOnce(&mut AgentConnection, Instant),
    ) {
        let Some(entry) = self.entries.get_mut(conn) else { return };
        entry.update_tables(io);
        if let Kind::Agent(agent) = &mut entry.kind {
            act(agent, io.now());
            self.mark_dirty(conn);
        }
    }

    /// Applies a function to an outbound link, and schedules the link for polling.
    pub(super) fn with_link(&mut self, conn: ConnId, act: impl FnOnce(&mut OutboundLink)) {
        if let Some(Kind::Outbound(link)) = self.kind_mut(conn) {
            act(link);
            self.mark_dirty(conn);
        }
    }

    /// Runs the closure `act` on every connection, and schedules each connection for polling.
    pub(super) fn for_each(&mut self, io: &Io, mut act: impl FnMut(&mut Entry, Instant)) {
        for conn in self.all_ids() {
            if let Some(entry) = self.entries.get_mut(conn) {
                entry.update_tables(io);
                act(entry, io.now());
            }
            self.mark_dirty(conn);
        }
    }

    /// Closes the tunnels that match a predicate, including draining ones, and aborts their calls.
    pub(super) fn disconnect_agents(
        &mut self,
        io: &Io,
        is_match: impl Fn(&AgentConnection) -> bool,
    ) {
        for conn in self.all_ids() {
            if self.agent(conn).is_some_and(&is_match) {
                self.with_agent(io, conn, AgentConnection::disconnect);
            }
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Entry> {
        self.entries.get_mut(conn)
    }

    #[inline]
    pub(super) fn kind_mut(&mut self, conn: ConnId) -> Option<&mut Kind> {
        self.entries.get_mut(conn).map(|entry| &mut entry.kind)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.timer_queue.deadline()
    }

    /// Returns the number of client and admin connections that are scheduled for polling.
    pub(super) fn dirty_client_count(&self) -> usize {
        self.dirty_clients.len()
    }

    /// Returns the number of agent and node connections that are scheduled for polling.
    pub(super) fn dirty_tunnel_count(&self) -> usize {
        self.dirty_tunnels.len()
    }

    /// Returns the number of connections that can start calls: clients, and links from other nodes.
    pub(super) const fn caller_count(&self) -> usize {
        self.caller_count
    }

    /// Returns the number of sync requests and status queries from other nodes that are in progress.
    pub(super) const fn peer_query_count(&self) -> usize {
        self.peer_query_count
    }

    /// Returns the IDs of all connections, so that the caller can change the table.
    pub(super) fn all_ids(&self) -> Vec<ConnId> {
        self.entries.ids().collect()
    }

    /// Returns the IDs of the connections that match a predicate.
    pub(super) fn select(&self, is_match: impl Fn(&Entry) -> bool) -> Vec<ConnId> {
        self.entries.iter().filter(|(_, entry)| is_match(entry)).map(|(conn, _)| conn).collect()
    }

    /// Returns the role of a connection, unless it has closed.
    pub(super) fn role(&self, conn: ConnId) -> Option<Role> {
        self.get(conn).map(|entry| entry.connection().role())
    }

    /// Returns a call that has arrived on one of the connections, if it is in flight.
    pub(super) fn call(&self, call: CallId) -> Option<&Call> {
        self.get(call.conn)?.connection().call(call.serial)
    }

    /// Passes each call that has arrived on one of the connections to `inspect`.
    pub(super) fn inspect_calls(&self, worker: WorkerId, inspect: &mut dyn FnMut(CallId, &Call)) {
        for (conn, entry) in self.entries.iter() {
            entry.connection().inspect_calls(&mut |serial, call| {
                inspect(CallId { worker, conn, serial }, call);
            });
        }
    }

    /// Returns the connection `conn` if it is an agent's.
    pub(super) fn agent(&self, conn: ConnId) -> Option<&AgentConnection> {
        if let Kind::Agent(agent) = &self.get(conn)?.kind { Some(agent) } else { None }
    }

    /// Returns the connection `conn` if it is a link to another node.
    pub(super) fn link(&self, conn: ConnId) -> Option<&OutboundLink> {
        if let Kind::Outbound(link) = &self.get(conn)?.kind { Some(link) } else { None }
    }

    const fn decrement_role_count(&mut self, role: Option<Role>) {
        if let Some(count) = self.role_count(role) {
            *count -= 1;
        }
    }

    const fn role_count(&mut self, role: Option<Role>) -> Option<&mut usize> {
        match role {
            Some(Role::Client | Role::InboundLink) => Some(&mut self.caller_count),
            Some(Role::PeerQuery) => Some(&mut self.peer_query_count),
            Some(Role::Agent | Role::Operator | Role::Peer | Role::OutboundLink) | None => None,
        }
    }
}

impl Deref for Connections {
    type Target = ConnMap<Entry>;

    fn deref(&self) -> &ConnMap<Entry> {
        &self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::connections::admit::Admission;
    use crate::node::connections::client::Client;
    use crate::node::worker::test_kit::{ADDRESS, config, conns, io};

    #[test]
    fn clients_are_polled_before_tunnels_and_count_as_callers_until_they_close() {
        let io = io(&config());
        let admission = || Admission::new(false, &io.config, &io.snapshot);
        let [tunnel, client] = conns();
        let mut table = Connections::new();
        let agent = AgentConnection::new(io.now(), ADDRESS, admission());
        table.insert(tunnel, Kind::Agent(Box::new(agent)));
        let http =
            Http1Connection::new(Client::new(io.now(), (io.id, client), ADDRESS, 0, admission()));
        table.insert(client, Kind::Http1(Box::new(http)));
        for conn in [tunnel, client, tunnel] {
            table.update_role_counts(conn);
            table.mark_dirty(conn);
        }
        let polled: Vec<_> = core::iter::from_fn(|| table.next_dirty(&io)).collect();
        assert_eq!(polled, [client, tunnel]);
        assert_eq!(table.caller_count(), 1);
        table.remove(client);
        assert_eq!(table.caller_count(), 0);
    }
}
