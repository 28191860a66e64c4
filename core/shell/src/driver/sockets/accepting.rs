//! Accepting connections on a driver's listeners, and tracking their handshakes.

use super::{ACCEPT_LOG_INTERVAL, RETRY_DELAY, Sockets};
use crate::driver::acceptor::Acceptor;
use crate::driver::connection::{Socket, fault, is_connection_error};
use crate::driver::ready::Token;
use crate::log;
use crate::sys::platform::Platform;
use crate::transport::wire::{Origin, Stop, Wire};
use pico_core::host::{Host, Input, Port};
use pico_core::id::ConnId;
use pico_core::note::Distrust;
use std::mem;
use std::task::Poll;

impl<P: Platform, L> Sockets<P, L> {
    pub(super) fn accept(&mut self, index: usize) -> Result<Input<L>, Stop> {
        while self.accept_after.is_none()
            && self.should_accept(index)
            && let Some(slot) = self.acceptors.get_mut(index)
            && let Some(acceptor) = slot
        {
            let (port, handshakes) = (acceptor.port, self.handshakes.count(acceptor.port));
            if !acceptor.may_accept(self.turn) {
                return Err(Stop::Later);
            }
            match acceptor.poll_accept() {
                Poll::Pending if acceptor.closing => {
                    *slot = None;
                    if handshakes > 0 {
                        self.closed.push(port);
                        return Err(Stop::Pending);
                    }
                    return Ok(Input::Unlistened(port));
                }
                Poll::Pending => return Err(Stop::Pending),
                Poll::Ready(Ok((stream, peer))) => {
                    let conn = self.ids.issue();
                    let wire = self.wires.accepted(port);
                    let tls = matches!(wire, Wire::Tls(_));
                    if self.open(conn, Socket::Open(stream), Origin::Accepted(port, peer), wire) {
                        return Ok(Input::Accepted { conn, port, peer });
                    }
                    if tls {
                        self.handshakes.begin_tls(self.now, port, conn);
                    } else {
                        self.handshakes.begin(self.now, conn);
                    }
                }
                Poll::Ready(Err(error)) if is_connection_error(&error) => {}
                Poll::Ready(Err(error)) => {
                    self.accept_after = Some(self.now + RETRY_DELAY);
                    if self.accept_errors.tell(self.now, ACCEPT_LOG_INTERVAL).is_some() {
                        log::accept_failed(fault(&error));
                    }
                }
            }
        }
        Err(Stop::Pending)
    }

    /// Returns whether this worker should accept connections on the listener at `index`. That
    /// requires room for another handshake and, on a port shared between workers, the approval of
    /// the connection balancer. A worker listens on all of its shared ports or on none.
    fn should_accept(&mut self, index: usize) -> bool {
        let Some(Some(acceptor)) = self.acceptors.get_mut(index) else { return false };
        let connections = self.connections.len();
        let full = self.wires.is_full(self.handshakes.count(acceptor.port), connections);
        acceptor.paused = full && !acceptor.closing;
        let has_room = !acceptor.paused;
        let Some(handle) = self.balancer.as_ref().filter(|_| acceptor.is_shared()) else {
            return has_room;
        };
        let full = self.acceptors.iter().flatten().any(|one| one.is_shared() && one.paused);
        let accepts = handle.accepts(self.now, connections, full);
        match (mem::replace(&mut self.listens, accepts), accepts) {
            (false, true) => self.listen(),
            (true, false) => self.acceptors.iter_mut().flatten().for_each(Acceptor::deregister),
            (false, false) | (true, true) => {}
        }
        accepts && has_room
    }

    /// Handles the end of a handshake, successful or not, and resumes accepting on its port.
    pub(super) fn end_handshake(&mut self, conn: ConnId, origin: Origin) {
        self.handshakes.forget(conn);
        let Origin::Accepted(port, _) = origin else { return };
        if self.handshakes.count(port) == 0 {
            let over = self.closed.extract_if(.., |closed| *closed == port);
            self.inputs.extend(over.map(Input::Unlistened));
        }
        for (index, acceptor) in self.acceptors.iter_mut().enumerate() {
            if let Some(acceptor) = acceptor
                && acceptor.port == port
                && mem::take(&mut acceptor.paused)
            {
                self.todo.push_back(Token::Accept(index));
            }
        }
    }

    /// Emits a rate-limited event if the connection has failed its handshake or authentication.
    pub(super) fn report_handshake_failure(&mut self, conn: ConnId, why: Option<Distrust>) {
        if let Some(connection) = self.connections.get_mut(conn)
            && let Some(note) = self.handshakes.distrust(self.now, &mut connection.channel, why)
        {
            (self.notes)(note);
        }
    }

    pub(super) fn resume_accepting(&mut self) {
        self.accept_after = None;
        self.listen();
    }

    pub(super) fn listen(&mut self) {
        self.todo.extend((0..self.acceptors.len()).map(Token::Accept));
    }

    /// Asks some recently active connections to reconnect, so that other workers take them over. A
    /// connection is recently active if it was used in event loop turn `since` or later.
    pub(super) fn shed(&mut self, since: u64, host: &impl Host) {
        let (mut clients, mut agents) = (Vec::new(), Vec::new());
        for (conn, one) in self.connections.iter().filter(|(_, one)| one.last_turn() >= since) {
            match one.channel.origin() {
                Origin::Accepted(Port::Gossip | Port::Admin, _) | Origin::Dialled(_) => {}
                Origin::Accepted(..) if host.min_rtt(conn).is_some() => agents.push(conn),
                Origin::Accepted(Port::Proxy, _) if one.channel.is_known() => clients.push(conn),
                Origin::Accepted(..) => {}
            }
        }
        if let Some(handle) = &self.balancer {
            self.inputs.extend(handle.shed(clients, agents).map(|conn| Input::Expiring { conn }));
        }
    }

    pub(super) fn unlisten(&mut self, port: Port) {
        self.balancer.iter().for_each(|handle| handle.drain(self.now));
        let mut any = false;
        for (index, acceptor) in self.acceptors.iter_mut().enumerate() {
            if let Some(acceptor) = acceptor
                && acceptor.port == port
            {
                (acceptor.closing, any) = (true, true);
                self.todo.push_back(Token::Accept(index));
            }
        }
        if !any {
            self.inputs.push_back(Input::Unlistened(port));
        }
    }
}
