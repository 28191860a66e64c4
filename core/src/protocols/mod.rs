//! Parsers and state machines for the bytes of one connection.
//!
//! A protocol knows nothing about endpoints, other connections or the cluster.

pub(crate) mod agent_run;
pub(crate) mod bearer;
pub(crate) mod checked;
pub(crate) mod client_hello;
pub(crate) mod colleagues;
pub mod head;
pub mod http1;
pub mod http2;
pub(crate) mod protection;
pub(crate) mod proxy_protocol;
pub(crate) mod replica;
pub(crate) mod resume;
pub mod rpc;
pub(crate) mod socket;
pub(crate) mod tcp;
pub mod tunnel;
pub(crate) mod udp;
pub mod ws;
