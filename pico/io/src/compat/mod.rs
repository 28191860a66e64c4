//! Wrappers and methods that keep programs written for earlier releases working.
//!
//! Nothing else in this crate uses them.

pub(crate) mod admin;
mod handshakes;
mod methods;
mod noise;
mod plain_http;
mod post;
pub(crate) mod verifier;
