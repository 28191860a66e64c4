//! The digests by which nodes compare their token keys and rules (`spec/problems.md`).

use super::AuthPort;
use super::keys::KeySet;
use super::rules::Rule;
use super::source::Location;
use pico_core::internal::Role;
use pico_core::internal::digests::digest;
use pico_core::internal::server::ToControlPlane;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl AuthPort {
    /// Returns the messages that report the digests of the port's keys and rules.
    pub(crate) fn digest_messages(&self) -> [ToControlPlane; 2] {
        let policy = self.policy.get();
        let mut known = KeyDigestCache::new();
        let keys = policy.cluster_keys.as_ref().map(|(keys, _)| keys.digest());
        let rules: BTreeSet<_> =
            policy.rules.iter().map(|rule| rule_digest(rule, &mut known)).collect();
        let rules = self.has_rules_file.then(|| digest(&json!(rules)));
        [("keys", keys), ("rules", rules)].map(|(what, digest)| {
            ToControlPlane::ConfigDigest(format!("{}.auth.{what}-file", self.name), digest)
        })
    }
}

/// The digests of key sets, which many rules can share.
type KeyDigestCache = BTreeMap<*const KeySet, String>;

/// Covers what decides on a token. Keys count by their URL, or by their values if they are local.
fn rule_digest(rule: &Rule, known: &mut KeyDigestCache) -> String {
    let Rule { name: _, issuer, audience, keys, algorithms, claims, endpoints, role } = rule;
    let keys = match keys.remote().map(|source| &source.location) {
        Some(Location::Url(remote)) => Some(&remote.url),
        Some(Location::File(_)) | None => {
            keys.now().map(|set| &*known.entry(Arc::as_ptr(&set)).or_insert_with(|| set.digest()))
        }
    };
    let audience: BTreeSet<_> = audience.iter().collect();
    let algorithms: BTreeSet<_> =
        algorithms.iter().map(|algorithm| json!(algorithm).to_string()).collect();
    let claims: BTreeSet<_> = claims.iter().map(|(claim, value)| (claim.name(), value)).collect();
    let endpoints: BTreeSet<_> = endpoints.iter().map(ToString::to_string).collect();
    digest(&json!([issuer, audience, keys, algorithms, claims, endpoints, *role == Role::Reader]))
}
