//! Wrappers and methods that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them.

mod handshakes;
mod noise;
mod plain_http;
mod post;
pub(crate) mod verifier;
