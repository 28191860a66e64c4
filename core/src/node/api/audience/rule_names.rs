//! Finds the endpoint or tenant that a name was probably meant for (`spec/management.md`).

use super::EffectiveAccess;
use crate::access::endpoints::EndpointPattern;
use crate::basics::prelude::*;
use crate::cluster::management::Registry;
use crate::routing::{EndpointId, TenantFilter};

impl<'a> EffectiveAccess<'a> {
    /// Returns the endpoint that was probably meant, if `pattern` matches no known endpoint. The
    /// result is the endpoint of a host name, or one of the wanted `candidates` with a similar name.
    pub(in crate::node) fn likely_endpoint(
        self,
        pattern: &EndpointPattern,
        candidates: &[&EndpointId],
        is_wanted: impl Fn(&EndpointId) -> bool,
    ) -> Option<String> {
        let name = pattern.as_str();
        let is_used = match name.parse() {
            Ok(id) => self.is_known(&id),
            Err(_) => candidates.iter().any(|id| pattern.fits(id)),
        };
        if is_used {
            return None;
        }
        let hosts = &self.snapshot.rules.hosts;
        hosts.endpoint_of_host(self.config.public_url.as_ref(), name).or_else(|| {
            let mut similar = candidates.iter().filter(|id| is_similar(name, id.as_str()));
            similar.find(|id| is_wanted(id)).map(ToString::to_string)
        })
    }

    /// Returns whether a rule names exactly this endpoint.
    pub(in crate::node) fn has_rule(self, id: &EndpointId) -> bool {
        self.snapshot.rules.of(id).is_some_and(|rule| rule.has_rule_for_one_endpoint())
    }

    /// Returns up to [`CANDIDATES_MAX`] of the online endpoints that match a predicate.
    pub(in crate::node) fn online_endpoints(
        self,
        is_wanted: impl Fn(&EndpointId) -> bool,
    ) -> Vec<&'a EndpointId> {
        let all = self.routes.entries().map(|(key, _)| &key.id);
        all.take(CANDIDATES_MAX).filter(|id| is_wanted(id)).collect()
    }

    /// Returns the wanted endpoints that are online or in the history, of one tenant or of all. It
    /// considers up to [`CANDIDATES_MAX`] of each kind.
    pub(in crate::node) fn known_endpoints(
        self,
        tenant: Option<&'a str>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<&'a EndpointId> {
        let mut all: Vec<_> = match tenant.and_then(|name| name.parse::<EndpointId>().ok()) {
            Some(prefix) => {
                let online = self.routes.ids_with_prefix(&prefix).take(CANDIDATES_MAX);
                online.filter(|id| id.tenant_name() == prefix.as_str()).collect()
            }
            None => self.online_endpoints(|_| true),
        };
        if let Some(history) = self.history {
            let filter = tenant.map_or(TenantFilter::ALL, TenantFilter::for_tenant);
            all.extend(history.served_endpoints_in(filter).take(CANDIDATES_MAX));
        }
        all.retain(|id| is_wanted(id.as_str()));
        all
    }
}

/// Returns a wanted tenant whose name differs from `name` by a typing error.
pub(in crate::node) fn similar_tenant<'a>(
    registry: &'a Registry,
    name: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let existing = registry.tenants.iter().filter(|(_, tenant)| tenant.exists);
    existing.map(|(other, _)| other).filter(|other| is_typo(name, other) && is_wanted(other)).min()
}

/// Returns whether the name of a rule is a likely mistake for an endpoint ID: a typing error, the ID
/// without its tenant, or the ID with a domain.
fn is_similar(name: &str, id: &str) -> bool {
    if let Some(prefix) = name.strip_suffix("-*") {
        return id.split_once('-').is_some_and(|(tenant, _)| is_typo(prefix, tenant));
    }
    // A rule is compared with thousands of IDs, so avoid searching each for its separator.
    let tenant = id.strip_suffix(name).and_then(|start| start.strip_suffix('-'));
    let has_domain = name.strip_prefix(id).is_some_and(|rest| rest.starts_with('.'));
    is_typo(name, id)
        || tenant.is_some_and(|tenant| !tenant.contains('-'))
        || has_domain && !id.contains('.')
}

/// Returns whether two names differ by one added, omitted, replaced or transposed character. Names
/// that differ only in digits are usually different endpoints, such as `web1` and `web2`.
fn is_typo(one: &str, other: &str) -> bool {
    if one.len().abs_diff(other.len()) > 1 {
        return false;
    }
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
    while let ([a, rest_a @ ..], [b, rest_b @ ..]) = (one, other)
        && a == b
    {
        (one, other) = (rest_a, rest_b);
    }
    while let ([rest_a @ .., a], [rest_b @ .., b]) = (one, other)
        && a == b
    {
        (one, other) = (rest_a, rest_b);
    }
    let is_transposed = matches!((one, other), ([a, b], [c, d]) if a == d && b == c);
    (is_transposed || one.len() <= 1 && other.len() <= 1)
        && !one.iter().chain(other).all(u8::is_ascii_digit)
}

/// The maximum number of endpoints with which the name of a rule is compared.
const CANDIDATES_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_likely_mistakes_are_similar() {
        let mistakes =
            "alice-wik alice-wikki alice-wkii alice_wiki alicewiki wiki alcie-* alice-wiki.org";
        for name in mistakes.split(' ') {
            assert!(is_similar(name, "alice-wiki"), "{name}");
        }
        for name in ["alice-wiki", "alice-wiki2", "alice-shop", "bob-*", "alice"] {
            assert!(!is_similar(name, "alice-wiki"), "{name}");
        }
    }
}
