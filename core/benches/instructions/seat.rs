//! A minimal in-memory driver for a [`Host`] state machine.

use bytes::BytesMut;
use pico_core::host::{Action, Host, Input};
use pico_core::id::ConnId;
use pico_core::{Instant, drive};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// A host and its driver, with simulated sockets that accept all data immediately.
pub(crate) struct Driver<H: Host> {
    host: H,
    pub queues: Queues<H::Letter>,
}

/// The driver's input and output queues.
pub(crate) struct Queues<L> {
    /// Pending inputs other than received bytes.
    pub events: VecDeque<Input<L>>,
    /// Received bytes that the host has not processed yet.
    pub received: VecDeque<(ConnId, BytesMut)>,
    /// Bytes that the host has written.
    pub written: VecDeque<(ConnId, BytesMut)>,
    pub dialled: VecDeque<(ConnId, SocketAddr)>,
    pub messages: VecDeque<L>,
    /// Connections that the host has closed.
    pub closed: Vec<ConnId>,
    /// Connections whose outbox has to be written.
    writing: Vec<ConnId>,
}

impl<H: Host> Driver<H> {
    pub(crate) fn new(host: H) -> Self {
        let queues = Queues {
            events: VecDeque::new(),
            received: VecDeque::new(),
            written: VecDeque::new(),
            dialled: VecDeque::new(),
            messages: VecDeque::new(),
            closed: Vec::new(),
            writing: Vec::new(),
        };
        Self { host, queues }
    }

    /// Runs the host if it has pending input. Returns whether it ran.
    pub(crate) fn turn(&mut self, now: Instant) -> bool {
        let waits = !self.queues.events.is_empty() || !self.queues.received.is_empty();
        if waits {
            drive(&mut self.host, now, &mut self.queues);
        }
        waits
    }
}

impl<H: Host> pico_core::Driver<H> for Queues<H::Letter> {
    fn next(&mut self, host: &H) -> Option<Input<H::Letter>> {
        if let Some(event) = self.events.pop_front() {
            return Some(event);
        }
        if self.received.front().is_some_and(|(conn, _)| host.read_capacity(*conn) > 0) {
            return self.received.pop_front().map(|(conn, bytes)| Input::Received { conn, bytes });
        }
        while let Some(conn) = self.writing.last().copied() {
            if let Some(outbox) = host.outbox(conn).filter(|outbox| !outbox.is_empty()) {
                let mut bytes = BytesMut::with_capacity(outbox.len());
                outbox.pieces().for_each(|piece| bytes.extend_from_slice(piece));
                let count = bytes.len();
                self.written.push_back((conn, bytes));
                return Some(Input::Sent { conn, count });
            }
            self.writing.pop();
        }
        None
    }

    fn act(&mut self, _: &H, action: Action<H::Letter>) {
        match action {
            Action::Write(conn) => self.writing.push(conn),
            Action::Dial { conn, to, .. } => self.dialled.push_back((conn, to)),
            Action::Letter { letter: message, .. } => self.messages.push_back(message),
            Action::Resolve { ask, host, port } => {
                let result =
                    Ok(vec![SocketAddr::new(host.parse().expect("host is an IP address"), port)]);
                self.events.push_back(Input::Resolved { ask, result });
            }
            // `Read` needs no handling, because every turn checks the read capacity again.
            Action::Read(_) | Action::Note(_) | Action::Finish(_) => {}
            Action::Close(conn) => self.closed.push(conn),
            Action::Unlisten(_) | Action::Datagram { .. } | Action::Done => {
                panic!("unexpected shutdown or datagram action")
            }
        }
    }
}
