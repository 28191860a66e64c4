//! The tests that drive state machines directly or in the simulator, without sockets.

mod agent;
mod gossip;
mod http1;
mod http2;
mod laws;
mod node;
mod rpc;
mod simulator;
mod ws;
