//! The operating system and the async runtime: clocks, sockets, signals, threads and files.

pub mod clock;
mod congestion;
pub(crate) mod console;
pub(crate) mod half_open;
#[cfg(unix)]
pub(crate) mod hangup;
pub(crate) mod interfaces;
pub mod listen;
pub(crate) mod notsent_lowat;
pub mod platform;
pub(crate) mod private;
pub(crate) mod reload;
pub(crate) mod send_tuning;
pub(crate) mod shell;
#[cfg(unix)]
pub(crate) mod signal_probe;
pub(crate) mod thread;
pub(crate) mod udp_server;
