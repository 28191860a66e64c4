//! Frame-level tests of the HTTP/2 state machines.

mod bounds;
mod client;
mod ends;
mod flow;
mod kit;
mod messages;
mod rules;
