//! A digest of the endpoint rules, by which nodes compare their files (`spec/problems.md`).

use super::networks::{Fingerprint, NOBODY, NetworkSet};
use super::rule::Inheritance;
use super::{Authentication, PathPattern, Rule, Rules};
use crate::basics::prelude::*;
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;
use http::Method;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

/// Returns a short digest of a setting's canonical form. Nodes of different versions compare their
/// digests, so the canonical forms must not change.
pub fn digest(canonical: &Value) -> String {
    digest_of_json(&canonical.to_string())
}

fn digest_of_json(text: &str) -> String {
    HEXLOWER.encode(Blake2s256::digest(text).split_at(8).0)
}

/// The digests of the long lists that many rules can share.
struct Lists {
    users: BTreeMap<usize, String>,
    networks: BTreeMap<Fingerprint, String>,
    /// Whether the allowlists are so long that each rule contains only their digests.
    abbreviates_allowlists: bool,
}

impl Lists {
    fn new(all: &Rules) -> Self {
        let allowed = all.file().flat_map(|rule| &rule.networks);
        let entries: usize = allowed.map(|set| set.networks().len()).sum();
        Self {
            users: BTreeMap::new(),
            networks: BTreeMap::new(),
            abbreviates_allowlists: entries > ALLOWLIST_ENTRIES_MAX,
        }
    }

    fn digest_of_networks(&mut self, set: &NetworkSet) -> String {
        // A JSON value would need many times the memory of its text.
        let compute = || {
            let text = serde_json::to_string(&NetworkTexts(set));
            digest_of_json(&text.expect("a list of strings is valid JSON"))
        };
        self.networks.entry(set.fingerprint()).or_insert_with(compute).clone()
    }

    fn canonical_allowlist(&mut self, sets: &[NetworkSet]) -> BTreeSet<String> {
        if self.abbreviates_allowlists {
            return sets.iter().map(|set| self.digest_of_networks(set)).collect();
        }
        let all = NetworkSet::new(sets.iter().flat_map(NetworkSet::networks).copied().collect());
        let nobody = (all.is_empty() && !sets.is_empty()).then_some(&NOBODY);
        all.networks().iter().chain(nobody).map(ToString::to_string).collect()
    }
}

/// Serializes a set as a list of strings.
struct NetworkTexts<'a>(&'a NetworkSet);

impl Serialize for NetworkTexts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.networks().iter().map(ToString::to_string))
    }
}

/// Returns the digest of the rules, or `None` if there are none. Only the order of patterns counts,
/// because a rule for one endpoint is either shadowed or not. `requires_tokens` is whether the
/// proxy port requires tokens.
pub fn rules_digest(all: &Rules, requires_tokens: bool) -> Option<String> {
    // On any other port, `access: token` differs from a rule without `access`.
    let with_token = all.file().filter(|rule| rule.states_token && !requires_tokens);
    let mut singles: BTreeSet<_> =
        with_token.map(|rule| format!("{} token", rule.endpoint.as_str())).collect();
    let mut patterns = Vec::new();
    let mut lists = Lists::new(all);
    for (at, rule) in all.file.iter().enumerate() {
        let one = rule_digest(rule, &mut lists);
        if !rule.endpoint.is_single() {
            patterns.push(one);
        } else if all.index.first_match(rule.endpoint.as_str()) == Some(at) {
            singles.insert(one);
        }
    }
    // The order of rules matters only if they can match the same endpoint.
    let may_overlap = all.file().any(|rule| match rule.inheritance {
        Inheritance::Stated => true,
        Inheritance::Implied => false,
        Inheritance::Off | Inheritance::Unstated => !rule.endpoint.is_single(),
    });
    for (rules_above, rule) in &all.inheriting.all {
        let one = rule_digest(rule, &mut lists);
        if rule.inheritance == Inheritance::Implied || !may_overlap {
            singles.insert(one);
        } else {
            patterns.push(format!("{one} {rules_above}"));
        }
    }
    // A rule that inherits has another effect above a rule for one endpoint than below it.
    let inherits =
        |rule: &Rule| matches!(rule.inheritance, Inheritance::Stated | Inheritance::Unstated);
    if may_overlap && all.file().any(inherits) {
        patterns.extend(
            all.file().map(|rule| format!("{} {}", rule.endpoint.as_str(), rule.states_token)),
        );
    }
    let wildcards = all.hosts.wildcards().map(|(name, id)| format!("*.{name} {id}"));
    let hosts: BTreeSet<_> =
        all.hosts.exact().map(|(name, id)| format!("{name} {id}")).chain(wildcards).collect();
    (!all.file.is_empty() || !all.inheriting.all.is_empty())
        .then(|| digest(&json!([singles, patterns, hosts])))
}

/// Returns a digest of the link, the passwords or the accounts that a rule requires, if any.
pub fn credentials_digest(rule: &Rule) -> Option<String> {
    let canonical = match &rule.authentication {
        Authentication::Token | Authentication::Public => return None,
        Authentication::Basic(users) => users.entries().collect(),
        Authentication::Login(accounts) => json!(accounts.entries().collect::<BTreeSet<_>>()),
        Authentication::Link(link) => json!(link.target()),
    };
    Some(digest(&canonical))
}

fn rule_digest(rule: &Rule, lists: &mut Lists) -> String {
    let Rule {
        endpoint,
        authentication,
        public_paths,
        open_paths,
        protected_paths,
        cors_preflight,
        shared_cache,
        methods,
        paths,
        networks,
        deny_networks,
        inheritance,
        states_token: _,
        http_only: _,
        passthrough,
    } = rule;
    let access = match authentication {
        Authentication::Token => json!("token"),
        Authentication::Public => json!("public"),
        Authentication::Basic(users) => {
            let compute = || digest(&users.entries().collect());
            json!(lists.users.entry(users.allocation_id()).or_insert_with(compute))
        }
        Authentication::Login(_) | Authentication::Link(_) => json!(digest(&json!([]))),
    };
    let methods: BTreeSet<_> = methods.iter().map(Method::as_str).collect();
    let [paths, public_paths]: [BTreeSet<_>; 2] =
        [paths, public_paths].map(|all| all.iter().map(PathPattern::parts).collect());
    let networks = lists.canonical_allowlist(networks);
    let mut sum =
        digest(&json!([endpoint.as_str(), access, methods, paths, networks, passthrough]));
    // These keys count only if they are set, so that nodes of other versions get the same sum.
    let allow: Option<Vec<_>> = rule.allow_list().map(|list| list.entries().collect());
    if allow.is_some() || !public_paths.is_empty() || *cors_preflight {
        sum = digest(&json!([sum, allow, public_paths, cors_preflight]));
    }
    if protected_paths.is_partial() {
        let paths: BTreeSet<_> =
            protected_paths.patterns().iter().map(PathPattern::parts).collect();
        sum = digest(&json!([sum, "protected-paths", paths]));
    }
    if !open_paths.is_empty() {
        let paths: BTreeSet<_> = open_paths.iter().map(PathPattern::parts).collect();
        sum = digest(&json!([sum, "open-paths", paths]));
    }
    if *shared_cache {
        sum = digest(&json!([sum, "shared-cache"]));
    }
    for set in deny_networks {
        let is_implied = *inheritance == Inheritance::Implied;
        sum = digest(&json!([sum, is_implied, lists.digest_of_networks(set)]));
    }
    sum
}

/// The number of allowed networks, summed over all rules, that the canonical form spells out.
/// Hashing them takes about 0.1 s.
const ALLOWLIST_ENTRIES_MAX: usize = 200_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::EndpointPattern;

    #[test]
    fn canonical_form_has_the_union_of_an_allowlists_sets() {
        let mut rule = Rule::new(EndpointPattern::parse("a").unwrap(), Authentication::Public);
        let sets = ["9.0.0.0/8, 10.0.0.1", "10.0.0.0/8"].map(|text| text.parse().unwrap());
        rule.networks = sets.into();
        rule.deny_networks = vec!["::1, 9.0.0.1".parse().unwrap()];
        let allowed = digest(&json!(["a", "public", [], [], ["10.0.0.0/8", "9.0.0.0/8"], false]));
        let expected = digest(&json!([allowed, false, digest(&json!(["9.0.0.1/32", "::1/128"]))]));
        assert_eq!(rule_digest(&rule, &mut Lists::new(&Rules::default())), expected);
    }
}
