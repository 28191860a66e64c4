//! Snapshot transfer, for replicas that are too far behind to catch up from the log entries that
//! peers retain.

use super::directory::{Fetch, FetchLimits, Page, Step};
use super::dispatch::PacketBuilder;
use super::machine::Machine;
use super::sync::SyncPurpose;
use super::wire::Message;
use crate::basics::id::{InstanceId, QueryId};
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// A snapshot fetch in progress.
#[derive(Debug)]
pub(super) struct ActiveFetch {
    fetch: Fetch,
    /// The member that serves the snapshot.
    pub(super) from: InstanceId,
    /// The sync request in flight. A response with another ID belongs to an abandoned fetch.
    request_id: Option<QueryId>,
}

impl Machine {
    pub(super) fn handle_page_request(
        &mut self,
        instance: InstanceId,
        after: Option<&EndpointId>,
        reply: &mut PacketBuilder,
    ) {
        if reply.is_datagram() {
            return;
        }
        let Some(replica) = self.directory(instance) else { return };
        let page = replica.page(after, PAGE_BYTES.min(reply.free_bytes().saturating_sub(64)));
        let head = page.head;
        let last = page.last;
        self.append(reply, &Message::Page { boot: instance, head, last, entries: page.entries });
    }

    /// Starts or queues a snapshot fetch for the endpoint log of the node `instance`. The snapshot
    /// is requested from the peer `from`, which no longer retains the log entries that this node
    /// requested.
    pub(super) fn fetch_snapshot(&mut self, from: InstanceId, instance: InstanceId, head: u64) {
        let known = self.replicas.head(instance).is_some_and(|held| held < head);
        if !known || self.replicas.fetches.contains_key(&instance) {
            return;
        }
        if self.replicas.fetches.len() >= FETCHES_MAX {
            self.replicas.queued_fetches.insert(instance, (from, head));
            return;
        }
        let fetch = Fetch::new(FetchLimits::default());
        self.replicas.fetches.insert(instance, ActiveFetch { fetch, from, request_id: None });
        self.continue_fetch(instance);
    }

    /// Starts queued snapshot fetches, up to the limit on concurrent fetches.
    pub(super) fn start_queued_fetches(&mut self) {
        while self.replicas.fetches.len() < FETCHES_MAX {
            let Some((instance, (from, head))) = self.replicas.queued_fetches.pop_first() else {
                return;
            };
            self.fetch_snapshot(from, instance, head);
        }
    }

    /// Requests the next part of a snapshot, or installs the snapshot if it is complete.
    fn continue_fetch(&mut self, instance: InstanceId) {
        let Some(ActiveFetch { fetch, from, .. }) = self.replicas.fetches.get(&instance) else {
            return;
        };
        let from = *from;
        let message = match fetch.next() {
            Ok(Step::Page { after }) => {
                Message::PageRequest { boot: instance, after: after.cloned() }
            }
            Ok(Step::Ops { after }) => Message::OpsRequest { boot: instance, after },
            Ok(Step::Done) => return self.install_snapshot(instance),
            Err(_) => {
                self.replicas.fetches.remove(&instance);
                return;
            }
        };
        let mut packet = self.start_packet(from, None);
        self.append(&mut packet, &message);
        match self.send_sync(packet, SyncPurpose::Fetch(instance)) {
            None => drop(self.replicas.fetches.remove(&instance)),
            ask => {
                if let Some(fetching) = self.replicas.fetches.get_mut(&instance) {
                    fetching.request_id = ask;
                }
            }
        }
    }

    /// Handles the response to a snapshot request. A response without usable data aborts the fetch.
    pub(super) fn handle_fetch_response(
        &mut self,
        ask: QueryId,
        instance: InstanceId,
        messages: impl Iterator<Item = Message>,
    ) {
        let Some(fetching) = self.replicas.fetches.get_mut(&instance) else { return };
        if fetching.request_id != Some(ask) {
            return;
        }
        let mut progressed = false;
        for message in messages {
            let fetch = &mut fetching.fetch;
            let result = if let Message::Page { boot: of, head, last, entries } = message {
                (of == instance).then(|| fetch.page(Page { entries, head, last }))
            } else if let Message::Ops { boot: of, first, ops } = message {
                (of == instance).then(|| fetch.ops(first, ops))
            } else if let Message::Behind { boot: of, .. } = message {
                (of == instance).then(|| fetch.behind())
            } else {
                None
            };
            let Some(result) = result else { continue };
            progressed = result.is_ok();
            // Stop once the snapshot is complete. Newer log entries arrive through normal
            // dissemination.
            if !progressed || fetching.fetch.next() == Ok(Step::Done) {
                break;
            }
        }
        if progressed {
            self.continue_fetch(instance);
        } else {
            self.replicas.fetches.remove(&instance);
        }
        self.start_queued_fetches();
    }

    fn install_snapshot(&mut self, instance: InstanceId) {
        let Some(ActiveFetch { fetch, .. }) = self.replicas.fetches.remove(&instance) else {
            return;
        };
        let Some(entry) = self.replicas.all.get_mut(instance) else { return };
        let before = entry.replica.head();
        let mut changes = Vec::new();
        if fetch.finish(&mut entry.replica, &mut changes).is_ok() {
            entry.request_deadline = None;
            let head = entry.replica.head();
            // Announce only the log's new sequence number, without any entries. Nodes that are
            // behind fetch their own snapshot.
            self.replica_advanced(instance, before.max(head), changes);
        }
    }
}

/// The maximum size of a snapshot page, in bytes.
const PAGE_BYTES: usize = 64 * 1024;
/// The maximum number of concurrent snapshot fetches.
pub(super) const FETCHES_MAX: usize = 2;
