//! A digest of the endpoint rules, by which nodes compare their files (`spec/problems.md`).

use super::networks::NetworkSet;
use super::rule::Inheritance;
use super::{Authentication, PathPattern, Rule, Rules};
use crate::basics::prelude::*;
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;
use http::Method;
use serde_json::{Value, json};

/// Returns a short digest of a setting's canonical form. Nodes of different versions compare their
/// digests, so the canonical forms must not change.
pub fn digest(canonical: &Value) -> String {
    HEXLOWER.encode(Blake2s256::digest(canonical.to_string()).split_at(8).0)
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
    // Many rules can share one long list of users or networks.
    let mut lists = BTreeMap::new();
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

fn rule_digest(rule: &Rule, lists: &mut BTreeMap<usize, String>) -> String {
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
            json!(lists.entry(users.allocation_id()).or_insert_with(compute))
        }
        Authentication::Login(_) | Authentication::Link(_) => json!(digest(&json!([]))),
    };
    let methods: BTreeSet<_> = methods.iter().map(Method::as_str).collect();
    let [paths, public_paths]: [BTreeSet<_>; 2] =
        [paths, public_paths].map(|all| all.iter().map(PathPattern::parts).collect());
    let networks: BTreeSet<_> =
        networks.iter().map(|network| network.trunc().to_string()).collect();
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
    for networks in deny_networks.iter().map(NetworkSet::networks) {
        let compute = || digest(&networks.iter().map(ToString::to_string).collect());
        sum = digest(&json!([
            sum,
            *inheritance == Inheritance::Implied,
            lists.entry(networks.as_ptr().addr()).or_insert_with(compute)
        ]));
    }
    sum
}
