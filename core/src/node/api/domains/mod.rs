//! Checks the DNS records of custom domains, and determines their status (`spec/management.md`).
//!
//! The [`Checker`] requests each [`DomainLookup`] from the driver, and stores its conclusions in records,
//! so that all nodes report the same status. No node connects to the addresses that it finds.

mod certificates;
mod checker;
mod cluster_names;
mod schedule;
mod status;

pub(in crate::node) use checker::Checker;
pub(in crate::node) use status::DomainState;

use crate::basics::prelude::*;

/// The DNS queries for one domain. All names are absolute, and have no trailing dot.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DomainLookup {
    /// The ID for the response.
    #[doc(hidden)]
    pub id: u64,
    /// The name whose addresses and CNAME record are needed.
    pub host: String,
    /// The name whose TXT records are needed, if the domain requires a proof.
    pub proof_name: Option<String>,
    /// The name whose CNAME record is needed, if the domain is a wildcard.
    pub challenge: Option<String>,
    /// The cluster's own names, whose addresses are needed if `host` has any.
    pub cluster: Vec<String>,
}

/// The result of a [`DomainLookup`]. A query that fails contributes no records.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct DomainRecords {
    /// The target of the host's own CNAME record, without following it further.
    pub cname: Option<String>,
    /// The host's addresses.
    pub addresses: Vec<IpAddr>,
    /// The TXT records of [`DomainLookup::proof_name`].
    pub txt_records: Vec<String>,
    /// The target of the CNAME record of [`DomainLookup::challenge`].
    pub challenge: Option<String>,
    /// The addresses of [`DomainLookup::cluster`].
    pub cluster: Vec<IpAddr>,
    /// Whether a query has failed, so that the absence of a record means nothing.
    pub has_failed: bool,
}
