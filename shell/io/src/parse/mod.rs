//! Parsers for text that users write: YAML, addresses, keys and secrets.

pub mod address;
pub mod channel;
pub mod cluster_keys;
pub mod config_error;
pub mod file_name;
pub mod invite;
pub mod lines;
pub(crate) mod list;
pub mod secret;
pub mod suggest;
pub mod summary;
pub mod text;
pub(crate) mod yaml;
