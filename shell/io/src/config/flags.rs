//! The command-line flags, environment variables and help that are derived from configuration keys.

use super::document::is_headers_key;
use super::empty::{CONFIG_SETTING, EmptySetting};
use super::ignored::prefixed_variables;
use super::key::{Key, Keys, Shape, env_var_name};
use super::layers::{Assignment, Sources};
use super::{ConfigErrors, ProfileSelection, Refusal, Warning};
use crate::parse::file_name::expand_home_str;
use crate::parse::suggest::has_segment_prefix;
use crate::parse::text::trim_value;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches};
use std::fmt::Write as _;

/// The agent's `service.access` keys whose flags are those of `pico rule set`.
const RULE_FLAGS: [&str; 4] = ["networks", "deny-networks", "methods", "paths"];

impl<S> Key<S> {
    fn action(&self) -> ArgAction {
        if self.is_list() { ArgAction::Append } else { ArgAction::Set }
    }

    /// Returns the flag's name, which is the key's unless `pico rule set` has the same flag.
    fn flag_name(&self) -> &'static str {
        let short = self.name.strip_prefix("service.access.");
        short.filter(|name| RULE_FLAGS.contains(name)).unwrap_or(self.name)
    }

    /// Names the flag in messages, with both spellings if it has two.
    fn flag_label(&self) -> String {
        let name = self.flag_name();
        if name == self.name { format!("--{name}") } else { format!("--{name} ({})", self.name) }
    }

    /// Returns the default value as help text shows it, or `None` if the key has no default.
    fn default_label(&self) -> Option<String> {
        let default = self.default.trim_matches(['(', ')']);
        (!default.is_empty()).then(|| format!("[default: {default}]"))
    }

    /// Returns `text` followed by the default value, if there is one.
    fn append_default(&self, text: &str) -> String {
        self.default_label().map_or_else(|| text.to_owned(), |label| format!("{text} {label}"))
    }

    /// Returns the entry for `--help`: the description, then the default and the variable.
    fn long_help(&self) -> String {
        let repeatable = self.is_list().then(|| "[repeatable]".to_owned());
        let variable = Some(format!("[env: {}]", self.env_var_name()));
        let alias = (self.flag_name() != self.name).then(|| format!("[alias: --{}]", self.name));
        let labels: Vec<_> =
            [self.default_label(), repeatable, variable, alias].into_iter().flatten().collect();
        format!("{}\n{}", self.help, labels.join(" "))
    }

    /// Returns the command-line flag for this key.
    fn flag(&self) -> Arg {
        let hint = match self.placeholder {
            "FILE" => clap::ValueHint::FilePath,
            "DIR" => clap::ValueHint::DirPath,
            "URL" => clap::ValueHint::Url,
            _ => clap::ValueHint::Other,
        };
        // Each use of the flag gives one header, as in `--request-header`.
        let singular = self.name.strip_prefix("service.").and_then(|name| name.strip_suffix('s'));
        let name = self.flag_name();
        let aliases = [self.name, name.trim_end_matches('s')];
        Arg::new(self.name)
            .long(name)
            .aliases(aliases.into_iter().filter(|_| name != self.name))
            .visible_aliases(singular.filter(|_| is_headers_key(self.name)))
            .env(self.env_var_name())
            // The long help names the variable, and must never show its value.
            .hide_env(true)
            .hide_env_values(true)
            .value_name(self.placeholder)
            .value_hint(hint)
            .action(self.action())
            .hide(self.is_hidden)
            .help(self.append_default(self.help))
            .long_help(self.long_help())
    }

    /// Returns the flags for this key: one, or two for a switch.
    fn flags(&self) -> Vec<Arg> {
        if self.placeholder == "true|false" && self.shape != Shape::Switch {
            return vec![self.flag().num_args(0..=1).default_missing_value("true")];
        } else if self.shape != Shape::Switch {
            return vec![self.flag()];
        }
        // Without `=`, a switch would take the next positional argument as its value.
        let on = self.flag().num_args(0..=1).require_equals(true).default_missing_value("true");
        let off = Arg::new(self.negated_flag_name())
            .long(self.negated_flag_name())
            .action(ArgAction::SetTrue);
        vec![on, off.help(format!("Same as --{}=false", self.name))]
    }

    fn negated_flag_name(&self) -> String {
        format!("no-{}", self.name)
    }
}

impl<S> Keys<S> {
    /// Returns `--config`, a flag for each key, and hidden flags for the unsupported keys.
    pub fn arguments(&self) -> Vec<Arg> {
        let file = Arg::new(CONFIG_SETTING)
            .long(CONFIG_SETTING)
            .env("PICO_CONFIG")
            .hide_env_values(true)
            .value_name("FILE")
            .value_hint(clap::ValueHint::FilePath)
            .help("Read the configuration from this YAML file");
        let unsupported = self.unsupported.iter().map(|name| {
            Arg::new(*name).long(*name).num_args(0..).action(ArgAction::Append).hide(true)
        });
        let profile = self.profile_prefix().map(|_| ProfileSelection::argument());
        std::iter::once(file).chain(profile).chain(self.flags()).chain(unsupported).collect()
    }

    /// Returns a flag for each key, under its topic heading.
    pub fn flags(&self) -> impl Iterator<Item = Arg> {
        let has_summary = !self.common.is_empty();
        self.topics().into_iter().flat_map(move |(heading, keys)| {
            let flags = keys.into_iter().flat_map(Key::flags);
            flags.map(move |flag| flag.help_heading(heading).hide_short_help(has_summary))
        })
    }

    /// Returns the section of `-h` that lists the common keys and points to `--help`.
    ///
    /// The section is formatted here because clap would print a heading for every topic, which
    /// does not fit on one screen.
    pub fn help_summary(&self) -> String {
        let rows = self.common.iter().filter_map(|(name, summary)| {
            let key = self.find(name)?;
            Some((format!("--{name} <{}>", key.placeholder), key.append_default(summary)))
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

    /// Collects the configuration file, flags and environment variables of a command.
    pub fn sources(&self, matches: &ArgMatches) -> Sources {
        let mut sources = self.overrides(matches);
        let named = matches.get_one::<String>(CONFIG_SETTING).map(|path| trim_value(path));
        let variable_only = matches.value_source(CONFIG_SETTING) == Some(ValueSource::EnvVariable);
        sources.file =
            named.filter(|path| !(variable_only && path.is_empty())).map(expand_home_str);
        if named.is_some() && sources.file.is_none() {
            sources.blank_variables.push(EmptySetting {
                name: CONFIG_SETTING.into(),
                source: env_var_name(CONFIG_SETTING),
            });
        }
        sources.profile = self.profile_prefix().map(|_| ProfileSelection::from_matches(matches));
        sources.variable_names = prefixed_variables();
        for unsupported in self.unsupported {
            if matches.value_source(unsupported).is_some() {
                sources.unsupported.push(format!("--{unsupported}"));
            }
            let variable = env_var_name(unsupported);
            let set = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
            sources.unsupported.extend(set.filter(|name| has_segment_prefix(name, &variable, '_')));
        }
        sources
    }

    /// Reads the settings from flags and environment variables, for commands without a
    /// configuration file. Warnings go to standard error.
    pub fn read_flags_and_env(&self, matches: &ArgMatches) -> Result<S, Refusal>
    where
        S: Default,
    {
        let mut settings = S::default();
        let mut errors = ConfigErrors::default();
        let layers = self.load(&mut settings, self.overrides(matches), &mut errors);
        errors.finish()?;
        layers.warnings().into_iter().for_each(|what| Warning::Setting(what).print());
        Ok(settings)
    }

    fn overrides(&self, matches: &ArgMatches) -> Sources {
        let mut sources = Sources::default();
        for key in self.iter() {
            let texts = matches.get_many::<String>(key.name).into_iter().flatten();
            let mut values: Vec<_> = texts.map(|text| trim_value(text).to_owned()).collect();
            let is_variable = matches.value_source(key.name) == Some(ValueSource::EnvVariable);
            let mut source = if is_variable { key.env_var_name() } else { key.flag_label() };
            if key.shape == Shape::Switch && matches.get_flag(&key.negated_flag_name()) {
                values = vec!["false".into()];
                source = format!("--{}", key.negated_flag_name());
            }
            // An empty environment variable counts as unset.
            if is_variable && values.iter().all(String::is_empty) {
                sources.blank_variables.push(EmptySetting { name: key.name.into(), source });
            } else if !values.is_empty() {
                let given = Assignment { values, source, locations: Vec::new() };
                sources.overrides.insert(key.name, given);
            }
        }
        sources
    }
}

impl ProfileSelection {
    /// The name of the flag that selects a profile.
    pub const FLAG: &str = "profile";

    /// Defines that flag.
    pub fn argument() -> Arg {
        let help = "Use this profile instead of the current one [env: PICO_PROFILE]";
        Arg::new(Self::FLAG).long(Self::FLAG).value_name("NAME").help(help)
    }

    /// Returns the profile that the flag or the environment selects.
    pub fn from_matches(matches: &ArgMatches) -> Self {
        let name = matches.get_one::<String>(Self::FLAG).cloned();
        name.map_or_else(Self::from_environment, Self::Flag)
    }

    /// Returns the profile that the environment selects.
    pub fn from_environment() -> Self {
        let name = std::env::var("PICO_PROFILE").ok().filter(|name| !name.is_empty());
        name.map_or(Self::Current, Self::Variable)
    }
}
