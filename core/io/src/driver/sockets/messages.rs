//! A driver's incoming and outgoing messages, which it moves in batches.

use crate::driver::mail::{Post, mailbox_index};
use pico_core::host::Address;
use std::{mem, vec};

/// One state machine's access to the mailboxes of its process.
pub(crate) struct Messages<L> {
    pub(crate) post: Post<L>,
    me: Address,
    /// The rest of the batch that was last taken from the mailbox.
    incoming: Option<vec::IntoIter<L>>,
    /// The undelivered messages for each mailbox.
    outgoing: Vec<Vec<L>>,
    has_outgoing: bool,
}

/// The state machine must stop immediately.
pub(super) struct Aborted;

impl<L> Messages<L> {
    pub(super) fn new(post: Post<L>, me: Address) -> Self {
        let outgoing = (0..post.len()).map(|_| Vec::new()).collect();
        Self { post, me, incoming: None, outgoing, has_outgoing: false }
    }

    /// Returns the next message, or `None` at the end of a batch. The next call takes a new batch.
    pub(super) fn receive(&mut self) -> Result<Option<L>, Aborted> {
        if self.incoming.is_none() {
            let mut letters = Vec::new();
            if self.post.mailbox(self.me).is_some_and(|own| !own.take_messages(&mut letters)) {
                return Err(Aborted);
            }
            self.incoming = Some(letters.into_iter());
        }
        let letter = self.incoming.as_mut().and_then(Iterator::next);
        if letter.is_none() {
            self.incoming = None;
        }
        Ok(letter)
    }

    /// Buffers a message until [`deliver`](Self::deliver) is called.
    pub(super) fn send(&mut self, to: Address, letter: L) {
        if let Some(letters) = self.outgoing.get_mut(mailbox_index(to)) {
            letters.push(letter);
            self.has_outgoing = true;
        }
    }

    /// Delivers the buffered messages, and returns whether there were any.
    ///
    /// The workers' mailboxes are filled before the token verifier's. With the released `Node` and
    /// `Worker`, a worker must count the tunnels that a revocation affects before the verifier
    /// handles the same revocation and causes them to close.
    pub(super) fn deliver(&mut self) -> bool {
        if !mem::take(&mut self.has_outgoing) {
            return false;
        }
        for (index, letters) in self.outgoing.iter_mut().enumerate().rev() {
            if !letters.is_empty() {
                self.post.deliver(index, letters);
            }
        }
        true
    }

    /// Closes the state machine's own mailbox.
    pub(crate) fn close(&self) {
        self.post.mailbox(self.me).inspect(|own| own.close());
    }
}
