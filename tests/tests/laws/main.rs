//! What holds for every machine, under whatever order of things, and against plain models.

mod agent;
mod bench;
mod checker;
mod exhaustive_choices;
mod exhaustive_gossip;
mod exhaustive_reconnect;
mod exhaustive_retry;
mod exhaustive_rpc;
mod fuzz_corpus;
mod fuzz_laws;
mod gossip;
mod model_http;
mod model_rpc;
mod node;
mod read_buffers;
mod tunnel;
mod vocabulary;
mod worker;
