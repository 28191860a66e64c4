//! An agent, with the node at the other end of its tunnels in the hand of a test.

mod dials;
mod extra_tunnel;
mod flapping;
mod forward;
mod kit;
mod laws;
mod one_at_a_time;
mod proxy;
mod redundancy;
mod register;
mod retry;
mod shared;
mod tokens;
