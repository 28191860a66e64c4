//! The runtime-independent implementation of the `pico` crate: agents, forwarders and nodes that run
//! on background threads, and handles to them that any executor can await.
//!
//! Nothing here installs a signal handler, a logger or a crypto provider, or changes a limit of the
//! process.

mod callback;
mod client;
pub mod connection;
mod endpoint;
mod error;
mod events;
mod job;
mod linger;
pub mod load_balancer;
mod node;
mod tokens;
mod watch;
mod worker;

pub use callback::{TokenCallback, TokenFuture};
pub use client::{Client, ClientOptions, Tunnel};
pub use endpoint::{EndpointOptions, Protocol};
pub use error::{Error, ErrorKind};
pub use events::{Event, Events};
pub use node::{FrontProxy, Node};
