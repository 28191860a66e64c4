//! Tests of the RPC protocol that tunnels use.

mod calls;
mod drain;
mod kit;
mod laws;
mod lifecycle;
mod slow_link;
mod tables;
mod tunnel;
mod vectors;
mod window_growth;
