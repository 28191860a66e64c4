//! Every decision Pico makes, as pure state machines.
//!
//! A node is one [`server::Node`], its control plane, and several [`server::Worker`]s, which carry
//! requests. Beside a service runs an [`agent::Agent`]. Each of them is a [`host::Host`]: a
//! [`Machine`] that has connections. Their smaller parts are machines too: [`http1`], [`ws`],
//! [`rpc`], [`tunnel`] and [`gossip`]. [`Limits`] bounds what they hold, and a [`Reason`] says why
//! something ended.
//!
//! # What sans-IO means here
//!
//! Nothing in this crate opens a socket, reads a clock, starts a thread or draws random numbers of
//! its own. A machine is told what happened and when, and says what to do. Whoever carries that out
//! is a *driver*: a runtime with real sockets, the simulator with invented ones, a fuzzer with bytes
//! that no peer would send. All of them run the same code.
//!
//! # A machine
//!
//! *Inputs* say what happened, *actions* what should be done. Bytes to be sent are no actions: they
//! wait in an [`Outbox`], because a socket may take only some of them. A machine says its *deadline*,
//! and at that time the driver calls [`tick`](Machine::tick).
//!
//! ```
//! use bytes::Buf as _;
//! use pico_core::{Instant, Machine, Outbox, Turn, settle};
//! use core::time::Duration;
//!
//! /// Sends each line back, and closes the connection when none has come for ten seconds.
//! struct Echo {
//!     line: Vec<u8>,
//!     outbox: Outbox,
//!     deadline: Option<Instant>,
//!     action: Option<Action>,
//! }
//!
//! enum Input {
//!     /// Bytes came.
//!     Received(&'static [u8]),
//!     /// The socket took so many bytes of the outbox.
//!     Sent(usize),
//! }
//!
//! enum Action {
//!     Close,
//! }
//!
//! const IDLE: Duration = Duration::from_secs(10);
//!
//! impl Machine for Echo {
//!     type Input = Input;
//!     type Action = Action;
//!
//!     fn handle(&mut self, now: Instant, input: Input) {
//!         match input {
//!             Input::Received(bytes) => {
//!                 self.line.extend_from_slice(bytes);
//!                 while let Some(end) = self.line.iter().position(|byte| *byte == b'\n') {
//!                     let line: Vec<u8> = self.line.drain(..=end).collect();
//!                     self.outbox.put(&line);
//!                     self.deadline = Some(now + IDLE);
//!                 }
//!             }
//!             Input::Sent(count) => self.outbox.advance(count),
//!         }
//!     }
//!
//!     fn tick(&mut self, now: Instant) {
//!         if self.deadline.take_if(|at| *at <= now).is_some() {
//!             self.action = Some(Action::Close);
//!         }
//!     }
//!
//!     fn poll(&mut self) -> Option<Action> {
//!         self.action.take()
//!     }
//!
//!     fn deadline(&self) -> Option<Instant> {
//!         self.deadline
//!     }
//! }
//!
//! /// A driver with one socket, which takes at most four bytes at a time.
//! struct Socket {
//!     coming: Option<&'static [u8]>,
//!     written: Vec<u8>,
//!     closed: bool,
//! }
//!
//! impl Turn<Echo> for Socket {
//!     /// What has happened: bytes came, or some were written.
//!     fn next(&mut self, echo: &Echo) -> Option<Input> {
//!         if let Some(bytes) = self.coming.take() {
//!             return Some(Input::Received(bytes));
//!         }
//!         let piece = echo.outbox.pieces().next()?;
//!         let taken = piece.len().min(4);
//!         self.written.extend_from_slice(&piece[..taken]);
//!         Some(Input::Sent(taken))
//!     }
//!
//!     /// What is to be done.
//!     fn act(&mut self, _echo: &Echo, action: Action) {
//!         match action {
//!             Action::Close => self.closed = true,
//!         }
//!     }
//! }
//!
//! let start = Instant::ZERO;
//! let (line, outbox) = (Vec::new(), Outbox::new());
//! let mut echo = Echo { line, outbox, deadline: Some(start + IDLE), action: None };
//! let mut socket = Socket { coming: Some(b"hello\nwor"), written: Vec::new(), closed: false };
//! let deadline = settle(&mut echo, start, &mut socket).unwrap();
//! assert_eq!(socket.written, b"hello\n");
//!
//! // Nothing comes until the deadline. Then the driver settles again, which begins with a tick.
//! settle(&mut echo, deadline, &mut socket);
//! assert!(socket.closed);
//! ```
//!
//! [`settle`] is the one loop: it ticks, feeds all inputs that are there, carries out all actions,
//! and says when to wake the machine. Every driver calls it with a [`Turn`] of its own.
//!
//! # The laws
//!
//! One checker holds every machine to these, under random inputs, under the fuzzers and in the
//! simulator:
//!
//! 1. *Determinism*: same seed and inputs, same actions, bytes and deadlines.
//! 2. *Progress*: after `tick(now)` the deadline is later than `now` or none, and `poll` reaches
//!    `None` within a stated number of calls.
//! 3. *Idempotent time*: extra or early ticks change nothing; a clock that steps back is no time
//!    passing.
//! 4. *Bounds*: queued actions, outbox bytes, timers and open questions never exceed [`Limits`],
//!    whatever comes in.
//! 5. *Chunking*: cutting the same stream anywhere, and taking the outbox in any pieces, gives
//!    the same actions and bytes, where neighbouring pieces of one body count as one.
//! 6. *Finality*: `Closed` is emitted once and last; afterwards every input is ignored and there
//!    is no deadline.
//! 7. *Totality*: no input panics, documented caller errors aside.
//!
//! # The modules
//!
//! - [`server`]: a node: its workers, their connections, and its control plane. [`agent`]: what
//!   runs beside a service.
//! - [`http1`] and [`http2`]: the server and the client side of an HTTP connection, by version.
//! - [`ws`]: a WebSocket connection after its handshake. [`rpc`]: calls over its messages.
//!   [`tunnel`]: the two together.
//! - [`gossip`]: which nodes there are, and which endpoints each of them serves.
//! - [`routing`] is no machine but functions: which endpoint a request names, and who serves it.
//! - [`auth`]: what tokens allow. [`endpoints`]: what an operator says of endpoints. [`note`]: what people are told. [`seed`]: random numbers. [`timers`]: many times, one deadline.
//!
//! Parents own their children, drain them inside their own step, and speak values with them.
//!
//! # Words
//!
//! - An *upstream* serves an endpoint: an agent's tunnel, or another node that has one. The
//!   [`Place`](routing::Place) of a call says which.
//! - A [*word*](rpc::Word) is what caller and callee say to each other in a call: a head, data,
//!   trailers, credit or a reset.
//! - A *letter* is what machines of one process write to each other: the [`server::Letter`]s of
//!   workers and their node, and the [`agent::Letter`] that ends an agent.
//! - A [*note*](note::Note) is a fact for people.
#![no_std]
#![warn(
    clippy::as_conversions,
    clippy::float_arithmetic,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core
)]

extern crate alloc;

pub mod agent;
pub mod auth;
mod call;
pub mod endpoints;
pub mod gossip;
pub mod head;
pub mod host;
pub mod http1;
pub mod http2;
pub mod id;
pub mod limits;
pub mod machine;
pub mod note;
pub mod outbox;
pub mod prefetch;
pub mod quotas;
pub mod reason;
pub mod routing;
pub mod rpc;
pub mod seed;
pub mod server;
mod short_bytes;
mod stream_map;
pub mod throttle;
pub mod time;
pub mod timers;
pub mod tunnel;
mod varint;
pub mod wall;
pub mod ws;

pub use limits::Limits;
pub use machine::{Machine, Turn, settle};
pub use outbox::Outbox;
pub use reason::Reason;
pub use seed::{Dice, Seed};
pub use time::{Instant, Monotonic};
pub use timers::{Agenda, Timers};
pub use wall::Wall;
