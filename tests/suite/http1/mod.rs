//! Tests of HTTP/1 connections, and of the RFC requirements for an intermediary.

mod client;
mod conformance;
mod differential;
mod early_response;
mod folder;
mod framing;
mod kit;
mod laws;
mod line_endings;
mod rules;
mod server;
mod server_close;
mod truncation;
mod uploads;
