//! Adds inputs and actions to the trace hash. Frequent values are hashed field by field, because
//! formatting them as text would be slow.

use crate::hash::Hash;
use crate::sometimes;
use core::any::Any;
use core::fmt::Debug;
use core::hash::Hasher;
use core::net::{IpAddr, SocketAddr};
use pico_core::host::{Action, Input};
use pico_core::internal::server::ToWorker;
use pico_core::node::Message;
use pico_core::rpc::StreamEvent;

/// Adapts the trace hash to [`core::hash::Hash`]. Every integer is hashed as 64 bits, so the result
/// does not depend on the width of `usize`.
struct HashAdapter<'a>(&'a mut Hash);

impl Hasher for HashAdapter<'_> {
    fn finish(&self) -> u64 {
        self.0.sum()
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.bytes(bytes);
    }

    fn write_u8(&mut self, number: u8) {
        self.0.number(number.into());
    }

    fn write_u16(&mut self, number: u16) {
        self.0.number(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.0.number(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.0.number(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.0.number(number as u64);
    }

    fn write_isize(&mut self, number: isize) {
        self.0.number(number.unsigned_abs() as u64);
    }
}

/// Adds an input to the trace hash.
pub(super) fn input<L: Debug + 'static>(hash: &mut Hash, input: &Input<L>) {
    match input {
        Input::Accepted { conn, port, peer } => {
            add(hash, 1, (conn, port));
            address(hash, peer);
        }
        Input::Connected { conn, peer } => {
            add(hash, 2, conn);
            address(hash, peer);
        }
        Input::Unreachable { conn, fault } => add(hash, 3, (conn, fault)),
        Input::Received { conn, bytes } => {
            add(hash, 4, conn);
            hash.bytes(bytes);
        }
        Input::Eof { conn } => add(hash, 5, conn),
        Input::Sent { conn, count } => add(hash, 6, (conn, count)),
        Input::Lost { conn, fault } => add(hash, 7, (conn, fault)),
        Input::Unlistened(port) => add(hash, 8, port),
        Input::Resolved { ask, result } => {
            add(hash, 9, ask);
            match result {
                Ok(addresses) => addresses.iter().for_each(|found| address(hash, found)),
                Err(fault) => add(hash, 0, fault),
            }
        }
        Input::Datagram { from, bytes } => {
            hash.number(11);
            address(hash, from);
            hash.bytes(bytes);
        }
        Input::Wall(unix_time) => {
            hash.number(12);
            hash.number(unix_time.as_unix());
        }
        Input::Negotiated { conn, .. } => add(hash, 13, conn),
        Input::Truncated { conn } => add(hash, 14, conn),
        Input::Expiring { conn } => add(hash, 15, conn),
        Input::Letter(written) => {
            hash.number(10);
            message(hash, written);
        }
    }
}

/// Adds an action to the trace hash.
pub(super) fn action<L: Debug + 'static>(hash: &mut Hash, action: &Action<L>) {
    match action {
        Action::Dial { conn, to, .. } => {
            add(hash, 21, conn);
            address(hash, to);
        }
        Action::Resolve { ask, host, port } => {
            add(hash, 22, (ask, port));
            hash.bytes(host.as_bytes());
        }
        Action::Write(conn) => add(hash, 23, conn),
        Action::Read(conn) => add(hash, 24, conn),
        Action::Finish(conn) => add(hash, 25, conn),
        Action::Close(conn) => add(hash, 26, conn),
        Action::Unlisten(port) => add(hash, 27, port),
        Action::Datagram { to, bytes } => {
            hash.number(31);
            address(hash, to);
            hash.bytes(bytes);
        }
        Action::Letter { to, letter: written } => {
            add(hash, 28, to);
            message(hash, written);
        }
        Action::Note(event) => {
            hash.number(29);
            hash.shown(event);
        }
        Action::Done => hash.number(30),
    }
}

/// Hashes the events of calls between workers, and the size of new routing tables. Other messages
/// count only by their time, their recipient and their effects, so that restructuring them does not
/// change traces.
#[expect(clippy::wildcard_enum_match_arm, reason = "only a few messages are hashed")]
fn message<L: 'static>(hash: &mut Hash, message: &L) {
    let Some(Message::Worker(message)) = (message as &dyn Any).downcast_ref() else { return };
    match message {
        ToWorker::CallerEvent { to, call, event } => {
            sometimes!(AcrossWorkers if matches!(event, StreamEvent::Request { .. }));
            add(hash, 41, (to, call.worker, call.conn, call.serial));
            stream_event(hash, event);
        }
        ToWorker::CalleeEvent { call, event } => {
            sometimes!(NotStarted if matches!(event, StreamEvent::Reset(reset) if !reset.started));
            add(hash, 42, (call.worker, call.conn, call.serial));
            stream_event(hash, event);
        }
        ToWorker::Routes(routes) => add(hash, 43, routes.len()),
        ToWorker::RelayedRequest { to, call, event } => {
            sometimes!(AcrossWorkers);
            add(hash, 44, (to, call.worker, call.conn, call.serial));
            stream_event(hash, event);
        }
        _ => {}
    }
}

fn stream_event(hash: &mut Hash, event: &StreamEvent) {
    if let StreamEvent::Data { bytes, end } = event {
        add(hash, 45, end);
        hash.bytes(bytes);
    } else {
        hash.shown(event);
    }
}

fn add(hash: &mut Hash, kind: u64, value: impl core::hash::Hash) {
    hash.number(kind);
    value.hash(&mut HashAdapter(hash));
}

fn address(hash: &mut Hash, address: &SocketAddr) {
    hash.number(address.port().into());
    match address.ip() {
        IpAddr::V4(ip) => hash.number(u32::from(ip).into()),
        IpAddr::V6(ip) => hash.bytes(&ip.octets()),
    }
}
