//! HTTP/1 connections, and what is asked of an intermediary between two of them.

mod client;
mod cut;
mod differential;
mod duties;
mod early_response;
mod framing;
mod kit;
mod laws;
mod line_ends;
mod rules;
mod server;
mod server_end;
mod uploads;
