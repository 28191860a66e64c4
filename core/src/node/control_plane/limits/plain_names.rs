//! Tracks which tenant serves each plain name, so that every node charges that tenant's limits and
//! usage (`spec/management.md`).
//!
//! The name alone does not decide this: the operator's own agents use plain names too, and must not
//! be subject to a tenant's limits.

use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::management::bounded_name;
use crate::node::model::directory_entry::DirectoryEntry;
use crate::routing::{EndpointId, Target};

/// The local tunnels and the other nodes at which tenants serve plain names.
#[derive(Default, Debug)]
pub(super) struct PlainNameUsers {
    /// The targets, by tenant and by [`bounded_name`]. There is usually at most one tenant.
    targets: BTreeMap<Arc<str>, BTreeMap<String, BTreeSet<Target>>>,
    /// The tenant and the name of each local tunnel.
    tunnels: BTreeMap<Target, (Arc<str>, String)>,
    /// The names whose tenant may differ from the published one.
    changed: BTreeSet<String>,
    /// The names that have lost their last target, each with the end of its charging.
    lingering: BTreeMap<String, Instant>,
    next_sweep: Instant,
    advertisements: VecDeque<DirectoryEntry>,
}

impl PlainNameUsers {
    pub(super) fn add_tunnel(&mut self, tenant: Arc<str>, endpoint: &EndpointId, target: Target) {
        let name = bounded_name(endpoint).into_owned();
        self.set(&tenant, &name, target, true);
        self.tunnels.insert(target, (tenant, name));
    }

    pub(super) fn remove_tunnel(&mut self, target: Target) {
        if let Some((tenant, name)) = self.tunnels.remove(&target) {
            self.set(&tenant, &name, target, false);
        }
    }

    /// Adds or removes a target at which `tenant` serves `name`.
    pub(super) fn set(&mut self, tenant: &Arc<str>, name: &str, target: Target, is_set: bool) {
        let names = self.targets.entry(Arc::clone(tenant)).or_default();
        let targets = names.entry(name.into()).or_default();
        if is_set {
            targets.insert(target);
        } else {
            targets.remove(&target);
        }
        if !target.is_remote() {
            let has_tunnel = targets.iter().any(|target| !target.is_remote());
            let entry = DirectoryEntry::PlainName(Arc::clone(tenant), name.into(), has_tunnel);
            self.advertisements.push_back(entry);
        }
        if targets.is_empty() {
            names.remove(name);
        }
        if names.is_empty() {
            self.targets.remove(tenant);
        }
        self.changed.insert(name.into());
    }

    /// Returns the next change to this node's gossip directory.
    pub(super) fn poll_advertisement(&mut self) -> Option<DirectoryEntry> {
        self.advertisements.pop_front()
    }

    pub(super) fn serves(&self, tenant: &str, endpoint: &EndpointId) -> bool {
        self.targets.get(tenant).is_some_and(|names| names.contains_key(&*bounded_name(endpoint)))
    }

    /// Iterates over the targets of each plain name that `tenant` serves.
    pub(super) fn targets_of(&self, tenant: &str) -> impl Iterator<Item = &BTreeSet<Target>> {
        self.targets.get(tenant).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns a name, and the tenant to which the name is charged from now on. This needs no
    /// timer, because a lingering name has no effect until another tunnel registers.
    pub(super) fn poll_charge(&mut self, now: Instant) -> Option<(String, Option<Arc<str>>)> {
        if !self.lingering.is_empty() && self.next_sweep <= now {
            self.next_sweep = now + SWEEP_INTERVAL;
            let ended = self.lingering.iter().filter(|(_, until)| **until <= now);
            self.changed.extend(ended.map(|(name, _)| name.clone()));
        }
        while let Some(name) = self.changed.pop_first() {
            let user = self.targets.iter().find(|(_, names)| names.contains_key(&name));
            let until = self.lingering.remove(&name).unwrap_or(now + LINGER_TIME);
            if user.is_some() || until <= now {
                return Some((name, user.map(|(tenant, _)| Arc::clone(tenant))));
            }
            self.lingering.insert(name, until);
        }
        None
    }
}

/// How long a name is charged after its last tunnel. Workers report traffic every two seconds.
const LINGER_TIME: Duration = Duration::from_secs(5);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
