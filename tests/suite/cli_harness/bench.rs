//! Property test harness for the per-thread load generator of `pico bench http`. Simulates the
//! target server.
//!
//! The generator sends its next request as soon as a response is complete. If the server sends
//! surplus bytes, the boundaries between reads determine whether they are parsed as the next
//! response. The generator's output is therefore compared only between runs that split reads
//! identically.

use bytes::BytesMut;
use core::net::SocketAddr;
use core::time::Duration;
use pico_cli::bench::{Control, Counters, Load as Machine, Plan, Report, Share};
use pico_core::host::{Action, Fault, Host as _, Input};
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox};
use pico_laws::choices::Choices;
use pico_laws::fuzz::http1_text;
use pico_laws::laws::{Event, Seen, Subject};
use pico_laws::wires_of_host;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

/// The simulated server, and the statistics that the load generator has reported.
#[derive(Debug)]
pub struct Load {
    connections: usize,
    dials: VecDeque<ConnId>,
    conns: Vec<Conn>,
    reports: Receiver<Report>,
    total: Counters,
    /// The number of requests whose headers have been written.
    requests_sent: u64,
    done: bool,
}

#[derive(Debug)]
struct Conn {
    id: ConnId,
    /// Whether the connection is still open in the driver.
    open: bool,
    /// The bytes received so far of an incomplete request head.
    partial_head: Vec<u8>,
}

/// One step of a test script for the load generator. If a variant's first field is a `usize`, it
/// selects the connection.
#[derive(Debug)]
pub enum Step {
    /// The load generator receives a start or stop command.
    Told(Control),
    /// The oldest connection attempt succeeds (`true`) or is refused.
    Dialed(bool),
    /// The server sends response bytes.
    Answer(usize, Vec<u8>),
    /// The server sends a FIN.
    Eof(usize),
    /// The connection is reset.
    Lost(usize),
    /// The socket stops accepting writes (`true`) or resumes.
    Stall(usize, bool),
    /// A stalled socket accepts up to this many bytes.
    Take(usize, usize),
}

impl Load {
    fn conn(&mut self, at: usize) -> Option<&mut Conn> {
        let count = self.conns.iter().filter(|conn| conn.open).count();
        let at = at.checked_rem(count)?;
        self.conns.iter_mut().filter(|conn| conn.open).nth(at)
    }
}

impl Subject for Load {
    type Machine = Machine;
    type Wire = ConnId;
    type Step = Step;
    const DEADLINES_HOLD: bool = false;
    const ENDS_SILENT: bool = true;

    fn new(choices: &mut Choices, _now: Instant) -> (Self, Machine) {
        let rate = if choices.chance(1, 2) { Some(1 + choices.below(200) as u64) } else { None };
        let connections = choices.between(1, 4);
        let plan = Plan {
            connections,
            body: *choices.pick(&[0, 0, 10, 70_000]),
            timeout: Duration::from_secs(*choices.pick(&[1, 30])),
            rate,
            host: "localhost".into(),
            port: 8001,
            tls: None,
            target: "/".into(),
            method: http::Method::GET,
            fields: Vec::new(),
            endpoints: vec!["shop".into()],
            streams: 0,
            duration: Duration::from_secs(1),
            workers: 1,
            json: false,
        };
        let places: Vec<SocketAddr> = vec!["10.0.0.1:80".parse().expect("a valid address")];
        let share = Share { plan: Arc::new(plan), places, connections, me: (0, 1) };
        let (sender, reports) = channel();
        let world = Self {
            connections,
            dials: VecDeque::new(),
            conns: Vec::new(),
            reports,
            total: Counters::default(),
            requests_sent: 0,
            done: false,
        };
        (world, Machine::new(share, sender))
    }

    fn draw(choices: &mut Choices) -> Step {
        let kind = choices.below(24);
        let which = choices.below(4);
        match kind {
            0..=2 => Step::Told(Control::Start),
            3 if choices.chance(1, 4) => Step::Told(Control::Stop),
            4..=8 => Step::Dialed(!choices.chance(1, 8)),
            9..=12 => Step::Answer(which, http1_text::fragment(choices, true)),
            13..=17 => Step::Answer(which, choices.pick(&ANSWERS).to_vec()),
            18 => Step::Eof(which),
            19 => Step::Lost(which),
            20..=21 => Step::Stall(which, choices.chance(1, 2)),
            22 => Step::Take(which, choices.size(80_000)),
            _ => Step::Dialed(true),
        }
    }

    fn perform(&mut self, _machine: &mut Machine, _now: Instant, step: &Step) -> Vec<Event<Self>> {
        let event = match step {
            Step::Told(stream_event) => Some(Event::Input(Input::Letter(*stream_event))),
            Step::Dialed(reached) => self.dials.pop_front().map(|conn| {
                Event::Input(if *reached {
                    self.conns.push(Conn { id: conn, open: true, partial_head: Vec::new() });
                    let peer = "10.0.0.1:80".parse().expect("a valid address");
                    Input::Connected { conn, peer }
                } else {
                    Input::Unreachable { conn, fault: Fault::Refused }
                })
            }),
            Step::Answer(at, bytes) => self.conn(*at).map(|c| Event::Bytes(c.id, bytes.clone())),
            Step::Eof(at) => self.conn(*at).map(|c| Event::Eof(c.id)),
            Step::Lost(at) => self.conn(*at).map(|conn| {
                conn.open = false;
                Event::Input(Input::Lost { conn: conn.id, fault: Fault::Reset })
            }),
            Step::Stall(at, on) => self.conn(*at).map(|c| Event::Stall(c.id, *on)),
            Step::Take(at, count) => self.conn(*at).map(|c| Event::Take(c.id, *count)),
        };
        event.into_iter().collect()
    }

    fn observe(&mut self, action: Action<Control>, seen: &mut Seen) {
        seen.exact(&action);
        match action {
            Action::Dial { conn, .. } => self.dials.push_back(conn),
            Action::Close(id) => {
                self.dials.retain(|conn| *conn != id);
                self.conns.iter_mut().filter(|conn| conn.id == id).for_each(|c| c.open = false);
            }
            Action::Done => {
                self.done = true;
                self.drained_reports();
                let Counters { statuses, errors, bytes_in, bytes_out, unsent, span, .. } =
                    &self.total;
                seen.exact(&(statuses, errors, bytes_in, bytes_out, unsent, span));
            }
            Action::Letter { .. }
            | Action::Unlisten(_)
            | Action::Datagram { .. }
            | Action::Resolve { .. }
            | Action::Note(_) => panic!("unexpected {action:?} from the load generator"),
            Action::Write(_) | Action::Read(_) | Action::Finish(_) => {}
        }
    }

    fn wrote(&mut self, transport: ConnId, bytes: &[u8], seen: &mut Seen) {
        seen.exact_bytes(&transport, bytes);
        let Some(conn) = self.conns.iter_mut().find(|conn| conn.id == transport) else { return };
        // Request bodies contain only NUL bytes, so an empty line always marks the end of a request
        // head.
        for byte in bytes.iter().filter(|byte| **byte != 0) {
            conn.partial_head.push(*byte);
            if conn.partial_head.ends_with(b"\r\n\r\n") {
                conn.partial_head.clear();
                self.requests_sent += 1;
            }
        }
    }

    fn drained(&mut self, _machine: &mut Machine, _now: Instant, _seen: &mut Seen) {
        self.drained_reports();
    }

    wires_of_host!();

    fn wires(&self) -> Vec<ConnId> {
        self.conns.iter().filter(|conn| conn.open).map(|conn| conn.id).collect()
    }

    /// Checks that the number of connections is within the configured limit, and that the final
    /// statistics count every request whose headers were written.
    fn check(&self, _machine: &Machine) -> Result<(), String> {
        let open = self.dials.len() + self.conns.iter().filter(|conn| conn.open).count();
        if open > self.connections && !self.done {
            return Err(format!("{open} connections, limit {}", self.connections));
        }
        // A response with an error status is counted twice: as a response and as a failure.
        let refused = |(status, count): (&u16, &u64)| if *status < 400 { 0 } else { *count };
        let refused: u64 = self.total.statuses.iter().map(refused).sum();
        let unreachable = self.total.errors.get("unreachable").copied().unwrap_or(0);
        let reported = self.total.answers() + self.total.failures() - unreachable - refused;
        if self.done && reported < self.requests_sent {
            return Err(format!("reported {reported} of {} requests sent", self.requests_sent));
        }
        Ok(())
    }
}

impl Load {
    fn drained_reports(&mut self) {
        while let Ok(report) = self.reports.try_recv() {
            self.total.add(&report.tally);
        }
    }
}

const ANSWERS: [&[u8]; 6] = [
    b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
    b"HTTP/1.1 204 No Content\r\n\r\n",
    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
    b"HTTP/1.0 200 OK\r\n\r\nuntil the end",
    b"HTTP/1.1 502 Bad\r\nContent-Length: 22\r\n\r\n{\"code\":\"no_upstream\"}",
    b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nbr",
];
