//! A snapshot of the calls that a draining worker may wait for.

use crate::basics::prelude::*;
use crate::basics::time::{Instant, SHORT_REQUEST};
use crate::node::connections::connection::Role;
use crate::node::worker::connections::{Connections, Entry, Kind};
use crate::proxy::call::Record;
use crate::proxy::drain::{CallKind, OpenCall};

/// What the clients of a worker are doing.
#[derive(Default, Debug)]
pub(in crate::node::worker) struct Survey {
    oldest_request: Option<Duration>,
    pub(super) youngest_request: Option<Duration>,
    /// The requests, and the sessions that cannot move to another node.
    pub(super) calls: Vec<OpenCall>,
    /// Whether a client or another node may be about to send a request, or may still be reading a
    /// response. Data for a closed socket causes a reset, which can discard that response.
    pub(super) has_active_connection: bool,
}

impl Survey {
    /// Surveys a worker's clients, including those that have left an unsent request body behind.
    pub(in crate::node::worker) fn new(
        now: Instant,
        conns: &mut Connections,
        has_unsent_bodies: bool,
    ) -> Self {
        let mut survey = Self::default();
        for entry in conns.values_mut() {
            let role = entry.connection().role();
            if matches!(role, Role::Client | Role::InboundLink) {
                survey.add_connection(now, entry);
            }
        }
        if has_unsent_bodies {
            // The client has left before the service has read the body, so the service is slow.
            survey.add_request(Duration::MAX);
        }
        survey
    }

    pub(super) const fn oldest_request(&self) -> Option<Duration> {
        self.oldest_request
    }

    fn add_connection(&mut self, now: Instant, entry: &mut Entry) {
        let silence = now.since(entry.last_io);
        let connection = entry.connection_mut();
        let mut unseen_requests = connection.calls_in_flight();
        let mut has_session = false;
        if unseen_requests > 0 {
            connection.visit_calls(&mut |call| {
                unseen_requests = unseen_requests.saturating_sub(1);
                if is_session(&call.record, now, silence) {
                    has_session = true;
                    if !call.record.is_udp && !call.record.is_resumable {
                        let is_upgraded = call.record.status == 101 && !call.record.is_tcp();
                        let kind = if is_upgraded { CallKind::Upgraded } else { CallKind::Stream };
                        self.calls.push(OpenCall { age: call.record.age(now), kind });
                    }
                } else {
                    self.add_request(call.record.age(now));
                }
            });
        }
        // A request has no call yet while it waits for a check, such as that of a password.
        if unseen_requests > 0 {
            self.add_request(silence);
        }
        let has_output = connection.outbox().is_some_and(|outbox| !outbox.is_empty());
        self.has_active_connection |= !has_session && (has_output || silence < SILENCE);
        // The other node abandons its calls as soon as gossip reports that this node has left, and
        // gossip can overtake a response that TCP retransmits.
        self.has_active_connection |=
            matches!(&entry.kind, Kind::Inbound(link) if link.awaits_confirmation());
    }

    pub(super) fn add_request(&mut self, age: Duration) {
        self.oldest_request = self.oldest_request.max(Some(age));
        self.youngest_request = Some(self.youngest_request.map_or(age, |other| other.min(age)));
        self.calls.push(OpenCall { age, kind: CallKind::Request });
    }
}

/// Returns whether a call lasts until its client leaves, so that waiting would not save it.
///
/// A plain TCP connection does not reveal that. It counts as a request while it carries data, and
/// is either new or a bulk transfer.
fn is_session(record: &Record, now: Instant, silence: Duration) -> bool {
    if !record.is_tcp() || record.status != 101 {
        return record.is_open_ended();
    }
    let age = record.age(now);
    let bytes = record.bytes_in.saturating_add(record.bytes_out);
    let is_transfer = age < SHORT_REQUEST || bytes / age.as_secs().max(1) >= BULK_BYTES_PER_SECOND;
    record.is_udp || record.is_resumable || !is_transfer || silence >= SILENCE
}

/// The time without data after which a connection is not waited for. It covers a round trip to
/// almost any client.
pub(super) const SILENCE: Duration = Duration::from_millis(500);
/// The average rate from which a TCP connection is a transfer, and not an interactive session.
const BULK_BYTES_PER_SECOND: u64 = 64 << 10;
