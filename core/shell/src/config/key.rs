//! One row of the table of keys, and what follows from it on the command line.

use clap::{Arg, ArgAction};
use std::fmt::Write as _;

/// One key.
pub(crate) struct Key<S> {
    /// Its name, with dots.
    pub(super) name: &'static str,
    /// What stands for its value in `--help`. If it ends in `...`, the key is a list: it may be
    /// given several times, each adds to it, and an empty value empties it.
    pub(super) value: &'static str,
    /// What it is if nobody says, as it would be written; in parentheses if only words say it;
    /// empty if it is nothing then.
    pub(super) default: &'static str,
    /// What it is for.
    pub(super) help: &'static str,
    /// Takes its value, or says what was expected.
    pub(super) set: fn(&mut S, &str) -> Result<(), String>,
}

/// The keys of one kind of process.
pub(crate) struct Keys<S: 'static> {
    /// The keys, in groups under a topic heading. `--help` and the reference merge groups that have
    /// the same heading. `pico config show` lists the keys in the order given here.
    pub(super) groups: &'static [(&'static str, &'static [Key<S>])],
    /// The keys that `-h` lists, each with a one-line summary. If empty, `-h` lists every key.
    pub(super) common: &'static [(&'static str, &'static str)],
    /// Those of them whose values nobody is shown.
    pub(super) secret: &'static [&'static str],
    /// The keys of an item of `listeners`, or none if the kind has no such list.
    pub(super) listener: &'static [&'static str],
    /// Keys, or beginnings of keys, that this version knows but cannot serve.
    pub(super) missing: &'static [&'static str],
}

impl<S> Key<S> {
    pub(super) fn is_list(&self) -> bool {
        self.value.ends_with("...")
    }

    /// The shape of a value, for people.
    pub(super) fn shape(&self) -> &'static str {
        self.value.trim_end_matches("...")
    }

    fn action(&self) -> ArgAction {
        if self.is_list() { ArgAction::Append } else { ArgAction::Set }
    }

    /// Returns the default value as help text shows it, or `None` if the key has no default.
    fn default_label(&self) -> Option<String> {
        let default = self.default.trim_matches(['(', ')']);
        (!default.is_empty()).then(|| format!("[default: {default}]"))
    }

    /// Returns `text` followed by the default value, if there is one.
    fn with_default(&self, text: &str) -> String {
        self.default_label().map_or_else(|| text.to_owned(), |label| format!("{text} {label}"))
    }

    /// Returns the entry for `--help`: the description, then the default and the variable.
    fn long_help(&self) -> String {
        let repeatable = self.is_list().then(|| "[repeatable]".to_owned());
        let variable = Some(format!("[env: {}]", variable(self.name)));
        let labels: Vec<_> =
            [self.default_label(), repeatable, variable].into_iter().flatten().collect();
        format!("{}\n{}", self.help, labels.join(" "))
    }

    /// Returns the command-line flag for this key.
    fn flag(&self) -> Arg {
        let hint = match self.shape() {
            "FILE" => clap::ValueHint::FilePath,
            "URL" => clap::ValueHint::Url,
            _ => clap::ValueHint::Other,
        };
        Arg::new(self.name)
            .long(self.name)
            .env(variable(self.name))
            // The long help names the variable, and must never show its value.
            .hide_env(true)
            .hide_env_values(true)
            .value_name(self.shape())
            .value_hint(hint)
            .action(self.action())
            .help(self.with_default(self.help))
            .long_help(self.long_help())
    }
}

impl<S> Keys<S> {
    /// All of them, in the order of `--help`.
    pub(super) fn rows(&self) -> impl Iterator<Item = &'static Key<S>> + Clone {
        self.groups.iter().flat_map(|(_, keys)| *keys)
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

    /// What they are called.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.rows().map(|key| key.name)
    }

    /// The flags for these keys, and `--config`.
    pub(crate) fn arguments(&self) -> Vec<Arg> {
        let file = Arg::new(CONFIG)
            .long(CONFIG)
            .env("PICO_CONFIG")
            .hide_env_values(true)
            .value_name("FILE")
            .value_hint(clap::ValueHint::FilePath)
            .help("Read the configuration from this YAML file");
        let missing = self.missing.iter().map(|name| {
            Arg::new(*name).long(*name).num_args(0..).action(ArgAction::Append).hide(true)
        });
        std::iter::once(file).chain(self.flags()).chain(missing).collect()
    }

    /// The flags for these keys alone.
    pub(crate) fn flags(&self) -> impl Iterator<Item = Arg> {
        let has_summary = !self.common.is_empty();
        self.topics().into_iter().flat_map(move |(heading, keys)| {
            let flags = keys.into_iter().map(Key::flag);
            flags.map(move |flag| flag.help_heading(heading).hide_short_help(has_summary))
        })
    }

    /// Returns the section of `-h` that lists the common keys and points to `--help`.
    ///
    /// The section is formatted here because clap would print a heading for every topic, which
    /// does not fit on one screen.
    pub(crate) fn summary(&self) -> String {
        let rows = self.common.iter().filter_map(|(name, summary)| {
            let key = self.rows().find(|key| key.name == *name)?;
            Some((format!("--{name} <{}>", key.shape()), key.with_default(summary)))
        });
        let rows: Vec<_> = rows.collect();
        if rows.is_empty() {
            return String::new();
        }
        let width = rows.iter().map(|(flag, _)| flag.len()).max().unwrap_or_default();
        let mut text = "Common options:\n".to_owned();
        for (flag, summary) in rows {
            let _ = writeln!(text, "      {flag:<width$}  {summary}");
        }
        text + "\nUse --help to list all options by topic.\n\n"
    }

    pub(super) fn is_secret(&self, name: &str) -> bool {
        self.secret.contains(&name)
    }
}

/// The environment variable of a key.
pub(super) fn variable(name: &str) -> String {
    let upper = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    "PICO_".chars().chain(name.chars().map(upper)).collect()
}

/// The flag that names the file.
pub(super) const CONFIG: &str = "config";

#[cfg(test)]
mod tests {
    use super::super::{AGENT_KEYS, CLIENT_TLS_KEYS, CLUSTER_KEYS, SERVER_KEYS};
    use super::*;
    use std::fmt::Debug;

    #[test]
    fn a_key_names_its_variable() {
        assert_eq!(variable("proxy.bind-addr"), "PICO_PROXY_BIND_ADDR");
    }

    /// Values of this shape that nothing has by default.
    fn others(value: &str) -> Vec<&str> {
        match value {
            "HOST:PORT" => vec!["127.0.0.1:9"],
            "HOST:PORT..." => vec!["node-9:9"],
            "DURATION" => vec!["7s", "7m"],
            "NUMBER" => vec!["2", "3"],
            "NUMBER|off" => vec!["2", "off"],
            "SIZE" => vec!["256KiB"],
            "PERCENT|off" => vec!["30%", "off"],
            "PERCENT" => vec!["30%"],
            "NETWORK..." => vec!["10.0.0.0/8"],
            "METHOD..." => vec!["put"],
            "PATH..." => vec!["/other"],
            "NAME" | "FILE" | "FILE..." | "TOKEN" => vec!["other"],
            "KEY..." => vec!["c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U="],
            "URL" => vec!["http://other:9"],
            "LEVEL" => vec!["error", "warn,process=debug"],
            words => words.split('|').collect(),
        }
    }

    /// What setting a default changes, alone and above a layer that says something else.
    fn hold<S: Default + Debug>(keys: &Keys<S>) {
        let untouched = format!("{:?}", S::default());
        for key in keys.rows() {
            if key.default.is_empty() || key.default.starts_with('(') {
                continue;
            }
            let mut settings = S::default();
            assert_eq!((key.set)(&mut settings, key.default), Ok(()), "{}", key.name);
            assert_eq!(format!("{settings:?}"), untouched, "{}", key.name);
        }
        for key in keys.rows().filter(|key| !key.default.starts_with('(')) {
            let mut changed = false;
            for other in others(key.value) {
                let mut settings = S::default();
                assert_eq!((key.set)(&mut settings, other), Ok(()), "{} {other}", key.name);
                changed |= format!("{settings:?}") != untouched;
                assert_eq!((key.set)(&mut settings, key.default), Ok(()), "{}", key.name);
                assert_eq!(format!("{settings:?}"), untouched, "{} after {other}", key.name);
            }
            assert!(changed, "{} changes nothing", key.name);
        }
        for name in keys.secret.iter().chain(keys.common.iter().map(|(name, _)| name)) {
            assert!(keys.rows().any(|key| key.name == *name), "{name}");
        }
    }

    #[test]
    fn what_is_said_to_be_the_default_is() {
        hold(&SERVER_KEYS);
        hold(&AGENT_KEYS);
        hold(&CLUSTER_KEYS);
        hold(&CLIENT_TLS_KEYS);
    }
}
