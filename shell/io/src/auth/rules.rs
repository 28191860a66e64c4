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

/// The keys of a rule that starts at `line`, before validation.
struct RawRule<'a> {
    line: u64,
    fields: &'a [Field],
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
    parse_rules(text, SYNTAX_HELP, &mut flaws, |line, fields, flaws| {
        rules.extend(RawRule { line, fields }.validate(endpoints, folder, &mut keys, flaws)?);
        Ok(())
    });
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

impl RawRule<'_> {
    /// Validates the rule. The result is usable only if no errors were added to `flaws`.
    fn validate(
        &self,
        requirement: EndpointsRequirement,
        folder: &Path,
        loaded: &mut RuleKeys,
        flaws: &mut FileErrors,
    ) -> Result<Option<Rule>, TypeError> {
        for field in self.fields.iter().filter(|field| !KEYS.contains(&field.name.as_str())) {
            flaws.add(field.position.line, unknown_key_error(&field.name, KEYS.into_iter()));
        }
        let issuer = expect_text(self.required("issuer")?)?;
        let audience = items(self.required("audience")?)?;
        let name = self.text("name")?.unwrap_or_else(|| issuer.clone());
        let given = self.optional("endpoints").map_or(Ok(Items::none(self.line)), items)?;
        let endpoints_line = given.line;
        if requirement == EndpointsRequirement::Required && given.is_empty() {
            let why = "endpoints is missing: list the endpoints that the rule allows";
            flaws.add(self.line, why.into());
        }
        let role = self.role(requirement, flaws);
        let files = [self.text("keys-ca")?, self.text("keys-token-file")?];
        let keys = self.load_keys(&issuer, files, folder, loaded);
        let keys_line = self.optional("keys").map_or(self.line, |node| node.position.line);
        let keys = flaws.ok_or_record(keys_line, keys.map_err(|why| format!("keys: {why}")));
        if audience.is_empty() {
            let why = "audience: expected at least one value; otherwise tokens issued for other \
                applications would be accepted";
            flaws.add(audience.line, why.into());
        }
        let audience = parse_each("audience", audience, flaws, |one| Ok(clean(one)));
        let claims = self.claims(flaws)?;
        let algorithms = self.algorithms(flaws)?;
        let endpoints = parse_each("endpoints", given, flaws, |text| Template::parse(&clean(text)));
        let Some(keys) = keys else { return Ok(None) };
        let rule = Rule { name, issuer, audience, keys, algorithms, claims, endpoints, role };
        if requirement == EndpointsRequirement::Unsupported
            && self.optional("endpoints").is_some()
            && !rule.endpoints.iter().any(Template::matches_all_endpoints)
        {
            let why = "endpoints: an admin token cannot be limited to endpoints, and would have full \
                access; remove endpoints, and use match to choose the operators";
            flaws.add(endpoints_line, why.into());
        }
        warn_of_overlaps(&rule, endpoints_line, flaws);
        if admits_any_github_account(&rule) {
            flaws.add(self.line, ANY_GITHUB_ACCOUNT_MESSAGE.into());
        }
        Ok(Some(rule))
    }

    fn role(&self, requirement: EndpointsRequirement, flaws: &mut FileErrors) -> Role {
        let is_admin = requirement != EndpointsRequirement::Required;
        let Some(scope) = self.find("scope") else {
            return if is_admin { Role::Operator } else { Role::User };
        };
        let why = match scope.text() {
            _ if !is_admin => "applies only to the admin port; remove the key",
            Some("full") => return Role::Operator,
            Some("read") => return Role::Reader,
            Some(_) | None => "expected read or full",
        };
        flaws.add(scope.position.line, format!("scope: {why}"));
        Role::User
    }

    fn claims(&self, flaws: &mut FileErrors) -> Result<Vec<(Claim, String)>, TypeError> {
        let Some(node) = self.find("match") else { return Ok(Vec::new()) };
        let mut claims = BTreeMap::new();
        for Field { name, node, .. } in expect_mapping(node)? {
            let value = expect_text(node)?;
            if looks_like_unsupported_pattern(&value) {
                let why = "is compared literally, except for *; lists and regular expressions are not \
                    supported, so write one rule for each value";
                flaws.warn(self.line, format!("match: {name}: {value:?} {why}"));
            }
            claims.insert(name, (Claim::new(&clean(name)), clean(&value)));
        }
        if claims.is_empty() {
            let why = "match is empty, which would accept every token of the issuer and audience; \
                list the required claims, or remove the key";
            flaws.add(node.position.line, why.into());
        }
        Ok(claims.into_values().collect())
    }

    fn algorithms(&self, flaws: &mut FileErrors) -> Result<Vec<Algorithm>, TypeError> {
        let Some(node) = self.find("algorithms") else { return Ok(Vec::new()) };
        if node.is_empty() {
            let why = "algorithms is empty; list some, or remove the key to accept all";
            return Err(TypeError(node.position.line, why.into()));
        }
        Ok(parse_each("algorithms", items(node)?, flaws, |name| {
            // EdDSA is the only name that is not in uppercase.
            let exact = name.to_ascii_uppercase().replace("EDDSA", "EdDSA");
            exact.parse().map_err(|_| format!("expected an algorithm such as ES256, not {name:?}"))
        }))
    }

    fn load_keys(
        &self,
        issuer: &str,
        [ca_file, token_file]: [Option<String>; 2],
        folder: &Path,
        loaded: &mut RuleKeys,
    ) -> Result<Keys, String> {
        let (url, discover) = match self.optional("keys").map(Node::to_json) {
            None => (issuer.to_owned(), true),
            Some(Value::String(at)) if at.contains("://") && !at.starts_with('{') => (at, false),
            Some(Value::String(file)) => {
                return loaded.load_from(Location::File(resolve(folder, file.as_ref())?));
            }
            Some(set) => return loaded.load_inline(&set),
        };
        if discover && !url.contains("://") {
            return Err(
                "required because the issuer is not a URL, so OIDC discovery is not possible"
                    .into(),
            );
        }
        check_key_url(&url)?;
        let path = |key: &str, file: Option<String>| {
            let found = file.map(|file| resolve(folder, file.as_ref())).transpose();
            found.map_err(|why| format!("{key}: {why}"))
        };
        let root_cas = path("keys-ca", ca_file)?;
        let tls = ClientTls { root_cas, ..ClientTls::default() };
        let token_file = path("keys-token-file", token_file)?;
        let remote = Remote { url, discover, tls, token_file };
        loaded.load_from(Location::Url(remote))
    }

    fn find(&self, name: &str) -> Option<&Node> {
        Some(&self.fields.iter().find(|field| field.name == name)?.node)
    }

    fn required(&self, name: &str) -> Result<&Node, TypeError> {
        self.find(name).ok_or_else(|| TypeError(self.line, format!("{name} is missing")))
    }

    /// Treats a key without a value as absent, which is wrong for a key that restricts the rule.
    fn optional(&self, name: &str) -> Option<&Node> {
        self.find(name).filter(|node| !node.is_null())
    }

    fn text(&self, name: &str) -> Result<Option<String>, TypeError> {
        self.optional(name).map(expect_text).transpose()
    }
}

fn items(node: &Node) -> Result<Items, TypeError> {
    Items::one_or_list(node.position.line, node)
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
    fn number_and_string_with_the_same_text_are_different_keys() {
        assert!(parse_rule("match: {1: a, '1': b}", EndpointsRequirement::Optional).is_ok());
        assert!(parse_rule("match: {1: a, 1: b}", EndpointsRequirement::Optional).is_err());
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
