//! Tests of the invariants (laws) that every state machine must satisfy, exhaustive searches over
//! event orderings, and comparisons with simple reference models.

mod agent;
mod bench;
mod checker;
mod data_structures;
mod exhaustive_choices;
mod exhaustive_gossip;
mod exhaustive_reconnect;
mod exhaustive_retry;
mod exhaustive_rpc;
mod forward;
mod fuzz_corpus;
mod fuzz_laws;
mod gossip;
mod model_http;
mod model_rpc;
mod node;
mod read_buffers;
mod tunnel;
mod worker;
