//! Property test harness for a tunnel. The peer is a second tunnel state machine, so most input is
//! valid. Runs are compared by what the peer decodes from the tunnel's output.

use super::{Event, Seen, Subject};
use crate::choices::{Choices, keyed};
use crate::hash::Hash;
use bytes::{Buf as _, BytesMut};
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::id::{InstanceId, StreamId};
use pico_core::rpc::{self, Identity, Reset, Role, StreamEvent};
use pico_core::tunnel::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Outbox, Reason, Seed};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The simulated caller and peer of the tunnel under test.
#[derive(Debug)]
pub struct Tunnel {
    limits: Arc<Limits>,
    local: CallTable,
    peer: Peer,
}

/// One step of a script for a tunnel.
#[derive(Debug)]
pub enum Step {
    /// The local caller performs an operation.
    Mine(Act),
    /// The peer's caller performs an operation.
    Theirs(Act),
    /// The peer sends random bytes.
    Noise(Vec<u8>),
    /// The peer sends a FIN.
    Eof,
    /// The connection is reset.
    Lost,
    /// The local caller closes the tunnel.
    Close(Reason),
    /// The socket stops accepting writes (`true`) or resumes.
    Stall(bool),
}

/// An operation on one end of a tunnel. If a variant's first field is a `usize`, it selects the
/// call. Call indexes and byte counts are reduced to valid values when the operation is performed.
#[derive(Debug)]
pub enum Act {
    /// Opens a call. `true` means that the request has no body.
    Open(bool),
    /// Sends response headers. The first flag makes the response interim (1xx). The second means
    /// that it has no body.
    Respond(usize, bool, bool),
    /// Sends up to this many body bytes. `true` ends the body.
    Data(usize, usize, bool),
    /// Ends a body with trailers.
    Trailers(usize),
    /// Resets a call.
    Reset(usize),
    /// Consumes up to this many received bytes, which returns flow-control credit.
    Take(usize, usize),
    /// Starts draining the tunnel, so that the peer opens no more calls.
    Drain,
    /// Asks the peer to open a shortcut (a direct tunnel) to the given node.
    Shortcut(InstanceId),
}

/// The state of the calls on one end of a tunnel, as tracked by its caller.
#[derive(Default, Debug)]
pub(super) struct CallTable {
    calls: BTreeMap<StreamId, Call>,
    /// Whether requests present HTTP Basic credentials.
    logs_in: bool,
}

#[derive(Debug)]
pub(super) struct Call {
    /// What the caller may send next.
    pub(super) out: Out,
    pub(super) credit: usize,
    /// The number of bytes received but not yet consumed.
    pub(super) unconsumed: usize,
    pub(super) sent: u64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Out {
    Head,
    Body,
    Ended,
}

#[derive(Debug)]
pub(super) struct Peer {
    tunnel: Machine<u32>,
    table: CallTable,
    pub(super) inbox: Vec<u8>,
    /// The peer's actions since they were last collected.
    pub(super) actions: Vec<Action<u32>>,
}

impl CallTable {
    /// Converts `act` to an input for the tunnel, or returns `None` if it is not allowed now.
    fn input(&mut self, tunnel: &Machine<u32>, act: &Act) -> Option<rpc::Input<u32>> {
        let which = match *act {
            Act::Open(end) => return tunnel.may_open().then(|| self.open(tunnel, end)),
            Act::Drain => return Some(rpc::Input::Drain),
            Act::Shortcut(entry_node) => return Some(rpc::Input::Shortcut(entry_node)),
            Act::Respond(which, ..)
            | Act::Data(which, ..)
            | Act::Trailers(which)
            | Act::Reset(which)
            | Act::Take(which, _) => which,
        };
        let at = which % self.calls.len().max(1);
        let (stream, call) = self.calls.iter_mut().nth(at)?;
        let event = call.stream_event(act, stream.0)?;
        let stream = *stream;
        if matches!(event, StreamEvent::Reset(_)) {
            self.calls.remove(&stream);
        }
        Some(rpc::Input::Say { stream, word: event })
    }

    fn open(&mut self, tunnel: &Machine<u32>, end: bool) -> rpc::Input<u32> {
        let stream = tunnel.next_stream();
        let out = if end { Out::Ended } else { Out::Body };
        self.calls.insert(stream, Call { out, credit: 0, unconsumed: 0, sent: 0 });
        let mut fields = fields();
        fields.push(b"x-pico-endpoint", b"a");
        if self.logs_in {
            fields.push(b"authorization", super::passwords::some_login(stream.0 / 2).as_bytes());
        }
        let head = RequestHead::new(Method::POST, b"/call", fields);
        let tag = u32::try_from(stream.0).expect("a script opens few calls");
        rpc::Input::Open { stream, tag, head, end }
    }

    fn track(&mut self, action: &rpc::Action<u32>) {
        match action {
            rpc::Action::Opened { stream, .. } => {
                let call = Call { out: Out::Head, credit: 0, unconsumed: 0, sent: 0 };
                self.calls.insert(*stream, call);
            }
            rpc::Action::Said { stream, word: event, .. } => {
                let Some(call) = self.calls.get_mut(stream) else { return };
                match event {
                    StreamEvent::Credit(count) => call.credit += count,
                    StreamEvent::Data { bytes, .. } => call.unconsumed += bytes.len(),
                    StreamEvent::Reset(_) => drop(self.calls.remove(stream)),
                    StreamEvent::Request { .. }
                    | StreamEvent::Response { .. }
                    | StreamEvent::Trailers(_) => {}
                }
            }
            rpc::Action::Ready(_)
            | rpc::Action::RoundTrip(_)
            | rpc::Action::PeerDrains
            | rpc::Action::Drained
            | rpc::Action::Nodes(_)
            | rpc::Action::Urls(_)
            | rpc::Action::Token(_)
            | rpc::Action::Paused(_)
            | rpc::Action::Shortcut(..)
            | rpc::Action::Closed(_) => {}
        }
    }
}

impl Call {
    /// Converts `act` to a stream event, or returns `None` if the call's state does not allow it.
    pub(super) fn stream_event(&mut self, act: &Act, key: u64) -> Option<StreamEvent> {
        match *act {
            Act::Respond(_, interim, end) if self.out == Out::Head => {
                let status = if interim { StatusCode::PROCESSING } else { StatusCode::OK };
                if !interim {
                    self.out = if end { Out::Ended } else { Out::Body };
                }
                let head = ResponseHead::new(status, b"", fields());
                Some(StreamEvent::Response { head, end: end && !interim })
            }
            Act::Data(_, len, end) if self.out == Out::Body => {
                let bytes = keyed(key, self.sent, len.min(self.credit));
                self.credit -= bytes.len();
                self.sent += bytes.len() as u64;
                if end {
                    self.out = Out::Ended;
                }
                let some = end || !bytes.is_empty();
                some.then(|| StreamEvent::Data { bytes: BytesMut::from(&bytes[..]), end })
            }
            Act::Trailers(_) if self.out == Out::Body => {
                self.out = Out::Ended;
                Some(StreamEvent::Trailers(fields()))
            }
            Act::Reset(_) => {
                Some(StreamEvent::Reset(Reset { reason: Reason::Canceled, started: true }))
            }
            Act::Take(_, most) => {
                let count = most.min(self.unconsumed);
                self.unconsumed -= count;
                (count > 0).then_some(StreamEvent::Credit(count))
            }
            Act::Open(_)
            | Act::Respond(..)
            | Act::Data(..)
            | Act::Trailers(_)
            | Act::Drain
            | Act::Shortcut(..) => None,
        }
    }
}

impl Peer {
    /// Creates the simulated remote end of a tunnel.
    pub(super) fn new(now: Instant, role: Role, limits: &Arc<Limits>) -> Self {
        let (me, seed) = (Identity::default(), Seed::from_u64(7));
        let tunnel = Machine::new(now, role, &me, &seed, Arc::clone(limits), Outbox::new());
        Self { tunnel, table: CallTable::default(), inbox: Vec::new(), actions: Vec::new() }
    }

    /// Sets whether the peer's requests present HTTP Basic credentials.
    pub(super) const fn log_in(&mut self, logs_in: bool) {
        self.table.logs_in = logs_in;
    }

    /// Delivers pending bytes to the peer, performs `act`, and returns the bytes that the peer
    /// sends.
    pub(super) fn turn(&mut self, now: Instant, act: Option<&Act>) -> Vec<u8> {
        self.tunnel.tick(now);
        let inbox = std::mem::take(&mut self.inbox);
        if !inbox.is_empty() {
            self.tunnel.handle(now, Input::Received(BytesMut::from(&inbox[..])));
        }
        self.drain();
        let input = act.and_then(|act| self.table.input(&self.tunnel, act));
        if let Some(input) = input {
            self.tunnel.handle(now, Input::Rpc(input));
        }
        self.drain();
        let mut sent = Vec::new();
        while !self.tunnel.outbox().is_empty() {
            let from = sent.len();
            self.tunnel.outbox().pieces().for_each(|piece| sent.extend_from_slice(piece));
            self.tunnel.handle(now, Input::Sent(sent.len() - from));
            self.drain();
        }
        sent
    }

    fn drain(&mut self) {
        while let Some(action) = self.tunnel.poll() {
            if let Action::Rpc(action) = &action {
                self.table.track(action);
            }
            self.actions.push(action);
        }
    }
}

impl Subject for Tunnel {
    type Machine = Machine<u32>;
    type Wire = ();
    type Step = Step;

    fn new(choices: &mut Choices, now: Instant) -> (Self, Self::Machine) {
        let window_bytes = *choices.pick(&[64 * 1024, 1000, 1]);
        let window_bytes_max = *choices.pick(&[16 * 1024 * 1024, 64 * 1024]);
        let outbox_bytes = *choices.pick(&[256 * 1024, 4096]);
        let streams = *choices.pick(&[1024, 3]);
        let limits =
            Limits { window_bytes, window_bytes_max, outbox_bytes, streams, ..Limits::default() };
        let limits = Arc::new(limits);
        let roles = if choices.chance(1, 2) {
            [Role::Dialer, Role::Acceptor]
        } else {
            [Role::Acceptor, Role::Dialer]
        };
        let [machine, tunnel] = roles.map(|role| {
            let (me, seed) = (Identity::default(), Seed::from_u64(7));
            Machine::new(now, role, &me, &seed, Arc::clone(&limits), Outbox::new())
        });
        let peer =
            Peer { tunnel, table: CallTable::default(), inbox: Vec::new(), actions: Vec::new() };
        (Self { limits, local: CallTable::default(), peer }, machine)
    }

    fn draw(choices: &mut Choices) -> Step {
        match choices.below(32) {
            0..=12 => Step::Theirs(draw_act(choices)),
            13..=26 => Step::Mine(draw_act(choices)),
            27 => Step::Noise(choices.bytes(64).to_vec()),
            28 => Step::Eof,
            29 => Step::Close(Reason::Draining),
            30 if choices.chance(1, 4) => Step::Lost,
            _ => Step::Stall(choices.chance(1, 2)),
        }
    }

    fn perform(
        &mut self,
        machine: &mut Self::Machine,
        now: Instant,
        step: &Step,
    ) -> Vec<Event<Self>> {
        let act = if let Step::Theirs(act) = step { Some(act) } else { None };
        let bytes = self.peer.turn(now, act);
        let mut events = vec![Event::Bytes((), bytes)];
        match step {
            Step::Theirs(_) => {}
            Step::Mine(act) => {
                let input = self.local.input(machine, act);
                events.splice(0..0, input.map(|input| Event::Input(Input::Rpc(input))));
            }
            Step::Noise(bytes) => events.push(Event::Bytes((), bytes.clone())),
            Step::Eof => events.push(Event::Eof(())),
            Step::Lost => events.push(Event::Input(Input::Lost)),
            Step::Close(reason) => events.push(Event::Input(Input::Close(*reason))),
            Step::Stall(on) => events.push(Event::Stall((), *on)),
        }
        events
    }

    fn observe(&mut self, action: Action<u32>, seen: &mut Seen) {
        record("mine", &action, seen);
        if let Action::Rpc(action) = &action {
            self.local.track(action);
        }
    }

    fn wrote(&mut self, _wire: (), bytes: &[u8], _seen: &mut Seen) {
        self.peer.inbox.extend_from_slice(bytes);
    }

    fn drained(&mut self, _machine: &mut Self::Machine, _now: Instant, seen: &mut Seen) {
        for action in self.peer.actions.drain(..) {
            record("peer", &action, seen);
        }
    }

    fn received(_wire: (), bytes: BytesMut) -> Input<u32> {
        Input::Received(bytes)
    }

    fn eof(_wire: ()) -> Input<u32> {
        Input::Eof
    }

    fn sent(_wire: (), count: usize) -> Input<u32> {
        Input::Sent(count)
    }

    fn wires(&self) -> Vec<()> {
        vec![()]
    }

    fn outbox(machine: &Self::Machine, _wire: ()) -> Option<&Outbox> {
        Some(machine.outbox())
    }

    fn room(machine: &Self::Machine, _wire: ()) -> usize {
        machine.read_capacity()
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all other variants are hashed via Debug")]
    fn sum_input(input: &Input<u32>, sum: &mut Hash) {
        match input {
            Input::Rpc(rpc::Input::Say { stream, word: event }) => {
                sum_stream_event(*stream, event, sum);
            }
            _ => sum.shown(input),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all other variants are hashed via Debug")]
    fn sum_action(action: &Action<u32>, sum: &mut Hash) {
        match action {
            Action::Rpc(rpc::Action::Said { stream, tag, word: event }) => {
                sum.shown(tag);
                sum_stream_event(*stream, event, sum);
            }
            _ => sum.shown(action),
        }
    }

    fn closes(action: &Action<u32>) -> bool {
        matches!(action, Action::Closed(_))
    }

    fn check(&self, machine: &Self::Machine) -> Result<(), String> {
        let (len, calls) = (machine.outbox().remaining(), machine.calls());
        // Body data may exceed the write queue's limit by about one message. Protocol replies to a
        // peer that has stopped reading may fill the queue to four times the limit.
        let len_max = self.limits.outbox_bytes * 4 + self.limits.message_bytes * 2;
        let calls_max = self.limits.streams * 2;
        if len > len_max || calls > calls_max {
            return Err(format!("{len}/{len_max} bytes queued, {calls}/{calls_max} calls"));
        }
        Ok(())
    }
}

pub(super) fn draw_act(choices: &mut Choices) -> Act {
    let which = choices.below(8);
    match choices.below(16) {
        0..=3 => Act::Open(choices.chance(1, 3)),
        4..=5 => Act::Respond(which, choices.chance(1, 4), choices.chance(1, 4)),
        6..=9 => Act::Data(which, choices.size(100_000), choices.chance(1, 4)),
        10 => Act::Trailers(which),
        11 => Act::Reset(which),
        12..=14 => Act::Take(which, choices.size(200_000)),
        _ if choices.chance(1, 4) => Act::Drain,
        _ => Act::Take(which, usize::MAX),
    }
}

fn fields() -> Fields {
    let mut fields = Fields::new();
    fields.push(b"X-Some", b"thing");
    fields
}

/// Adds a stream event to the trace hash. Data is hashed as raw bytes, because formatting it is
/// slow.
pub(crate) fn sum_stream_event(stream: StreamId, event: &StreamEvent, sum: &mut Hash) {
    sum.number(stream.0);
    if let StreamEvent::Data { bytes, end } = event {
        sum.bytes(bytes);
        sum.shown(end);
    } else {
        sum.shown(event);
    }
}

/// Records an action for comparison between runs. Each call's stream events and its flow-control
/// credit are recorded as separate sequences, so their relative order is not compared.
fn record(who: &str, action: &Action<u32>, seen: &mut Seen) {
    if let Action::Rpc(rpc::Action::Said { stream, word: event, tag }) = action {
        let lane = format!("{who} {stream:?}");
        match event {
            StreamEvent::Credit(count) => seen.count(&format!("{lane} credit"), "credit", *count),
            StreamEvent::Data { bytes, end } => {
                seen.bytes(&lane, "data", bytes);
                if *end {
                    seen.event(&lane, &"end");
                }
            }
            StreamEvent::Request { .. }
            | StreamEvent::Response { .. }
            | StreamEvent::Trailers(_)
            | StreamEvent::Reset(_) => {
                seen.event(&lane, &(tag, event));
            }
        }
    } else {
        seen.event(who, action);
    }
}
