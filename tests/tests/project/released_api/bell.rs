//! An example of a third-party state machine that uses only the documented API. It responds to each
//! digit with that many repetitions of `ding`.

use bytes::{Buf as _, BytesMut};
use pico_core::host::{Action, Host, Input, Port, Told};
use pico_core::id::{ConnId, ConnIds, ConnMap, Side};
use pico_core::{Instant, Machine, Outbox};
use pico_sim::choices::Choices;
use pico_sim::laws::{Event, Seen, Subject};
use std::collections::VecDeque;

/// The message that stops a [`Bell`].
#[derive(Debug)]
pub(crate) struct Silence;

/// A host that responds to each digit with that many repetitions of `ding`.
#[derive(Default)]
pub(crate) struct Bell {
    conns: ConnMap<(Outbox, Told)>,
    actions: VecDeque<Action<Silence>>,
    silent: bool,
}

impl Machine for Bell {
    type Input = Input<Silence>;
    type Action = Action<Silence>;

    fn handle(&mut self, _now: Instant, input: Input<Silence>) {
        if self.silent {
            return;
        }
        match input {
            Input::Accepted { conn, .. } => self.conns.insert(conn, Default::default()),
            Input::Received { conn, bytes } => {
                let Some((outbox, told)) = self.conns.get_mut(conn) else { return };
                for digit in bytes.iter().filter(|byte| byte.is_ascii_digit()) {
                    outbox.put(&b"ding".repeat(usize::from(digit - b'0')));
                }
                told.tell(conn, Some(outbox), ROOM, &mut self.actions);
            }
            Input::Sent { conn, count } => {
                let Some((outbox, told)) = self.conns.get_mut(conn) else { return };
                outbox.advance(count);
                told.tell(conn, Some(outbox), ROOM, &mut self.actions);
            }
            Input::Eof { conn } => {
                self.conns.remove(conn);
                self.actions.push_back(Action::Close(conn));
            }
            Input::Lost { conn, .. } => drop(self.conns.remove(conn)),
            Input::Letter(Silence) => {
                self.silent = true;
                self.conns = ConnMap::new();
                self.actions = [Action::Done].into();
            }
            _ => {}
        }
    }

    fn tick(&mut self, _now: Instant) {}

    fn poll(&mut self) -> Option<Action<Silence>> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Host for Bell {
    type Letter = Silence;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.conns.get(conn).map(|(outbox, _)| outbox)
    }

    fn room(&self, _conn: ConnId) -> usize {
        ROOM
    }
}

/// The simulated client of a [`Bell`] in the checker for state machine laws.
pub(crate) struct Visitor(ConnId);

/// An input that a [`Visitor`] generates: sending bytes, disconnecting or stopping the host.
#[derive(Debug)]
pub(crate) enum Step {
    Says(Vec<u8>),
    Leaves,
    Ends,
}

impl Subject for Visitor {
    type Machine = Bell;
    type Wire = ConnId;
    type Step = Step;

    fn new(_choices: &mut Choices<'_>, now: Instant) -> (Self, Bell) {
        let (conn, mut bell) = (ConnIds::new(Side::Accepted).issue(), Bell::default());
        let peer = ([192, 0, 2, 1], 1).into();
        bell.handle(now, Input::Accepted { conn, port: Port::Proxy, peer });
        (Self(conn), bell)
    }

    fn draw(choices: &mut Choices<'_>) -> Step {
        match choices.below(16) {
            0 => Step::Leaves,
            1 => Step::Ends,
            _ => Step::Says(choices.bytes(8).to_vec()),
        }
    }

    fn perform(&mut self, _bell: &mut Bell, _now: Instant, step: &Step) -> Vec<Event<Self>> {
        vec![match step {
            Step::Says(bytes) => Event::Bytes(self.0, bytes.clone()),
            Step::Leaves => Event::Eof(self.0),
            Step::Ends => Event::Input(Input::Letter(Silence)),
        }]
    }

    fn observe(&mut self, action: Action<Silence>, seen: &mut Seen) {
        match action {
            Action::Close(_) | Action::Done => seen.event("bell", &action),
            _ => seen.exact(&action),
        }
    }

    fn received(conn: ConnId, bytes: BytesMut) -> Input<Silence> {
        Input::Received { conn, bytes }
    }

    fn eof(conn: ConnId) -> Input<Silence> {
        Input::Eof { conn }
    }

    fn sent(conn: ConnId, count: usize) -> Input<Silence> {
        Input::Sent { conn, count }
    }

    fn wires(&self) -> Vec<ConnId> {
        vec![self.0]
    }

    fn outbox(bell: &Bell, conn: ConnId) -> Option<&Outbox> {
        bell.outbox(conn)
    }

    fn room(bell: &Bell, conn: ConnId) -> usize {
        bell.room(conn)
    }

    fn closes(action: &Action<Silence>) -> bool {
        matches!(action, Action::Done)
    }
}

const ROOM: usize = 1024;
