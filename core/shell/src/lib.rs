//! The runtime-independent I/O layer around Pico's state machines: drivers, transports,
//! configuration, logging and the command line.
//!
//! An async runtime plugs in by implementing [`Platform`].

mod acceptor;
pub mod auth;
mod client;
#[cfg(unix)]
mod cluster;
mod compat;
mod connection;
mod connection_balancer;
mod datagrams;
mod demo;
mod endpoints;
#[cfg(unix)]
mod hangup;
mod mail;
mod names;
mod notsent_lowat;
mod process;
mod read_buffer;
mod ready;
mod reload;
mod screen;
mod sockets;
mod srv;
mod table;

pub mod admin;
pub mod balancer;
pub mod bench;
pub mod clock;
pub mod command;
pub mod config;
pub mod driver;
pub mod listen;
pub mod log;
pub mod platform;
pub mod tls;
pub mod wire;

/// Items for Pico's own crates. They are not part of the stable API and can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::auth::verifier::Verifier;
}

pub use clock::Clock;
pub use command::main;
pub use driver::{Driver, Notes, Wiring};
pub use mail::Post;
pub use platform::Platform;
