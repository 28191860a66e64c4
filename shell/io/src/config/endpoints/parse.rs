//! Parses the rules of the endpoints file.

use crate::config::layers::BrokenLists;
use crate::config::network_file::{self, Purpose};
use crate::config::users::UsersFile;
use crate::parse::file_name;
use crate::parse::list::{FileErrors, Items, TypeError, parse_each, parse_rules};
use crate::parse::suggest::{parse_or_suggest, unknown_key_error};
use crate::parse::yaml::Field;
use crate::sys::reload::Reloadable;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Authentication, Rule, Rules};
use pico_core::host::Port;
use pico_core::internal::index::PatternIndex;
use pico_core::internal::rules::{
    AccessMode, Inheritance, InvalidRule, KEYS, Key, NOBODY, NetworkSet, RuleKeys, clean,
};
use pico_core::routing::{EndpointId, Hosts};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The contents of the endpoints file. Its rules have no users yet.
#[derive(Default, Debug)]
pub(super) struct Parsed {
    rules: Vec<Rule>,
    hosts: Hosts,
    /// The users file of each rule that has one, by the rule's index.
    pub(super) users_files: BTreeMap<usize, UsersPath>,
    pub(super) network_files: BTreeMap<(Purpose, PathBuf), NetworkFile>,
    pub(super) warnings: Vec<String>,
}

/// A file of allowed or denied networks.
#[derive(Debug)]
pub(super) struct NetworkFile {
    pub(super) networks: Arc<Reloadable<NetworkSet>>,
    rule_indexes: Vec<usize>,
    pub(super) startup_error: Option<String>,
}

/// A rule's reference to a users file.
#[derive(Debug)]
pub(super) struct UsersPath {
    pub(super) path: PathBuf,
    pub(super) line: u64,
    /// The error to report instead of the path, if the file is missing and its name may be a secret.
    pub(super) redacted_error: Option<String>,
}

impl UsersPath {
    /// Resolves the path `named` relative to the directory of `file`.
    fn new(file: &Path, named: &str, line: u64) -> Self {
        let folder = file.parent().unwrap_or(Path::new(""));
        let redacted_error = file_name::resolve(folder, named.as_ref()).err();
        Self { path: folder.join(named), line, redacted_error }
    }
}

impl Parsed {
    /// Loads networks of the next rule, from a path relative to the directory of `file`.
    fn add_network_file(
        &mut self,
        purpose: Purpose,
        file: &Path,
        named: &str,
        broken_lists: BrokenLists,
        previous: Option<&Self>,
    ) -> Result<(), String> {
        let folder = file.parent().unwrap_or(Path::new(""));
        let (path, redacted_error) = match file_name::resolve(folder, named.as_ref()) {
            Ok(path) => (path, None),
            Err(why) => (folder.join(named), Some(why)),
        };
        let list = self.network_files.entry((purpose, path.clone())).or_insert_with_key(|key| {
            // A list in use reloads itself, so a program that writes it holds up no rule.
            let known = previous.and_then(|parsed| parsed.network_files.get(key));
            if let Some(known) = known.filter(|list| list.networks.has_loaded()) {
                let networks = Arc::clone(&known.networks);
                return NetworkFile { networks, rule_indexes: Vec::new(), startup_error: None };
            }
            let (networks, error) = network_file::open(path, purpose);
            let startup_error = redacted_error.or(error);
            NetworkFile { networks: Arc::new(networks), rule_indexes: Vec::new(), startup_error }
        });
        list.rule_indexes.push(self.rules.len());
        list.startup_error.clone().filter(|_| broken_lists == BrokenLists::Fail).map_or(Ok(()), Err)
    }

    /// Builds the rules. A rule whose file is not among `files` admits nobody.
    pub(super) fn build_rules(&self, files: &BTreeMap<PathBuf, UsersFile>) -> Rules {
        let mut rules = self.rules.clone();
        for (index, UsersPath { path, .. }) in &self.users_files {
            if let Some(file) = files.get(path) {
                rules[*index].authentication = Authentication::Basic(file.users().clone());
            }
        }
        let mut closed = Vec::new();
        for ((purpose, _), list) in &self.network_files {
            let set = list.networks.get();
            for index in &list.rule_indexes {
                match purpose {
                    Purpose::Allow => rules[*index].networks.push(set.clone()),
                    Purpose::Deny => rules[*index].deny_networks.push(set.clone()),
                }
            }
            if *purpose == Purpose::Allow && !list.networks.has_loaded() {
                closed.extend_from_slice(&list.rule_indexes);
            }
        }
        for index in closed {
            rules[index].networks = vec![NetworkSet::default()];
        }
        Rules::new(rules, self.hosts.clone())
    }
}

/// The keys of a rule with their values. A key without a value is an error, because treating it as
/// absent would silently remove a restriction.
struct RawRule(BTreeMap<String, Items>);

pub(super) const fn key_of(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Allow => ALLOW_FILE,
        Purpose::Deny => DENY_FILE,
    }
}

/// Iterates over the keys that a rule can have.
pub fn rule_keys() -> impl Iterator<Item = &'static str> + Clone {
    ["endpoint", "hosts", "access", USERS_FILE, ALLOW_FILE, DENY_FILE]
        .into_iter()
        .chain(KEYS.iter().map(|key| key.name))
}

/// Parses `text`, the contents of `file`, or returns all errors with their line numbers.
pub(super) fn parse(
    file: &Path,
    text: &str,
    token_ports: &[Port],
    broken_lists: BrokenLists,
    previous: Option<&Parsed>,
) -> Result<Parsed, Vec<String>> {
    let mut parsed = Parsed::default();
    let mut index = PatternIndex::default();
    let mut flaws = FileErrors::default();
    let mut patterns = Vec::<EndpointPattern>::new();
    parse_rules(text, SYNTAX_HELP, &mut flaws, |line, fields, flaws| {
        let mut value = RawRule::read(fields)?;
        let Some(endpoint) = value.take_endpoint(line, flaws) else { return Ok(()) };
        if value.take_hosts(&endpoint, &mut parsed.hosts, flaws) && value.0.is_empty() {
            // A rule with only `hosts` defines custom domains and does not affect access control.
            return Ok(());
        }
        let is_ban = value.only_denies_networks();
        if let Some(above) = index.first_match(endpoint.as_str()).filter(|_| !is_ban) {
            let above = patterns[above].as_str();
            let why = format!(
                "this rule is unreachable: the earlier rule for {above} matches all of its \
                 endpoints; move this rule above that one"
            );
            flaws.add(line, why);
        }
        let states_inherit = value.0.contains_key("inherit");
        let lists = [Purpose::Allow, Purpose::Deny]
            .map(|purpose| (purpose, value.0.remove(key_of(purpose))));
        let mut keys = RuleKeys::default();
        if lists[0].1.is_some() {
            // The rule has an allowlist, whatever its files contain.
            let key = Key::find("networks").expect("a key of rules");
            key.set(&mut keys, &NOBODY.to_string()).expect("a valid network");
        }
        let valid = value.validate(file, endpoint, keys, token_ports, flaws);
        let Some((mut rule, users)) = valid else { return Ok(()) };
        if is_ban {
            rule.inheritance = Inheritance::Implied;
        } else if rule.inheritance != Inheritance::Stated {
            // In a file, even a key with its default value makes a rule more than a denylist.
            rule.inheritance =
                if states_inherit { Inheritance::Off } else { Inheritance::Unstated };
            index.push(&rule.endpoint);
            patterns.push(rule.endpoint.clone());
        }
        parsed.users_files.extend(users.map(|file| (parsed.rules.len(), file)));
        for (purpose, given) in lists {
            let (key, Some(given)) = (key_of(purpose), given) else { continue };
            if given.is_empty() {
                flaws.add(line, format!("{key}: expected at least one file"));
            }
            parse_each(key, given, flaws, |named| {
                parsed.add_network_file(purpose, file, named, broken_lists, previous)
            });
        }
        parsed.rules.push(rule);
        Ok(())
    });
    parsed.warnings = flaws.warnings(file);
    flaws.into_result(file).map(|()| parsed)
}

impl RawRule {
    fn read(fields: &[Field]) -> Result<Self, TypeError> {
        let mut keys = BTreeMap::new();
        for Field { name, position, node } in fields {
            let is_list = [ALLOW_FILE, DENY_FILE, "hosts"].contains(&name.as_str())
                || Key::find(name).and_then(Key::placeholder).is_some();
            let items = if is_list {
                Items::one_or_list(position.line, node)?
            } else if rule_keys().any(|known| known == name) {
                Items::one(position.line, node)?
            } else {
                // `validate` reports the unknown key.
                Items::none(position.line)
            };
            keys.insert(name.clone(), items);
        }
        Ok(Self(keys))
    }

    fn only_denies_networks(&self) -> bool {
        let mut keys = self.0.keys().filter(|key| *key != "inherit").peekable();
        keys.peek().is_some() && keys.all(|key| key.starts_with("deny-networks"))
    }

    fn take_endpoint(&mut self, line: u64, flaws: &mut FileErrors) -> Option<EndpointPattern> {
        let given = self.0.remove("endpoint").ok_or_else(|| "endpoint is missing".into());
        let parse = |text: &str| {
            let why = |_| format!("expected an endpoint ID with at most one *, not {text:?}");
            EndpointPattern::parse(&clean(text)).map_err(why)
        };
        let written =
            parse_each("endpoint", flaws.ok_or_record(line, given)?, flaws, parse).pop()?;
        // No host name selects an ID that ends with a dot, so the dot is from a sentence or from DNS.
        let meant = written.as_str().strip_suffix('.').filter(|_| written.is_single());
        let Some(meant) = meant.and_then(|text| EndpointPattern::parse(text).ok()) else {
            return Some(written);
        };
        let name = meant.as_str();
        flaws.warn(line, format!("endpoint: the final dot is ignored; this rule is for {name}"));
        Some(meant)
    }

    /// Adds the rule's custom domains to `hosts`. Returns `false` if the rule has no such key.
    fn take_hosts(
        &mut self,
        endpoint: &EndpointPattern,
        hosts: &mut Hosts,
        flaws: &mut FileErrors,
    ) -> bool {
        let Some(given) = self.0.remove("hosts") else { return false };
        if given.is_empty() {
            flaws.add(given.line, "hosts: expected at least one value".into());
        }
        parse_each("hosts", given, flaws, |host| match endpoint.as_str().parse::<EndpointId>() {
            Ok(one) => hosts.add(&clean(host), &one).map_err(|why| format!("{host:?}: {why}")),
            Err(_) => Err("custom domains require a single endpoint, not a pattern with *".into()),
        });
        true
    }

    /// Adds the remaining keys to `keys`. Returns the rule and its users file, or adds to `flaws`.
    fn validate(
        self,
        file: &Path,
        endpoint: EndpointPattern,
        mut keys: RuleKeys,
        token_ports: &[Port],
        flaws: &mut FileErrors,
    ) -> Option<(Rule, Option<UsersPath>)> {
        let mut users = None;
        let mut lines = BTreeMap::new();
        let before = flaws.len();
        for (name, given) in self.0 {
            let line = given.line;
            match (name.as_str(), Key::find(&name)) {
                (_, Some(key)) if given.is_empty() => {
                    flaws.add(line, format!("{name}: {}", key.empty_list_error()));
                }
                (_, Some(key)) => {
                    _ = parse_each(&name, given, flaws, |text| key.set_lenient(&mut keys, text));
                    key.warnings(&mut keys)
                        .into_iter()
                        .for_each(|message| flaws.warn(line, message));
                }
                ("access", _) => {
                    let parse = |text: &str| parse_or_suggest(text, &AccessMode::ALL);
                    keys.access = parse_each(&name, given, flaws, parse).pop();
                }
                (USERS_FILE, _) => {
                    let parse = |text: &str| Ok(UsersPath::new(file, text, line));
                    users = parse_each(&name, given, flaws, parse).pop();
                }
                _ => flaws.add(line, unknown_key_error(&name, rule_keys())),
            }
            lines.insert(name, line);
        }
        if flaws.len() > before {
            return None;
        }
        let valid = keys.validate(endpoint, users.is_some(), token_ports.contains(&Port::Proxy));
        match valid.and_then(|rule| keys.check_verifiable(token_ports).map(|()| rule)) {
            Ok(rule) => Some((rule, users)),
            Err(InvalidRule { key, message }) => {
                let key = if key == "users" { USERS_FILE } else { key };
                // A key is missing only because of the value of `access`.
                let line = lines.get(key).or(lines.get("access")).map_or(1, |line| *line);
                flaws.add(line, format!("{key}: {message}"));
                None
            }
        }
    }
}

const ALLOW_FILE: &str = "networks-file";
const DENY_FILE: &str = "deny-networks-file";
pub(super) const USERS_FILE: &str = "users-file";
/// Two fragments for error messages about the endpoints file: an example of a rule's first line,
/// and what an empty list (`[]`) means.
const SYNTAX_HELP: (&str, &str) = ("endpoint: my-endpoint", "has no rules");

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::routing::PublicUrl;

    fn parsed(text: &str) -> Result<Rules, String> {
        let parsed = parse(Path::new("/e.yaml"), text, &[Port::Proxy], BrokenLists::Fail, None)
            .map_err(|wrong| wrong.join("\n"))?;
        Ok(parsed.build_rules(&BTreeMap::new()))
    }

    #[test]
    fn final_dot_of_an_endpoint_is_ignored() {
        let rules = parsed("- endpoint: shop.\n  methods: get\n").unwrap();
        assert!(rules.of(&"shop".parse().unwrap()).is_some_and(|rule| rule.needs_http()));
    }

    #[test]
    fn rules_share_the_networks_of_a_file() {
        let text = "- {endpoint: a, networks-file: list, networks: 10.0.0.1}\n\
                    - {endpoint: b, networks-file: list}\n";
        let files = vec![("/list".into(), "192.0.2.0/24".into())];
        let rules = crate::sys::draft::with_files(files, || parsed(text)).unwrap();
        let lists: Vec<_> = rules.file().map(|rule| rule.networks[1].networks()).collect();
        assert!(lists[0].len() == 1 && std::ptr::eq(lists[0], lists[1]));
    }

    #[test]
    fn file_of_comments_has_no_rules_but_an_empty_document_is_an_error() {
        assert!(parsed("# - endpoint: a\n\n").is_ok());
        assert!(parsed("---\n").is_err());
    }

    #[test]
    fn own_key_overrides_a_merged_key_and_is_no_duplicate() {
        let text = "- &a {endpoint: 1.10, methods: get}\n- {<<: *a, endpoint: 12e4567}\n";
        let rules = parsed(text).unwrap();
        for name in ["1.10", "12e4567"] {
            assert!(rules.of(&name.parse().unwrap()).is_some_and(|rule| rule.needs_http()));
        }
    }

    #[test]
    fn invalid_endpoint_rules_are_rejected_with_line_and_cause() {
        assert!(
            parsed("- endpoint: a*\n  access: Public\n  methods: [get]\n  paths: [/a/*]\n").is_ok()
        );
        assert!(parsed("- endpoint: '*'\n- endpoint: a\n  hosts: [a.com]\n").is_ok());
        let both = parsed("- endpoint: a\n  hosts: a.com\n- endpoint: '*'\n  methods: get\n");
        assert!(both.unwrap().of(&"a".parse().unwrap()).is_some_and(|rule| rule.needs_http()));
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
                "2: access: expected one of token, public, basic, login, not publik; did you mean public?",
            ),
            ("- endpoint: a\n  access: basic", "2: users-file: is required"),
            ("- endpoint: a\n  passthrough: maybe", "2: passthrough: expected true or false"),
            ("- endpoint: a\n  passthrough:\n", "2: "),
            ("- endpoint: a\n  passthrough: true", "2: passthrough: the node cannot read tokens"),
            (
                "- endpoint: a\n  access: public\n  paths: /a\n  passthrough: true",
                "4: passthrough: the node cannot check methods or paths",
            ),
            ("- endpoint: a\n  access: public\n  users-file: x", "3: users-file: has no effect"),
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
        let why =
            parse(Path::new("e"), "- endpoint: a\n  access: token", &[], BrokenLists::Fail, None)
                .unwrap_err();
        assert!(why[0].contains("e:2: access: needs tokens"), "{why:?}");
    }

    #[test]
    fn value_that_cannot_match_is_corrected_or_causes_a_warning() {
        for (rule, warnings) in [
            ("endpoint: “a”, hosts: “a.com”, paths: '/a, /b', allow: “*@a.com”", 0),
            ("endpoint: a, paths: [/a, '/users/:id'], methods: ALL", 2),
            ("endpoint: a, allow: ['group:a,b', 'group:cn=a,ou=b', a@a..com]", 2),
        ] {
            let parsed = parse(
                Path::new("e"),
                &format!("- {{{rule}}}"),
                &[Port::Proxy],
                BrokenLists::Fail,
                None,
            )
            .unwrap();
            assert_eq!(parsed.warnings.len(), warnings, "{:?}", parsed.warnings);
        }
    }

    #[test]
    fn tls_passthrough_follows_the_first_rule_that_matches_the_sni() {
        let rules = "- {endpoint: web, hosts: web.test}\n- {endpoint: db-old, inherit: false}\n\
                     - {endpoint: vault, hosts: '*.bank.test', access: public, passthrough: true}\n\
                     - {endpoint: db*, access: public, passthrough: true}\n";
        let rules = parsed(rules).unwrap();
        let public = PublicUrl::parse("https://*.example.com");
        for (name, endpoint) in [
            ("db.example.com.", Some("db")),
            ("db.eu.example.com", Some("db.eu")),
            ("db.eu.example.org", None),
            ("db.localhost", Some("db")),
            ("a.bank.test", Some("vault")),
            ("db-old.example.com", None),
            ("web.test", None),
            ("db", None),
        ] {
            let found = rules.select_passthrough(public.as_ref(), name);
            assert_eq!(found.as_ref().map(EndpointId::as_str), endpoint, "{name}");
        }
        assert!(!parsed("- {endpoint: a, passthrough: false}").unwrap().uses_passthrough());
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
