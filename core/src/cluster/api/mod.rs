//! The JSON responses of the admin API, which nodes write and the command line reads.
//!
//! `spec/openapi.json` describes the fields. The reader can be older or newer than the node, so
//! new fields have defaults, unknown fields are ignored, and enumerations accept new values.
#![allow(missing_docs, reason = "the OpenAPI description documents the fields")]

pub mod access;
pub mod history;
pub mod management;
pub mod problems;
pub mod revocations;
pub mod status;
pub mod traffic;

use crate::basics::prelude::*;
use alloc::borrow::Cow;
use serde::{Deserialize, Serialize};

/// Text that is a constant in the node.
pub type Text = Cow<'static, str>;

/// The fields that all cluster-wide responses have, around those of one query.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Envelope<T> {
    pub node: String,
    pub time: u64,
    pub complete: bool,
    pub missing: Vec<MissingNode>,
    #[serde(flatten)]
    pub fields: T,
}

/// A node whose part is missing from a result.
#[derive(Debug, Serialize, Deserialize)]
pub struct MissingNode {
    pub node: String,
    pub reason: MissingReason,
}

/// Why a node's part is missing.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissingReason {
    /// Gossip has declared the node dead.
    Dead,
    /// The connection to the node failed, or another node responded at its address.
    Unreachable,
    /// The node did not respond in time.
    Timeout,
    /// The node's version lacks the query or one of its parameters.
    Unsupported,
    /// The node, or the node that asks it, has too many queries in progress.
    Overloaded,
    /// The node sent an error or an invalid response.
    Failed,
    /// One of the node's workers did not reply. The rest of the part is included.
    Partial,
    /// A reason that a newer node reports.
    #[serde(untagged)]
    Other(String),
}

/// `/whoami`.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub scope: Text,
    pub tenant: Option<String>,
    pub subject: Option<String>,
    pub plain_names: bool,
}

/// An error response (`spec/errors.md`).
#[derive(Debug, Serialize, Deserialize)]
pub struct Error {
    pub error: String,
    pub code: Text,
    #[serde(default)]
    pub request_id: String,
}
