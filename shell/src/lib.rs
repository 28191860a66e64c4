//! The runtime-independent I/O layer around Pico's state machines: drivers, transports,
//! configuration, logging and the command line.
//!
//! An async runtime plugs in by implementing [`Platform`]. [`run`] starts a node or an agent.
//!
//! The default `cli` feature adds the `pico` program, whose entry point is `main`.

// This crate is a facade, which lists the stable items of the inner crates. The code is in
// `shell/io` and `shell/cli`.

#[cfg(feature = "cli")]
#[doc(inline)]
pub use pico_cli::main;
#[doc(inline)]
pub use pico_io::{driver::LogSink, sys::platform::Platform};

/// The configuration of a node or an agent.
pub mod config {
    #[doc(inline)]
    pub use pico_io::admin::enable_admin_pages;
    #[doc(inline)]
    pub use pico_io::config::{Agent, Refusal, Server};
}

/// Logging to standard error. All output is escaped, so events may contain untrusted text.
pub mod log {
    #[doc(inline)]
    pub use pico_io::log::{Format, Level, Levels, Logs, Part, events, start};
}

/// The interface that an async runtime implements: sockets, timers, DNS lookups, signals and
/// threads.
///
/// A runtime only moves bytes and reports readiness. Socket options, retries, budgets and the
/// interpretation of errors belong to the shell. To add a runtime, see `contributing/recipes.md`.
pub mod platform {
    #[doc(inline)]
    pub use pico_io::sys::platform::{
        Datagrams, Listener, Platform, READ_MAX, Signals, SockRef, Stream, Timer, ignores_hangup,
    };
}

/// Runs a node or an agent from its configuration.
pub mod run {
    #[doc(inline)]
    pub use pico_io::run::Failure;

    /// Runs an agent's workers.
    pub mod agent {
        #[doc(inline)]
        pub use pico_io::run::agent::{ExitReason, Plan};
    }

    /// Binds a node's ports and runs its state machines.
    pub mod server {
        #[doc(inline)]
        pub use pico_io::run::server::Plan;
    }
}
