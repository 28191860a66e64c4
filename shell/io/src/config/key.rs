//! Definitions of configuration keys.

use crate::parse::file_name;
use crate::parse::invite::{MISPLACED_MESSAGE, contains_invite};
use std::path::Path;

/// The definition of one configuration key for the settings type `S`.
pub(crate) type Key<S> = Row<Parser<S>>;

/// A row of the key table. `P` is its [`Parser`], or `()` until the row is complete.
#[derive(Clone)]
pub(crate) struct Row<P> {
    /// The dotted name, such as `proxy.bind-addr`.
    pub(super) name: &'static str,
    /// The placeholder for the value in `--help`, such as `HOST:PORT`.
    pub(super) placeholder: &'static str,
    pub(super) shape: Shape,
    /// Whether the key is a protection that is off or weaker without a value. Its flag must not be
    /// empty, and a blank key or variable is reported.
    pub(super) is_security_setting: bool,
    /// Whether the variable starts with `PICO_AGENT_`. A node has the same key and often the same
    /// environment, but cannot share the value.
    has_agent_variable: bool,
    /// The default value as a user would write it, a description in parentheses if the default is
    /// not a literal value, or an empty string if there is no default. `pico config show --json`
    /// prints this text.
    pub(super) default: &'static str,
    /// The description shown in `--help` and in the configuration reference.
    pub(super) help: &'static str,
    /// Whether the key exists only for stored configurations. Help and the reference omit it, and
    /// `pico config show` lists it only if it is set.
    pub(super) is_hidden: bool,
    parser: P,
}

/// How the value of a key is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    /// `--name` means `--name=true`, and `--no-name` means false.
    Switch,
    /// The key can be repeated. Each value is appended, and an empty value clears the list.
    List,
    /// A list whose items a file can write as mappings, instead of `key=value,key=value`.
    Mappings,
}

#[derive(Clone)]
pub(crate) enum Parser<S> {
    Own(Setter<S>),
    /// A function that several keys share, and that also takes the key's name.
    Shared(SharedSetter<S>),
}

/// Starts the definition of a [`Key`].
pub(super) const fn key(name: &'static str, value: &'static str, default: &'static str) -> Row<()> {
    Row {
        name,
        placeholder: value,
        shape: Shape::Single,
        is_security_setting: false,
        has_agent_variable: false,
        default,
        help: "",
        is_hidden: false,
        parser: (),
    }
}

pub(super) const fn list(name: &'static str, item: &'static str, default: &'static str) -> Row<()> {
    key(name, item, default).shape(Shape::List)
}

impl Row<()> {
    pub(super) const fn shape(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }

    pub(super) const fn security(self) -> Self {
        Self { is_security_setting: true, ..self }
    }

    pub(super) const fn with_agent_variable(self) -> Self {
        Self { has_agent_variable: true, ..self }
    }

    pub(super) const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    pub(super) const fn set<S>(self, set: Setter<S>) -> Key<S> {
        self.copy_as(self.name, Parser::Own(set))
    }

    pub(super) const fn set_by_name<S>(self, set: SharedSetter<S>) -> Key<S> {
        self.copy_as(self.name, Parser::Shared(set))
    }
}

impl<P> Row<P> {
    /// Returns a key that differs from this row only in its name and parser.
    pub(super) const fn copy_as<S>(&self, name: &'static str, parser: Parser<S>) -> Key<S> {
        assert!(!self.help.is_empty(), "every key needs a description");
        Row {
            name,
            placeholder: self.placeholder,
            shape: self.shape,
            is_security_setting: self.is_security_setting,
            has_agent_variable: self.has_agent_variable,
            default: self.default,
            help: self.help,
            is_hidden: self.is_hidden,
            parser,
        }
    }
}

pub(super) type Setter<S> = fn(&mut S, &str) -> Result<(), String>;
type SharedSetter<S> = fn(&mut S, &str, &str) -> Result<(), String>;

/// Whether a command opens the files that its configuration names, which must then exist.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum InputFiles {
    #[default]
    Opened,
    Ignored,
}

/// The keys that name a file that Pico creates.
pub const OUTPUT_FILE_KEYS: [&str; 2] = ["cluster.revocations-file", "access-log.file"];

/// All configuration keys of one command, such as `pico server`.
pub struct Keys<S: 'static> {
    /// The keys, in groups under a topic heading. `--help` and the reference merge groups that have
    /// the same heading. `pico config show` lists the keys in the order given here.
    pub(super) groups: &'static [(&'static str, &'static [Key<S>])],
    /// The keys that `-h` lists, each with a one-line summary. If empty, `-h` lists every key.
    pub(super) common: &'static [(&'static str, &'static str)],
    /// The names of keys whose values are never displayed.
    pub(super) secret_names: &'static [&'static str],
    /// The keys allowed in an item of `listeners`. Empty if the command has no listeners.
    pub(super) allowed_in_listener: &'static [&'static str],
    /// Keys or key prefixes that this version recognizes but does not support.
    pub(super) unsupported: &'static [&'static str],
}

impl<S> Key<S> {
    /// Defines `log.format`, which every long-running command has.
    pub(super) const fn log_format(set: Setter<S>) -> Self {
        let help = "Format of the log on standard error. auto selects text on a terminal and json \
                    otherwise";
        key("log.format", "auto|text|json", "auto").help(help).set(set)
    }

    /// Defines the key `name`, which selects the HTTP proxy for the connection to the server.
    pub(super) const fn proxy_url(name: &'static str, set: Setter<S>) -> Self {
        let help = "HTTP proxy through which to connect to the server, or off. Overrides the \
                    https_proxy environment variable";
        key(name, "URL", "(the https_proxy environment variable)").help(help).set(set)
    }

    pub(super) const fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }

    /// Parses a value and stores it in the settings. The error describes the expected format.
    pub(super) fn set(&self, settings: &mut S, text: &str) -> Result<(), String> {
        match self.parser {
            Parser::Own(set) => set(settings, text),
            Parser::Shared(set) => set(settings, self.name, text),
        }
    }

    pub(super) const fn is_list(&self) -> bool {
        matches!(self.shape, Shape::List | Shape::Mappings)
    }

    /// Returns the name of the key's environment variable.
    pub(super) fn env_var_name(&self) -> String {
        let prefix = if self.has_agent_variable { "agent." } else { "" };
        env_var_name(&format!("{prefix}{}", self.name))
    }

    /// Expands `~` in the value of a key that takes paths.
    pub(super) fn expand_home(&self, text: &mut String) {
        if matches!(self.placeholder, "FILE" | "DIR") && text.contains('~') {
            let paths = if self.is_list() { text.split(',').collect() } else { vec![&**text] };
            let paths = paths.into_iter().map(|path| file_name::expand_home_str(path.trim_start()));
            *text = paths.collect::<Vec<_>>().join(",");
        }
    }

    /// Rejects a value that must not reach `set`: a misplaced secret, which later messages
    /// would repeat, or a security setting that consists of whitespace.
    pub(super) fn precheck_value(&self, text: &str, files: InputFiles) -> Result<(), String> {
        if self.is_security_setting && !text.is_empty() && text.trim().is_empty() {
            return Err("expected a value, not only whitespace".into());
        }
        if self.placeholder != "TOKEN" && contains_invite(text) {
            return Err(MISPLACED_MESSAGE.into());
        }
        if matches!(self.placeholder, "FILE" | "DIR") {
            let paths = if self.is_list() { text.split(',').collect() } else { vec![text] };
            let is_created = self.placeholder == "DIR" || OUTPUT_FILE_KEYS.contains(&self.name);
            let must_exist = files == InputFiles::Opened && !is_created;
            let check = if must_exist { file_name::check } else { file_name::check_new };
            for path in paths {
                check(Path::new(path.trim_matches(' ')))?;
            }
        }
        Ok(())
    }
}

impl<S> Keys<S> {
    /// Returns whether an item of `listeners` can have the key `name`.
    pub(crate) fn is_listener_key(&self, name: &str) -> bool {
        self.allowed_in_listener.contains(&name)
    }

    /// Iterates over all keys in definition order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &'static Key<S>> + Clone {
        self.groups.iter().flat_map(|(_, keys)| *keys)
    }

    pub(super) fn find(&self, name: &str) -> Option<&'static Key<S>> {
        self.iter().find(|key| key.name == name)
    }

    /// Returns each topic heading with its keys, in order of first appearance.
    pub(super) fn topics(&self) -> Vec<(&'static str, Vec<&'static Key<S>>)> {
        let mut topics: Vec<(&str, Vec<_>)> = Vec::new();
        for &(heading, keys) in self.groups {
            match topics.iter_mut().find(|(known, _)| *known == heading) {
                Some((_, known)) => known.extend(keys),
                None => topics.push((heading, keys.iter().collect())),
            }
        }
        topics
    }

    /// Iterates over the names of all keys.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.iter().map(|key| key.name)
    }

    pub fn is_secret(&self, name: &str) -> bool {
        self.secret_names.contains(&name)
    }

    /// Returns whether a key restricts access.
    pub fn is_security_setting(&self, name: &str) -> bool {
        self.find(name).is_some_and(|key| key.is_security_setting)
    }
}

/// Returns the name of the environment variable for a key.
pub(super) fn env_var_name(name: &str) -> String {
    let upper = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    "PICO_".chars().chain(name.chars().map(upper)).collect()
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::super::{AGENT_KEYS, CLIENT_TLS_KEYS, CLUSTER_KEYS, FORWARD_KEYS, SERVER_KEYS};
    use super::*;
    use std::fmt::Debug;

    #[test]
    fn config_key_maps_to_its_environment_variable() {
        assert_eq!(env_var_name("proxy.bind-addr"), "PICO_PROXY_BIND_ADDR");
    }

    /// Returns sample values for a key, at least one of which differs from any
    /// default.
    fn sample_values<S>(key: &Key<S>) -> Vec<&'static str> {
        match key.placeholder {
            "HOST:PORT" if key.is_list() => vec!["node-9:9"],
            "HOST:PORT" => vec!["127.0.0.1:9"],
            "bind-addr=HOST:PORT,endpoint=NAME" => vec!["bind-addr=:9,endpoint=db"],
            "DURATION" => vec!["7s", "7m"],
            "NUMBER" => vec!["2", "3"],
            "NUMBER|off" => vec!["2", "off"],
            "SIZE" => vec!["256KiB"],
            "[IP:]PORT[-LAST]" => vec!["20000-29999"],
            "RATE" => vec!["1Mbit"],
            "PERCENT|off" => vec!["30%", "off"],
            "PERCENT" => vec!["30%"],
            "NETWORK" => vec!["10.0.0.0/8"],
            "METHOD" => vec!["put"],
            "PATH" => vec!["/other"],
            "PATTERN" => vec!["shop-*"],
            "REASON" => vec!["shutdown"],
            "NAME" | "DIR" | "FILE" | "TOKEN" => vec!["other"],
            "KEY" => vec!["c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U="],
            "EMAIL" | "ACCOUNT" => vec!["me@example.com"],
            "URL" => vec!["http://other:9"],
            "LEVEL" => vec!["error", "warn,process=debug"],
            words => words.split('|').collect(),
        }
    }

    /// Checks that setting a key to its documented default gives the default settings, both
    /// initially and after the key was set to another value.
    fn check_defaults<S: Default + Debug>(keys: &Keys<S>) {
        let untouched = format!("{:?}", S::default());
        for key in keys.iter() {
            if key.default.is_empty() || key.default.starts_with('(') {
                continue;
            }
            let mut settings = S::default();
            assert_eq!(key.set(&mut settings, key.default), Ok(()), "{}", key.name);
            assert_eq!(format!("{settings:?}"), untouched, "{}", key.name);
        }
        for key in keys.iter().filter(|key| !key.default.starts_with('(')) {
            let mut changed = false;
            for other in sample_values(key) {
                let mut settings = S::default();
                assert_eq!(key.set(&mut settings, other), Ok(()), "{} {other}", key.name);
                changed |= format!("{settings:?}") != untouched;
                assert_eq!(key.set(&mut settings, key.default), Ok(()), "{}", key.name);
                assert_eq!(format!("{settings:?}"), untouched, "{} after {other}", key.name);
            }
            assert!(changed, "{} changes nothing", key.name);
        }
        for name in keys.secret_names.iter().chain(keys.common.iter().map(|(name, _)| name)) {
            assert!(keys.iter().any(|key| key.name == *name), "{name}");
        }
    }

    fn check_keywords<S: Default + Debug>(keys: &Keys<S>) {
        for key in
            keys.iter().filter(|key| key.placeholder.contains('|') || key.placeholder == "LEVEL")
        {
            for word in sample_values(key).into_iter().filter(|word| *word != "HOST") {
                let [lower, upper] = [word.to_owned(), word.to_ascii_uppercase()].map(|text| {
                    let mut settings = S::default();
                    assert_eq!(key.set(&mut settings, &text), Ok(()), "{}", key.name);
                    format!("{settings:?}")
                });
                assert_eq!(lower, upper, "{}", key.name);
            }
        }
    }

    #[test]
    fn every_file_that_a_key_of_the_agent_names_is_hidden_from_folders() {
        for key in AGENT_KEYS.iter().filter(|key| key.placeholder == "FILE") {
            let file = std::env::temp_dir().canonicalize().unwrap().join(key.name);
            key.set(&mut super::super::Agent::default(), file.to_str().unwrap()).unwrap();
            assert!(crate::folder::hidden::HiddenFiles::current().has_path(&file), "{}", key.name);
        }
    }

    #[test]
    fn keywords_are_accepted_in_any_letter_case() {
        check_keywords(&SERVER_KEYS);
        check_keywords(&AGENT_KEYS);
    }

    #[test]
    fn documented_defaults_match_the_actual_defaults() {
        check_defaults(&SERVER_KEYS);
        check_defaults(&AGENT_KEYS);
        check_defaults(&FORWARD_KEYS);
        check_defaults(&CLUSTER_KEYS);
        check_defaults(&CLIENT_TLS_KEYS);
    }
}
