//! The fuzz targets that need the simulator, which [`TARGETS`] lists. The module also re-exports the
//! targets of [`pico_laws::fuzz`], because earlier releases defined them here.

mod acme;
mod chain;

pub use pico_laws::fuzz::*;

/// These fuzz targets and their names.
pub const TARGETS: [(&str, Target); 2] = [("acme", acme), ("chain", chain)];

/// Fuzzes the ACME client with corrupted responses and records.
pub fn acme(data: &[u8]) {
    acme::play(data);
}

/// Fuzzes the whole path from a client through a node and an agent to a service.
pub fn chain(data: &[u8]) {
    chain::play(data);
}
