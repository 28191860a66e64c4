//! Access rules that the agent enforces in front of its services (`spec/access.md`).

use super::Agent;
use crate::config::endpoints::unrestricted;
use crate::config::listener_item::ListenerItem;
use crate::config::tls::file;
use crate::config::users::read_users_file;
use crate::config::value::{append, flag, networks};
use http::Method;
use ipnet::IpNet;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, EndpointRule, PathPattern, Users};
use pico_core::internal::passwords::add_user;
use pico_core::internal::rule_values::{add_method, path};
use pico_core::routing::EndpointId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The access restrictions for one service. An empty field imposes no restriction.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ServiceAccess {
    methods: Vec<Method>,
    paths: Vec<PathPattern>,
    networks: Vec<IpNet>,
    users_file: Option<PathBuf>,
    /// The users from the command line, which exclude `users_file`.
    users: Option<Users>,
    /// Whether a TCP listener admits only the agent's own user.
    pub(super) private: bool,
}

impl Agent {
    /// Makes the TCP listener that is set next private.
    pub(crate) const fn set_private(&mut self) {
        self.access.private = true;
    }

    /// Requires HTTP Basic authentication for the listener that is set next, and accepts
    /// `credentials`, as `user:password`. The error never quotes them.
    pub(crate) fn add_user(&mut self, credentials: &str) -> Result<(), String> {
        if self.access.users_file.is_some() {
            return Err("conflicts with service.access.users-file; set only one of them".into());
        }
        let pair = credentials.split_once(':').filter(|_| !credentials.contains(char::is_control));
        let (name, password) = pair
            .filter(|(name, password)| !name.is_empty() && !password.is_empty())
            .ok_or("expected a user name and a password, as USER:PASSWORD")?;
        // The prefix keeps a password that starts with `$` from being read as a hash.
        let line = format!("{name}:{{PLAIN}}{password}");
        add_user(self.access.users.get_or_insert_default(), &line).map_err(|why| why.to_string())
    }
}

impl ServiceAccess {
    /// Applies one value of an `access` key. A list is extended, and an empty value clears the key.
    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        match (key, text) {
            ("methods", "") => self.methods.clear(),
            ("methods", _) => add_method(&mut self.methods, text)?,
            ("paths", "") => self.paths.clear(),
            ("paths", _) => self.paths.push(path(text)?),
            ("networks", _) => append(&mut self.networks, text, networks)?,
            ("private", _) => self.private = flag(text)?,
            (_, _) => file(&mut self.users_file, text)?,
        }
        Ok(())
    }

    /// Applies a listener's own `access` keys, each of which replaces the agent-wide value.
    pub(super) fn apply_listener(&mut self, item: &ListenerItem) -> Result<(), String> {
        let mut before = BTreeSet::new();
        for entry in &item.entries {
            let Some(key) = entry.name.strip_prefix("access.") else { continue };
            let first = (key != "private" && before.insert(key)).then_some("");
            for text in first.into_iter().chain([&*entry.text]) {
                self.set(key, text).map_err(|why| item.error(entry, why))?;
            }
        }
        Ok(())
    }

    /// Returns the first key that is set and that only HTTP requests can be checked against.
    pub(super) fn http_key(&self) -> Option<&'static str> {
        let keys = [
            ("methods", !self.methods.is_empty()),
            ("paths", !self.paths.is_empty()),
            ("users-file", self.users_file.is_some() || self.users.is_some()),
        ];
        keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
    }

    /// Builds the access rule for `endpoint`, or returns `None` if there are no restrictions.
    /// `known` caches the users files that have already been read.
    pub(super) fn rule(
        &self,
        endpoint: &EndpointId,
        known: &mut BTreeMap<PathBuf, Users>,
    ) -> Result<Option<EndpointRule>, String> {
        if self.private {
            return Err("private: applies only to TCP listeners; use a password for HTTP".into());
        }
        if *self == Self::default() {
            return Ok(None);
        }
        if let Some(file) = self.users_file.as_ref().filter(|file| !known.contains_key(*file)) {
            let users = read_users_file(file).map_err(|why| format!("users-file: {why}"))?;
            known.insert(file.clone(), users);
        }
        let users = self.users_file.as_ref().and_then(|file| known.get(file)).cloned();
        let Self { methods, paths, networks, .. } = self.clone();
        let access = users.or_else(|| self.users.clone()).map_or(Access::Public, Access::Basic);
        let all = unrestricted(EndpointPattern::from(endpoint));
        Ok(Some(EndpointRule { access, methods, paths, networks, ..all }))
    }
}
