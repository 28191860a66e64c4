//! Tests of the `pico` command line: its commands, help, error messages and output.

mod bench;
mod broken_pipe;
mod cert;
mod config;
mod config_acme;
mod config_tls;
#[path = "../wire/kit.rs"]
mod kit;
mod screen;
mod setup;
mod token;
mod unsafe_config;
mod usage;
mod values;
