//! Tests of a node and its links to other nodes, in which the test plays the agents and clients.

mod busy;
mod calls;
mod chunked_offers;
mod consult;
mod drain;
mod eviction;
mod fields;
mod join;
mod kit;
mod link_handshake;
mod links;
mod links_dialled;
mod links_lost;
mod node_life;
mod quotas;
mod read_buffers;
mod rebalance;
mod redirect;
mod register;
mod revocations;
mod shed;
mod shortcuts;
mod silent_tunnels;
mod stale_routes;
mod status;
mod tokens;
