//! Who may reach or register an endpoint: tokens, rules, login, private links and quotas.
//!
//! This layer defines the rules and evaluates them. The server and the agent decide when to apply
//! them.

#[doc(hidden)]
pub mod auth;
pub(crate) mod caching;
pub mod endpoints;
pub(crate) mod login;
pub(crate) mod private_link;
pub mod quotas;
pub(crate) mod rebinding;
