//! Forwards one connection over standard input and output.
//!
//! Files and terminals cannot be polled portably, so two threads perform blocking I/O. The
//! forwarder sees them as one accepted socket.

use super::{forwarder, server_name, wiring};
use crate::config::Forward;
use crate::driver::Driver;
use crate::driver::mail::Post;
use crate::log;
use crate::run::Failure;
use crate::sys::platform::{Platform, READ_MAX};
use bytes::BytesMut;
use pico_core::host::{Action, Address, Fault, Host, Input, Port};
use pico_core::id::{ConnId, ConnIds, Side, WorkerId};
use pico_core::internal::forward::{self, Forwarder, Message, Outcome, Report};
use pico_core::routing::EndpointId;
use pico_core::{Instant, Machine, Outbox};
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Builder;

/// Forwards the connection, and returns an error unless both directions end cleanly.
pub(super) fn run<P: Platform>(config: &Forward, endpoint: &EndpointId) -> Result<(), Failure> {
    let (post, conn) = (Post::new(1), ConnIds::new(Side::Accepted).issue());
    let ((reads, requests), (writes, chunks)) = (channel(), channel());
    let [reader, writer] = [(); 2].map(|()| {
        let post = post.clone();
        move |input| post.send(ME, Letter(Box::new(input)))
    });
    reader(Input::Accepted { conn, port: Port::Proxy, peer: (Ipv4Addr::LOCALHOST, 0).into() });
    Builder::new().name("pico-stdin".into()).spawn(move || read(conn, &requests, reader))?;
    let writer = move || write(conn, &chunks, writer);
    let writer = Builder::new().name("pico-stdout".into()).spawn(writer)?;
    let host = Stdio {
        forwarder: forwarder(config, endpoint)?,
        conn,
        reads,
        writes,
        reading: false,
        writing: false,
        finishing: false,
        outcome: None,
    };
    let outcome = P::block_on(async {
        let mut driver = Driver::<P, _>::new(host, wiring(config, &post, 0))?;
        (&mut driver).await;
        io::Result::Ok(driver.host_mut().outcome.take())
    })??;
    let why = match outcome.and_then(|outcome| outcome.failure) {
        // Only a clean end guarantees that the thread is not blocked in a write.
        None => return Ok(writer.join().map_err(|_| io::Error::other("a thread panicked"))?),
        Some(forward::Failure::Canceled) => "standard input or output failed".into(),
        Some(failure) => log::forward::describe(&failure, &server_name(config)),
    };
    Err(io::Error::other(format!("{endpoint}: {}", log::escape(&why))).into())
}

/// An input from one of the two threads.
struct Letter(Box<Input<Message>>);

/// A forwarder whose only client is served by the threads instead of by the driver.
struct Stdio {
    forwarder: Forwarder,
    conn: ConnId,
    /// Requests one read.
    reads: Sender<()>,
    /// Requests a write, or with `None` the end of the output.
    writes: Sender<Option<Vec<u8>>>,
    /// Whether a read is in progress.
    reading: bool,
    /// Whether a write is in progress.
    writing: bool,
    /// Whether the output ends once the outbox is empty.
    finishing: bool,
    outcome: Option<Outcome>,
}

impl Stdio {
    /// Starts the next read and write. Sending fails only if a thread has reported its end.
    fn start_io(&mut self) {
        if !self.reading && self.forwarder.room(self.conn) > 0 {
            self.reading = true;
            _ = self.reads.send(());
        }
        if self.writing {
            return;
        }
        if let Some(outbox) = self.forwarder.outbox(self.conn).filter(|it| !it.is_empty()) {
            self.writing = true;
            _ = self.writes.send(Some(outbox.pieces().collect::<Vec<_>>().concat()));
        } else if std::mem::take(&mut self.finishing) {
            _ = self.writes.send(None);
        }
    }
}

impl Machine for Stdio {
    type Input = Input<Letter>;
    type Action = Action<Letter>;

    fn handle(&mut self, now: Instant, input: Input<Letter>) {
        let input = match input {
            Input::Letter(Letter(input)) => {
                self.reading &= !matches!(*input, Input::Received { .. });
                self.writing &= !matches!(*input, Input::Sent { .. });
                *input
            }
            Input::Resolved { ask, result } => Input::Resolved { ask, result },
            Input::Connected { conn, peer } => Input::Connected { conn, peer },
            Input::Negotiated { conn, certificate } => Input::Negotiated { conn, certificate },
            Input::Unreachable { conn, fault } => Input::Unreachable { conn, fault },
            Input::Received { conn, bytes } => Input::Received { conn, bytes },
            Input::Sent { conn, count } => Input::Sent { conn, count },
            Input::Eof { conn } => Input::Eof { conn },
            Input::Truncated { conn } => Input::Truncated { conn },
            Input::Lost { conn, fault } => Input::Lost { conn, fault },
            Input::Accepted { .. }
            | Input::Expiring { .. }
            | Input::Unlistened(_)
            | Input::Datagram { .. }
            | Input::Wall(_) => return,
        };
        self.forwarder.handle(now, input);
    }

    fn tick(&mut self, now: Instant) {
        self.forwarder.tick(now);
    }

    fn poll(&mut self) -> Option<Action<Letter>> {
        while let Some(action) = self.forwarder.poll() {
            return Some(match action {
                Action::Finish(conn) if conn == self.conn => {
                    self.finishing = true;
                    continue;
                }
                Action::Write(conn) | Action::Read(conn) | Action::Close(conn)
                    if conn == self.conn =>
                {
                    continue;
                }
                Action::Resolve { ask, host, port } => Action::Resolve { ask, host, port },
                Action::Dial { conn, to, wire } => Action::Dial { conn, to, wire },
                Action::Write(conn) => Action::Write(conn),
                Action::Read(conn) => Action::Read(conn),
                Action::Finish(conn) => Action::Finish(conn),
                Action::Close(conn) => Action::Close(conn),
                Action::Unlisten(_)
                | Action::Datagram { .. }
                | Action::Letter { .. }
                | Action::Note(_)
                | Action::Done => continue,
            });
        }
        self.start_io();
        while let Some(report) = self.forwarder.poll_report() {
            if let Report::Closed(outcome) = report {
                self.outcome = Some(outcome);
                return Some(Action::Done);
            }
        }
        None
    }

    fn deadline(&self) -> Option<Instant> {
        self.forwarder.deadline()
    }
}

impl Host for Stdio {
    type Letter = Letter;

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        self.forwarder.outbox(conn)
    }

    fn room(&self, conn: ConnId) -> usize {
        self.forwarder.room(conn)
    }
}

/// Reads from standard input once per request, until the input ends.
fn read(conn: ConnId, requests: &Receiver<()>, report: impl Fn(Input<Message>)) {
    let (mut stdin, mut buffer) = (io::stdin().lock(), vec![0; READ_MAX]);
    for () in requests {
        let result = loop {
            match stdin.read(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        match result {
            Ok(0) => return report(Input::Eof { conn }),
            Ok(count) => report(Input::Received { conn, bytes: BytesMut::from(&buffer[..count]) }),
            Err(_) => return report(Input::Lost { conn, fault: Fault::Other }),
        }
    }
}

/// Writes chunks to standard output, until the output ends.
fn write(conn: ConnId, chunks: &Receiver<Option<Vec<u8>>>, report: impl Fn(Input<Message>)) {
    for chunk in chunks {
        let Some(chunk) = chunk else {
            // Do not wait for input from a person, or from a program that cannot see the end.
            if close_stdout().is_err() || io::stdin().is_terminal() {
                report(Input::Eof { conn });
            }
            return;
        };
        let mut stdout = io::stdout().lock();
        if stdout.write_all(&chunk).and_then(|()| stdout.flush()).is_err() {
            return report(Input::Lost { conn, fault: Fault::Reset });
        }
        report(Input::Sent { conn, count: chunk.len() });
    }
}

/// Signals the end of the output to its reader, while the process continues.
#[cfg(unix)]
fn close_stdout() -> io::Result<()> {
    // A socket may be standard input too, so closing one descriptor would not send a FIN. The call
    // fails harmlessly for a pipe or file.
    _ = socket2::SockRef::from(&io::stdout()).shutdown(std::net::Shutdown::Write);
    Ok(rustix::stdio::dup2_stdout(std::fs::File::options().write(true).open("/dev/null")?)?)
}

#[cfg(not(unix))]
fn close_stdout() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

const ME: Address = Address::Worker(WorkerId(0));
