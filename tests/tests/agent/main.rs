//! An agent, with the node at the other end of its tunnels in the hand of a test.

mod attempts;
mod dials;
mod drain;
mod extra_tunnel;
mod few_workers;
mod flapping;
mod forward;
mod kit;
mod laws;
mod pool_laws;
mod proxy;
mod redundancy;
mod register;
mod request_log;
mod retry;
mod shared;
mod shortcuts;
mod tokens;
