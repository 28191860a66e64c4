//! Parsers for text that users write: YAML, addresses, keys and secrets.

pub(crate) mod address;
pub(crate) mod cluster_keys;
pub(crate) mod file_name;
pub(crate) mod invite;
pub(crate) mod list;
pub(crate) mod secret;
pub(crate) mod suggest;
pub(crate) mod text;
pub(crate) mod yaml;
mod yaml_aliases;
mod yaml_errors;
