//! Tests of the `pico` command line: its commands, help, error messages and output.

mod bench;
mod broken_pipe;
mod cert;
mod config;
mod config_acme;
mod config_tls;
mod hints;
#[path = "../wire/kit.rs"]
mod kit;
mod ngrok;
mod platforms;
mod screen;
mod setup;
mod streams;
mod token;
mod unsafe_config;
mod usage;
mod values;
