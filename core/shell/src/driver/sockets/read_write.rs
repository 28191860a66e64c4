//! Batched reading and writing of a driver's connections.
//!
//! The kernel's code and the state machine's code each fill the CPU's instruction cache. To switch
//! between them less often, the driver reads or writes many sockets in a row and then passes all
//! results to the state machine.

use super::Sockets;
use crate::driver::ready::Token;
use crate::sys::platform::{Platform, READ_MAX};
use crate::transport::wire::{Event, Stop};
use pico_core::Outbox;
use pico_core::host::{BATCH, Fault, Host, Input};
use pico_core::id::ConnId;
use std::collections::VecDeque;
use std::mem;

/// The state of a read burst: the reads that the driver performs before it switches to writing. An
/// event loop turn that transfers large bodies alternates between reading and writing several
/// times.
#[derive(Default)]
pub(super) struct Burst {
    pub(super) bytes: usize,
    /// Connections whose reading is postponed until the data read so far has been written.
    pub(super) deferred: VecDeque<ConnId>,
    /// Whether the state machine has received input since it was last polled, and so may have more
    /// to write.
    pub(super) unpolled: bool,
}

impl<P: Platform, L> Sockets<P, L> {
    /// Reads once from each of the next few connections in the `todo` queue. Connections that
    /// produced input stay in the queue, to be read again.
    pub(super) fn read_batch(&mut self, host: &impl Host) {
        let mut bytes = 0;
        while bytes < READ_MAX
            && self.batch.len() < BATCH
            && let Some(&Token::Read(conn)) = self.todo.front()
            && self.connections.get(conn).is_none_or(|connection| !connection.in_batch)
        {
            self.todo.pop_front();
            if self.burst.bytes >= BURST && self.defer(conn) {
                continue;
            }
            // Reading may queue further inputs as a side effect. Remember the queue position, so
            // that the read's own result can be inserted ahead of them.
            let index = self.inputs.len();
            match self.read(conn, host.room(conn)) {
                Ok(input) => {
                    // Any input other than data ends the batch, because it may change how the state
                    // machine treats the other connections.
                    bytes += if let Input::Received { bytes, .. } = &input {
                        self.burst.bytes += bytes.len();
                        bytes.len()
                    } else {
                        READ_MAX
                    };
                    self.inputs.insert(index, input);
                    self.batch.push(conn);
                }
                Err(Stop::Later) => self.later.push(Token::Read(conn)),
                Err(Stop::Broken(fault)) => self.fail_connection(conn, fault),
                Err(Stop::Pending) if host.awaits_rest(conn) => {
                    self.connections
                        .get(conn)
                        .inspect(|connection| connection.quick_ack(self.turn));
                }
                Err(Stop::Pending) => {}
            }
        }
        while let Some(conn) = self.batch.pop() {
            if let Some(connection) = self.connections.get_mut(conn) {
                connection.in_batch = false;
                self.todo.push_front(Token::Read(conn));
            }
        }
    }

    /// Postpones further reads from a connection until the driver has written its pending output.
    /// Applies only if the connection has already read [`READ_MAX`] bytes in this event loop turn.
    /// Returns whether the connection was postponed.
    ///
    /// Connections that have read less are never postponed. They are all read before anything is
    /// written, so that no request is sent to a peer whose FIN has already arrived.
    fn defer(&mut self, conn: ConnId) -> bool {
        let Some(connection) = self.connections.get_mut(conn) else { return false };
        connection.deferred = connection.bytes_read_in(self.turn) >= READ_MAX;
        self.burst.deferred.extend(connection.deferred.then_some(conn));
        connection.deferred
    }

    /// Resumes reading from the next postponed connection, unless [`BURST`] bytes have been read
    /// since the driver last switched to writing. Returns whether a connection was resumed.
    pub(super) fn read_deferred(&mut self) -> bool {
        let Burst { bytes, deferred, .. } = &mut self.burst;
        let Some(conn) = deferred.pop_front_if(|_| *bytes < BURST) else { return false };
        if let Some(connection) = self.connections.get_mut(conn) {
            connection.deferred = false;
            self.todo.push_back(Token::Read(conn));
            self.unwritten.push_back(conn);
        }
        true
    }

    fn read(&mut self, conn: ConnId, room: usize) -> Result<Input<L>, Stop> {
        let connection = self.connections.get_mut(conn).ok_or(Stop::Pending)?;
        let open = connection.channel.is_open();
        let is_handshaking = !open && connection.channel.is_tls();
        // TLS handshakes that have already started get a larger budget per turn than new ones.
        // Otherwise, when many clients connect at once, all handshakes would advance slowly and
        // time out.
        let most = if connection.channel.has_read() { 8 } else { 1 } * HANDSHAKE_STEPS;
        if is_handshaking && self.handshake_steps >= most {
            return Err(Stop::Later);
        }
        let before = connection.bytes_read_in(self.turn);
        let found = connection.read(self.turn, room, &mut self.buffer);
        connection.in_batch = found.is_ok();
        if is_handshaking && connection.bytes_read_in(self.turn) > before {
            self.handshake_steps += 1;
        }
        if connection.channel.is_paused() {
            self.paused.push(conn);
        }
        // Schedule a write if the connection has just opened, to send the output buffered so far,
        // or if the transport has unsent bytes of its own.
        let opened = matches!(found, Ok(Event::Open)) || connection.channel.is_open() != open;
        let write = opened || !connection.channel.is_flushed();
        let origin = connection.channel.origin();
        let input = found.map(|event| connection.channel.input(conn, event));
        if write {
            self.unwritten.push_back(conn);
        }
        if opened {
            self.end_handshake(conn, origin);
        }
        input
    }

    /// Resumes reading from connections that were paused in this event loop turn and for which the
    /// state machine can accept data again. The state machine may not have noticed so short a
    /// pause, in which case it does not request a read with `Action::Read`.
    pub(super) fn resume(&mut self, host: &impl Host) -> bool {
        let mut paused = mem::take(&mut self.paused);
        for conn in paused.extract_if(.., |conn| host.room(*conn) > 0) {
            self.resume_reading(conn);
        }
        self.paused = paused;
        !self.todo.is_empty()
    }

    pub(super) fn resume_reading(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(conn)
            && connection.channel.resume()
        {
            self.todo.push_back(Token::Read(conn));
        }
    }

    /// Writes once to each of the next few connections in the `unwritten` queue. Connections that
    /// accepted bytes stay in the queue, to be written again.
    pub(super) fn write_batch(&mut self, host: &impl Host) {
        while self.batch.len() < BATCH
            && let Some(conn) = self.unwritten.pop_front()
        {
            if let Some(count) = self.write(conn, host) {
                self.inputs.push_back(Input::Sent { conn, count });
                self.batch.push(conn);
            }
        }
        while let Some(conn) = self.batch.pop() {
            if let Some(connection) = self.connections.get_mut(conn) {
                connection.in_batch = false;
                self.unwritten.push_front(conn);
            }
        }
    }

    /// Writes a connection's outbox to its socket and returns the number of bytes written, if any.
    fn write(&mut self, conn: ConnId, host: &impl Host) -> Option<usize> {
        // Skip a connection that is already in this batch: the state machine has not advanced its
        // outbox yet, so the same bytes would be sent twice.
        let connection =
            self.connections.get_mut(conn).filter(|one| !one.in_batch && !one.deferred)?;
        let outbox = host.outbox(conn);
        let written = connection.write(self.turn, outbox, &mut self.buffer);
        if let Ok(count) = written {
            connection.in_batch = true;
            connection.record_write(self.now, count, || host.min_rtt(conn));
            // Mark the written bytes as committed, so that the state machine does not change them
            // or treat them as unsent. It handles other inputs before it is notified of this write.
            outbox.inspect(|outbox| outbox.commit(count));
            return Some(count);
        }
        match written {
            Ok(_) | Err(Stop::Pending) => None,
            Err(Stop::Later) => {
                self.later.push(Token::Write(conn));
                None
            }
            // The peer may have sent data before it reset the connection. Read that data first; the
            // read then ends with the same error.
            Err(Stop::Broken(Fault::Reset))
                if connection.channel.is_reading() && host.room(conn) > 0 =>
            {
                self.todo.push_back(Token::Read(conn));
                None
            }
            Err(Stop::Broken(fault)) => {
                self.fail_connection(conn, fault);
                None
            }
        }
    }

    pub(super) fn finish(&mut self, conn: ConnId, outbox: Option<&Outbox>) {
        let Some(connection) = self.connections.get_mut(conn) else { return };
        connection.channel.finish();
        if outbox.is_none_or(Outbox::is_empty) {
            // Send the FIN now, so that the shutdown is clean even if the state machine closes the
            // connection next or has already dropped it.
            let written = connection.write(self.turn, None, &mut self.buffer);
            if let Err(Stop::Broken(fault)) = written
                && !connection.deferred
            {
                return self.fail_connection(conn, fault);
            }
        } else {
            connection.cork();
        }
        self.unwritten.push_back(conn);
    }
}

/// The number of bytes of large bodies to read before switching to writing. This much data is still
/// in the CPU cache when it is written. A smaller value would make each write too small to be
/// efficient.
pub(super) const BURST: usize = 512 * 1024;
/// The number of TLS handshake steps (reads that advance a handshake) per event loop turn, after
/// which new handshakes wait. A step takes up to 1 ms, during which the worker serves no other
/// connection.
const HANDSHAKE_STEPS: usize = 8;
