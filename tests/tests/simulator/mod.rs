//! Tests of the simulator's kernel, actors and invariant checkers, and of Pico running in it.

mod acme;
mod acme_recovery;
mod actors;
mod cases;
mod checkers;
mod command;
mod dead_service;
mod disk;
mod fleet;
mod history;
mod kernel;
mod kit;
mod login;
mod production_order;
mod regions;
mod regressions;
mod restarts;
mod scenarios;
mod shrinking;
mod sick_service;
mod silence;
mod swarm;
mod tcp;
mod tls;
mod tokens;
mod transfers;
