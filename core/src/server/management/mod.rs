//! The routes that read and change managed objects (`spec/management.md`).
//!
//! The control plane runs each request as one [`Transaction`]. A handler validates everything
//! before its first write. [`Management`] then holds the response until the change is in effect.

pub(super) mod audit;
pub(crate) mod backup;
mod body;
mod completeness;
pub(super) mod credentials;
pub(super) mod domains;
mod filter;
mod last_use;
mod machine;
pub(super) mod nodes;
mod output;
mod ownership;
mod peers;
pub(super) mod ports;
pub(crate) mod recovery;
pub(crate) mod remaining_access;
mod reservations;
pub(super) mod restore;
mod rule_effects;
pub(super) mod rules;
pub(super) mod tenants;
mod transaction;
pub(super) mod usage;
mod users;

pub(super) use last_use::LastUse;
pub(super) use machine::{Action, Context, Management};

use crate::basics::prelude::*;
use crate::protocols::head::RequestHead;
use body::Body;
pub(super) use output::{Error, Output, summarize};
use transaction::Transaction;

/// A request to the management API.
#[derive(Clone)]
pub struct Command {
    handler: Handler,
    head: RequestHead,
    /// The percent-decoded path segments that the route's `{}` have matched.
    path_params: Vec<String>,
    query: String,
}

/// The function that runs a route.
pub(super) type Handler = fn(&mut Transaction<'_>) -> Result<Output, Error>;

impl Command {
    pub(super) fn new(
        handler: Handler,
        head: &RequestHead,
        path_params: Vec<String>,
        query: &str,
    ) -> Self {
        let mut head = head.clone();
        head.fields.retain(|name, _| HEADERS.iter().any(|it| name.eq_ignore_ascii_case(it)));
        Self { handler, head, path_params, query: query.into() }
    }

    pub(super) fn is_read(&self) -> bool {
        self.head.method.is_safe()
    }
}

/// Omits the handler's address, which would make a simulation's trace differ between runs.
impl core::fmt::Debug for Command {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_tuple("Command").field(&self.head).finish()
    }
}

/// The headers that handlers read. Others are dropped, because they include the token.
const HEADERS: [&[u8]; 5] = [b"accept", b"host", b"idempotency-key", b"if-match", b"if-none-match"];
/// The first version whose nodes acquire the write lock to change objects.
pub(super) const WRITE_LOCK_SINCE: [u32; 3] = [0, 1, 4];
/// The first version with public ports and wildcard domains.
pub(super) const PORTS_MIN_VERSION: [u32; 3] = [0, 1, 4];
