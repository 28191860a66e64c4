//! The trace of a run: a hash of all inputs and actions, and an optional step-by-step log.

use super::{MachineId, walk};
use crate::gossip::describe;
use crate::hash::Hash;
use core::fmt::{self, Debug, Write as _};
use pico_core::Instant;
use pico_core::host::{Action, Input};
use pico_core::id::ConnId;

/// A running hash of every input and action, with its time and state machine. Can also keep a full
/// log.
#[derive(Debug, Default)]
pub struct Trace {
    hash: Hash,
    record: Option<Vec<Step>>,
    inputs: u64,
    turn: u64,
    place: (Instant, MachineId),
    begun: bool,
}

/// One driver turn in which a state machine had at least one input or action.
#[derive(Clone, Debug)]
pub struct Step {
    /// The turn number. Turns without inputs or actions are not logged, so numbers can have gaps.
    pub serial: u64,
    /// When the turn ran, in simulation time.
    pub at: Instant,
    /// The state machine that ran.
    pub machine: MachineId,
    /// The name of the state machine.
    pub name: String,
    /// The inputs that the state machine received.
    pub inputs: Vec<Entry>,
    /// The actions that the state machine emitted.
    pub actions: Vec<Entry>,
}

/// One input or action in the trace.
#[derive(Clone, Debug)]
pub struct Entry {
    /// A description, usually the `Debug` output, which is truncated if long.
    pub text: String,
    /// The connection that the entry concerns, if any.
    pub conn: Option<ConnId>,
    /// Number of bytes received or sent.
    pub bytes: usize,
    /// For an input, the number of the driver turn that caused it, such as the sender's turn for
    /// received data.
    pub cause: Option<u64>,
}

impl Trace {
    /// Creates a trace that logs every step in addition to hashing it.
    pub fn recorded() -> Self {
        Self { record: Some(Vec::new()), ..Self::default() }
    }

    /// Returns the trace hash so far.
    pub const fn sum(&self) -> u64 {
        self.hash.sum()
    }

    /// Returns the number of inputs so far.
    pub const fn inputs(&self) -> u64 {
        self.inputs
    }

    /// Returns the number of driver turns so far.
    pub const fn turns(&self) -> u64 {
        self.turn
    }

    /// Returns the logged steps in turn order. Empty if logging is off.
    pub fn steps(&self) -> &[Step] {
        self.record.as_deref().unwrap_or_default()
    }

    /// Formats the logged steps as lines of text.
    pub fn lines(&self) -> Vec<String> {
        self.steps().iter().flat_map(Step::lines).collect()
    }

    /// Starts a driver turn and returns its number. Everything that the turn sends carries this
    /// number, so that the trace can link effects to causes.
    pub(super) const fn begin(&mut self, now: Instant, machine: MachineId) -> u64 {
        self.turn += 1;
        self.place = (now, machine);
        self.begun = false;
        self.turn
    }

    pub(super) fn input<L: Debug + 'static>(&mut self, name: &str, input: &Input<L>, cause: u64) {
        self.inputs += 1;
        self.enter(name);
        walk::input(&mut self.hash, input);
        if let Some(step) = self.record.as_mut().and_then(|record| record.last_mut()) {
            let (conn, bytes) = about_input(input);
            let cause = Some(cause).filter(|cause| *cause > 0);
            let said = match input {
                Input::Datagram { from, bytes } => describe::packet(bytes)
                    .map(|said| format!("Datagram {{ from: {from}, gossip: {said} }}")),
                // Skip the four-byte length prefix that gossip-only nodes put before each sync
                // message.
                Input::Received { conn, bytes } => {
                    describe::packet(bytes.get(4..).unwrap_or_default())
                        .map(|said| format!("Received {{ conn: {conn:?}, gossip: {said} }}"))
                }
                Input::Accepted { .. }
                | Input::Connected { .. }
                | Input::Unreachable { .. }
                | Input::Negotiated { .. }
                | Input::Eof { .. }
                | Input::Truncated { .. }
                | Input::Expiring { .. }
                | Input::Sent { .. }
                | Input::Lost { .. }
                | Input::Unlistened(_)
                | Input::Resolved { .. }
                | Input::Letter(_)
                | Input::Wall(_) => None,
            };
            let text = said.unwrap_or_else(|| text(input));
            step.inputs.push(Entry { text, conn, bytes, cause });
        }
    }

    pub(super) fn action<L: Debug + 'static>(&mut self, name: &str, action: &Action<L>) {
        self.enter(name);
        walk::action(&mut self.hash, action);
        if let Some(step) = self.record.as_mut().and_then(|record| record.last_mut()) {
            let conn = about_action(action);
            let said = match action {
                Action::Datagram { to, bytes } => describe::packet(bytes)
                    .map(|said| format!("Datagram {{ to: {to}, gossip: {said} }}")),
                Action::Dial { .. }
                | Action::Resolve { .. }
                | Action::Write(_)
                | Action::Read(_)
                | Action::Finish(_)
                | Action::Close(_)
                | Action::Unlisten(_)
                | Action::Letter { .. }
                | Action::Note(_)
                | Action::Done => None,
            };
            let text = said.unwrap_or_else(|| text(action));
            step.actions.push(Entry { text, conn, bytes: 0, cause: None });
        }
    }

    /// Adds the time and the state machine to the trace, once per turn, before its first entry.
    fn enter(&mut self, name: &str) {
        if std::mem::replace(&mut self.begun, true) {
            return;
        }
        let (at, machine) = self.place;
        self.hash.number(at.as_nanos());
        self.hash.number(machine.0 as u64);
        if let Some(record) = &mut self.record {
            let (serial, name) = (self.turn, name.to_owned());
            record.push(Step {
                serial,
                at,
                machine,
                name,
                inputs: Vec::new(),
                actions: Vec::new(),
            });
        }
    }
}

impl Step {
    /// Formats the step as one line per input and action.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let inputs = self.inputs.iter().map(|entry| ('<', &entry.text));
        let actions = self.actions.iter().map(|entry| ('>', &entry.text));
        let (secs, micros) = (self.at.as_nanos() / 1_000_000_000, self.at.as_nanos() / 1_000);
        inputs.chain(actions).map(move |(way, what)| {
            format!("{secs:4}.{:06} {:12} {way} {what}", micros % 1_000_000, self.name)
        })
    }
}

/// Returns the connection that an input concerns, and its byte count.
pub(super) fn about_input<L>(input: &Input<L>) -> (Option<ConnId>, usize) {
    match input {
        Input::Received { conn, bytes } => (Some(*conn), bytes.len()),
        Input::Sent { conn, count } => (Some(*conn), *count),
        Input::Accepted { conn, .. }
        | Input::Connected { conn, .. }
        | Input::Unreachable { conn, .. }
        | Input::Negotiated { conn, .. }
        | Input::Eof { conn }
        | Input::Truncated { conn }
        | Input::Expiring { conn }
        | Input::Lost { conn, .. } => (Some(*conn), 0),
        Input::Datagram { bytes, .. } => (None, bytes.len()),
        Input::Unlistened(_) | Input::Resolved { .. } | Input::Wall(_) | Input::Letter(_) => {
            (None, 0)
        }
    }
}

/// Returns the connection that an action concerns.
const fn about_action<L>(action: &Action<L>) -> Option<ConnId> {
    match action {
        Action::Dial { conn, .. }
        | Action::Write(conn)
        | Action::Read(conn)
        | Action::Finish(conn)
        | Action::Close(conn) => Some(*conn),
        Action::Resolve { .. }
        | Action::Unlisten(_)
        | Action::Datagram { .. }
        | Action::Letter { .. }
        | Action::Note(_)
        | Action::Done => None,
    }
}

/// Returns the `Debug` output of a value, truncated to `TEXT_MAX` characters.
fn text(what: &dyn Debug) -> String {
    let mut short = Short { text: String::new(), left: TEXT_MAX };
    if write!(short, "{what:?}").is_err() {
        short.text.push('…');
    }
    short.text
}

/// A text buffer that returns an error once its character limit is exceeded.
struct Short {
    text: String,
    left: usize,
}

impl fmt::Write for Short {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if let Some((end, _)) = text.char_indices().nth(self.left) {
            self.text.push_str(&text[..end]);
            return Err(fmt::Error);
        }
        self.left -= text.chars().count();
        self.text.push_str(text);
        Ok(())
    }
}

const TEXT_MAX: usize = 300;
