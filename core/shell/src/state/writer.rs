//! Writes a node's records on a thread of their own, so that a slow disk delays no requests.

use super::{RevocationsFile, StateDir};
use crate::log;
use pico_core::event::Event;
use pico_core::host::{Action, Host, Input};
use pico_core::id::ConnId;
use pico_core::internal::history::Delivery;
use pico_core::internal::records::Batch;
use pico_core::internal::server::{Message, Node};
use pico_core::{Instant, Machine, Outbox};
use std::io;
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};

/// A control plane whose messages to storage go to the state directory and the revocations file,
/// if it has any. Dropping it waits for the pending writes.
pub(crate) struct StoringNode {
    node: Node,
    /// The channel needs no limit, because the node waits for the result of each batch.
    writer: Option<(Sender<Batch>, JoinHandle<()>)>,
    webhook: Option<Sender<Delivery>>,
}

impl StoringNode {
    /// Starts the thread that writes to `dir` and `file`. It calls `report` with the success of each
    /// batch.
    pub(crate) fn new(
        node: Node,
        (mut dir, mut file): (Option<StateDir>, Option<RevocationsFile>),
        report: impl Fn(bool) + Send + 'static,
    ) -> io::Result<Self> {
        if dir.is_none() && file.is_none() {
            return Ok(Self { node, writer: None, webhook: None });
        }
        let (sender, batches) = mpsc::channel();
        let thread = thread::Builder::new().name("pico-state".into()).spawn(move || {
            let mut failing = false;
            for batch in batches {
                let in_dir = dir.as_mut().map_or(Ok(()), |dir| dir.write(&batch));
                let in_dir = in_dir.inspect_err(|why| log::state_unsaved(why));
                let in_file = file.as_mut().map_or(Ok(()), |file| file.write(&batch));
                let in_file = in_file.inspect_err(|why| log::revocations_unsaved(why));
                let failed = in_dir.and(in_file).is_err();
                if std::mem::replace(&mut failing, failed) && !failed {
                    log::state_saved();
                }
                log::flush();
                report(!failing);
            }
        })?;
        Ok(Self { node, writer: Some((sender, thread)), webhook: None })
    }

    /// Passes the node's requests for the webhook to `webhook`.
    pub(crate) fn with_webhook(mut self, webhook: Option<Sender<Delivery>>) -> Self {
        self.webhook = webhook;
        self
    }

    /// Returns the node's records.
    pub(crate) fn records(&self) -> &pico_core::internal::records::Machine {
        self.node.records()
    }
}

impl Machine for StoringNode {
    type Input = Input<Message>;
    type Action = Action<Message>;

    fn handle(&mut self, now: Instant, input: Self::Input) {
        self.node.handle(now, input);
    }

    fn tick(&mut self, now: Instant) {
        self.node.tick(now);
        // Deliveries start only in `tick`.
        while let Some(webhook) = &self.webhook
            && let Some(delivery) = self.node.poll_delivery()
        {
            _ = webhook.send(delivery);
        }
    }

    fn poll(&mut self) -> Option<Self::Action> {
        loop {
            match (self.node.poll()?, &self.writer) {
                (Action::Letter { letter: Message::Storage(batch), .. }, Some((sender, _))) => {
                    sender.send(batch).expect("the writer runs until the channel closes");
                }
                (action, _) => return Some(action),
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.node.deadline()
    }
}

impl Host for StoringNode {
    type Letter = Message;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.node.outbox(conn)
    }

    fn room(&self, conn: ConnId) -> usize {
        self.node.room(conn)
    }

    fn poll_event(&mut self) -> Option<Event> {
        self.node.poll_event()
    }
}

impl Drop for StoringNode {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.writer.take() {
            drop(sender);
            _ = thread.join();
        }
    }
}
