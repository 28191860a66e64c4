//! Normalizes a recording to the parts that must be identical on every driver.

use super::{Step, decode};
use core::fmt::Debug;
use core::time::Duration;
use pico_core::host::{Action, Input, Port};
use pico_core::id::ConnId;
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::log_event::LogEvent;
use pico_core::routing::Target;
use pico_core::rpc::StreamEvent;
use pico_core::{agent, node};
use pico_laws::laws::Seen;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Stable names that replace addresses assigned by the operating system.
pub type Names = Vec<(SocketAddr, &'static str)>;

/// A message type that can be added to a normalized recording.
pub trait Normalize {
    /// Adds the message to the normalized recording. `lane` names the event sequence to append to,
    /// or is the prefix of that name.
    fn normalize(&self, lane: &str, view: &mut View<'_>);
}

/// Normalizes a recording so that it does not depend on how the bytes were chunked.
///
/// Adjacent bytes are merged within each direction of a connection, and within each call between
/// workers. Order is preserved per direction. Connections are named by role and sequence number.
///
/// These details are omitted, because they depend on how a driver splits bytes and time:
/// - ticks, timestamps, and the number of polls;
/// - `Sent` (except for its bytes), and `Write` and `Read`, which only resume a stopped driver;
/// - the boundaries of chunks, WebSocket messages and data frames, as well as masks and
///   flow-control credit;
/// - round-trip times in events, request durations, and ping payloads;
/// - addresses assigned by the operating system, and connection slots, which depend on when a
///   driver frees them.
pub fn seen<L: Normalize>(steps: &[Step<L>], names: &Names) -> Seen {
    let mut view = View {
        names,
        conns: BTreeMap::new(),
        counts: BTreeMap::new(),
        distances: BTreeMap::new(),
        seen: Seen::default(),
    };
    for step in steps {
        match step {
            Step::Tick(..) | Step::Polled(None) => {}
            Step::Wrote(conn, bytes) => view.conn(*conn).wrote.extend_from_slice(bytes),
            Step::Input(_, input) => view.input(input),
            Step::Polled(Some(action)) => view.action(action),
        }
    }
    let conns: Vec<ConnId> = view.conns.keys().copied().collect();
    for conn in conns {
        view.read(conn);
        let Conn { name, tunnel, wrote, .. } = std::mem::take(view.conn(conn));
        view.stream(&format!("{name} out"), tunnel, &wrote);
    }
    view.seen
}

/// The state used while normalizing a recording.
#[derive(Debug)]
pub struct View<'a> {
    names: &'a Names,
    conns: BTreeMap<ConnId, Conn>,
    /// Number of connections seen so far for each connection role, used to give connections stable
    /// names.
    counts: BTreeMap<String, usize>,
    /// The latest distance that each tunnel has reported in each event sequence.
    distances: BTreeMap<(String, Target), String>,
    seen: Seen,
}

#[derive(Default, Debug)]
struct Conn {
    name: String,
    tunnel: bool,
    /// Bytes read since the last event on this connection.
    read: Vec<u8>,
    wrote: Vec<u8>,
}

impl View<'_> {
    fn conn(&mut self, conn: ConnId) -> &mut Conn {
        self.conns.entry(conn).or_default()
    }

    fn name(&mut self, conn: ConnId, role: &str, tunnel: bool) -> String {
        let count = self.counts.entry(role.to_owned()).or_default();
        *count += 1;
        let name = format!("{role} {count}");
        self.conns.insert(conn, Conn { name: name.clone(), tunnel, ..Conn::default() });
        name
    }

    fn input<L: Normalize>(&mut self, input: &Input<L>) {
        match input {
            Input::Accepted { conn, port, .. } => {
                let name = self.name(*conn, &format!("{port:?}"), *port == Port::Upstream);
                self.event(&format!("{name} in"), &"accepted");
            }
            Input::Received { conn, bytes } => self.conn(*conn).read.extend_from_slice(bytes),
            Input::Connected { conn, .. } => self.input_event(*conn, &"connected"),
            Input::Negotiated { conn, .. } => self.input_event(*conn, &"negotiated"),
            Input::Eof { conn } => self.input_event(*conn, &"eof"),
            Input::Truncated { conn } => self.input_event(*conn, &"truncated"),
            Input::Expiring { conn } => self.input_event(*conn, &"expiring"),
            Input::Unreachable { conn, fault } | Input::Lost { conn, fault } => {
                self.input_event(*conn, fault);
            }
            Input::Sent { .. } | Input::Wall(_) => {}
            Input::Unlistened(port) => self.event("ports", &("closed", port)),
            Input::Resolved { result, .. } => self.event("look-ups", result),
            Input::Datagram { from, bytes } => self.event("datagrams", &(from, bytes)),
            Input::Letter(message) => message.normalize("from", self),
        }
    }

    fn action<L: Normalize>(&mut self, action: &Action<L>) {
        match action {
            Action::Dial { conn, to, .. } => {
                let named = self.names.iter().find(|(address, _)| address == to);
                let role = named.map_or("somebody", |(_, name)| name);
                self.name(*conn, role, role == "server");
                self.action_event(*conn, "dial");
            }
            Action::Finish(conn) => self.action_event(*conn, "finish"),
            Action::Close(conn) => self.action_event(*conn, "close"),
            Action::Write(_) | Action::Read(_) => {}
            Action::Resolve { host, port, .. } => self.event("look-ups", &(host, port)),
            Action::Unlisten(port) => self.event("ports", &("close", port)),
            Action::Letter { to, letter: message } => {
                message.normalize(&format!("to {to:?}"), self);
            }
            Action::Datagram { to, bytes } => self.event("datagrams", &(to, bytes)),
            Action::Note(event) => self.event("notes", &normalize_log_event(event)),
            Action::Done => self.event("life", &"done"),
        }
    }

    /// Records an input event on a connection, after the bytes received before it.
    fn input_event(&mut self, conn: ConnId, what: &dyn Debug) {
        self.read(conn);
        let lane = format!("{} in", self.conn(conn).name);
        self.event(&lane, &what);
    }

    /// Records an action on a connection. Actions have their own event sequence, separate from the
    /// written bytes, because bytes queued before an action may be written after it.
    fn action_event(&mut self, conn: ConnId, what: &str) {
        let lane = format!("{} asked", self.conn(conn).name);
        self.event(&lane, &what);
    }

    fn read(&mut self, conn: ConnId) {
        let Conn { name, tunnel, read, .. } = self.conn(conn);
        let (lane, tunnel, read) = (format!("{name} in"), *tunnel, std::mem::take(read));
        self.stream(&lane, tunnel, &read);
    }

    fn stream(&mut self, lane: &str, tunnel: bool, bytes: &[u8]) {
        let text = self.masked(&bytes.iter().map(|byte| char::from(*byte)).collect::<String>());
        let bytes: Vec<u8> = text.chars().filter_map(|c| u8::try_from(c).ok()).collect();
        if bytes.is_empty() {
            // There are no bytes to record.
        } else if tunnel {
            decode::tunnel(lane, &bytes, &mut self.seen);
        } else {
            self.seen.bytes(lane, "text", &decode::unchunked(&bytes));
        }
    }

    fn event(&mut self, lane: &str, what: &dyn Debug) {
        let text = self.masked(&format!("{what:?}"));
        self.seen.event(lane, &text);
    }

    /// Returns `text` without the details that vary between drivers: addresses assigned by the
    /// operating system become stable names, and connection slot numbers are removed.
    fn masked(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (address, name) in self.names {
            text = text.replace(&address.to_string(), name);
        }
        let mut parts = text.split("slot: ");
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            out += "slot";
            out += part.trim_start_matches(|c: char| c.is_ascii_digit());
        }
        out
    }
}

/// Returns a copy of an event with the fields that vary between drivers cleared, such as durations
/// and source ports.
#[expect(clippy::wildcard_enum_match_arm, reason = "few events contain times or addresses")]
fn normalize_log_event(event: &LogEvent) -> LogEvent {
    let mut event = event.clone();
    match &mut event {
        LogEvent::Request(request) => {
            (request.took, request.first) = (Duration::ZERO, None);
            (request.upstream, request.node) = (None, None);
        }
        LogEvent::Online { rtt, .. } => *rtt = Duration::ZERO,
        LogEvent::Registered { peer, .. }
        | LogEvent::Refused { peer, .. }
        | LogEvent::AgentRefused { peer, .. } => peer.set_port(0),
        _ => {}
    }
    event
}

impl Normalize for agent::Message {
    fn normalize(&self, lane: &str, view: &mut View<'_>) {
        view.event(lane, self);
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "few messages need their own treatment")]
impl Normalize for node::Message {
    fn normalize(&self, lane: &str, view: &mut View<'_>) {
        match self {
            Self::Worker(
                ToWorker::CallerEvent { call, event, .. }
                | ToWorker::RelayedRequest { call, event, .. }
                | ToWorker::CalleeEvent { call, event },
            ) => {
                let lane = view.masked(&format!("{lane} call {call:?}"));
                view.stream_event(&lane, event);
            }
            Self::ControlPlane(ToControlPlane::TunnelState(_, target, _)) => {
                view.tunnel_state(&format!("{lane} ControlPlane"), *target, self);
            }
            _ if depends_on_time(self) => {}
            Self::ControlPlane(ToControlPlane::WorkerIdle(worker)) => {
                view.event(&format!("{lane} {worker:?}"), self);
            }
            // Several state machines send messages in no fixed order, so each kind of message gets
            // its own event sequence.
            _ => {
                let text = format!("{self:?}");
                let kind = text.split([' ', '(']).next().unwrap_or_default();
                view.event(&format!("{lane} {kind}"), self);
            }
        }
    }
}

/// Returns whether a message is a periodic report or can be caused by a measurement. [`seen`] omits
/// it, except for the states of a tunnel that report something other than a new distance.
pub const fn depends_on_time(message: &node::Message) -> bool {
    matches!(
        message,
        node::Message::ControlPlane(
            ToControlPlane::Traffic(_)
                | ToControlPlane::History(_)
                | ToControlPlane::TunnelState(..)
                | ToControlPlane::Activity(_)
        )
    )
}

impl View<'_> {
    /// Records a tunnel's state without the measured distance. Each report changes one field, so a
    /// report that changes the distance is omitted.
    fn tunnel_state(&mut self, lane: &str, target: Target, message: &node::Message) {
        let text = format!("{message:?}");
        let (before, rest) = text.split_once("AgentDistance(").expect("a state has a distance");
        let (distance, after) = rest.split_once(')').expect("the parenthesis is closed");
        let previous = self.distances.insert((lane.to_owned(), target), distance.to_owned());
        if previous.is_none_or(|previous| previous == distance) {
            self.event(lane, &format_args!("{before}_{after}"));
        }
    }

    fn stream_event(&mut self, lane: &str, event: &StreamEvent) {
        match event {
            StreamEvent::Data { bytes, end } => {
                self.seen.bytes(lane, "data", bytes);
                if *end {
                    self.event(lane, &"the end");
                }
            }
            StreamEvent::Credit(_) => {}
            StreamEvent::Request { head, end } => self.head(lane, head, *end),
            StreamEvent::Response { head, end } => self.head(lane, head, *end),
            StreamEvent::Trailers(_) | StreamEvent::Reset(_) => self.event(lane, event),
        }
    }

    /// Records a request or response head. If the head also ends the message, records the end as a
    /// separate event, because on another driver the end may arrive later.
    fn head(&mut self, lane: &str, head: &dyn Debug, end: bool) {
        self.event(lane, head);
        if end {
            self.event(lane, &"the end");
        }
    }
}
