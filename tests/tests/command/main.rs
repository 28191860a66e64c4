//! Tests of the `pico` command line: its commands, help, error messages and output.

mod bench;
mod cert;
mod config;
mod config_acme;
mod config_tls;
mod guards;
#[path = "../wire/kit.rs"]
mod kit;
mod reader;
mod screen;
mod setup;
mod token;
mod usage;
mod values;
