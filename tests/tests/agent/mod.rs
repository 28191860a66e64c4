//! Tests of the agent state machine, in which the test plays the node at the other end of each
//! tunnel.

mod admin;
mod attempts;
mod capture;
mod dials;
mod dns;
mod drain;
mod early_response;
mod extra_tunnel;
mod few_workers;
mod flapping;
mod forward;
mod forwarded_host;
mod gates;
mod health;
mod held_requests;
mod http2_services;
mod in_process;
mod inspector;
pub(crate) mod kit;
mod laws;
mod listeners;
mod outages;
mod passwords;
mod pool_laws;
mod proxy;
mod redundancy;
mod register;
mod released;
mod request_log;
mod retry;
mod routes;
mod shortcuts;
mod stalled_uploads;
mod tcp;
mod tokens;
