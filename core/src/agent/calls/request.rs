//! The request of a call: what to pass to the service when, and whether a retry is safe.

use crate::protocols::head::{Fields, RequestHead, is_repeatable};
use crate::protocols::http1::rules;
use crate::protocols::rpc::StreamEvent;
use bytes::{Buf as _, BytesMut};
use core::net::SocketAddr;

/// The state of a call's request, across all attempts to send it.
#[derive(Debug)]
pub(crate) struct Request {
    kind: Kind,
    /// The ID of the client's connection, if it uses connection-bound authentication such as NTLM.
    client_connection_id: Option<u64>,
    /// The client's address, if the service runs in this process and sees it as its peer.
    peer: Option<SocketAddr>,
    /// The number of times that the request has been retried.
    retries: u8,
    /// The request received so far, kept until it is sent and for as long as a retry is possible.
    replay_buffer: Option<ReplayBuffer>,
    /// The response credit that the caller has granted, in bytes. Each new attempt starts with this
    /// credit.
    response_credit: usize,
    /// Whether an earlier attempt may have reached the service.
    may_have_reached_service: bool,
    /// The number of request body bytes for which the agent has returned flow-control credit to the
    /// server.
    credited_bytes: usize,
    /// During a retry, the number of request body bytes for which no credit must be returned,
    /// because an earlier attempt already returned it.
    already_credited_bytes: usize,
    /// Whether the whole request has been received.
    complete: bool,
    /// The length of an upgrade request's body. Data after the body is held until the 101 response.
    upgrade_body_len: usize,
    /// The number of those bytes that have not been sent to the service yet.
    upgrade_body_left: usize,
}

/// The class of a request, which determines whether it can be retried and how its data is
/// forwarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A request that must reach the service at most once.
    AtMostOnce,
    /// A request that can be retried even if the service may have received it.
    Repeatable,
    /// An upgrade request that the service has not yet accepted or declined. It must reach the
    /// service at most once.
    Upgrade,
    /// An upgraded connection, which carries raw bytes in both directions.
    Upgraded,
}

/// A buffered copy of a request, as far as it has been received.
#[derive(Clone, Debug)]
struct ReplayBuffer {
    head: RequestHead,
    /// Whether the request has no body.
    is_bodiless: bool,
    body: BytesMut,
    body_end: BodyEnd,
}

/// How a buffered request body ends.
#[derive(Clone, Debug)]
enum BodyEnd {
    /// The body is not complete yet.
    Open,
    /// The body is complete and has no trailers.
    End,
    /// The body is complete and ends with these trailers.
    Trailers(Fields),
}

impl Request {
    /// Creates a request. `upgrade` is the length of its body if it is an upgrade request.
    pub(super) fn new(
        head: RequestHead,
        end: bool,
        upgrade: Option<usize>,
        client_connection_id: Option<u64>,
        peer: Option<SocketAddr>,
    ) -> Self {
        let kind = match upgrade {
            Some(_) => Kind::Upgrade,
            None if is_repeatable(&head.method) => Kind::Repeatable,
            None => Kind::AtMostOnce,
        };
        Self {
            kind,
            client_connection_id,
            peer,
            retries: 0,
            replay_buffer: Some(ReplayBuffer {
                head,
                is_bodiless: end,
                body: BytesMut::new(),
                body_end: BodyEnd::Open,
            }),
            response_credit: 0,
            may_have_reached_service: false,
            credited_bytes: 0,
            already_credited_bytes: 0,
            complete: end,
            upgrade_body_len: upgrade.unwrap_or_default(),
            upgrade_body_left: upgrade.unwrap_or_default(),
        }
    }

    /// Returns the request's head, until it has been sent and a retry is no longer possible.
    pub(crate) fn head(&self) -> Option<&RequestHead> {
        self.replay_buffer.as_ref().map(|replay| &replay.head)
    }

    pub(crate) const fn client_connection_id(&self) -> Option<u64> {
        self.client_connection_id
    }

    pub(crate) const fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    pub(crate) const fn retries(&self) -> u8 {
        self.retries
    }

    pub(crate) fn is_repeatable(&self) -> bool {
        self.kind == Kind::Repeatable
    }

    /// Returns `true` for an upgrade request that the service has not yet accepted or declined.
    pub(crate) fn is_upgrade(&self) -> bool {
        self.kind == Kind::Upgrade
    }

    /// Returns `false` for upgrades, which cannot carry trailers.
    pub(crate) fn allows_trailers(&self) -> bool {
        matches!(self.kind, Kind::Repeatable | Kind::AtMostOnce)
    }

    /// Returns `true` if a request that has not been sent yet has a body.
    pub(crate) fn has_body(&self) -> bool {
        let follows = self.replay_buffer.as_ref().is_some_and(|replay| !replay.is_bodiless);
        if self.is_upgrade() { self.upgrade_body_len > 0 } else { follows }
    }

    /// Returns `true` if no attempt may have reached the service and at most `limit` body bytes are
    /// buffered.
    pub(crate) fn is_unsent_within_limit(&self, limit: usize) -> bool {
        !self.may_have_reached_service
            && self.replay_buffer.as_ref().is_some_and(|replay| replay.body.len() <= limit)
    }

    /// Returns the number of body bytes that wait for a connection, or are kept for a retry.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.replay_buffer.as_ref().map_or(0, |replay| replay.body.len())
    }

    pub(super) const fn is_complete(&self) -> bool {
        self.complete
    }

    pub(super) const fn may_have_reached_service(&self) -> bool {
        self.may_have_reached_service
    }

    /// Starts an attempt, by passing the request so far to `send`. If `keep` is set, keeps a copy
    /// for a retry.
    pub(crate) fn start_attempt(&mut self, keep: bool, mut send: impl FnMut(StreamEvent)) {
        let Some(mut replay) = self.replay_buffer.take() else {
            return debug_assert!(false, "a request without a copy cannot be sent again");
        };
        if keep || self.is_upgrade() {
            self.replay_buffer = Some(replay.clone());
        }
        send(StreamEvent::Request { head: replay.head, end: replay.is_bodiless });
        if self.response_credit > 0 {
            send(StreamEvent::Credit(self.response_credit));
        }
        if !self.is_upgrade() {
            send_body(replay.body, replay.body_end, send);
        } else if self.upgrade_body_len > 0 {
            replay.body.truncate(self.upgrade_body_len);
            self.upgrade_body_left = self.upgrade_body_len - replay.body.len();
            send(StreamEvent::Data { bytes: replay.body, end: self.upgrade_body_left == 0 });
        }
    }

    /// Splits off the start of `bytes` that belongs to the body of an upgrade request, and returns
    /// it to be passed to the service.
    pub(crate) fn split_upgrade_body(&mut self, bytes: &mut BytesMut) -> Option<StreamEvent> {
        if !self.is_upgrade() || self.upgrade_body_left == 0 {
            return None;
        }
        let piece = bytes.split_to(bytes.len().min(self.upgrade_body_left));
        self.upgrade_body_left -= piece.len();
        self.buffer(&piece, false);
        Some(StreamEvent::Data { bytes: piece, end: self.upgrade_body_left == 0 })
    }

    /// Handles a body chunk, and returns `true` if it can be passed to the service now. `sent` is
    /// `None` without an open connection, and otherwise whether the service may have read any of
    /// the request. The copy for a retry is dropped if it would exceed `limit` bytes.
    pub(crate) fn on_data(
        &mut self,
        bytes: &[u8],
        end: bool,
        sent: Option<bool>,
        limit: usize,
    ) -> bool {
        self.complete = end;
        let passes = sent.is_some() && !self.is_upgrade();
        let is_final = sent == Some(true) && !self.is_repeatable();
        let is_long = |replay: &ReplayBuffer| replay.body.len().saturating_add(bytes.len()) > limit;
        self.replay_buffer.take_if(|replay| passes && (is_final || is_long(replay)));
        self.buffer(bytes, end);
        passes
    }

    /// Handles trailers, and returns `false` if they must be ignored.
    pub(crate) fn on_trailers(&mut self, fields: &mut Fields) -> bool {
        if core::mem::replace(&mut self.complete, true) {
            return false;
        }
        rules::strip_trailers(fields);
        if let Some(replay) = &mut self.replay_buffer {
            replay.body_end = BodyEnd::Trailers(fields.clone());
        }
        true
    }

    /// Returns the response credit that the caller has granted so far.
    pub(crate) const fn response_credit(&self) -> usize {
        self.response_credit
    }

    pub(crate) const fn add_response_credit(&mut self, count: usize) {
        self.response_credit = self.response_credit.saturating_add(count);
    }

    /// Handles a 101 response, by passing the data that was held until then to `send`.
    pub(crate) fn accept_upgrade(&mut self, send: impl FnMut(StreamEvent)) {
        self.kind = Kind::Upgraded;
        if let Some(mut replay) = self.replay_buffer.take() {
            // Skip the request body, which was already sent and is not part of the upgraded
            // protocol.
            replay.body.advance(self.upgrade_body_len.min(replay.body.len()));
            send_body(replay.body, replay.body_end, send);
        }
    }

    /// Handles any other final response to an upgrade request. No raw data follows, so the request
    /// is complete once its whole body has been sent.
    pub(crate) fn decline_upgrade(&mut self) {
        if self.is_upgrade() {
            self.complete |= self.upgrade_body_left == 0;
            self.kind = Kind::AtMostOnce;
        }
    }

    /// Drops the copy for a retry. An upgrade request keeps it, because it holds the early data.
    pub(super) fn forbid_retry(&mut self) {
        if !self.is_upgrade() {
            self.replay_buffer = None;
        }
    }

    /// Handles a failed attempt, which may have reached the service if `sent` is set. Returns
    /// `true` if a retry is `wanted` and safe.
    pub(super) fn try_prepare_retry(&mut self, wanted: bool, sent: bool) -> bool {
        self.may_have_reached_service |= sent;
        let again = wanted && self.replay_buffer.is_some() && (!sent || self.is_repeatable());
        if again {
            self.already_credited_bytes = self.credited_bytes;
            self.retries += 1;
        }
        again
    }

    /// Counts body bytes that were written to the service, and returns the credit due for them.
    pub(super) fn count_written(&mut self, count: usize) -> usize {
        let known = self.already_credited_bytes.min(count);
        self.already_credited_bytes -= known;
        self.credited_bytes = self.credited_bytes.saturating_add(count - known);
        count - known
    }

    /// Appends a body chunk. The chunk is copied so that a short slice does not keep a large read
    /// buffer alive.
    ///
    /// The buffer is bounded by the initial flow-control window while no credit has been returned,
    /// and by `replay_bytes` after that.
    fn buffer(&mut self, bytes: &[u8], end: bool) {
        if let Some(replay) = &mut self.replay_buffer {
            replay.body.extend_from_slice(bytes);
            if end {
                replay.body_end = BodyEnd::End;
            }
        }
    }
}

fn send_body(body: BytesMut, tail: BodyEnd, mut send: impl FnMut(StreamEvent)) {
    let end = matches!(tail, BodyEnd::End);
    if end || !body.is_empty() {
        send(StreamEvent::Data { bytes: body, end });
    }
    if let BodyEnd::Trailers(fields) = tail {
        send(StreamEvent::Trailers(fields));
    }
}
