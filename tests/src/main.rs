//! `pico-sim`: a deterministic simulator that injects faults into a Pico cluster.

use std::process::ExitCode;

fn main() -> ExitCode {
    pico_sim::command::main(option_env!("PICO_REVISION").unwrap_or(env!("CARGO_PKG_VERSION")))
}
