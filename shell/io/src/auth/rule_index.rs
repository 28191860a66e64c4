//! Finds the rules that may accept a token, without visiting every rule.

use super::claims::Claim;
use super::keys::Claims;
use super::rules::Rule;
use pico_core::internal::index::AffixMap;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

/// The rules of a port in file order, indexed by issuer and by one claim that each requires.
#[derive(Default)]
pub(super) struct Rules {
    all: Vec<Rule>,
    issuers: BTreeMap<String, IssuerIndex>,
    /// Warnings about the file, each with its location.
    pub(super) warnings: Vec<String>,
}

/// The positions of one issuer's rules.
#[derive(Default)]
struct IssuerIndex {
    /// The rules by a claim, and by the text with which its value must begin.
    by_claim: BTreeMap<Claim, AffixMap<Vec<usize>>>,
    last: usize,
}

impl Rules {
    pub(super) fn new(all: Vec<Rule>, warnings: Vec<String>) -> Self {
        let mut uses = BTreeMap::<_, usize>::new();
        for condition in all.iter().flat_map(conditions).flatten() {
            *uses.entry(condition).or_default() += 1;
        }
        let mut issuers = BTreeMap::<_, IssuerIndex>::new();
        for (position, rule) in all.iter().enumerate() {
            let issuer = issuers.entry(rule.issuer.clone()).or_default();
            issuer.last = position;
            // File the rule under the condition that it shares with the fewest other rules.
            let rarest = conditions(rule)
                .min_by_key(|any| any.iter().filter_map(|one| uses.get(one)).sum::<usize>());
            for (claim, prefix) in rarest.unwrap_or_default() {
                issuer.by_claim.entry(claim).or_default().entry(prefix, Vec::new).push(position);
            }
        }
        Self { all, issuers, warnings }
    }

    /// Returns, in file order, at least those rules that accept a token with these claims. The
    /// issuer's last rule is always included, so that it can give the reason for a refusal.
    pub(super) fn candidates(&self, claims: &Claims) -> Vec<&Rule> {
        let issuer = claims.get("iss").and_then(Value::as_str);
        let Some(issuer) = issuer.and_then(|name| self.issuers.get(name)) else {
            return Vec::new();
        };
        let mut found = BTreeSet::from([issuer.last]);
        for (claim, rules) in &issuer.by_claim {
            for value in claim.values(claims) {
                found.extend(rules.prefixes(&value).flat_map(|(positions, _)| positions));
            }
        }
        found.into_iter().filter_map(|position| self.all.get(position)).collect()
    }
}

impl Deref for Rules {
    type Target = [Rule];

    fn deref(&self) -> &[Rule] {
        &self.all
    }
}

/// Yields the conditions that a token must meet. Each is a list of alternatives: a claim and a
/// prefix of its value.
fn conditions(rule: &Rule) -> impl Iterator<Item = Vec<(Claim, &str)>> {
    let audience = rule.audience.iter().map(|one| (Claim::new("aud"), one.as_str())).collect();
    let claims = rule.claims.iter().map(|(claim, pattern)| {
        vec![(claim.clone(), pattern.split('*').next().unwrap_or_default())]
    });
    claims.chain([audience])
}

#[cfg(test)]
mod tests {
    use super::super::rules::{EndpointsRequirement, parse};
    use serde_json::json;
    use std::fmt::Write as _;
    use std::path::Path;

    #[test]
    fn rule_index_returns_only_rules_that_may_accept_the_token() {
        let start = "- {issuer: 'https://localhost', keys: {keys: []}, endpoints: e, name:";
        let mut text = format!("{start} any, audience: [x, all]}}\n");
        for n in 100..400 {
            let claims = format!("{{org: acme, repo: 'r{n}{}'}}", ["", "/*"][n % 2]);
            writeln!(text, "{start} r{n}, audience: pico, match: {claims}}}").unwrap();
        }
        let rules =
            parse(Path::new("r"), &text, EndpointsRequirement::Required, false, &mut Vec::new())
                .unwrap();
        for (aud, repo, names) in [
            (json!("pico"), json!("r200"), "r200 r399"),
            (json!(["pico", "all"]), json!(["r301/main", "r102"]), "any r102 r301 r399"),
            (json!("pico"), json!(null), "r399"),
        ] {
            let claims =
                json!({"iss": "https://localhost", "aud": aud, "org": "acme", "repo": repo});
            let found = rules.candidates(claims.as_object().unwrap());
            assert_eq!(found.iter().map(|rule| &*rule.name).collect::<Vec<_>>().join(" "), names);
        }
    }
}
