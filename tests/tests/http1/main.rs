//! Tests of HTTP/1 connections, and of the RFC requirements for an intermediary.

mod client;
mod cut;
mod differential;
mod duties;
mod early_response;
mod folder;
mod framing;
mod kit;
mod laws;
mod line_ends;
mod rules;
mod server;
mod server_end;
mod uploads;
