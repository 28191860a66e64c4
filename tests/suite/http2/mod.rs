//! HTTP/2 interoperability tests, with the `h2` crate as the peer.

mod client;
mod kit;
mod server;
