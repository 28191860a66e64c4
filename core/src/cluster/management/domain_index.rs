//! Decides which domain or claim holds each host name.

use super::domain::{Claim, DnsStatus, split_key};
use super::{Domain, Entry, Registry, owner_epoch, owning_tenant};
use crate::basics::prelude::*;
use crate::cluster::records::{self, NEVER_EXPIRES, Record};
use crate::routing::EndpointId;
use core::ops::Bound;

/// The domains and claims, by the keys of their records.
#[derive(Default, Debug)]
pub(crate) struct DomainIndex {
    live: BTreeMap<String, (EndpointId, Option<Claim>)>,
    /// The owner and key of each live entry, and of each deleted claim that cannot be evicted.
    keys_by_owner: BTreeSet<(String, String)>,
    /// The keys whose need for DNS checks may have changed.
    changed_keys: BTreeSet<String>,
}

impl DomainIndex {
    /// Applies a record that has changed.
    pub(super) fn apply(
        &mut self,
        record: &Record,
        records: &records::Machine,
        registry: &mut Registry,
    ) {
        let (host, _) = split_key(record.key_text());
        self.changed_keys.extend(self.routing_entry_key(host).map(String::from));
        self.decode(record, registry);
        self.changed_keys.extend(self.routing_entry_key(host).map(String::from));
        let new = self.routing_entry_key(host).and_then(|key| self.endpoint(key)).cloned();
        let has_reached = DnsStatus::allows_certificate(records, host);
        registry.verified_domains.set(host, new.clone().filter(|_| has_reached));
        registry.set_domain(host, new.as_ref());
    }

    /// Removes and returns a key whose need for DNS checks may have changed.
    pub(crate) fn take_changed(&mut self) -> Option<String> {
        self.changed_keys.pop_first()
    }

    /// Returns the endpoint of a domain or claim, unless it was deleted.
    pub(crate) fn endpoint(&self, key: &str) -> Option<&EndpointId> {
        self.live.get(key).map(|(endpoint, _)| endpoint)
    }

    /// Returns the key that routes `host`: the operator's domain, or else the first proven claim.
    pub(crate) fn routing_entry_key<'a>(&'a self, host: &str) -> Option<&'a str> {
        let since = |key: &str| self.live.get(key)?.1.map_or(Some(0), |claim| claim.proven);
        self.keys_for_host(host)
            .filter_map(|key| Some((since(key)?, key)))
            .min()
            .map(|(_, key)| key)
    }

    /// Iterates over the keys of a host's domain and claims.
    pub(crate) fn keys_for_host<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a str> {
        let all = self.live.range::<str, _>((Bound::Included(host), Bound::Unbounded));
        all.map(|(key, _)| key.as_str()).take_while(move |key| split_key(key).0 == host)
    }

    /// Iterates over the sorted keys of a tenant's domains and claims, including deleted claims.
    pub(crate) fn keys_for_tenant<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        let all = self.keys_by_owner.range((String::from(name), String::new())..);
        all.take_while(move |(owner, _)| owner == name).map(|(_, key)| key.as_str())
    }

    /// Iterates over the keys that follow `key`.
    pub(crate) fn keys_after<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a str> {
        let all = self.live.range::<str, _>((Bound::Excluded(key), Bound::Unbounded));
        all.map(|(key, _)| key.as_str())
    }

    fn decode(&mut self, record: &Record, registry: &Registry) {
        let key = record.key_text();
        let (_, claimant) = split_key(key);
        let old = self.live.remove(key);
        if let Some(name) = old.as_ref().map(|(id, _)| owning_tenant(id.as_str())).or(claimant) {
            self.keys_by_owner.remove(&(name.into(), key.into()));
        }
        let new = Entry::<Domain>::decode(record).and_then(|entry| entry.object);
        let new = new.filter(|domain| domain.epoch >= owner_epoch(registry, &domain.endpoint));
        let name = new.as_ref().map(|domain| owning_tenant(&domain.endpoint));
        if let Some(name) = name.or(claimant.filter(|_| record.expires == NEVER_EXPIRES)) {
            self.keys_by_owner.insert((name.into(), key.into()));
        }
        if let Some(Domain { endpoint, claim, .. }) = new
            && let Ok(endpoint) = endpoint.parse()
        {
            self.live.insert(key.into(), (endpoint, claim));
        }
        self.changed_keys.insert(key.into());
    }
}
