//! Custom domains, tenants' claims and the results of DNS checks, as they are stored
//! (`spec/objects.md`).

use super::{Entry, Object};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind, NEVER_EXPIRES};
use serde::{Deserialize, Serialize};

/// A custom domain that the operator has assigned, or a tenant's claim to one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Domain {
    /// The endpoint to which the domain leads.
    pub endpoint: String,
    /// The epoch of the endpoint's owner when the domain was assigned.
    pub epoch: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) claim: Option<Claim>,
}

/// The state of a tenant's claim.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Claim {
    /// Counts the changes of the endpoint, so that a concurrent proof does not undo one.
    pub(crate) revision: u32,
    /// When DNS proved the claim, in Unix seconds.
    pub(crate) proven: Option<u64>,
    /// Whether DNS has the proof, but the domain already has another owner.
    pub(crate) blocked: bool,
}

/// Whether the DNS records of an assigned name lead to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DnsStatus {
    /// They have not done so since the name was assigned.
    NeverVerified,
    Verified,
    /// They have done so before.
    Lost,
}

impl Object for Domain {
    const KIND: Kind = Kind::DOMAIN;
    const NAME: &str = "domain";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        if later.iter().chain(&earlier).any(|domain| domain.claim.is_none()) {
            // With two different endpoints, either one may have lost the domain on the other node.
            return later.filter(|later| Some(later) == earlier.as_ref());
        }
        // Deleting a claim starts a generation, so within one, `None` means "not created yet".
        let both = earlier.iter().chain(&later);
        let newest = both
            .clone()
            .max_by_key(|domain| (domain.epoch, domain.claim.map(|claim| claim.revision)))?;
        let proofs = both
            .filter(|domain| domain.epoch == newest.epoch)
            .filter_map(|domain| domain.claim?.proven);
        let claim = newest.claim.map(|claim| Claim { proven: proofs.min(), ..claim });
        Some(Self { claim, ..newest.clone() })
    }
}

impl Entry<Domain> {
    /// Prepares a deletion. The deletion of a claim must win over a concurrent proof.
    pub(crate) fn prepare_deletion(self) -> Self {
        let is_claim = self.object.as_ref().is_some_and(|domain| domain.claim.is_some());
        Self { generation: self.generation.saturating_add(is_claim.into()), ..self }
    }
}

impl DnsStatus {
    pub(crate) fn read(records: &records::Machine, host: &str) -> Self {
        match records.get(Kind::DOMAIN, dns_status_key(host).as_bytes()) {
            None => Self::NeverVerified,
            Some(b"reached") => Self::Verified,
            Some(_) => Self::Lost,
        }
    }

    /// Returns whether DNS has led to the cluster, and for a wildcard has delegated its challenges.
    pub(crate) fn allows_certificate(records: &records::Machine, host: &str) -> bool {
        let has_reached = |subject: &str| Self::read(records, subject) != Self::NeverVerified;
        has_reached(host) && (!host.starts_with('*') || has_reached(&challenge_status_name(host)))
    }

    /// Deletes the results for a name that has lost its holder.
    pub(crate) fn forget(records: &mut records::Machine, host: &str) {
        Self::NeverVerified.write(records, host);
        Self::NeverVerified.write(records, &challenge_status_name(host));
    }

    /// Stores this state if it is new. The next check repeats a write that fails.
    pub(crate) fn write(self, records: &mut records::Machine, host: &str) {
        if self == Self::read(records, host) {
            return;
        }
        let key = dns_status_key(host).into_bytes();
        _ = match self {
            Self::NeverVerified => records.delete_until(Kind::DOMAIN, &key, UnixTime::from_unix(0)),
            Self::Verified => records.put(Kind::DOMAIN, &key, b"reached", NEVER_EXPIRES),
            Self::Lost => records.put(Kind::DOMAIN, &key, b"lost", NEVER_EXPIRES),
        };
    }
}

/// Returns the key of a tenant's claim. The comma sorts before all characters of host names.
pub(crate) fn claim_key(host: &str, tenant: &str) -> String {
    format!("{host},{tenant}")
}

/// Returns the name under which the [`DnsStatus`] of a wildcard's challenge record is stored.
pub(crate) fn challenge_status_name(host: &str) -> String {
    format!("~{host}")
}

/// Splits any key of this kind of record into the host name and, for a claim, the tenant.
pub(crate) fn split_key(key: &str) -> (&str, Option<&str>) {
    let key = key.trim_start_matches('~');
    key.split_once(',').map_or((key, None), |(host, tenant)| (host, Some(tenant)))
}

fn dns_status_key(host: &str) -> String {
    format!("~{host}")
}
