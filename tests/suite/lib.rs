//! Harnesses and fuzz targets for the state machines of the command line. They are not part of
//! `pico-sim`, so that a change to the command line does not rebuild the simulator.

// proptest finds the saved seeds in `tests/proptest-regressions` by the location of this file.

mod cli_harness {
    pub mod bench;
    pub(crate) mod fuzz_inspector;
    pub mod inspector;
}

pub use cli_harness::{bench, inspector};

/// The fuzz targets that [`pico_laws::fuzz`] and [`pico_sim::fuzz`] lack.
pub mod fuzz {
    use pico_laws::fuzz::Target;

    /// These fuzz targets and their names.
    pub const TARGETS: [(&str, Target); 2] = [("bench", bench), ("inspector", inspector)];

    /// Fuzzes the load generator of `pico bench http`.
    pub fn bench(data: &[u8]) {
        pico_laws::laws::hold::<crate::bench::Load>(data);
    }

    /// Fuzzes the request inspector: its decoders, its masking and its API.
    pub fn inspector(data: &[u8]) {
        crate::cli_harness::fuzz_inspector::run(data);
    }
}

/// Runs the examples in the embedding guides as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/embed.md")]
#[doc = include_str!("../../docs/crates.md")]
mod embed {}
