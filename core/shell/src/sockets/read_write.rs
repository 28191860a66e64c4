//! Reading from connections and writing to them, in batches.
//!
//! The system's code and the machine's each fill the processor's cache for instructions. So many sockets
//! are served in a row, and then the machine hears of them all.

use super::Sockets;
use crate::platform::{Platform, READ_MAX};
use crate::ready::Token;
use crate::wire::{Event, Stop};
use pico_core::host::{Fault, Host, Input};
use pico_core::id::ConnId;
use pico_core::{Outbox, prefetch};
use std::collections::VecDeque;
use std::{iter, mem};

/// What is read before anything is written. A turn with large bodies has several.
#[derive(Default)]
pub(super) struct Burst {
    pub(super) bytes: usize,
    /// Connections that are read on in a later one.
    pub(super) deferred: VecDeque<ConnId>,
    /// Whether the machine has had input since it was last polled, and so may have more to write.
    pub(super) unpolled: bool,
}

impl<P: Platform, L> Sockets<P, L> {
    /// Reads once from each of the first of `todo`. Those that had something stay there.
    pub(super) fn read_batch(&mut self, host: &impl Host) {
        let mut bytes = 0;
        while bytes < READ_MAX
            && self.batch.len() < BATCH
            && let Some(&Token::Read(conn)) = self.todo.front()
            && self.connections.get(conn).is_none_or(|connection| !connection.in_batch)
        {
            self.prefetch(host, self.todo.iter().map_while(Token::read));
            self.todo.pop_front();
            if self.burst.bytes >= BURST && self.defer(conn) {
                continue;
            }
            // In front of what follows from it.
            let place = self.known.len();
            match self.read(conn, host.room(conn)) {
                Ok(input) => {
                    // What is no bytes may change what the machine wants of the others.
                    bytes += if let Input::Received { bytes, .. } = &input {
                        self.burst.bytes += bytes.len();
                        bytes.len()
                    } else {
                        READ_MAX
                    };
                    self.known.insert(place, input);
                    self.batch.push(conn);
                }
                Err(Stop::Later) => self.later.push(Token::Read(conn)),
                Err(Stop::Broken(fault)) => self.lose(conn, fault),
                Err(Stop::Pending) if host.awaits_rest(conn) => {
                    self.connections
                        .get(conn)
                        .inspect(|connection| connection.acknowledge(self.turn));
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

    /// Leaves it for a later burst if it has brought much in this turn, and says so. All others are read before
    /// anything is written: a request must not go to a peer whose FIN has come.
    fn defer(&mut self, conn: ConnId) -> bool {
        let Some(connection) = self.connections.get_mut(conn) else { return false };
        connection.deferred = connection.read_in(self.turn) >= READ_MAX;
        self.burst.deferred.extend(connection.deferred.then_some(conn));
        connection.deferred
    }

    /// Turns to the next of those, if this burst has room for it.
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

    /// While the system serves the first of these, the cache fetches what the next ones need.
    fn prefetch(&self, host: &impl Host, upcoming: impl Iterator<Item = ConnId> + Clone) {
        upcoming.clone().nth(1).into_iter().for_each(|next| self.connections.prefetch_slot(next));
        prefetch::ahead(host, upcoming);
    }

    fn read(&mut self, conn: ConnId, room: usize) -> Result<Input<L>, Stop> {
        let connection = self.connections.get_mut(conn).ok_or(Stop::Pending)?;
        let open = connection.channel.is_open();
        let shakes = !open && connection.channel.is_tls();
        // Who has begun goes first: else all of a rush would be late.
        let most = if connection.channel.has_read() { 8 } else { 1 } * HANDSHAKE_STEPS;
        if shakes && self.handshake_steps >= most {
            return Err(Stop::Later);
        }
        let before = connection.read_in(self.turn);
        let found = connection.read(self.turn, room, &mut self.buffer);
        connection.in_batch = found.is_ok();
        if shakes && connection.read_in(self.turn) > before {
            self.handshake_steps += 1;
        }
        if connection.channel.is_paused() {
            self.paused.push(conn);
        }
        // What the machine wrote before can go now; so can what a wire could not send at once.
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

    /// Goes on reading where there is room again within the turn in which there was none: the
    /// machine may not have seen that we stopped, and will not say so.
    pub(super) fn resume(&mut self, host: &impl Host) -> bool {
        let mut paused = mem::take(&mut self.paused);
        for conn in paused.extract_if(.., |conn| host.room(*conn) > 0) {
            self.read_on(conn);
        }
        self.paused = paused;
        !self.todo.is_empty()
    }

    pub(super) fn read_on(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get_mut(conn)
            && connection.channel.resume()
        {
            self.todo.push_back(Token::Read(conn));
        }
    }

    /// Writes once to each of the first of `unwritten`. Those that took something stay there.
    pub(super) fn write_batch(&mut self, host: &impl Host) {
        while self.batch.len() < BATCH
            && let Some(conn) = self.unwritten.pop_front()
        {
            self.prefetch(host, iter::once(conn).chain(self.unwritten.iter().copied()));
            if let Some(count) = self.write(conn, host) {
                self.known.push_back(Input::Sent { conn, count });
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

    /// Offers an outbox to its socket, and returns how much that took, if anything.
    fn write(&mut self, conn: ConnId, host: &impl Host) -> Option<usize> {
        // The machine has yet to hear what it took: its outbox would go out twice.
        let connection =
            self.connections.get_mut(conn).filter(|one| !one.in_batch && !one.deferred)?;
        let outbox = host.outbox(conn);
        let written = connection.write(self.turn, outbox, &mut self.buffer);
        if let Ok(count) = written {
            connection.in_batch = true;
            connection.took(self.now, count, || host.min_rtt(conn));
            // The machine hears of others first.
            outbox.inspect(|outbox| outbox.commit(count));
            return Some(count);
        }
        match written {
            Ok(_) | Err(Stop::Pending) => None,
            Err(Stop::Later) => {
                self.later.push(Token::Write(conn));
                None
            }
            // The peer may have said something before it broke the connection, which is still to
            // be read: reading ends in the fault.
            Err(Stop::Broken(Fault::Reset))
                if connection.channel.is_reading() && host.room(conn) > 0 =>
            {
                self.todo.push_back(Token::Read(conn));
                None
            }
            Err(Stop::Broken(fault)) => {
                self.lose(conn, fault);
                None
            }
        }
    }

    pub(super) fn finish(&mut self, conn: ConnId, outbox: Option<&Outbox>) {
        let Some(connection) = self.connections.get_mut(conn) else { return };
        connection.channel.finish();
        if outbox.is_none_or(Outbox::is_empty) {
            // At once: should the machine close it now, or have let go of it, then all was said.
            let written = connection.write(self.turn, None, &mut self.buffer);
            if let Err(Stop::Broken(fault)) = written
                && !connection.deferred
            {
                return self.lose(conn, fault);
            }
        } else {
            connection.cork();
        }
        self.unwritten.push_back(conn);
    }
}

/// Bytes of large bodies that are read before they are written: so many are still in the processor's cache
/// then. With fewer, the writes are too short.
pub(super) const BURST: usize = 512 * 1024;
/// Sockets of one batch.
const BATCH: usize = prefetch::CACHED;
/// Steps of handshakes by TLS in one turn: one takes up to a millisecond, in which nobody else is
/// served.
const HANDSHAKE_STEPS: usize = 8;
