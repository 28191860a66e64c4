//! Parses and reloads the endpoints file, which holds access rules and custom domains
//! (`spec/access.md`).

use super::networks;
use super::users::{UsersFile, read_users_file};
use super::value::flag;
use crate::log;
use crate::parse::file_name;
use crate::parse::list::{FileErrors, Items, given, list, parse_each};
use crate::parse::suggest::one_of;
use crate::parse::text::read_reloadable;
use crate::sys::reload::{Change, Reloaded};
use crate::sys::thread::lock;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, EndpointRule, EndpointRules, Users};
use pico_core::internal::authentication::{self, Authentication};
use pico_core::internal::index::PatternIndex;
use pico_core::internal::login::AllowList;
use pico_core::internal::passthrough;
use pico_core::internal::rule_values::{add_method, path};
use pico_core::routing::{EndpointId, Hosts};
use serde::Deserialize;
use serde::de::value::MapDeserializer;
use serde_saphyr::Spanned;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The reloadable file of endpoint rules, and the users files that it names. Each file is reloaded
/// on its own, so that an error in one holds up no change in another.
pub(crate) struct EndpointsFile {
    parsed: Reloaded<Arc<Parsed>>,
    users: Mutex<BTreeMap<PathBuf, UsersFile>>,
}

/// The contents of the endpoints file. Its rules have no users yet.
#[derive(Debug)]
struct Parsed {
    rules: Vec<EndpointRule>,
    hosts: Hosts,
    /// The users file of each rule that has one, by the rule's index.
    users_files: BTreeMap<usize, UsersPath>,
    /// The indexes of the rules that enable TLS passthrough.
    passthrough: BTreeSet<usize>,
    /// The keys for login and its exceptions, by the rule's index.
    authentication: BTreeMap<usize, Authentication>,
}

/// A rule's reference to a users file.
#[derive(Debug)]
struct UsersPath {
    path: PathBuf,
    line: u64,
    /// The error to report instead of the path, if the file is missing and its name may be a secret.
    bad_name: Option<String>,
}

impl EndpointsFile {
    /// Loads the file, or returns all errors in it. `requires_tokens` is whether the proxy port
    /// verifies tokens.
    pub(crate) fn open(file: PathBuf, requires_tokens: bool) -> Result<Arc<Self>, Vec<String>> {
        let path = file.clone();
        let make = move || {
            let text = read_reloadable(&file).map_err(|why| vec![why])?;
            parse(&file, &text, requires_tokens).map(Arc::new)
        };
        let parsed = Reloaded::open(vec![path.clone()], make)?;
        let (mut users, mut flaws) = (BTreeMap::new(), FileErrors::default());
        for UsersPath { path: file, line, bad_name } in parsed.get().users_files.values() {
            if !users.contains_key(file) && !flaws.is_full() {
                let found = bad_name.clone().map_or_else(|| read_users_file(file), Err);
                let found = found.map_err(|why| format!("users-file: {why}"));
                let found = flaws.take(*line, found).unwrap_or_default();
                users.insert(file.clone(), UsersFile::loaded(file.clone(), found));
            }
        }
        flaws.into_result(&path)?;
        Ok(Arc::new(Self { parsed, users: Mutex::new(users) }))
    }

    /// Returns the current rules.
    pub(crate) fn rules(&self) -> Arc<EndpointRules> {
        Arc::new(self.parsed.get().with_users(&lock(&self.users)))
    }

    /// Reloads the files that changed and passes the new rules to `apply`. Returns the number of
    /// invalid files.
    pub(crate) fn reload_if_changed(&self, apply: impl FnOnce(Arc<EndpointRules>)) -> u64 {
        let change = self.parsed.reload_if_changed();
        if self.reload_users() || change == Some(Change::Applied) {
            apply(self.rules());
            if !self.parsed.is_unusable() {
                log::endpoints_reloaded();
            }
        }
        if let Some(Change::Invalid(why)) = change {
            log::endpoints_unusable(&why);
        }
        let users: u64 = lock(&self.users).values().map(|file| u64::from(file.is_unusable())).sum();
        users + u64::from(self.parsed.is_unusable())
    }

    /// Reloads the users files that the current rules name. Returns `true` if any users changed.
    fn reload_users(&self) -> bool {
        let mut users = lock(&self.users);
        let (mut known, mut changed) = (std::mem::take(&mut *users), false);
        for UsersPath { path, bad_name, .. } in self.parsed.get().users_files.values() {
            users.entry(path.clone()).or_insert_with(|| {
                let Some(mut file) = known.remove(path) else {
                    return UsersFile::added(path.clone(), bad_name.clone());
                };
                changed |= file.reload_if_changed().is_some();
                file
            });
        }
        changed
    }
}

impl UsersPath {
    /// Resolves the path `named` relative to the directory of `file`.
    fn new(file: &Path, named: &Spanned<PathBuf>) -> Self {
        let folder = file.parent().unwrap_or(Path::new(""));
        let bad_name = file_name::resolve(folder, &named.value).err();
        Self { path: folder.join(&named.value), line: named.referenced.line(), bad_name }
    }
}

impl Parsed {
    /// Builds the rules. A rule whose file is not among `files` admits nobody.
    fn with_users(&self, files: &BTreeMap<PathBuf, UsersFile>) -> EndpointRules {
        let mut rules = self.rules.clone();
        for (index, UsersPath { path, .. }) in &self.users_files {
            if let Some(file) = files.get(path) {
                rules[*index].access = Access::Basic(file.users().clone());
            }
        }
        let rules = EndpointRules::new(rules, self.hosts.clone());
        let rules = authentication::configure(rules, self.authentication.clone());
        passthrough::enable(rules, self.passthrough.clone())
    }
}

/// Omits the passwords.
impl fmt::Debug for EndpointsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EndpointsFile")
    }
}

/// A rule as deserialized from YAML, before validation. Empty lists and keys without a value are
/// errors, because treating them as absent would silently remove a restriction.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct RawRule {
    endpoint: Spanned<String>,
    #[serde(default, deserialize_with = "given")]
    hosts: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    access: Option<Spanned<AccessMode>>,
    #[serde(default, deserialize_with = "given")]
    users_file: Option<Spanned<PathBuf>>,
    #[serde(default, deserialize_with = "given")]
    allow: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    public_paths: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    cors_preflight: Option<Spanned<String>>,
    #[serde(default, deserialize_with = "given")]
    methods: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    paths: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    networks: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    passthrough: Option<Spanned<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
enum AccessMode {
    Token,
    Public,
    Basic,
    Login,
}

impl TryFrom<String> for AccessMode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let modes = [
            ("token", Self::Token),
            ("public", Self::Public),
            ("basic", Self::Basic),
            ("login", Self::Login),
        ];
        one_of(&text, &modes)
    }
}

/// Returns the keys that a rule can have, so that a test can compare them with the specification.
pub fn rule_keys() -> Vec<&'static str> {
    // Serde reveals the fields of a type in the error for an unknown field.
    let unknown = MapDeserializer::new(std::iter::once(("", ())));
    match RawRule::deserialize(unknown) {
        Err(serde_saphyr::Error::SerdeUnknownField { expected, .. }) => expected,
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// Parses `text`, the contents of `file`, or returns all errors with their line numbers.
fn parse(file: &Path, text: &str, requires_tokens: bool) -> Result<Parsed, Vec<String>> {
    let mut index = PatternIndex::default();
    let (mut rules, mut hosts) = (Vec::<EndpointRule>::new(), Hosts::default());
    let mut flaws = FileErrors::default();
    let (mut users_files, mut passthrough) = (BTreeMap::new(), BTreeSet::new());
    let mut authentication = BTreeMap::new();
    for Spanned { mut value, referenced, .. } in list::<RawRule>(text, FORM, &mut flaws) {
        let line = referenced.line();
        let only_hosts = value.only_has_hosts();
        let users_file = value.users_file.as_ref().map(|named| UsersPath::new(file, named));
        let passes_through = value.passthrough.as_ref().and_then(|given| {
            let enabled = value.passes_through(&given.value, requires_tokens);
            flaws
                .take(given.referenced.line(), enabled.map_err(|why| format!("passthrough: {why}")))
        });
        let keys = value.take_authentication(&mut flaws);
        let Some(rule) = value.read(line, requires_tokens, &mut hosts, &mut flaws) else {
            continue;
        };
        if only_hosts {
            // A rule with only `hosts` defines custom domains and does not affect access control.
            continue;
        }
        let above = index.first(rule.endpoint.as_str()).and_then(|at| rules.get(at));
        index.push(&rule.endpoint);
        if let Some(above) = above {
            let above = above.endpoint.as_str();
            let why = format!(
                "this rule is unreachable: the earlier rule for {above} matches all of its \
                 endpoints; move this rule above that one"
            );
            flaws.add(line, why);
        }
        users_files.extend(users_file.map(|it| (rules.len(), it)));
        passthrough.extend((passes_through == Some(true)).then_some(rules.len()));
        authentication.extend((keys != Authentication::default()).then_some((rules.len(), keys)));
        rules.push(rule);
    }
    flaws.into_result(file)?;
    Ok(Parsed { rules, hosts, users_files, passthrough, authentication })
}

impl RawRule {
    const fn only_has_hosts(&self) -> bool {
        let Self { access, methods, paths, networks, .. } = self;
        let restricts =
            access.is_some() || methods.is_some() || paths.is_some() || networks.is_some();
        let exempts = self.public_paths.is_some() || self.cors_preflight.is_some();
        self.hosts.is_some() && !restricts && !exempts && self.passthrough.is_none()
    }

    /// Validates and removes the keys `allow`, `public-paths` and `cors-preflight`.
    fn take_authentication(&mut self, flaws: &mut FileErrors) -> Authentication {
        let login = self.access.as_ref().filter(|access| access.value == AccessMode::Login);
        let mut allow = login.map(|_| AllowList::default());
        match (login, self.allow.take(), &mut allow) {
            (_, Some(given), Some(list)) if !given.value.is_empty() => {
                parse_each("allow", given, flaws, |entry| list.add(entry));
            }
            (Some(access), given, _) => {
                let at = given.map_or(access.referenced, |given| given.referenced);
                flaws.add(at.line(), format!("allow: {}", AllowList::EMPTY));
            }
            (None, Some(given), _) => {
                let why = String::from("allow has no effect without access: login");
                flaws.add(given.referenced.line(), why);
            }
            (None, None, _) => {}
        }
        let cors_preflight = self.cors_preflight.take().and_then(|given| {
            let enabled = flag(&given.value).map_err(|why| format!("cors-preflight: {why}"));
            flaws.take(given.referenced.line(), enabled)
        });
        let public_paths = each("public-paths", self.public_paths.take(), flaws, path);
        Authentication { allow, public_paths, cors_preflight: cors_preflight == Some(true) }
    }

    /// Parses the value of `passthrough`, and rejects restrictions that the node could not enforce
    /// on encrypted requests.
    fn passes_through(&self, text: &str, requires_tokens: bool) -> Result<bool, String> {
        if !flag(text)? {
            return Ok(false);
        }
        let access = self.access.as_ref().map(|access| access.value);
        if access.map_or(requires_tokens, |access| access != AccessMode::Public) {
            return Err("the node cannot read tokens or passwords in encrypted requests; set \
                access: public, and let the service authenticate its clients"
                .into());
        }
        if self.methods.is_some() || self.paths.is_some() {
            return Err("the node cannot check methods or paths in encrypted requests; remove \
                those keys"
                .into());
        }
        Ok(true)
    }

    /// Validates the rule that starts at `line`. Returns `None` if its endpoint or access mode is
    /// invalid. The result is usable only if no errors were added to `flaws`.
    fn read(
        mut self,
        line: u64,
        requires_tokens: bool,
        hosts: &mut Hosts,
        flaws: &mut FileErrors,
    ) -> Option<EndpointRule> {
        let text = &self.endpoint.value;
        let endpoint = EndpointPattern::parse(text).map_err(|_| {
            format!("endpoint: expected an endpoint ID with at most one *, not {text:?}")
        });
        let endpoint = flaws.take(self.endpoint.referenced.line(), endpoint)?;
        let one = EndpointId::parse(endpoint.as_str().as_bytes());
        each("hosts", self.hosts.take(), flaws, |host| match &one {
            Ok(one) => hosts.add(host, one).map_err(|why| format!("{host:?}: {why}")),
            Err(_) => Err("custom domains require a single endpoint, not a pattern with *".into()),
        });
        let (access, users) = (self.access.as_ref(), self.users_file.as_ref());
        let at = users.map(|it| it.referenced).or(access.map(|it| it.referenced));
        let access = self.access(requires_tokens);
        let access = flaws.take(at.map_or(line, |at| at.line()), access)?;
        let mut rule = EndpointRule { access, ..unrestricted(endpoint) };
        each("methods", self.methods, flaws, |text| add_method(&mut rule.methods, text));
        rule.paths = each("paths", self.paths, flaws, path);
        rule.networks = each("networks", self.networks, flaws, networks).concat();
        Some(rule)
    }

    /// Returns the authentication that the rule requires of clients.
    fn access(&self, requires_tokens: bool) -> Result<Access, String> {
        let wanted = self.access.as_ref().map(|access| access.value);
        match (wanted, &self.users_file) {
            (Some(AccessMode::Basic), Some(_)) | (Some(AccessMode::Login), None) => {
                Ok(Access::Basic(Users::default()))
            }
            (Some(AccessMode::Basic), None) => {
                Err("users-file is missing: access: basic requires it".into())
            }
            (_, Some(_)) => Err("users-file has no effect without access: basic".into()),
            (Some(AccessMode::Token), None) if !requires_tokens => {
                Err("access: the proxy port does not verify tokens: set proxy.auth.keys-file or \
                    proxy.auth.rules-file"
                    .into())
            }
            (Some(AccessMode::Public), None) => Ok(Access::Public),
            (Some(AccessMode::Token) | None, None) => Ok(Access::Token),
        }
    }
}

/// Returns a rule that allows all requests to the matching endpoints.
pub(crate) fn unrestricted(endpoint: EndpointPattern) -> EndpointRule {
    let (methods, paths, networks) = (Vec::new(), Vec::new(), Vec::new());
    EndpointRule { endpoint, access: Access::Public, methods, paths, networks }
}

/// Parses each item of an optional list. The list may be absent, but not empty.
fn each<T>(
    key: &str,
    given: Option<Spanned<Items>>,
    flaws: &mut FileErrors,
    read: impl FnMut(&str) -> Result<T, String>,
) -> Vec<T> {
    let Some(given) = given else { return Vec::new() };
    if given.value.is_empty() {
        let why = format!("{key}: expected at least one value; remove the key to use the default");
        flaws.add(given.referenced.line(), why);
    }
    parse_each(key, given, flaws, read)
}

/// Two fragments for error messages about the endpoints file: an example of a rule's first line,
/// and what an empty list (`[]`) means.
const FORM: (&str, &str) = ("endpoint: my-endpoint", "has no rules");

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::routing::PublicUrl;

    fn parsed(text: &str) -> Result<EndpointRules, String> {
        let parsed = parse(Path::new("/e.yaml"), text, true).map_err(|wrong| wrong.join("\n"))?;
        Ok(parsed.with_users(&BTreeMap::new()))
    }

    #[test]
    fn invalid_endpoint_rules_are_rejected_with_line_and_cause() {
        assert!(
            parsed("- endpoint: a*\n  access: Public\n  methods: [get]\n  paths: [/a/*]\n").is_ok()
        );
        assert!(parsed("- endpoint: '*'\n- endpoint: a\n  hosts: [a.com]\n").is_ok());
        let both = parsed("- endpoint: a\n  hosts: a.com\n- endpoint: '*'\n  methods: get\n");
        let rule = both.unwrap().of(&"a".parse().unwrap()).cloned();
        assert_eq!(rule.expect("the wildcard rule applies").endpoint.as_str(), "*");
        assert!(parsed("[]").is_ok());
        for (rule, told) in [
            ("", "1: expected a list of rules; write [] for a list that has no rules"),
            (
                "# shop\nendpoint: a\naccess: public",
                "2: expected a list of rules, each starting with a dash, such as: - endpoint: \
                 my-endpoint",
            ),
            ("- hosts: [a.com]", "1: endpoint is missing"),
            ("- endpoint: a b", "1: endpoint: expected"),
            (
                "- endpoint: a\n- endpoint: b\n  path: [/a]",
                "3: unknown key path; did you mean paths?",
            ),
            ("- endpoint: a\n- endpoint: b\n  paths: [a]", "3: paths: expected a path such as"),
            ("- endpoint: a\n  paths:\n  - /a\n  - b", "4: paths: expected a path such as"),
            ("- endpoint: a\n  paths: []", "2: paths: expected at least one"),
            ("- endpoint: a\n  networks:\n", "2: expected one value or a list of them"),
            ("- endpoint: a\n  access:\n", "2: "),
            (
                "- endpoint: a\n  access: publik",
                "2: expected one of token, public, basic, login, not publik; did you mean public?",
            ),
            ("- endpoint: a\n  access: basic", "2: users-file is missing"),
            ("- endpoint: a\n  passthrough: maybe", "2: passthrough: expected true or false"),
            ("- endpoint: a\n  passthrough:\n", "2: "),
            ("- endpoint: a\n  passthrough: true", "2: passthrough: the node cannot read tokens"),
            (
                "- endpoint: a\n  access: public\n  paths: /a\n  passthrough: true",
                "4: passthrough: the node cannot check methods or paths",
            ),
            ("- endpoint: a\n  users-file: x", "2: users-file has no effect"),
            ("- endpoint: a\n  networks: [10.0.0.1/8]", "2: networks: 10.0.0.1/8 has host bits"),
            ("- endpoint: a\n  methods: ['G T']", "2: methods: expected"),
            ("- endpoint: a*\n  hosts: [a.com]", "2: hosts: custom domains require"),
            ("- endpoint: a\n  hosts: ['a.com:80']", "2: hosts: \"a.com:80\": expected a host"),
            (
                "- endpoint: a\n  hosts: [a.com]\n- endpoint: b\n  hosts: [A.com]",
                "4: hosts: \"A.com\": already assigned to endpoint a",
            ),
            ("- endpoint: a*\n- endpoint: ab\n  access: public", "2: this rule is unreachable"),
            (
                "- endpoint: a\n  access: public\n\n  endpoint: b",
                "4: duplicate key endpoint; if a new rule starts here, add a dash before it",
            ),
            ("- endpoint: a\n  access: public\nendpoint: b", "3: expected a dash"),
        ] {
            let why = parsed(rule).expect_err(rule);
            assert!(why.starts_with(&format!("/e.yaml:{told}")), "{rule}: {why}");
            assert_eq!(why.lines().count(), 1, "{why}");
        }
        let why = parse(Path::new("e"), "- endpoint: a\n  access: token", false).unwrap_err();
        assert!(why[0].contains("e:2: access: the proxy port does not verify tokens"), "{why:?}");
    }

    #[test]
    fn tls_passthrough_follows_the_first_rule_that_matches_the_sni() {
        let rules = "- {endpoint: web, hosts: web.test}\n- {endpoint: db-old, passthrough: false}\n\
                     - {endpoint: vault, hosts: '*.bank.test', access: public, passthrough: true}\n\
                     - {endpoint: db*, access: public, passthrough: true}\n";
        let (rules, public) = (parsed(rules).unwrap(), PublicUrl::parse("https://*.example.com"));
        for (name, endpoint) in [
            ("db.example.com.", Some("db")),
            ("db.eu.example.com", Some("db.eu")),
            ("db.eu.example.org", Some("db")),
            ("a.bank.test", Some("vault")),
            ("db-old.example.com", None),
            ("web.test", None),
            ("db", None),
        ] {
            let found = passthrough::select(&rules, public.as_ref(), name);
            assert_eq!(found.as_ref().map(EndpointId::as_str), endpoint, "{name}");
        }
        assert!(!passthrough::is_used(&parsed("- {endpoint: a, passthrough: false}").unwrap()));
    }

    #[test]
    fn all_errors_in_an_endpoints_file_are_reported_together() {
        let text = "- endpoint: a\n  access: publik\n- endpoint: b\n  methods: [G T, GET]\n  \
                    paths: [x]\n# more\n- endpoint: c\n  path: /x\n- hosts: [a.com]\n- endpoint: d d\n";
        let why = parsed(text).unwrap_err();
        let lines: Vec<_> = why.lines().map(|line| line.split(':').nth(1).unwrap()).collect();
        assert_eq!(lines, ["2", "4", "5", "8", "9", "10"], "{why}");
    }
}
