//! The agent, which registers endpoints with a server and forwards their requests to local
//! services.
//!
//! [`AgentMachine`] is a single state machine with two kinds of connections:
//!
//! - *Uplinks* connect to the server. Each starts as an HTTP/1 WebSocket handshake and then becomes
//!   a tunnel.
//! - *Service* connections connect to the services. An HTTP/1 connection carries one call at a time
//!   and is pooled between calls. An HTTP/2 connection multiplexes many calls.
//!
//! Handling an input only feeds it to the connection's state machine. The resulting actions are
//! collected when the agent is polled, or once a full batch of connections has received input, so
//! that several calls share frames and writes.
//!
//! # Running an agent
//!
//! Describe each endpoint with [`ListenerOptions`], and the server with [`Options`]. The server's
//! port is the [upstream port](crate::host::Port::Upstream) of any node. Then run the
//! [`AgentMachine`] like any other [host](crate::host). It dials and resolves names, but never
//! listens. [`LogEvent::Online`](crate::log_event::LogEvent::Online) reports that an endpoint is
//! registered, and a [`Message`] changes or stops the running agent.
//!
//! The [crate's front page](crate) shows the first steps, and [`node`](crate::node) has a complete
//! program.

pub(crate) mod admin;
mod backends;
pub(crate) mod calls;
pub(crate) mod capture;
mod dns_cache;
mod drain_timeout;
pub(crate) mod forward;
mod handovers;
pub(crate) mod header_rules;
pub(crate) mod health;
pub(crate) mod in_process;
mod io;
mod link_expiry;
mod listeners;
mod liveness;
pub(crate) mod machine;
pub(crate) mod message;
pub(crate) mod options;
mod path_routes;
mod services;
pub(crate) mod settings;
mod shortcuts;
mod shutdown;
pub(crate) mod status;
mod tunnels;
mod uplinks;

pub use crate::access::endpoints::prefix::PathPrefix;
pub use crate::protocols::replica::ReplicaRole;
pub use health::options::{HealthCheck, HealthProbe};
pub use machine::AgentMachine;
pub use message::{BearerToken, ListenerId, Message};
pub use options::{BackendOptions, ListenerOptions, Options, RouteOptions, TcpOptions};
pub(crate) use settings::authority;
pub use settings::{
    HostHeader, Protocol, Proxy, Server, Service, SettingsError, TUNNELS_MAX, service_name,
};
