//! The operating system and the async runtime: clocks, sockets, signals, threads and files.

pub mod clock;
mod congestion;
pub mod console;
pub(crate) mod draft;
pub mod file_watch;
pub(crate) mod half_open;
#[cfg(unix)]
pub(crate) mod hangup;
pub mod interfaces;
pub(crate) mod last_write;
pub mod listen;
pub(crate) mod memory;
pub(crate) mod notsent_lowat;
pub mod overwrite;
pub mod platform;
pub mod private;
pub mod receive_limit;
pub mod reload;
pub(crate) mod retransmit_limit;
pub mod send_tuning;
pub mod shell;
#[cfg(unix)]
pub mod signal_probe;
pub mod socket_store;
pub mod thread;
pub mod udp;
pub(crate) mod udp_server;
pub(crate) mod unix_socket;
