//! Records the inputs and actions that pass between a driver and its state machine.
//!
//! A [`Recorder`] wraps a state machine and sends each [`Step`] to a channel. [`replay`] feeds the
//! steps to an identically constructed state machine and checks that it behaves the same. [`seen`]
//! normalizes a recording to the parts that must not depend on how the driver splits bytes and
//! time.

mod decode;
mod view;

pub use view::{Names, Normalize, depends_on_time, seen};

use core::fmt::Debug;
use pico_core::host::{Action, Host, Input};
use pico_core::id::ConnId;
use pico_core::{Instant, Machine, Outbox, UnixTime};
use std::sync::mpsc::Sender;

/// One recorded interaction between a driver and a state machine.
#[derive(Debug)]
pub enum Step<L> {
    /// The driver called `tick`. Holds the time of the call and the state machine's deadline at
    /// that time.
    Tick(Instant, Option<Instant>),
    /// A socket accepted these bytes. The corresponding `Input::Sent` is the next step.
    Wrote(ConnId, Vec<u8>),
    /// The driver delivered this input at this time.
    Input(Instant, Input<L>),
    /// The driver polled the state machine and got this action.
    Polled(Option<Action<L>>),
}

/// Wraps a state machine and records every step.
#[derive(Debug)]
pub struct Recorder<H: Host> {
    machine: H,
    steps: Sender<Step<H::Letter>>,
}

impl<H: Host> Recorder<H> {
    /// Wraps `machine` and sends each of its steps to `steps`.
    pub const fn new(machine: H, steps: Sender<Step<H::Letter>>) -> Self {
        Self { machine, steps }
    }

    fn record(&self, step: Step<H::Letter>) {
        // Ignore send errors: the receiver may have stopped recording.
        let _ = self.steps.send(step);
    }
}

impl<H: Host> Machine for Recorder<H>
where
    H::Letter: Clone,
{
    type Input = Input<H::Letter>;
    type Action = Action<H::Letter>;

    fn handle(&mut self, now: Instant, mut input: Self::Input) {
        if let Input::Wall(unix_time) = &mut input {
            // Normalize the wall clock, so that recordings made at different times are comparable.
            *unix_time = UnixTime::from_unix(0);
        }
        if let Input::Sent { conn, count } = input {
            self.record(Step::Wrote(conn, front(self.machine.outbox(conn), count)));
        }
        self.record(Step::Input(now, copy_of_input(&input)));
        self.machine.handle(now, input);
    }

    fn tick(&mut self, now: Instant) {
        self.record(Step::Tick(now, self.machine.deadline()));
        self.machine.tick(now);
    }

    fn poll(&mut self) -> Option<Self::Action> {
        let action = self.machine.poll();
        self.record(Step::Polled(action.as_ref().map(copy_of_action)));
        action
    }

    fn deadline(&self) -> Option<Instant> {
        self.machine.deadline()
    }
}

impl<H: Host> Host for Recorder<H>
where
    H::Letter: Clone,
{
    type Letter = H::Letter;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.machine.outbox(conn)
    }

    fn holds_connections(&self) -> bool {
        self.machine.holds_connections()
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        self.machine.read_capacity(conn)
    }

    fn notice(&self, notice: pico_core::host::Notice) -> Option<H::Letter> {
        self.machine.notice(notice)
    }
}

/// Replays `steps` on `machine` and checks that it emits the same actions, writes the same bytes
/// and has the same deadlines. The error describes the first difference.
pub fn replay<H: Host>(mut machine: H, steps: &[Step<H::Letter>]) -> Result<(), String>
where
    H::Letter: Clone + Debug,
{
    for (at, step) in steps.iter().enumerate() {
        let differs = |then: &dyn Debug, now: &dyn Debug| {
            Err(format!(
                "step {at} of {} differs\n  recorded: {then:?}\n  replayed: {now:?}",
                steps.len()
            ))
        };
        match step {
            Step::Tick(now, then) => {
                if machine.deadline() != *then {
                    return differs(then, &machine.deadline());
                }
                machine.tick(*now);
            }
            Step::Wrote(conn, then) => {
                let now = front(machine.outbox(*conn), then.len());
                if now != *then {
                    return differs(&then.escape_ascii(), &now.escape_ascii());
                }
            }
            Step::Input(now, input) => machine.handle(*now, copy_of_input(input)),
            Step::Polled(then) => {
                let now = machine.poll();
                if format!("{now:?}") != format!("{then:?}") {
                    return differs(then, &now);
                }
            }
        }
    }
    Ok(())
}

/// Returns up to `count` bytes from the front of a connection's send buffer.
fn front(outbox: Option<&Outbox>, count: usize) -> Vec<u8> {
    let pieces = outbox.into_iter().flat_map(Outbox::pieces);
    pieces.flatten().copied().take(count).collect()
}

fn copy_of_input<L: Clone>(input: &Input<L>) -> Input<L> {
    match input {
        Input::Accepted { conn, port, peer } => {
            Input::Accepted { conn: *conn, port: *port, peer: *peer }
        }
        Input::Connected { conn, peer } => Input::Connected { conn: *conn, peer: *peer },
        Input::Unreachable { conn, fault } => Input::Unreachable { conn: *conn, fault: *fault },
        Input::Received { conn, bytes } => Input::Received { conn: *conn, bytes: bytes.clone() },
        Input::Negotiated { conn, certificate } => {
            Input::Negotiated { conn: *conn, certificate: certificate.clone() }
        }
        Input::Eof { conn } => Input::Eof { conn: *conn },
        Input::Truncated { conn } => Input::Truncated { conn: *conn },
        Input::Expiring { conn } => Input::Expiring { conn: *conn },
        Input::Sent { conn, count } => Input::Sent { conn: *conn, count: *count },
        Input::Lost { conn, fault } => Input::Lost { conn: *conn, fault: *fault },
        Input::Unlistened(port) => Input::Unlistened(*port),
        Input::Resolved { ask, result } => Input::Resolved { ask: *ask, result: result.clone() },
        Input::Datagram { from, bytes } => Input::Datagram { from: *from, bytes: bytes.clone() },
        Input::Wall(unix_time) => Input::Wall(*unix_time),
        Input::Letter(message) => Input::Letter(message.clone()),
    }
}

fn copy_of_action<L: Clone>(action: &Action<L>) -> Action<L> {
    match action {
        Action::Dial { conn, to, wire: transport } => {
            Action::Dial { conn: *conn, to: *to, wire: *transport }
        }
        Action::Resolve { ask, host, port } => {
            Action::Resolve { ask: *ask, host: host.clone(), port: *port }
        }
        Action::Write(conn) => Action::Write(*conn),
        Action::Read(conn) => Action::Read(*conn),
        Action::Finish(conn) => Action::Finish(*conn),
        Action::Close(conn) => Action::Close(*conn),
        Action::Unlisten(port) => Action::Unlisten(*port),
        Action::Letter { to, letter: message } => {
            Action::Letter { to: *to, letter: message.clone() }
        }
        Action::Datagram { to, bytes } => Action::Datagram { to: *to, bytes: bytes.clone() },
        Action::Note(event) => Action::Note(event.clone()),
        Action::Done => Action::Done,
    }
}
