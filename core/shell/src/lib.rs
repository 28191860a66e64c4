//! The runtime-independent I/O layer around Pico's state machines: drivers, transports,
//! configuration, logging and the command line.
//!
//! An async runtime plugs in by implementing [`Platform`].

// The layers, lowest first. A module imports only from the modules above it in this list, which
// `.ci/purity` checks. Blank lines keep rustfmt from sorting them.
mod sys;

mod parse;

pub mod log;

mod transport;

pub mod driver;

mod http_client;

pub mod auth;

pub mod config;

pub mod admin;

pub mod run;

mod cli;

mod compat;

/// Items for Pico's own crates. They are not part of the stable API and can change in any release.
#[doc(hidden)]
pub mod internal {
    /// The client for Pico's own HTTP requests.
    pub mod http_client {
        pub use crate::http_client::{Client, Error, Request, Response, Url};
    }

    pub use crate::auth::verifier::Verifier;
}

pub use cli::main;
pub use compat::paths::*;
pub use driver::mail::Post;
pub use driver::{Driver, Notes, Wiring};
pub use sys::clock::Clock;
pub use sys::platform::Platform;
