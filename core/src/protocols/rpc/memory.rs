//! Charges the windows and send queues of a tunnel's streams to the process's memory budget.

use super::machine::Machine;
use super::stream::Stream;
use crate::basics::id::StreamId;
use crate::basics::memory::{Account, Buffer, BufferOwner, Growth, MemoryBudget};
use crate::basics::outbox::COPY_MAX;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;

/// The accounts to which a connection's streams are charged.
#[derive(Debug)]
pub(crate) enum Accounting {
    /// Only the connection's own limits apply.
    Off,
    /// All streams belong to the endpoint of an agent's tunnel.
    Tunnel(MemoryBudget, Account),
    /// Each stream of a link between nodes belongs to the tenant or endpoint that its group names.
    Link(MemoryBudget),
}

impl Accounting {
    /// Returns the budget and the account of a stream.
    pub(super) fn of<T>(&self, stream: &Stream<T>) -> Option<(&MemoryBudget, Account)> {
        match self {
            Self::Off => None,
            Self::Tunnel(budget, account) => Some((budget, *account)),
            Self::Link(budget) => {
                Some((budget, Account::for_party(stream.group.as_deref().unwrap_or_default())))
            }
        }
    }

    /// Copies a chunk out of its read buffer if memory is short. A chunk that waits for a stalled
    /// peer would otherwise keep the whole buffer, most of which other streams have consumed.
    #[inline]
    pub(super) fn unshare_if_tight(&self, bytes: &mut BytesMut) {
        if bytes.len() > COPY_MAX
            && let Self::Tunnel(budget, _) | Self::Link(budget) = self
            && budget.is_tight()
        {
            *bytes = BytesMut::from(&bytes[..]);
        }
    }

    /// Creates an empty reservation for one of a stream's windows.
    pub(super) fn new_growth<T>(&self, stream: &Stream<T>) -> Option<Growth> {
        self.of(stream).map(|(budget, account)| Growth::new(budget, account))
    }
}

impl<T: Copy> Machine<T> {
    /// Adds the send queues that hold data to `buffers`.
    pub(crate) fn list_send_queues(&self, buffers: &mut Vec<Buffer>) {
        for id in self.sender.queued_streams() {
            let Some(stream) = self.streams.get(id) else { continue };
            buffers.push(Buffer {
                owner: BufferOwner::Stream(id),
                account: self.accounting.of(stream).map(|(_, account)| account),
                bytes: stream.send_queue.len(),
                progress: stream.bytes_submitted,
            });
        }
    }

    /// Resets a stream at both sides because memory is short, and discards its queued data.
    pub(crate) fn shed_stream(&mut self, id: StreamId) {
        if self.streams.get(id).is_some() {
            self.abort(id, Reason::Overloaded);
        }
    }
}
