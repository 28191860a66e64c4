//! The settings and data that all parts of a node share.

pub(super) mod access;
pub(crate) mod certificates;
pub(super) mod clocks;
pub(crate) mod config;
pub(crate) mod counters;
pub(crate) mod counts;
pub(crate) mod directory_entry;
pub(super) mod fair_shares;
pub(super) mod last_members;
pub(crate) mod login;
pub(super) mod roster;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod stored_state;
