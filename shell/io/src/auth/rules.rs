//! Parses the rules file, which defines the tokens accepted from external issuers
//! (`spec/tokens.md`).

use super::claims::{Claim, Template};
use super::rule_index::Rules;
use super::rule_keys::RuleKeys;
use super::source::{KeySource, Keys, Location, Remote};
use crate::parse::address::split_url;
use crate::parse::file_name::resolve;
use crate::parse::list::{
    FileErrors, Items, TypeError, expect_mapping, expect_text, parse_each, parse_rules,
};
use crate::parse::suggest::unknown_key_error;
use crate::parse::yaml::{Field, Node};
use crate::transport::tls::ClientTls;
use jsonwebtoken::Algorithm;
use pico_core::internal::Role;
use pico_core::internal::rules::clean;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// A rule that accepts tokens from one issuer.
pub(super) struct Rule {
    /// The rule's name in messages. Defaults to the issuer.
    pub(super) name: String,
    pub(super) issuer: String,
    pub(super) audience: Vec<String>,
    pub(super) keys: Keys,
    /// The allowed signature algorithms. An empty list allows all.
    pub(super) algorithms: Vec<Algorithm>,
    /// Required claims, each with the pattern that its value must match.
    pub(super) claims: Vec<(Claim, String)>,
    pub(super) endpoints: Vec<Template>,
    pub(super) role: Role,
}

/// What a port's rules must state about endpoints.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndpointsRequirement {
    /// Each rule lists the endpoints that it allows.
    Required,
    /// The port cannot limit a token to endpoints, so a rule must not appear to do so.
    Unsupported,
    /// The port is unknown.
    Optional,
}

/// A rule as it is written, before validation. A number is the line of the value beside it.
struct RawRule {
    name: Option<String>,
    issuer: String,
    audience: Items,
    keys: Option<(u64, Value)>,
    keys_ca: Option<String>,
    keys_token_file: Option<String>,
    algorithms: Option<Items>,
    claims: Option<(u64, BTreeMap<String, String>)>,
    endpoints: Option<Items>,
    scope: Option<(u64, String)>,
}

const KEYS: [&str; 10] = [
    "name",
    "issuer",
    "audience",
    "keys",
    "keys-ca",
    "keys-token-file",
    "algorithms",
    "match",
    "endpoints",
    "scope",
];

/// Parses `text`, the contents of the rules file `file`, or returns all errors with their line
/// numbers.
///
/// `sources` holds the key sources of the previous rules, and is replaced with those of the new
/// rules.
pub(super) fn parse(
    file: &Path,
    text: &str,
    endpoints: EndpointsRequirement,
    is_reload: bool,
    sources: &mut Vec<Arc<KeySource>>,
) -> Result<Rules, Vec<String>> {
    let folder = file.parent().unwrap_or(Path::new(""));
    let mut keys = RuleKeys::new(sources, is_reload);
    let mut rules = Vec::new();
    let mut flaws = FileErrors::default();
    for (line, value) in parse_rules(text, SYNTAX_HELP, &mut flaws, RawRule::read) {
        let given = value.endpoints.as_ref().map(|given| (given.line, given.is_empty()));
        if endpoints == EndpointsRequirement::Required && given.is_none_or(|(_, is_empty)| is_empty)
        {
            flaws.add(line, "endpoints is missing: list the endpoints that the rule allows".into());
        }
        let scope = value.scope.as_ref().map(|(at, scope)| (*at, scope.as_str()));
        let role = match (endpoints == EndpointsRequirement::Required, scope) {
            (true, None) => Ok(Role::User),
            (true, Some((at, _))) => Err((at, "applies only to the admin port; remove the key")),
            (false, None | Some((_, "full"))) => Ok(Role::Operator),
            (false, Some((_, "read"))) => Ok(Role::Reader),
            (false, Some((at, _))) => Err((at, "expected read or full")),
        };
        let role = role.inspect_err(|(at, why)| flaws.add(*at, format!("scope: {why}")));
        let rule = value.validate(line, role.unwrap_or(Role::User), folder, &mut keys, &mut flaws);
        if let Some((at, _)) = given.filter(|_| endpoints == EndpointsRequirement::Unsupported)
            && rule
                .as_ref()
                .is_some_and(|rule| !rule.endpoints.iter().any(Template::matches_all_endpoints))
        {
            let why = "endpoints: an admin token cannot be limited to endpoints, and would have full \
                access; remove endpoints, and use match to choose the operators";
            flaws.add(at, why.into());
        }
        rules.extend(rule.inspect(|rule| {
            warn_of_overlaps(rule, given.map_or(line, |(at, _)| at), &mut flaws);
            if admits_any_github_account(rule) {
                flaws.add(line, ANY_GITHUB_ACCOUNT_MESSAGE.into());
            }
        }));
    }
    let warnings = flaws.warnings(file);
    flaws.into_result(file)?;
    *sources = keys.into_sources();
    Ok(Rules::new(rules, warnings))
}

/// Warns about each endpoint pattern with which one token can reach another's endpoints.
fn warn_of_overlaps(rule: &Rule, line: u64, flaws: &mut FileErrors) {
    let is_fixed = |claim: &Claim| {
        rule.claims.iter().any(|(matched, value)| matched == claim && !value.contains('*'))
    };
    for template in
        rule.endpoints.iter().filter(|template| template.expansions_may_overlap(is_fixed))
    {
        let why = format!(
            "endpoints: {:?} lets different claim values reach the same endpoint, because one value \
             can be a prefix or suffix of another (shop and shop-a); separate the parts with a . or \
             ~ that the values cannot contain",
            template.to_string()
        );
        flaws.warn(line, why);
    }
}

/// Returns whether a rule gives every workflow on GitHub the same access. Any repository can get a
/// token for any audience, and chooses most of its claims, such as `ref` and `environment`.
fn admits_any_github_account(rule: &Rule) -> bool {
    let names_account = |claim: &Claim| {
        let name = claim.name().trim_start_matches('/');
        GITHUB_ACCOUNT_CLAIMS.contains(&name)
    };
    let is_matched = rule.claims.iter().any(|(claim, value)| {
        names_account(claim) && !value.trim_start_matches("repo:").starts_with('*')
    });
    let is_in_endpoints = !rule.endpoints.is_empty()
        && rule.endpoints.iter().all(|template| template.claims().any(names_account));
    rule.issuer.trim_end_matches('/') == GITHUB_ISSUER && !is_matched && !is_in_endpoints
}

const GITHUB_ISSUER: &str = "https://token.actions.githubusercontent.com";
/// The claims of GitHub Actions that identify an account or its repository.
const GITHUB_ACCOUNT_CLAIMS: [&str; 10] = [
    "sub",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "actor",
    "actor_id",
    "enterprise",
    "enterprise_id",
    "workflow_ref",
];
const ANY_GITHUB_ACCOUNT_MESSAGE: &str = "match: this rule would accept the workflows of every \
    GitHub account; require a repository or repository_owner, as in match: { repository: acme/shop }";

/// Returns whether a value of `match` looks like a regular expression, a template or a list.
fn looks_like_unsupported_pattern(value: &str) -> bool {
    value.starts_with(['^', '.'])
        || ["/.*", ":.*", "-.*", "\\.", "{"].iter().any(|part| value.contains(part))
        || value.contains('(') && value.contains('|')
        || value.contains(',') && !value.contains('=')
}

/// Two fragments for error messages about the rules file: an example of a rule's first line, and
/// what an empty list (`[]`) means.
const SYNTAX_HELP: (&str, &str) = ("issuer: https://accounts.example.com", "allows nothing");

impl RawRule {
    fn read(line: u64, fields: &[Field], flaws: &mut FileErrors) -> Result<Self, TypeError> {
        for field in fields.iter().filter(|field| !KEYS.contains(&field.name.as_str())) {
            flaws.add(field.position.line, unknown_key_error(&field.name, KEYS.into_iter()));
        }
        let find = |name: &str| Some(&fields.iter().find(|field| field.name == name)?.node);
        let required =
            |name: &str| find(name).ok_or_else(|| TypeError(line, format!("{name} is missing")));
        let optional = |name: &str| find(name).filter(|node| !node.is_null());
        let text = |name: &str| optional(name).map(expect_text).transpose();
        let items = |node: &Node| Items::one_or_list(node.position.line, node);
        let mut rule = Self {
            name: text("name")?,
            issuer: expect_text(required("issuer")?)?,
            audience: items(required("audience")?)?,
            keys: optional("keys").map(|node| (node.position.line, node.to_json())),
            keys_ca: text("keys-ca")?,
            keys_token_file: text("keys-token-file")?,
            endpoints: optional("endpoints").map(items).transpose()?,
            algorithms: None,
            claims: None,
            scope: None,
        };
        // These keys restrict the rule, so a key without a value must not count as absent.
        if let Some(node) = find("algorithms") {
            let none = Items::none(node.position.line);
            rule.algorithms = Some(if node.is_null() { none } else { items(node)? });
        }
        if let Some(node) = find("match") {
            let mut claims = BTreeMap::new();
            for claim in expect_mapping(node)? {
                claims.insert(claim.name.clone(), expect_text(&claim.node)?);
            }
            rule.claims = Some((node.position.line, claims));
        }
        if let Some(node) = find("scope") {
            rule.scope = Some((node.position.line, text("scope")?.unwrap_or_default()));
        }
        Ok(rule)
    }

    /// Validates the rule that starts at `line`. The result is usable only if no errors were added
    /// to `flaws`.
    fn validate(
        self,
        line: u64,
        role: Role,
        folder: &Path,
        loaded: &mut RuleKeys,
        flaws: &mut FileErrors,
    ) -> Option<Rule> {
        let at = self.keys.as_ref().map_or(line, |(at, _)| *at);
        let keys = self.load_keys(folder, loaded).map_err(|why| format!("keys: {why}"));
        let keys = flaws.ok_or_record(at, keys);
        if self.audience.is_empty() {
            let why = "audience: expected at least one value; otherwise tokens issued for other \
                applications would be accepted";
            flaws.add(self.audience.line, why.into());
        }
        let audience = parse_each("audience", self.audience, flaws, |one| Ok(clean(one)));
        if let Some((at, claims)) = &self.claims
            && claims.is_empty()
        {
            let why = "match is empty, which would accept every token of the issuer and audience; \
                list the required claims, or remove the key";
            flaws.add(*at, why.into());
        }
        let claims = self.claims.map(|(_, claims)| claims).unwrap_or_default();
        for (name, value) in
            claims.iter().filter(|(_, value)| looks_like_unsupported_pattern(value))
        {
            let why = "is compared literally, except for *; lists and regular expressions are not \
                supported, so write one rule for each value";
            flaws.warn(line, format!("match: {name}: {value:?} {why}"));
        }
        let algorithms = self.algorithms.map(|given| {
            if given.is_empty() {
                let why = "algorithms is empty; list some, or remove the key to accept all";
                flaws.add(given.line, why.into());
            }
            parse_each("algorithms", given, flaws, |name| {
                // EdDSA is the only name that is not in uppercase.
                name.to_ascii_uppercase()
                    .replace("EDDSA", "EdDSA")
                    .parse()
                    .map_err(|_| format!("expected an algorithm such as ES256, not {name:?}"))
            })
        });
        let endpoints = self.endpoints.map(|given| {
            parse_each("endpoints", given, flaws, |text| Template::parse(&clean(text)))
        });
        Some(Rule {
            name: self.name.unwrap_or_else(|| self.issuer.clone()),
            issuer: self.issuer,
            audience,
            keys: keys?,
            algorithms: algorithms.unwrap_or_default(),
            claims: claims.iter().map(|(name, is)| (Claim::new(&clean(name)), clean(is))).collect(),
            endpoints: endpoints.unwrap_or_default(),
            role,
        })
    }

    fn load_keys(&self, folder: &Path, loaded: &mut RuleKeys) -> Result<Keys, String> {
        let (url, discover) = match self.keys.as_ref().map(|(_, keys)| keys) {
            None => (&self.issuer, true),
            Some(Value::String(at)) if at.contains("://") && !at.starts_with('{') => (at, false),
            Some(Value::String(file)) => {
                return loaded.load_from(Location::File(resolve(folder, file.as_ref())?));
            }
            Some(set) => return loaded.load_inline(set),
        };
        if discover && !url.contains("://") {
            return Err(
                "required because the issuer is not a URL, so OIDC discovery is not possible"
                    .into(),
            );
        }
        check_key_url(url)?;
        let path = |key: &str, file: &Option<String>| {
            let found = file.as_ref().map(|file| resolve(folder, Path::new(file))).transpose();
            found.map_err(|why| format!("{key}: {why}"))
        };
        let root_cas = path("keys-ca", &self.keys_ca)?;
        let tls = ClientTls { root_cas, ..ClientTls::default() };
        let token_file = path("keys-token-file", &self.keys_token_file)?;
        let remote = Remote { url: url.clone(), discover, tls, token_file };
        loaded.load_from(Location::Url(remote))
    }
}

/// Rejects key URLs that an on-path attacker could spoof: only HTTPS and loopback are allowed.
pub(crate) fn check_key_url(address: &str) -> Result<(), String> {
    let ((host, _), _, tls) = split_url(address, &["http"])?;
    let loopback = host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if tls || loopback {
        return Ok(());
    }
    Err(format!(
        "expected https://, not {address:?}: over plain HTTP, an attacker could replace the keys \
         and forge tokens"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_rule(more: &str, endpoints: EndpointsRequirement) -> Result<Rules, Vec<String>> {
        let text = format!("- {{issuer: a, audience: a, keys: {{keys: []}}, {more}}}");
        parse(Path::new("r"), &text, endpoints, false, &mut Vec::new())
    }

    #[test]
    fn an_admin_rule_cannot_be_limited_to_endpoints() {
        for (more, valid) in [
            ("name: a", true),
            ("endpoints: '*'", true),
            ("endpoints: shop", false),
            ("endpoints: '{owner}'", false),
            ("endpoints: []", false),
            ("scope: read", true),
            ("scope: ", false),
            ("scope: reed", false),
        ] {
            assert_eq!(
                parse_rule(more, EndpointsRequirement::Unsupported).is_ok(),
                valid,
                "{more}"
            );
        }
    }

    #[test]
    fn restriction_that_is_blank_or_repeated_is_an_error() {
        for more in ["match: {sub: a, sub: b}", "match: {sub: }", "match: ", "algorithms: "] {
            assert!(parse_rule(more, EndpointsRequirement::Optional).is_err(), "{more}");
        }
        let more = "match: {id: 7, verified: true}, keys-ca: , name: ";
        assert!(parse_rule(more, EndpointsRequirement::Optional).is_ok());
    }

    #[test]
    fn patterns_in_which_claim_values_overlap_get_a_warning() {
        for (more, count) in [
            ("endpoints: ['{a}-*', '{a}*', '*_{a}', '{a}-{b}', 'x.{a}{b}', '{a}-x-*']", 6),
            ("endpoints: ['{a}', 'x-{a}-y', 'x-*', '{a}.*', '*~{a}', '{a}.{b}']", 0),
            ("endpoints: '{a}-*', match: {a: shop}", 0),
            ("endpoints: '{a}-*', match: {a: 'shop*'}", 1),
        ] {
            let rules = parse_rule(more, EndpointsRequirement::Required).unwrap();
            assert_eq!(rules.warnings.len(), count, "{more}");
        }
    }

    #[test]
    fn claim_value_in_another_syntax_gets_a_warning() {
        for (value, count) in [
            ("^repo:a/b$", 1),
            ("repo:a/.*", 1),
            ("(dev|ops)", 1),
            ("dev, ops", 1),
            ("cn=a,ou=b", 0),
            ("auth0|1", 0),
            ("“repo:a/*”", 0),
        ] {
            let more = format!("endpoints: “a”, match: {{sub: '{value}'}}");
            let rules = parse_rule(&more, EndpointsRequirement::Required).unwrap();
            assert_eq!(rules.warnings.len(), count, "{value}");
        }
    }

    #[test]
    fn every_error_in_a_rules_file_is_reported_with_its_line() {
        let text = "- issuer: https://a.example\n  audience: a\n  keyz: [x]\n  algorithms: [ES256, X]\n  \
                    endpoints:\n  - b\n  - a b\n- audience: b\n  endpoints: a\n";
        let wrong =
            parse(Path::new("r"), text, EndpointsRequirement::Required, false, &mut Vec::new())
                .map(|_| ())
                .unwrap_err();
        let starts =
            ["r:3: unknown key keyz", "r:4: algorithms: ", "r:7: endpoints: ", "r:8: issuer"];
        assert_eq!(wrong.len(), starts.len(), "{wrong:?}");
        for (why, start) in wrong.iter().zip(starts) {
            assert!(why.starts_with(start), "{why}");
        }
    }
}
