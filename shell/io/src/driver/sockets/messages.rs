//! A driver's incoming and outgoing messages, which it moves in batches.

use crate::driver::mail::{Mailboxes, mailbox_index};
use pico_core::host::Address;
use std::{mem, vec};

/// One state machine's access to the mailboxes of its process.
pub(crate) struct Messages<L> {
    pub(crate) mailboxes: Mailboxes<L>,
    address: Address,
    /// The rest of the batch that was last taken from the mailbox.
    incoming: Option<vec::IntoIter<L>>,
    /// The undelivered messages for each mailbox.
    outgoing: Vec<Vec<L>>,
    has_outgoing: bool,
}

/// The state machine must stop immediately.
pub(super) struct Aborted;

impl<L> Messages<L> {
    pub(super) fn new(mailboxes: Mailboxes<L>, address: Address) -> Self {
        let outgoing = (0..mailboxes.len()).map(|_| Vec::new()).collect();
        Self { mailboxes, address, incoming: None, outgoing, has_outgoing: false }
    }

    /// Returns the next message, or `None` at the end of a batch. The next call takes a new batch.
    pub(super) fn receive(&mut self) -> Result<Option<L>, Aborted> {
        if self.incoming.is_none() {
            let mut messages = Vec::new();
            if self
                .mailboxes
                .mailbox(self.address)
                .is_some_and(|own| !own.take_messages(&mut messages))
            {
                return Err(Aborted);
            }
            self.incoming = Some(messages.into_iter());
        }
        let message = self.incoming.as_mut().and_then(Iterator::next);
        if message.is_none() {
            self.incoming = None;
        }
        Ok(message)
    }

    /// Buffers a message until [`deliver`](Self::deliver) is called.
    pub(super) fn send(&mut self, to: Address, message: L) {
        if let Some(messages) = self.outgoing.get_mut(mailbox_index(to)) {
            messages.push(message);
            self.has_outgoing = true;
        }
    }

    /// Delivers the buffered messages, and returns whether there were any.
    ///
    /// The workers' mailboxes are filled first, because requests wait for those messages. The
    /// control plane fills them last: a worker that becomes ready accepts clients at once, and the
    /// other recipients must then have the revocations and the passthrough rules.
    pub(super) fn deliver(&mut self) -> bool {
        if !mem::take(&mut self.has_outgoing) {
            return false;
        }
        let count = self.outgoing.len();
        for step in 0..count {
            let index = if self.address == Address::Node { step } else { count - 1 - step };
            if !self.outgoing[index].is_empty() {
                self.mailboxes.deliver(index, &mut self.outgoing[index]);
            }
        }
        true
    }

    /// Closes the state machine's own mailbox.
    pub(crate) fn close(&self) {
        self.mailboxes.mailbox(self.address).inspect(|own| own.close());
    }
}
