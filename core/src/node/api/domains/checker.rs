//! Requests DNS lookups, and stores the proofs and results that they find.

use super::certificates::Certificates;
use super::cluster_names::{ClusterNames, proof_record_name};
use super::schedule::{INITIAL_INTERVAL, RECENT_INTERVAL_LIMIT, Schedule, VERIFIED_INTERVAL};
use super::{DomainLookup, DomainRecords};
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::cluster::management::domain::{Claim, DnsStatus, challenge_status_name, split_key};
use crate::cluster::management::{Domain, DomainIndex, Entry, Index, owning_tenant};
use crate::cluster::records::{self, Kind, NEVER_EXPIRES};
use crate::node::model::certificates::AcmeReport;
use crate::node::model::config::NodeConfig;
use crate::routing::EndpointId;

/// A node's checks of the managed domains.
#[derive(Debug)]
pub(in crate::node) struct Checker {
    pub(in crate::node) cluster_names: ClusterNames,
    pub(super) certificates: Certificates,
    schedule: Schedule,
    rng: Rng,
}

impl Checker {
    pub(in crate::node) fn new(config: &NodeConfig, seed: &Seed) -> Self {
        Self {
            cluster_names: ClusterNames::new(config),
            certificates: Certificates::new(config.acme),
            schedule: Schedule::default(),
            rng: seed.fork("domains").into_rng(),
        }
    }

    /// Checks a domain or claim as soon as possible, and restarts its backoff.
    pub(in crate::node) fn check_now(&mut self, now: Instant, key: &str, endpoint: &EndpointId) {
        if self.can_check(key, endpoint) {
            self.schedule.plan_check(key, owning_tenant(endpoint.as_str()), now, INITIAL_INTERVAL);
        }
    }

    /// Applies a report of the ACME client. A failed renewal is often the first sign of a removed
    /// record, so its domain is checked at once. `is_shared` means that the node has peers.
    pub(in crate::node) fn on_certificates(
        &mut self,
        now: Instant,
        (report, is_shared): (&Arc<AcmeReport>, bool),
        domains: &DomainIndex,
    ) {
        for host in self.certificates.new_failures(report).collect::<Vec<_>>() {
            if let Some(key) = domains.routing_entry_key(host)
                && let Some(endpoint) = domains.endpoint(key)
            {
                self.check_now(now, key, endpoint);
            }
        }
        self.certificates.update(now, report, is_shared);
    }

    /// Returns the next lookup that is due, in a cluster with this number of other nodes.
    pub(in crate::node) fn poll(
        &mut self,
        now: Instant,
        peers: usize,
        index: &mut Index,
        records: &records::Machine,
    ) -> Option<DomainLookup> {
        while let Some(key) = index.domains.take_changed() {
            self.reschedule(now, &key, index, records);
        }
        let stretch = u32::try_from(peers / CHECKING_NODES + 1).unwrap_or(1);
        let (id, key) = self.schedule.start_due_check(now, stretch)?;
        let (host, _) = split_key(&key);
        // A TXT record for a name does not prove the names below it.
        let needs_text =
            index.domains.routing_entry_key(host) != Some(&key) && !host.starts_with('*');
        let proof = needs_text.then(|| proof_record_name(host));
        let challenge = self.cluster_names.challenge_record(host).map(|(name, _)| name);
        // Only a wildcard record answers for a random label.
        let sample = |parent| format!("pico-{:08x}.{parent}", self.rng.next_u32());
        let host = host.strip_prefix("*.").map_or_else(|| host.into(), sample);
        let cluster =
            index.domains.endpoint(&key).map(|endpoint| self.cluster_names.dns_targets(endpoint));
        Some(DomainLookup {
            id,
            host,
            proof_name: proof,
            challenge,
            cluster: cluster.unwrap_or_default(),
        })
    }

    /// Handles the result of a lookup. `writer` is this node's ID in version vectors.
    pub(in crate::node) fn on_answer(
        &mut self,
        now: Instant,
        (id, answer): (u64, &DomainRecords),
        index: &Index,
        (records, writer): (&mut records::Machine, u32),
    ) {
        // A pending node may not have received the name's current holder.
        let key = self.schedule.finish(id).filter(|_| !index.registry().is_pending);
        let Some(key) = key else { return };
        let Some(endpoint) = index.domains.endpoint(&key) else { return };
        let (host, _) = split_key(&key);
        if index.domains.routing_entry_key(host) != Some(&key) {
            if !self.verify_claim(&key, answer, &index.domains, (records, writer)) {
                return;
            }
            DnsStatus::forget(records, host);
        }
        let is_reached = self.cluster_names.resolves_to_cluster(answer);
        store_check_result(records, host, is_reached);
        if let Some((_, target)) = self.cluster_names.challenge_record(host) {
            let is_found = answer
                .challenge
                .as_ref()
                .is_some_and(|challenge| challenge.eq_ignore_ascii_case(&target));
            let is_known = is_found || !answer.has_failed;
            store_check_result(records, &challenge_status_name(host), is_known.then_some(is_found));
        }
        if is_reached == Some(true) && self.has_all_records(records, host) {
            self.schedule_routine_check(now, &key, endpoint);
        }
    }

    pub(in crate::node) fn deadline(&self) -> Option<Instant> {
        self.schedule.deadline()
    }

    /// Adapts the schedule to the current state of a domain or claim.
    fn reschedule(&mut self, now: Instant, key: &str, index: &Index, records: &records::Machine) {
        let endpoint = index.domains.endpoint(key).filter(|endpoint| self.can_check(key, endpoint));
        let Some(endpoint) = endpoint else { return self.schedule.remove(key) };
        let host = split_key(key).0;
        let interval = self.schedule.interval(key);
        if index.domains.routing_entry_key(host) == Some(key) && self.has_all_records(records, host)
        {
            // A check that is already planned settles the domain when it succeeds.
            if interval.is_none() {
                self.schedule_routine_check(now, key, endpoint);
            }
        } else if interval.is_none_or(|interval| interval == VERIFIED_INTERVAL) {
            // The domains that a starting node receives are not new.
            let interval =
                if index.registry().is_pending { RECENT_INTERVAL_LIMIT } else { INITIAL_INTERVAL };
            self.schedule.plan_check(
                key,
                owning_tenant(endpoint.as_str()),
                now + INITIAL_INTERVAL,
                interval,
            );
        }
    }

    fn has_all_records(&self, records: &records::Machine, host: &str) -> bool {
        let challenge =
            self.cluster_names.challenge_record(host).map(|_| challenge_status_name(host));
        [host]
            .into_iter()
            .chain(challenge.as_deref())
            .all(|name| DnsStatus::read(records, name) == DnsStatus::Verified)
    }

    fn can_check(&self, key: &str, endpoint: &EndpointId) -> bool {
        split_key(key).1.is_some() || !self.cluster_names.dns_targets(endpoint).is_empty()
    }

    fn schedule_routine_check(&mut self, now: Instant, key: &str, endpoint: &EndpointId) {
        let delay = VERIFIED_INTERVAL / 2
            + Duration::from_secs(self.rng.below(VERIFIED_INTERVAL.as_secs()));
        self.schedule.plan_check(
            key,
            owning_tenant(endpoint.as_str()),
            now + delay,
            VERIFIED_INTERVAL,
        );
    }

    /// Updates a claim that does not hold its name, and returns whether it now does.
    fn verify_claim(
        &self,
        key: &str,
        answer: &DomainRecords,
        domains: &DomainIndex,
        (records, writer): (&mut records::Machine, u32),
    ) -> bool {
        let (host, Some(tenant)) = split_key(key) else { return false };
        let mut entry = Entry::<Domain>::read(records, key);
        let Some(Domain { claim: Some(claim), endpoint, .. }) = &mut entry.object else {
            return false;
        };
        if !self.cluster_names.proves_ownership(answer, tenant, endpoint) {
            return false;
        }
        let blocked = domains.routing_entry_key(host).is_some();
        let new =
            Claim { proven: (!blocked).then(|| records.unix_time().as_unix()), blocked, ..*claim };
        if core::mem::replace(claim, new) == new {
            return false;
        }
        entry.seen.advance(writer);
        records.put(Kind::DOMAIN, key.as_bytes(), &entry.encode(), NEVER_EXPIRES).is_ok()
            && !blocked
    }
}

/// Stores whether a DNS record is in place, unless the lookup was inconclusive.
fn store_check_result(records: &mut records::Machine, subject: &str, is_found: Option<bool>) {
    match (is_found, DnsStatus::read(records, subject)) {
        (Some(true), _) => DnsStatus::Verified.write(records, subject),
        (Some(false), DnsStatus::Verified) => DnsStatus::Lost.write(records, subject),
        (Some(false), DnsStatus::NeverVerified | DnsStatus::Lost) | (None, _) => {}
    }
}

/// Every node checks every domain, so that one node's broken resolver blocks nothing. A larger
/// cluster lengthens its intervals, and sends about as many queries as this number of nodes.
const CHECKING_NODES: usize = 3;
