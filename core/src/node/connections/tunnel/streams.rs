//! Maps outgoing calls to the streams of one tunnel, and queues calls that wait for a free stream.

use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::splitmix64;
use crate::basics::stream_map::StreamMap;
use crate::basics::time::Instant;
use crate::basics::varint::to_u64;
use crate::node::connections::admit::Admission;
use crate::node::message::CallId;
use crate::protocols::http1::{framing, rules};
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::{Digest, Grant, Ticket};
use crate::protocols::rpc::{self, Reset, StreamEvent};
use crate::protocols::tcp::call::TransportProtocol;
use crate::protocols::tunnel;
use hashbrown::HashTable;

/// The outgoing calls of one tunnel that are queued or in flight.
#[derive(Default, Debug)]
pub(super) struct Streams {
    /// The calls in flight, in stream order. Most calls also end in this order.
    open: StreamMap<OpenCall>,
    /// An index from call ID to stream. It is never iterated, so hash order cannot affect behavior.
    by_call: HashTable<StreamId>,
    /// The last stream that was added to the call ID index (`by_call`). Later streams are added
    /// only when a lookup needs them, because most callers send nothing after their request.
    last_indexed: StreamId,
    /// The calls that are waiting for a free stream, oldest first.
    waiting: Queue,
}

/// A queue that takes the space of one pointer while it is empty, as on most tunnels.
#[derive(Default, Debug)]
#[allow(clippy::box_collection, reason = "the box is smaller than an empty queue")]
struct Queue(Option<Box<VecDeque<QueuedCall>>>);

impl Queue {
    fn push(&mut self, call: QueuedCall) {
        self.0.get_or_insert_default().push_back(call);
    }

    /// Removes the call that `take` selects, and frees the queue if that was the last one.
    fn remove(
        &mut self,
        take: impl FnOnce(&mut VecDeque<QueuedCall>) -> Option<QueuedCall>,
    ) -> Option<QueuedCall> {
        let call = take(self.0.as_deref_mut()?)?;
        self.0.take_if(|calls| calls.is_empty());
        Some(call)
    }

    fn iter_mut(&mut self) -> impl Iterator<Item = &mut QueuedCall> {
        self.0.as_deref_mut().into_iter().flatten()
    }

    fn len(&self) -> usize {
        self.0.as_deref().map_or(0, VecDeque::len)
    }
}

/// A call that is waiting for a free stream.
#[derive(Debug)]
struct QueuedCall {
    call: CallId,
    deadline: Instant,
    request: StreamEvent,
    /// The event that ends the queued request, if it has arrived. No body data needs to be stored,
    /// because the caller has no flow-control credit yet.
    end_event: Option<StreamEvent>,
}

/// A call in flight.
#[derive(Clone, Copy, Debug)]
struct OpenCall {
    call: CallId,
    /// Whether the caller has finished sending.
    request_done: bool,
    /// Whether the callee has finished sending.
    response_done: bool,
    is_udp: bool,
    /// Tracked only on an agent's tunnel.
    content: Content,
    /// The number of request body bytes still to forward, after which further data is dropped. Set
    /// only if the request's `Upgrade` header was removed because the callee does not support
    /// upgrades with a body.
    remaining_body_bytes: Option<u64>,
}

/// What a call carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Content {
    Http,
    Raw,
    /// The records of a resumable TCP connection, with the digest of its secret.
    Resumable(Digest),
}

impl Streams {
    /// Queues a new request to wait for a free stream, with the deadline `deadline`. An event for a
    /// call that is already queued updates that call.
    ///
    /// Returns the event if it was not queued, because its call is already in flight or the queue
    /// is full. The queue holds up to `4 * most` calls, and at most [`QUEUED_CALLS_MAX`].
    pub(super) fn enqueue(
        &mut self,
        call: CallId,
        event: StreamEvent,
        deadline: Instant,
        most: usize,
    ) -> Option<StreamEvent> {
        if self.find(call).is_some() {
            return Some(event);
        }
        let capacity = most.saturating_mul(4).min(QUEUED_CALLS_MAX);
        match event {
            StreamEvent::Request { .. } if self.waiting.len() >= capacity => return Some(event),
            StreamEvent::Request { .. } => {
                self.waiting.push(QueuedCall { call, deadline, request: event, end_event: None });
            }
            StreamEvent::Reset(_) => {
                self.waiting.remove(|calls| {
                    let index = calls.iter().position(|waiting| waiting.call == call)?;
                    calls.remove(index)
                });
            }
            StreamEvent::Data { .. } | StreamEvent::Trailers(_) => {
                let mut waiting = self.waiting.iter_mut();
                if let Some(waiting) = waiting.find(|waiting| waiting.call == call) {
                    waiting.end_event = Some(event);
                }
            }
            StreamEvent::Response { .. } | StreamEvent::Credit(_) => {}
        }
        None
    }

    /// Shortens the deadlines of queued calls, so that none is later than `until`.
    pub(super) fn cap_deadlines(&mut self, until: Instant) {
        self.waiting.iter_mut().for_each(|waiting| waiting.deadline = waiting.deadline.min(until));
    }

    /// Returns whether any call is in flight.
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns whether any call is queued.
    pub(super) fn has_queued(&self) -> bool {
        self.waiting.0.is_some()
    }

    /// Returns the number of queued calls.
    pub(super) fn queued_count(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether a call is in flight or queued.
    pub(super) fn contains(&mut self, call: CallId) -> bool {
        self.find(call).is_some() || self.waiting.iter_mut().any(|waiting| waiting.call == call)
    }

    /// Returns the call in flight that carries the connection of a ticket.
    pub(super) fn call_for_ticket(&self, ticket: Ticket) -> Option<CallId> {
        let content = Content::Resumable(ticket.secret.digest());
        self.open.iter().find(|(_, open)| open.content == content).map(|(_, open)| open.call)
    }

    /// Returns whether a stream carries a UDP flow.
    pub(super) fn is_udp(&self, stream: StreamId) -> bool {
        self.open.get(stream).is_some_and(|open| open.is_udp)
    }

    /// Returns the call that is in flight on a stream.
    pub(super) fn call_on(&self, stream: StreamId) -> Option<CallId> {
        self.open.get(stream).map(|open| open.call)
    }

    /// Dequeues the oldest call without starting it, and returns it with its events so far.
    pub(super) fn pop_queued(
        &mut self,
    ) -> Option<(CallId, impl Iterator<Item = StreamEvent> + use<>)> {
        let QueuedCall { call, request, end_event, .. } =
            self.waiting.remove(VecDeque::pop_front)?;
        Some((call, core::iter::once(request).chain(end_event)))
    }

    /// Dequeues the oldest call if the tunnel has a free stream, and returns the tunnel inputs that
    /// start it.
    pub(super) fn start_next(
        &mut self,
        tunnel: &tunnel::Machine<CallId>,
    ) -> Option<impl Iterator<Item = rpc::Input<CallId>> + use<>> {
        let QueuedCall { call, request, end_event, .. } =
            self.waiting.remove(|calls| calls.pop_front_if(|_| !tunnel.is_busy()))?;
        let request = self.on_caller_event(call, request, tunnel);
        let end_event = end_event.and_then(|event| self.on_caller_event(call, event, tunnel));
        Some(request.into_iter().chain(end_event))
    }

    /// Returns when the oldest queued call times out.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.0.as_ref()?.front().map(|waiting| waiting.deadline)
    }

    /// Removes and returns the oldest queued call if it has timed out.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<CallId> {
        let late =
            self.waiting.remove(|calls| calls.pop_front_if(|waiting| waiting.deadline <= now))?;
        Some(late.call)
    }

    /// Removes and returns all queued calls.
    pub(super) fn take_queued(&mut self) -> impl Iterator<Item = CallId> + use<> {
        self.waiting.0.take().into_iter().flat_map(|calls| *calls).map(|waiting| waiting.call)
    }

    /// Converts a caller's stream event into a tunnel input. Returns `None` if the call has ended
    /// or its request body is already complete.
    pub(super) fn on_caller_event(
        &mut self,
        call: CallId,
        mut event: StreamEvent,
        tunnel: &tunnel::Machine<CallId>,
    ) -> Option<rpc::Input<CallId>> {
        if let StreamEvent::Request { mut head, end } = event {
            let stream = tunnel.next_stream();
            let offers = !end && head.fields.get("upgrade").is_some();
            let plain = offers && !tunnel.takes_upgrade_body();
            let remaining =
                plain.then(|| framing::upgrade_body_length(&head.fields)).filter(|n| *n > 0);
            if remaining.is_some() {
                head.fields.retain(|name, _| !rules::is(name, b"upgrade"));
            }
            // Track the call only if the tunnel is open. A closing tunnel refuses every new call
            // and reuses one stream ID for all of them.
            if tunnel.is_open() {
                self.open.insert(
                    stream,
                    OpenCall {
                        call,
                        request_done: end,
                        response_done: false,
                        is_udp: offers
                            && TransportProtocol::from_request(&head)
                                == Some(TransportProtocol::Udp),
                        content: Content::Http,
                        remaining_body_bytes: remaining,
                    },
                );
            }
            return Some(rpc::Input::Open { stream, tag: call, head, end });
        }
        let stream = self.find(call)?;
        if let Some(OpenCall { remaining_body_bytes: Some(remaining), .. }) =
            self.open.get_mut(stream)
            && let StreamEvent::Data { bytes, end } = &mut event
        {
            if *remaining == 0 {
                return None;
            }
            *remaining = remaining.saturating_sub(to_u64(bytes.len()));
            *end = *remaining == 0;
        }
        self.record_end(stream, &event, |open| open.request_done = true);
        Some(rpc::Input::Say { stream, word: event })
    }

    /// Gives a service's reset of a raw stream its own reason. Agents report that reset as a lost
    /// connection, which is also the reason of all calls on a tunnel that has been lost.
    ///
    /// For a resumable connection, the reason also states whether the agent can be expected back.
    #[inline]
    pub(super) fn attribute_service_reset(
        &mut self,
        stream: StreamId,
        event: &mut StreamEvent,
        tunnel: &tunnel::Machine<CallId>,
        admission: &Admission,
    ) {
        if let StreamEvent::Response { head, .. } = event
            && head.status == http::StatusCode::SWITCHING_PROTOCOLS
            && let Some(open) = self.open.get_mut(stream)
        {
            open.content = Grant::from_headers(&head.fields)
                .map_or(Content::Raw, |grant| Content::Resumable(grant.ticket.secret.digest()));
        } else if let StreamEvent::Reset(Reset { reason: reason @ Reason::ConnectionLost, .. }) =
            event
            && tunnel.is_open()
            && self.open.get(stream).is_some_and(|open| open.content != Content::Http)
        {
            *reason = Reason::ServiceReset;
        } else if let StreamEvent::Reset(Reset { reason, .. }) = event
            && !tunnel.is_open()
            && self
                .open
                .get(stream)
                .is_some_and(|open| matches!(open.content, Content::Resumable(_)))
        {
            *reason = match (*reason, admission.is_draining()) {
                (Reason::ConnectionLost | Reason::Draining, false) => {
                    ResumeReason::PeerDisconnected.to_wire()
                }
                (Reason::Closed, _) => Reason::Forbidden,
                (other, _) => other,
            };
        }
    }

    /// Records a stream event from the callee.
    pub(super) fn on_callee_event(&mut self, stream: StreamId, event: &StreamEvent) {
        self.record_end(stream, event, |open| open.response_done = true);
    }

    /// Records whether an event ends one direction of a call or resets it, and removes the call
    /// once both directions have ended.
    fn record_end(&mut self, stream: StreamId, event: &StreamEvent, mark: impl Fn(&mut OpenCall)) {
        if is_final(event)
            && let Some(open) = self.open.get_mut(stream)
        {
            mark(open);
            if matches!(event, StreamEvent::Reset(_)) || (open.request_done && open.response_done) {
                if stream <= self.last_indexed
                    && let Ok(entry) =
                        self.by_call.find_entry(hash(open.call), |one| *one == stream)
                {
                    entry.remove();
                }
                self.open.remove(stream);
            }
        }
    }

    /// Frees the memory of the stream tables if no call is in flight.
    pub(super) fn shrink_open(&mut self) {
        if self.open.is_empty() {
            self.clear();
        }
    }

    /// Forgets all calls in flight.
    pub(super) fn clear(&mut self) {
        self.open = StreamMap::default();
        self.by_call = HashTable::new();
    }

    /// Returns the stream of a call in flight.
    fn find(&mut self, call: CallId) -> Option<StreamId> {
        let rehash = |stream: &StreamId| self.open.get(*stream).map_or(0, |open| hash(open.call));
        for (stream, open) in self.open.iter_after(self.last_indexed) {
            self.by_call.insert_unique(hash(open.call), stream, rehash);
        }
        self.last_indexed = self.last_indexed.max(self.open.id_upper_bound());
        let is = |stream: &StreamId| self.open.get(*stream).is_some_and(|open| open.call == call);
        self.by_call.find(hash(call), is).copied()
    }
}

/// Hashes a call ID deterministically. An attacker who forces collisions causes only a linear
/// search, which the tunnel's stream limit bounds.
fn hash(CallId { worker, conn, serial }: CallId) -> u64 {
    let numbers = [worker.0.into(), conn.number(), serial];
    numbers.into_iter().fold(0, |hash, number| splitmix64(hash ^ number))
}

/// Returns the events that refuse a call which its entry node has not checked. Unlike a reset, a
/// response does not make the entry node wait for another route.
pub(super) fn refuse_unchecked_call(
    is_request_complete: bool,
) -> impl Iterator<Item = StreamEvent> {
    let response =
        StreamEvent::Response { head: crate::protocols::checked::build_refusal(), end: true };
    let stop_sending = StreamEvent::Reset(Reset { reason: Reason::Closed, started: true });
    core::iter::once(response).chain((!is_request_complete).then_some(stop_sending))
}

/// Returns the stream reset that rejects a call started by the peer. On this tunnel, the peer may
/// only receive calls.
pub(super) const fn refusal_reset(stream: StreamId) -> rpc::Input<CallId> {
    let reset = Reset { reason: Reason::NotImplemented, started: false };
    rpc::Input::Say { stream, word: StreamEvent::Reset(reset) }
}

/// Returns how long a call may wait for a free stream. The wait is short if other upstreams could
/// serve the call.
pub(super) const fn queue_timeout(others: bool) -> Duration {
    if others { Duration::from_millis(100) } else { Duration::from_secs(5) }
}

/// Returns whether a stream event is the last one in its direction.
fn is_final(event: &StreamEvent) -> bool {
    match event {
        StreamEvent::Request { end, .. }
        | StreamEvent::Response { end, .. }
        | StreamEvent::Data { end, .. } => *end,
        StreamEvent::Trailers(_) | StreamEvent::Reset(_) => true,
        StreamEvent::Credit(_) => false,
    }
}

/// The maximum number of calls that wait for a stream of one tunnel.
const QUEUED_CALLS_MAX: usize = 4096;
