//! Tests of the agent state machine, in which the test plays the node at the other end of each
//! tunnel.

mod attempts;
mod dials;
mod drain;
mod extra_tunnel;
mod few_workers;
mod flapping;
mod forward;
mod kit;
mod laws;
mod listeners;
mod passwords;
mod pool_laws;
mod proxy;
mod redundancy;
mod register;
mod released;
mod request_log;
mod retry;
mod shared;
mod shortcuts;
mod tcp;
mod tokens;
