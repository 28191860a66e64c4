//! The `passthrough` key of endpoint rules (`spec/passthrough.md`). [`EndpointRule`] is released
//! and cannot gain a field, so the rule set records which of its rules have the key.
//!
//! [`EndpointRule`]: super::EndpointRule

use super::{EndpointRules, managed};
use crate::routing::{EndpointId, PublicUrl, endpoint_by_name};
use alloc::collections::BTreeSet;

/// Enables TLS passthrough for the rules at these positions.
pub fn enable(rules: EndpointRules, positions: BTreeSet<usize>) -> EndpointRules {
    EndpointRules { passthrough: positions.into(), ..rules }
}

/// Returns whether any rule enables TLS passthrough.
pub fn is_used(rules: &EndpointRules) -> bool {
    rules.has_managed_passthrough || !rules.passthrough.is_empty()
}

/// Returns the endpoint that a TLS server name selects, if its rule enables passthrough.
pub fn select(rules: &EndpointRules, public: Option<&PublicUrl>, name: &str) -> Option<EndpointId> {
    let endpoint = endpoint_by_name(&rules.hosts, public, name.as_bytes()).ok();
    endpoint.filter(|endpoint| endpoint.is_public() && applies(rules, endpoint))
}

/// Iterates over the file's exact custom domains, with or without passthrough.
pub fn exact_hosts(rules: &EndpointRules) -> impl Iterator<Item = &str> {
    rules.hosts.exact().map(|(host, _)| host)
}

/// Iterates over the file's exact custom domains for which the node terminates TLS.
pub(crate) fn terminated_hosts(rules: &EndpointRules) -> impl Iterator<Item = &str> {
    rules.hosts.exact().filter(|(_, endpoint)| !applies(rules, endpoint)).map(|(host, _)| host)
}

/// Returns whether the rule of `endpoint` enables TLS passthrough.
pub(crate) fn applies(rules: &EndpointRules, endpoint: &EndpointId) -> bool {
    is_used(rules)
        && match rules.index.first(endpoint.as_str()) {
            Some(at) => rules.passthrough.contains(&at),
            None => {
                managed::find(&rules.managed, endpoint.as_str()).is_some_and(|it| it.passthrough)
            }
        }
}
