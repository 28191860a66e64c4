//! Parses and reloads the endpoints file, which holds access rules and custom domains
//! (`spec/access.md`).

use super::networks;
use crate::driver::mail::Post;
use crate::log;
use crate::parse::file_name;
use crate::parse::list::{FileErrors, Items, given, list, parse_each};
use crate::parse::suggest::one_of;
use crate::parse::text::decode;
use crate::sys::reload::{Change, Reloaded, read};
use http::Method;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, EndpointRule, EndpointRules, PathPattern, Users};
use pico_core::id::WorkerId;
use pico_core::internal::index::PatternIndex;
use pico_core::internal::server::{Message, ToWorker};
use pico_core::routing::{EndpointId, Hosts};
use serde::Deserialize;
use serde_saphyr::Spanned;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The reloadable file of endpoint rules.
pub(crate) struct EndpointsFile(Reloaded<Arc<EndpointRules>>);

impl EndpointsFile {
    /// Loads the file, or returns all errors in it. `requires_tokens` is whether the proxy port
    /// verifies tokens.
    pub(crate) fn open(file: PathBuf, requires_tokens: bool) -> Result<Arc<Self>, Vec<String>> {
        let all = file.clone();
        let files = move || {
            let text = text_of(&all).unwrap_or_default();
            let rules: Vec<Spanned<RawRule>> = list(&text, FORM, &mut FileErrors::default());
            let users = rules.iter().filter_map(|rule| rule.value.users_file.as_ref());
            let users = users.map(|users| resolve_relative(&all, &users.value));
            [all.clone()].into_iter().chain(users).collect()
        };
        let make = move || {
            let text = text_of(&file).map_err(|why| vec![why])?;
            parse(&file, &text, requires_tokens).map(Arc::new)
        };
        Ok(Arc::new(Self(Reloaded::open_with(files, make)?)))
    }

    /// Returns the current rules.
    pub(crate) fn rules(&self) -> Arc<EndpointRules> {
        self.0.get()
    }

    /// Reloads the file if it changed and sends the new rules to all workers. Returns whether the
    /// file is invalid.
    pub(crate) fn reload_if_changed(&self, post: &Post<Message>, workers: u16) -> bool {
        match self.0.reload_if_changed() {
            Some(Change::Applied) => {
                for worker in (0..workers).map(WorkerId) {
                    post.to_worker(worker, ToWorker::Endpoints(self.rules()));
                }
                log::endpoints_reloaded();
            }
            Some(Change::Invalid(why)) => log::endpoints_unusable(&why),
            None => {}
        }
        self.0.is_unusable()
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
    methods: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    paths: Option<Spanned<Items>>,
    #[serde(default, deserialize_with = "given")]
    networks: Option<Spanned<Items>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
enum AccessMode {
    Token,
    Public,
    Basic,
}

impl TryFrom<String> for AccessMode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        one_of(&text, &[("token", Self::Token), ("public", Self::Public), ("basic", Self::Basic)])
    }
}

/// Parses `text`, the contents of `file`, or returns all errors with their line numbers.
fn parse(file: &Path, text: &str, requires_tokens: bool) -> Result<EndpointRules, Vec<String>> {
    let mut index = PatternIndex::default();
    let (mut rules, mut hosts) = (Vec::<EndpointRule>::new(), Hosts::default());
    let mut flaws = FileErrors::default();
    for Spanned { value, referenced, .. } in list::<RawRule>(text, FORM, &mut flaws) {
        let line = referenced.line();
        let only_hosts = value.only_has_hosts();
        let Some(rule) = value.read(line, file, requires_tokens, &mut hosts, &mut flaws) else {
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
        rules.push(rule);
    }
    flaws.into_result(file)?;
    Ok(EndpointRules::new(rules, hosts))
}

impl RawRule {
    const fn only_has_hosts(&self) -> bool {
        let Self { access, methods, paths, networks, .. } = self;
        let restricts =
            access.is_some() || methods.is_some() || paths.is_some() || networks.is_some();
        self.hosts.is_some() && !restricts
    }

    /// Validates the rule that starts at `line`. Returns `None` if its endpoint or access mode is
    /// invalid. The result is usable only if no errors were added to `flaws`.
    fn read(
        mut self,
        line: u64,
        file: &Path,
        requires_tokens: bool,
        hosts: &mut Hosts,
        flaws: &mut FileErrors,
    ) -> Option<EndpointRule> {
        let text = &self.endpoint.value;
        let endpoint = EndpointPattern::parse(text).map_err(|_| {
            format!("endpoint: expected an endpoint ID with at most one *, not {text:?}")
        });
        let endpoint = flaws.take(self.endpoint.referenced.line(), endpoint)?;
        if let Some(users) = &self.users_file {
            let found = file_name::resolve(file.parent().unwrap_or(Path::new("")), &users.value);
            flaws
                .take(users.referenced.line(), found.map_err(|why| format!("users-file: {why}")))?;
        }
        let one = EndpointId::parse(endpoint.as_str().as_bytes());
        each("hosts", self.hosts.take(), flaws, |host| match &one {
            Ok(one) => hosts.add(host, one).map_err(|why| format!("{host:?}: {why}")),
            Err(_) => Err("custom domains require a single endpoint, not a pattern with *".into()),
        });
        let (access, users) = (self.access.as_ref(), self.users_file.as_ref());
        let at = users.map(|it| it.referenced).or(access.map(|it| it.referenced));
        let access = self.access(file, requires_tokens);
        let access = flaws.take(at.map_or(line, |at| at.line()), access)?;
        let mut rule = EndpointRule { access, ..unrestricted(endpoint) };
        each("methods", self.methods, flaws, |text| add_method(&mut rule.methods, text));
        rule.paths = each("paths", self.paths, flaws, path);
        rule.networks = each("networks", self.networks, flaws, networks).concat();
        Some(rule)
    }

    /// Returns the authentication that the rule requires of clients.
    fn access(&self, file: &Path, requires_tokens: bool) -> Result<Access, String> {
        let wanted = self.access.as_ref().map(|access| access.value);
        match (wanted, &self.users_file) {
            (Some(AccessMode::Basic), Some(users)) => {
                let found = read_users_file(&resolve_relative(file, &users.value));
                found.map(Access::Basic).map_err(|why| format!("users-file: {why}"))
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

/// Adds a method to an allowlist. Allowing GET also allows HEAD.
pub(crate) fn add_method(methods: &mut Vec<Method>, text: &str) -> Result<(), String> {
    let method = Method::from_bytes(text.to_ascii_uppercase().as_bytes());
    let method = method.map_err(|_| format!("expected a method such as GET, not {text:?}"))?;
    let head = (method == Method::GET).then_some(Method::HEAD);
    for method in [method].into_iter().chain(head) {
        if !methods.contains(&method) {
            methods.push(method);
        }
    }
    Ok(())
}

/// Parses an exact path or a path prefix that ends in `*`.
pub(crate) fn path(text: &str) -> Result<PathPattern, String> {
    let path = PathPattern::parse(text);
    path.ok_or_else(|| format!("expected a path such as /hooks/new or /hooks/*, not {text:?}"))
}

/// Reads a users file for HTTP Basic authentication.
pub(crate) fn read_users_file(file: &Path) -> Result<Users, String> {
    text_of(file).and_then(|text| read_users(file, &text))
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

/// Parses one `name:password` pair per line, or returns all errors. Error messages never include a
/// name or password.
fn read_users(file: &Path, text: &str) -> Result<Users, String> {
    let (mut users, mut flaws) = (Users::default(), FileErrors::default());
    let lines = (1..).zip(text.lines());
    for (number, line) in
        lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
    {
        if flaws.is_full() {
            break;
        }
        flaws.take(number, add_user(&mut users, line).map_err(str::to_owned));
    }
    flaws.into_result(file).map_err(|wrong| wrong.join("; "))?;
    if users.is_empty() {
        Err(format!("{} contains no users: add a line of the form NAME:PASSWORD", file.display()))
    } else {
        Ok(users)
    }
}

fn add_user(users: &mut Users, line: &str) -> Result<(), &'static str> {
    match line.split_once(':') {
        None | Some(("", _) | (_, "")) => Err("expected a name and a password, as NAME:PASSWORD"),
        Some((_, password)) if HASHED.iter().any(|start| password.starts_with(start)) => Err(
            "password hashes (htpasswd) are not supported: write the password in plain text, and \
             make the file readable only by Pico",
        ),
        Some(_) if line.contains(char::is_control) => Err("the line contains a control character"),
        Some(_) if users.len() >= USERS_MAX => Err("expected at most 1000 users"),
        Some(_) if !users.add(line) => Err("expected at most 255 bytes for NAME:PASSWORD"),
        Some(_) => Ok(()),
    }
}

fn text_of(file: &Path) -> Result<String, String> {
    let text = read(file).and_then(|text| decode(&text));
    text.map_err(|why| format!("{}: {why}", file.display()))
}

/// Resolves the path `named` relative to the directory of `file`.
fn resolve_relative(file: &Path, named: &Path) -> PathBuf {
    file.parent().unwrap_or(Path::new("")).join(named)
}

/// Prefixes of the password hashes that `htpasswd` and similar tools write.
const HASHED: [&str; 14] = [
    "$apr1$", "$1$", "$2a$", "$2b$", "$2x$", "$2y$", "$5$", "$6$", "$7$", "$y$", "$argon2", "{SHA",
    "{SSHA", "{CRYPT}",
];
/// Maximum number of users in a file. Each request's credentials are compared with every user's.
const USERS_MAX: usize = 1000;

/// Two fragments for error messages about the endpoints file: an example of a rule's first line,
/// and what an empty list (`[]`) means.
const FORM: (&str, &str) = ("endpoint: my-endpoint", "has no rules");

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<EndpointRules, String> {
        parse(Path::new("/e.yaml"), text, true).map_err(|wrong| wrong.join("\n"))
    }

    #[test]
    fn what_is_wrong_is_told_with_its_line_and_would_open_nothing() {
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
                "2: expected one of token, public, basic, not publik; did you mean public?",
            ),
            ("- endpoint: a\n  access: basic", "2: users-file is missing"),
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
    fn all_that_is_wrong_is_told_at_once() {
        let text = "- endpoint: a\n  access: publik\n- endpoint: b\n  methods: [G T, GET]\n  \
                    paths: [x]\n# more\n- endpoint: c\n  path: /x\n- hosts: [a.com]\n- endpoint: d d\n";
        let why = parsed(text).unwrap_err();
        let lines: Vec<_> = why.lines().map(|line| line.split(':').nth(1).unwrap()).collect();
        assert_eq!(lines, ["2", "4", "5", "8", "9", "10"], "{why}");
    }

    #[test]
    fn users_have_passwords_that_no_message_tells() {
        let read = |text: &str| read_users(Path::new("u"), text);
        assert_eq!(read("# of the team\nann:a:b\r\n\nbob: c \n").unwrap().len(), 2);
        for wrong in ["", "secret", ":secret", "ann:", "ann:{SHA}secret", "ann:sec\tret"] {
            let why = read(&format!("# x\n{wrong}")).unwrap_err();
            assert!(!why.contains("secret") && !why.contains("ann"), "{why}");
        }
        let why = read("ann\n\nbob:b\ncid:\n").unwrap_err();
        assert_eq!(why.matches("expected a name").count(), 2, "{why}");
        assert!(why.starts_with("u:1: ") && why.contains("; u:4: "), "{why}");
    }
}
