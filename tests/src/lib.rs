//! A deterministic simulator for Pico deployments, and a test kit for programs that use Pico's state
//! machines.
//!
//! | To | Use |
//! | --- | --- |
//! | Run a case with your own invariant, and shrink the case | [`Simulation`] |
//! | Test a node and an agent in memory, with virtual time | [`testbed::Testbed`] |
//! | Test your own runtime | [`conformance`] |
//!
//! Only [`laws`] and [`choices`] are part of Pico's stable API. The other modules implement the
//! `pico-sim` command and support Pico's own tests.

pub mod acme;
pub mod actors;
pub mod bench;
pub mod case;
pub mod chain;
pub mod check;
pub mod command;
pub mod conformance;
pub mod disk;
pub mod explain;
pub mod fuzz;
pub mod gossip;
pub mod init;
pub mod kernel;
pub mod record;
pub mod report;
pub mod rules;
pub mod run;
pub mod scenario;
pub mod shrink;
pub mod sites;
pub mod sometimes;
pub mod testbed;

mod simulation;

// Earlier releases defined most of these modules in this crate, and programs import them from here.
pub use pico_laws::{choices, defaults, draw, exhaust, hash, laws, login, model, tls};
pub use simulation::Simulation;
