//! Loads and reloads the endpoints file, which holds access rules and custom domains
//! (`spec/access.md`), and the files that it names.

mod parse;

pub use parse::rule_keys;

use super::layers::BrokenLists;
use super::network_file::Purpose;
use super::users::{UsersFile, read_users_file};
use crate::log;
use crate::parse::list::FileErrors;
use crate::parse::text::read_rules;
use crate::sys::reload::{Change, Reloadable};
use crate::sys::thread::lock;
use parse::{NetworkFile, Parsed, USERS_FILE, UsersPath, key_of, parse};
use pico_core::endpoints::{Authentication, Rule, Rules};
use pico_core::host::Port;
use pico_core::internal::rules::{Inheritance, NetworkSet};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The reloadable file of endpoint rules, and the users files that it names. Each file is reloaded
/// on its own, so that an error in one holds up no change in another.
pub(crate) struct EndpointsFile {
    parsed: Reloadable<Arc<Parsed>>,
    users: Mutex<BTreeMap<PathBuf, UsersFile>>,
}

impl EndpointsFile {
    /// Loads the file, or returns all errors in it. `token_ports` require tokens.
    pub(crate) fn open(
        file: PathBuf,
        token_ports: Vec<Port>,
        broken_lists: BrokenLists,
    ) -> Result<Arc<Self>, Vec<String>> {
        let path = file.clone();
        let previous = Mutex::new(None::<Arc<Parsed>>);
        let make = move || {
            let mut previous = lock(&previous);
            // A reload has previous rules to keep.
            let broken_lists = if previous.is_none() { broken_lists } else { BrokenLists::Fail };
            let text = read_rules(&file).map_err(|why| vec![why])?;
            let parsed = parse(&file, &text, &token_ports, broken_lists, previous.as_deref())?;
            Ok(Arc::clone(previous.insert(Arc::new(parsed))))
        };
        let parsed = Reloadable::open(vec![path.clone()], make)?;
        let mut users = BTreeMap::new();
        let mut flaws = FileErrors::default();
        let is_strict = broken_lists == BrokenLists::Fail;
        for UsersPath { path: file, line, redacted_error } in parsed.get().users_files.values() {
            if !users.contains_key(file) && !flaws.is_full() {
                let found = redacted_error.clone().map_or_else(|| read_users_file(file), Err);
                let mut tracked =
                    UsersFile::from_loaded(file.clone(), found.clone().unwrap_or_default());
                match found {
                    Ok(_) => {}
                    Err(why) if is_strict => flaws.add(*line, format!("{USERS_FILE}: {why}")),
                    Err(why) => tracked.mark_broken(why, redacted_error.clone()),
                }
                users.insert(file.clone(), tracked);
            }
        }
        flaws.into_result(&path)?;
        Ok(Arc::new(Self { parsed, users: Mutex::new(users) }))
    }

    /// Returns the current rules.
    pub(crate) fn rules(&self) -> Rules {
        self.parsed.get().build_rules(&lock(&self.users))
    }

    /// Returns the warnings about the current rules.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let parsed = self.parsed.get();
        let rules = self.rules();
        // In a file, a public endpoint stands above the wider rule as a deliberate exception.
        let is_exception = |rule: &Rule| {
            rule.authentication == Authentication::Public && rule.endpoint.is_single()
        };
        let may_have_gaps =
            |rule: &&Rule| !is_exception(rule) && rule.inheritance != Inheritance::Implied;
        let gaps = rules.file().filter(may_have_gaps).filter_map(|rule| rules.gaps(rule));
        let paths = rules.file().flat_map(|rule| {
            let all = rules.restricted_paths(rule).into_iter();
            all.map(|paths| format!("{}: {}", rule.endpoint.as_str(), paths.message))
        });
        let lists = parsed.network_files.iter().filter(|(_, list)| list.networks.has_loaded());
        let empty = lists.filter(|(_, list)| list.networks.get().is_empty());
        let empty = empty.map(|((purpose, path), _)| empty_list_warning(*purpose, path));
        let closed = self.unloaded_files().into_iter().map(|why| closed_warning(&why));
        parsed
            .warnings
            .iter()
            .cloned()
            .chain(gaps)
            .chain(paths)
            .chain(empty)
            .chain(closed)
            .collect()
    }

    /// Returns the errors of the network files and users files that have not loaded since the start.
    pub(crate) fn unloaded_files(&self) -> Vec<String> {
        let parsed = self.parsed.get();
        let lists = parsed.network_files.iter().filter(|(_, list)| !list.networks.has_loaded());
        let lists = lists.filter_map(|((purpose, _), list)| {
            Some(format!("{}: {}", key_of(*purpose), list.startup_error.as_ref()?))
        });
        let users = lock(&self.users);
        let users = users.values().filter_map(UsersFile::startup_error);
        lists.chain(users.map(|why| format!("{USERS_FILE}: {why}"))).collect()
    }

    /// Reloads the files that changed and passes the new rules to `apply`. Returns the key of each
    /// invalid file.
    pub(crate) fn reload_if_changed(&self, apply: impl FnOnce(Rules)) -> Vec<&'static str> {
        let change = self.parsed.reload_if_changed();
        let mut has_new_list = false;
        let mut invalid = Vec::new();
        if self.parsed.is_unusable() {
            invalid.push("proxy.endpoints-file");
        }
        for ((purpose, path), NetworkFile { networks: list, .. }) in
            &self.parsed.get().network_files
        {
            let key = key_of(*purpose);
            let kept = match purpose {
                _ if !list.has_loaded() => CLOSED,
                Purpose::Allow => "the previous networks remain allowed",
                Purpose::Deny => "the previous networks remain denied",
            };
            let apply = |networks: NetworkSet| {
                log::file_reloaded(key, None);
                if networks.is_empty() {
                    log::suspicious_setting(&empty_list_warning(*purpose, path));
                }
                has_new_list = true;
            };
            if list.poll(apply, |why| log::file_unusable(key, kept, why)) {
                invalid.push(key);
            }
        }
        if self.reload_users() || has_new_list || change == Some(Change::Applied) {
            apply(self.rules());
            if !self.parsed.is_unusable() && (change.is_some() || !has_new_list) {
                log::endpoints_reloaded();
                self.warnings().iter().for_each(|warning| log::suspicious_setting(warning));
            }
        }
        if let Some(Change::Invalid(why)) = change {
            log::endpoints_unusable(&why);
        }
        let users = lock(&self.users);
        invalid.extend(users.values().filter(|file| file.is_unusable()).map(|_| USERS_FILE));
        invalid
    }

    /// Reloads the users files that the current rules name. Returns `true` if any users changed.
    fn reload_users(&self) -> bool {
        let mut users = lock(&self.users);
        let mut known = std::mem::take(&mut *users);
        let mut changed = false;
        for UsersPath { path, redacted_error, .. } in self.parsed.get().users_files.values() {
            users.entry(path.clone()).or_insert_with(|| {
                let Some(mut file) = known.remove(path) else {
                    return UsersFile::load_new(path.clone(), redacted_error.clone());
                };
                changed |= file.reload_if_changed().is_some();
                file
            });
        }
        changed
    }
}

/// Omits the passwords.
impl fmt::Debug for EndpointsFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EndpointsFile")
    }
}

/// Returns the warning for a file that has failed to load at startup with `error`.
pub(super) fn closed_warning(error: &str) -> String {
    format!("{error}; {CLOSED}")
}

fn empty_list_warning(purpose: Purpose, path: &Path) -> String {
    let verb = if purpose == Purpose::Allow { "admits" } else { "bans" };
    format!("{}: {} is empty, so it {verb} nobody", key_of(purpose), path.display())
}

/// The effect of a network file or users file that has not loaded since the start.
pub(super) const CLOSED: &str = "the endpoints that use this file admit nobody until it loads";
