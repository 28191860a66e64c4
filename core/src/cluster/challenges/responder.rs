//! The DNS server for DNS-01 challenges, over UDP and TCP.

use super::dns::{Response, Zones, encode_length};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::{Action, App, Event, Input, Io, Raw};

/// An authoritative DNS server for the [`Zones`] that it last received as a message.
#[derive(Default, Debug)]
pub struct DnsResponder {
    io: Io<Self>,
    zones: Arc<Zones>,
    /// The start of the current second, and the bytes by which UDP responses have exceeded their
    /// queries since then.
    amplification: Option<(Instant, usize)>,
}

/// The state of a TCP connection.
#[derive(Debug)]
pub struct Session {
    peer: IpAddr,
    /// The start of an incomplete query.
    received: Vec<u8>,
    queries: usize,
}

impl DnsResponder {
    fn on_datagram(&mut self, from: SocketAddr, query: &[u8]) {
        let Some(Response { complete, truncated }) = self.zones.respond(query) else { return };
        let fits = complete.len() <= UDP_BYTES_MAX
            && self.allow_amplification(complete.len().saturating_sub(query.len()));
        let bytes = if fits { complete } else { truncated }.into();
        self.io.actions.push_back(Action::Datagram { to: from, bytes });
    }

    /// Limits what the responder adds to a reflection attack, whatever the forged addresses are.
    /// A real client repeats a truncated query over TCP.
    fn allow_amplification(&mut self, bytes: usize) -> bool {
        let now = self.io.clock.now();
        self.amplification.take_if(|(start, _)| *start + Duration::from_secs(1) <= now);
        let (_, used) = self.amplification.get_or_insert((now, 0));
        let is_allowed = *used + bytes <= UDP_EXCESS_BYTES_PER_SECOND;
        if is_allowed {
            *used += bytes;
        }
        is_allowed
    }

    fn accept(&mut self, conn: ConnId, peer: IpAddr) {
        if self.io.conns.len() >= DNS_CONNECTIONS_MAX {
            self.evict();
        }
        self.io.accept(conn, Raw::default(), Session { peer, received: Vec::new(), queries: 0 });
        self.io.timers.set(conn, self.io.clock.now() + CONNECTION_TIMEOUT);
    }

    /// Closes the oldest connection of the address that has the most, so that idle connections
    /// cannot lock out the CA.
    fn evict(&mut self) {
        let Io { conns, timers, .. } = &self.io;
        let count = |peer| conns.iter().filter(|(_, other)| other.peer == peer).count();
        let victim = conns
            .iter()
            .max_by_key(|(conn, held)| (count(held.peer), core::cmp::Reverse(timers.get(*conn))));
        if let Some(conn) = victim.map(|(conn, _)| conn) {
            self.disconnect(conn);
        }
    }

    /// Answers the complete queries, each of which follows its length (RFC 1035, section 4.2.2).
    fn on_received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(held) = self.io.conns.get_mut(conn).filter(|held| !held.is_finished()) else {
            return;
        };
        let Session { received, queries, .. } = &mut held.own;
        received.extend_from_slice(bytes);
        let mut rest = received.as_slice();
        let is_done = loop {
            let Some((size, after)) = rest.split_first_chunk() else { break false };
            let size = usize::from(u16::from_be_bytes(*size));
            if size > QUERY_BYTES_MAX {
                break true;
            }
            let Some((query, after)) = after.split_at_checked(size) else { break false };
            let Some(Response { complete, .. }) = self.zones.respond(query) else { break true };
            held.machine.outbox.put(&encode_length(complete.len()));
            held.machine.outbox.put(&complete);
            rest = after;
            *queries += 1;
            if *queries == QUERIES_MAX {
                break true;
            }
        };
        *received = if is_done { Vec::new() } else { rest.to_vec() };
        if is_done {
            self.finish(conn);
        }
    }

    fn disconnect(&mut self, conn: ConnId) {
        self.io.timers.clear(conn);
        self.close(conn);
    }
}

impl App for DnsResponder {
    type Machine = Raw;
    type Own = Session;
    type Key = ConnId;
    type Letter = Arc<Zones>;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Arc<Zones>>) {
        if let Input::Letter(zones) = input {
            self.zones = zones;
        } else if let Input::Datagram { from, bytes } = input {
            self.on_datagram(from, &bytes);
        } else if let Input::Accepted { conn, peer, .. } = input {
            self.accept(conn, peer.ip());
        }
    }

    fn act(&mut self, conn: ConnId, event: Event) {
        match event {
            Event::Received(bytes) => self.on_received(conn, &bytes),
            Event::Lost(_) => self.disconnect(conn),
            Event::Eof | Event::Truncated | Event::Sent(_) => {
                let held = self.io.conns.get(conn);
                if held.is_some_and(|held| held.ended && held.machine.outbox.is_empty()) {
                    self.finish(conn);
                    self.disconnect(conn);
                }
            }
        }
    }

    fn fire(&mut self, conn: ConnId) {
        self.finish(conn);
        self.disconnect(conn);
    }
}

/// The maximum number of TCP connections.
pub const DNS_CONNECTIONS_MAX: usize = 64;
/// The maximum number of bytes per second by which all UDP responses together exceed their queries.
/// This is enough for about 70 responses with two TXT values.
pub const UDP_EXCESS_BYTES_PER_SECOND: usize = 8 << 10;
/// The maximum size of a UDP response, which clients without EDNS accept too.
const UDP_BYTES_MAX: usize = 512;
/// The maximum size of a query over TCP.
const QUERY_BYTES_MAX: usize = 1_200;
/// The maximum number of queries on one connection, which also bounds its outbox.
const QUERIES_MAX: usize = 32;
/// The maximum lifetime of a TCP connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
