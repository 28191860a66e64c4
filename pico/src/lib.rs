//! A reverse tunnel inside your own program: serve HTTP or TCP from behind NAT or a firewall, with
//! no second process and no local port.
//!
//! ```no_run
//! # #[cfg(feature = "axum")]
//! # async fn serve(app: axum::Router) -> Result<(), Box<dyn std::error::Error>> {
//! let client = pico::Client::builder()
//!     .server("https://pico.example.com")
//!     .token_file("/run/secrets/pico")
//!     .build()?;
//! let listener = client.endpoint("shop").public().listen().await?; // returns once online
//! axum::serve(listener, app).await?;
//! # Ok(()) }
//! ```
//!
//! | To | Use |
//! | --- | --- |
//! | Serve HTTP, gRPC or WebSocket | [`Client::listen`] |
//! | Serve raw TCP | [`Client::listen_tcp`] |
//! | Expose a service that has its own port | [`Client::forward`], [`Client::forward_tcp`] |
//! | Protect one endpoint, or set its options | [`Client::endpoint`] |
//! | Connect to a TCP endpoint | [`Client::connect`] |
//! | Follow outages and public URLs | [`Client::events`] |
//! | Run a node | [`Server`] |
//! | Start a cluster in a test | [`testing::Cluster`] |
//!
//! # Features
//!
//! A library should turn the default features off:
//!
//! ```toml
//! pico = { git = "URL", default-features = false, features = ["tokio", "axum"] }
//! ```
//!
//! | Feature | Effect |
//! | --- | --- |
//! | `tokio` (default) | Runs Pico's threads on tokio, and implements its I/O traits for [`Stream`] |
//! | `async-std` | Runs Pico's threads on async-std, unless `tokio` is also enabled |
//! | `axum` | Lets axum 0.8 serve a [`Listener`] |
//! | `tonic` | Lets tonic 0.14 serve a [`Listener`] |
//! | `cli` (default) | Builds the `pico` command, and enables a second crypto provider in rustls |
//! | `jemalloc` | Makes the command use jemalloc on x86-64 Linux, as the packages do |
//!
//! # Threads and global state
//!
//! Each client and each server runs on its own threads, so its futures work on any executor. The
//! library installs no signal handler, logger, allocator or rustls provider. It logs through
//! [`tracing`](https://docs.rs/tracing) if the program has a subscriber.

mod builder;
mod client;
mod endpoint;
mod listener;
mod runtime;
mod server;
mod stream;
pub mod testing;

pub use builder::ClientBuilder;
pub use client::{Client, Forwarding};
pub use endpoint::EndpointBuilder;
pub use listener::Listener;
#[cfg(feature = "axum")]
pub use listener::PeerAddr;
#[doc(inline)]
pub use pico_io::embed::{Error, ErrorKind, Event, Events};
/// rustls 0.23, whose configuration [`ClientBuilder::tls_config`] accepts.
pub use rustls;
pub use server::{Server, ServerBuilder};
pub use stream::Stream;

#[cfg(not(any(feature = "tokio", feature = "async-std")))]
compile_error!("pico needs a runtime: enable its `tokio` or `async-std` feature");
