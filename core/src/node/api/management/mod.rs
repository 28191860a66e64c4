//! The routes that read and change managed objects (`spec/management.md`).
//!
//! The control plane runs each request as one [`Transaction`]. A handler validates everything
//! before its first write. [`Management`] then holds the response until the change is in effect.

pub(in crate::node) mod access_review;
pub(in crate::node) mod audit;
pub(crate) mod backup;
mod body;
mod completeness;
pub(in crate::node) mod credentials;
pub(in crate::node) mod descendants;
pub(in crate::node) mod domains;
mod filter;
mod last_use;
mod machine;
mod names;
pub(in crate::node) mod nodes;
mod output;
mod ownership;
mod peers;
pub(in crate::node) mod ports;
pub(crate) mod recovery;
pub(crate) mod remaining_access;
mod reservations;
pub(in crate::node) mod restore;
mod rule_effects;
pub(in crate::node) mod rules;
pub(in crate::node) mod tenants;
mod transaction;
pub(in crate::node) mod usage;
mod users;

pub(in crate::node) use last_use::LastUse;
pub(in crate::node) use machine::{Action, Context, Management};

use crate::basics::prelude::*;
use crate::protocols::head::{RequestHead, elements};
use body::Body;
pub(in crate::node) use output::{Error, Output, summarize};
use transaction::Transaction;

/// A request to the management API.
#[derive(Clone)]
pub struct Command {
    handler: Handler,
    pub(in crate::node) purpose: Purpose,
    head: RequestHead,
    /// The percent-decoded path segments that the route's `{}` have matched.
    path_params: Vec<String>,
    query: String,
    /// Whether the caller accepts side effects, and names that look mistyped.
    is_confirmed: bool,
    /// Whether a name that looks mistyped needs confirmation, instead of causing a warning.
    checks_names: bool,
}

/// What a request does with the node's state, which determines when the node can run it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Purpose {
    Objects,
    Backup,
    Restore,
    StopWaiting,
}

/// The function that runs a route.
pub(in crate::node) type Handler = fn(&mut Transaction<'_>) -> Result<Output, Error>;

impl Command {
    pub(in crate::node) fn new(
        handler: Handler,
        purpose: Purpose,
        head: &RequestHead,
        path_params: Vec<String>,
        query: &str,
    ) -> Self {
        let checks_names = checks_names(head);
        let mut head = head.clone();
        head.fields
            .retain(|name, _| HEADERS.iter().any(|header| name.eq_ignore_ascii_case(header)));
        let is_confirmation = |pair: &&str| {
            !head.method.is_safe() && matches!(*pair, "confirm=true" | "confirm=false")
        };
        let (confirmations, others): (Vec<_>, Vec<_>) = query.split('&').partition(is_confirmation);
        let is_confirmed = confirmations == ["confirm=true"];
        Self {
            handler,
            purpose,
            head,
            path_params,
            query: others.join("&"),
            is_confirmed,
            checks_names,
        }
    }

    pub(in crate::node) fn is_read(&self) -> bool {
        self.head.method.is_safe()
    }
}

/// Returns whether a request has `Prefer: handling=strict` (RFC 7240), as those of the commands and
/// the dashboard do. Programs make no typing errors, and often generate similar names.
pub(in crate::node) fn checks_names(head: &RequestHead) -> bool {
    let mut preferences = head.fields.all("prefer").flat_map(elements);
    preferences.any(|preference| preference.eq_ignore_ascii_case(b"handling=strict"))
}

/// Omits the handler's address, which would make a simulation's trace differ between runs.
impl core::fmt::Debug for Command {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_tuple("Command").field(&self.head).finish()
    }
}

/// The headers that handlers read. Others are dropped, because they include the token.
const HEADERS: [&[u8]; 6] = [
    b"accept",
    b"host",
    b"idempotency-key",
    b"if-match",
    b"if-none-match",
    crate::protocols::protection::PUBLIC_PORT_HEADER.as_bytes(),
];
