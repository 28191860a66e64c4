//! The admin API: managed objects, audiences and status queries.

mod admin_requests;
mod audiences;
mod audit_budget;
mod backups;
mod cluster_queries;
mod credentials;
pub(super) mod domains;
mod effective_access;
mod management;
mod migration;
mod openings;
mod ownership;
pub(super) mod ports;
pub(super) mod problems;
pub(super) mod reached_limits;
mod recovery;
mod revoked_credentials;
mod scopes;
mod status;
mod traffic;
mod usage;
mod wildcards;
