//! A worker: routing, retries, links, limits and draining.

mod balancing;
mod bandwidth;
mod calls;
mod drain;
mod early_ends;
mod eviction;
mod fairness;
mod health;
mod history_reasons;
mod link_dialing;
mod link_failures;
mod links;
mod memory;
mod overload;
mod passwords;
mod precedence;
mod quotas;
mod replicas;
mod shed;
mod shortcuts;
mod spares;
mod stale_routes;
mod stalled_threads;
mod tokens;
mod withdrawal;
