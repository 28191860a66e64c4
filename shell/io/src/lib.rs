//! The runtime-independent I/O layer around Pico's state machines: drivers, transports,
//! configuration and logging.
//!
//! This is an inner crate, which has no stable API. Use the items that `pico-shell` re-exports.

#![cfg_attr(
    not(feature = "cli"),
    allow(dead_code, reason = "only flags and help use some parts of the configuration keys")
)]

// The layers, lowest first. A module imports only from the modules above it in this list, which
// `.ci/purity` checks. Blank lines keep rustfmt from sorting them.
pub mod sys;

pub mod parse;

pub mod log;

pub mod transport;

pub mod driver;

pub mod http_client;

mod acme;

mod webhook;

pub mod state;

pub mod folder;

pub mod auth;

pub mod login;

pub mod config;

pub mod admin;

pub mod run;

pub mod embed;
