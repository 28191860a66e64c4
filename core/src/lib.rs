//! The sans-IO core of Pico, a clustered reverse tunnel for HTTP.
//!
//! Pico exposes services that cannot accept inbound connections. An *agent* next to the service
//! opens a tunnel to a *node* and registers an *endpoint*. Any node in the cluster can then route
//! client requests for that endpoint through the tunnel:
//!
//! ```text
//! client --HTTP--> entry node --link--> owning node --tunnel--> agent --HTTP--> service
//! ```
//!
//! This crate contains the protocols and the decision logic as deterministic state machines. It
//! never opens a socket, reads a clock, spawns a thread or reads system randomness, and it is
//! `no_std` so that the compiler enforces this. I/O is the job of a *driver*. The `pico-shell`
//! crate has the production driver. The simulator and the fuzz targets run the same state machines
//! with their own drivers, so a failure that they find can be replayed exactly.
//!
//! To run Pico, use the `pico` binary. Use this crate to embed a node or an agent in your own event
//! loop, to reuse one of the protocols, or to test without a network.
//!
//! # Getting started
//!
//! | To do this | Read |
//! | --- | --- |
//! | Run a node, alone or in a cluster | [`node`], which ends with a complete program |
//! | Run an agent | [`agent`] |
//! | Connect either to sockets | [`host`] |
//! | Multiplex calls over one connection | [`rpc`] |
//! | Track members and detect their failures | [`gossip`] |
//! | Balance requests across upstreams | [`routing`] |
//!
//! This example creates an agent that serves the endpoint `shop`, and takes it through its first
//! steps without any real I/O:
//!
//! ```
//! use pico_core::agent::{AgentMachine, ListenerOptions, Options, Server, Service};
//! use pico_core::host::{Action, Host as _, Input};
//! use pico_core::rpc::Identity;
//! use pico_core::{Instant, Limits, Machine as _, Seed};
//! use std::sync::Arc;
//!
//! let server = Server { host: "192.0.2.1".into(), port: 8002, prefix: String::new() };
//! let service = Service { host: "127.0.0.1".into(), port: 3000 };
//! let listener = ListenerOptions::new("shop".parse().unwrap(), service);
//! let options = Options::new(server, Identity::default(), vec![listener]);
//!
//! // Time and randomness are arguments. In production, take the seed from the operating system.
//! let now = Instant::ZERO;
//! let seed = Seed::from_u64(1);
//! let mut agent = AgentMachine::new(now, options, seed, Arc::new(Limits::default())).unwrap();
//!
//! // The agent requests a connection instead of opening one.
//! let Some(Action::Dial { conn, to, .. }) = agent.poll() else { panic!("expected a dial") };
//! assert_eq!(to.to_string(), "192.0.2.1:8002");
//!
//! // The driver reports the result, and the agent queues its WebSocket handshake.
//! agent.handle(now, Input::Connected { conn, peer: to });
//! let actions: Vec<_> = std::iter::from_fn(|| agent.poll()).collect();
//! assert!(actions.iter().any(|action| matches!(action, Action::Write(_))));
//!
//! // The driver writes the outbox to the socket and reports how much was written.
//! let mut written = Vec::new();
//! for piece in agent.outbox(conn).unwrap().pieces() {
//!     written.extend_from_slice(piece);
//! }
//! assert!(written.starts_with(b"GET /pico/v1/listener/shop HTTP/1.1\r\n"));
//! agent.handle(now, Input::Sent { conn, count: written.len() });
//!
//! // If the server does not respond by the deadline, a tick times the handshake out.
//! assert!(agent.deadline().is_some());
//! ```
//!
//! # The event loop
//!
//! Every state machine implements [`Machine`], which has four methods:
//!
//! | Method | Purpose |
//! | --- | --- |
//! | [`handle`](Machine::handle) | Pass in an *input*: something that happened, such as received data. |
//! | [`tick`](Machine::tick) | Fire the timers that have expired. |
//! | [`poll`](Machine::poll) | Take the next *action*: an operation for the driver to perform. |
//! | [`deadline`](Machine::deadline) | Find out when the next tick is due. |
//!
//! A driver repeats these steps:
//!
//! 1. Read the clock and call `tick`.
//! 2. Call `handle` for every input that is ready.
//! 3. Call `poll` and execute each action, until it returns `None`. Go back to step 2 if that made
//!    more input ready.
//! 4. Sleep until a socket is ready, a message arrives or the deadline passes.
//!
//! [`drive`] implements steps 1 to 3, so a driver only has to implement [`Driver`] and step 4.
//! Handling all ready inputs before polling lets one write carry the output of many requests. The
//! driver of a node or an agent has [a few more duties](host#writing-a-driver).
//!
//! ## Writing
//!
//! Outgoing bytes are not actions, because a socket may accept only some of them. They wait in the
//! connection's [`Outbox`]. [`Action::Write`](host::Action::Write) signals that the outbox is no
//! longer empty. The driver writes what the socket accepts and reports the count with
//! [`Input::Sent`](host::Input::Sent). Partial writes and stalled peers are therefore handled in
//! the state machine, where tests can reach them.
//!
//! ## Reading and backpressure
//!
//! Before reading a socket, the driver checks its read capacity with
//! [`Host::read_capacity`](host::Host::read_capacity). At zero it stops reading until
//! [`Action::Read`](host::Action::Read), and TCP flow control slows the peer down. Inside Pico,
//! bodies move against per-stream flow-control credit, so a slow client does not block the other
//! calls on a tunnel.
//!
//! ## Time
//!
//! An [`Instant`] is a point on a monotonic clock whose origin the driver chooses. Each machine
//! merges its timers into one deadline, and an early or repeated tick is harmless. Wall-clock time
//! ([`UnixTime`]) is a separate input, used for timestamps such as the `Date` header and for the
//! expiry of tokens and revocations.
//!
//! ## Randomness
//!
//! A machine that needs random numbers takes a [`Seed`] when it is created. The same seed and the
//! same inputs always produce the same output. A production seed must be unpredictable.
//!
//! ## Errors and logging
//!
//! `handle` does not return errors. A malformed message or a timeout results in an action that
//! carries a [`Reason`], which maps to an HTTP status, a WebSocket close code and an RPC code.
//! Machines do not write logs either: they emit structured events ([`log_event::LogEvent`]) for the
//! driver to format. [`Limits`] holds the size limits and timeouts.
//!
//! # Writing a state machine and a driver
//!
//! This complete example implements both sides of the interface for a line echo protocol:
//!
//! ```
//! use bytes::Buf as _;
//! use pico_core::{Instant, Machine, Outbox, Driver, drive};
//! use core::time::Duration;
//!
//! /// Echoes each line, and closes the connection after ten seconds without one.
//! struct Echo {
//!     line: Vec<u8>,
//!     outbox: Outbox,
//!     deadline: Option<Instant>,
//!     action: Option<Action>,
//! }
//!
//! enum Input {
//!     /// Data arrived from the peer.
//!     Received(&'static [u8]),
//!     /// The socket accepted this many bytes from the outbox.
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
//! /// A driver with one fake socket that accepts at most four bytes per write.
//! struct Socket {
//!     incoming: Option<&'static [u8]>,
//!     written: Vec<u8>,
//!     closed: bool,
//! }
//!
//! impl Driver<Echo> for Socket {
//!     /// Reports received data first, then writes from the outbox.
//!     fn next(&mut self, echo: &Echo) -> Option<Input> {
//!         if let Some(bytes) = self.incoming.take() {
//!             return Some(Input::Received(bytes));
//!         }
//!         let piece = echo.outbox.pieces().next()?;
//!         let taken = piece.len().min(4);
//!         self.written.extend_from_slice(&piece[..taken]);
//!         Some(Input::Sent(taken))
//!     }
//!
//!     /// Executes one of the machine's actions.
//!     fn act(&mut self, _echo: &Echo, action: Action) {
//!         match action {
//!             Action::Close => self.closed = true,
//!         }
//!     }
//! }
//!
//! let start = Instant::ZERO;
//! let line = Vec::new();
//! let outbox = Outbox::new();
//! let mut echo = Echo { line, outbox, deadline: Some(start + IDLE), action: None };
//! let mut socket = Socket { incoming: Some(b"hello\nwor"), written: Vec::new(), closed: false };
//! let deadline = drive(&mut echo, start, &mut socket).unwrap();
//! assert_eq!(socket.written, b"hello\n");
//!
//! // No more data arrives. At the deadline, `drive` ticks the machine, which times out.
//! drive(&mut echo, deadline, &mut socket);
//! assert!(socket.closed);
//! ```
//!
//! For a machine with many connections, implement [`host::App`], which takes care of the connection
//! table, the timers and the read and write notifications.
//!
//! # Guarantees
//!
//! Every state machine upholds these invariants. One checker tests them with random inputs, in the
//! fuzz targets and in the simulator.
//!
//! 1. **Determinism.** The same seed and inputs produce the same actions, bytes and deadlines.
//! 2. **Progress.** After `tick(now)`, the deadline is later than `now` or is `None`. `poll`
//!    returns `None` after a bounded number of calls.
//! 3. **Idempotent time.** Extra or early ticks have no effect. If the clock steps backward, no
//!    time passes.
//! 4. **Bounds.** Queued actions, outbox bytes, timers and pending requests to the driver never
//!    exceed [`Limits`], whatever the input.
//! 5. **Chunking.** The actions and output bytes do not depend on how the input is split into reads
//!    or the outbox into writes, except in how a body is divided into chunks.
//! 6. **Finality.** `Closed` is emitted once, as the last action. After that, the machine ignores
//!    all input and has no deadline.
//! 7. **Totality.** No input causes a panic, except for documented caller errors.
//!
//! # Crate layout
//!
//! The top-level state machines are:
//!
//! - [`node::Worker`], the data plane of a node. A node has several workers, each of which owns its
//!   connections and proxies their requests.
//! - [`node::ControlPlane`], which tracks the tunnels and nodes that serve each endpoint, and
//!   distributes the routing table and the rules to the workers.
//! - [`node::Verifier`], which decides on tokens.
//! - [`agent::AgentMachine`], which keeps tunnels open and forwards their requests to local
//!   services.
//!
//! Each is a [`host::Host`], so one driver can run them all. They communicate through messages
//! ([`node::Message`] and [`agent::Message`]), which the driver delivers.
//!
//! The protocols are smaller state machines. A parent owns its children, passes them inputs and
//! polls them within its own step. There are no callbacks, and there is no task per connection.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`http1`], [`http2`] | The client and server sides of an HTTP connection |
//! | [`ws`] | A WebSocket connection, after its handshake |
//! | [`rpc`] | Multiplexed, flow-controlled calls over WebSocket messages |
//! | [`tunnel`] | The WebSocket and RPC layers combined, and the handshake that opens them |
//! | [`head`] | HTTP request and response heads |
//! | [`gossip`] | Membership, failure detection and the directory of endpoints |
//! | [`routing`] | Endpoint IDs, custom domains, the routing table and load balancing |
//! | [`endpoints`] | Per-endpoint access rules and HTTP Basic authentication |
//! | [`quotas`] | Rate limits and quotas |
//! | [`log_event`] | Events for logs and the terminal |
//! | [`seed`], [`time`], [`timers`] | Random numbers, monotonic time and timer queues |
//!
//! The source groups these modules into layers, such as `basics` and `protocols`, which are not
//! part of their public paths.
//!
//! The wire protocols are specified in the repository's `spec/` directory.
//!
//! # The path of a request
//!
//! 1. A worker on the entry node parses the client's request and determines its endpoint. One
//!    request and its response are a *call*.
//! 2. The worker looks up the endpoint's upstreams and chooses a target
//!    ([`routing::Target`]): either a local tunnel, or a link to another node that owns a tunnel.
//! 3. The call travels as stream events ([`rpc::StreamEvent`]): headers, data, trailers, credit and
//!    resets. They are passed in memory within a worker, as messages between workers, and as frames
//!    on links and tunnels.
//! 4. The agent turns the events into an HTTP request to its service. The response returns along
//!    the same path.
#![no_std]
#![warn(
    clippy::as_conversions,
    clippy::float_arithmetic,
    clippy::indexing_slicing,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core
)]

extern crate alloc;

// The layers, lowest first. A module imports only from its own layer and from the layers above it
// in this list, which `.ci/purity` checks. Blank lines keep rustfmt from sorting them.
mod basics;

mod protocols;

pub mod routing;

mod access;

mod interface;

mod proxy;

mod cluster;

pub mod agent;

pub mod node;

#[doc(hidden)]
pub mod internal;

// The public modules of the private layers.
#[doc(hidden)]
pub use access::auth;
pub use access::{endpoints, quotas};
#[doc(hidden)]
pub use basics::throttle;
pub use basics::{id, limits, machine, outbox, reason, seed, time, timers, unix_time};
pub use cluster::gossip;
pub use interface::{host, log_event};
pub use protocols::{head, http1, http2, rpc, tunnel, ws};

pub use limits::Limits;
pub use machine::{Driver, Machine, drive};
pub use outbox::Outbox;
pub use reason::Reason;
pub use seed::{Rng, Seed};
pub use time::{Instant, Monotonic};
pub use timers::{TimerQueue, Timers};
pub use unix_time::UnixTime;
