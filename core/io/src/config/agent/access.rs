//! Access rules that the agent enforces in front of its services (`spec/access.md`).

use super::Agent;
use super::gates::GateKeys;
use crate::config::endpoints::unrestricted;
use crate::config::listener_item::ListenerItem;
use crate::config::tls::file;
use crate::config::users::read_users_file;
use crate::config::value::{append, flag, long_duration, networks};
use http::Method;
use ipnet::IpNet;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, EndpointRule, PathPattern, Users};
use pico_core::internal::login::AllowList;
use pico_core::internal::passwords::add_user;
use pico_core::internal::rule_values::{add_method, path};
use pico_core::routing::EndpointId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// The access restrictions for one service. An empty field imposes no restriction.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ServiceAccess {
    methods: Vec<Method>,
    paths: Vec<PathPattern>,
    networks: Vec<IpNet>,
    users_file: Option<PathBuf>,
    /// The users from the command line, which exclude `users_file`.
    users: Option<Users>,
    /// Whether a TCP listener admits only the agent's own user, and an HTTP listener only those who
    /// have opened its link.
    pub(super) private: bool,
    link_lifetime: Option<Duration>,
    allow: Option<AllowList>,
    cors_preflight: bool,
}

impl Agent {
    /// Replaces the values of an `access` key for the listener that is set next.
    #[doc(hidden)]
    pub fn set_access<'a>(
        &mut self,
        key: &str,
        mut values: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        if key == "allow" {
            return AllowList::parse(values).map(|list| self.access.allow = Some(list));
        }
        values.try_for_each(|text| self.access.set(key, text))
    }

    /// Applies `access` to the HTTP listener that is added next. An error starts with its key.
    pub(super) fn guard_http(
        &mut self,
        access: &ServiceAccess,
        endpoint: &EndpointId,
    ) -> Result<(), String> {
        let (keys, rule) = (access.gate_keys()?, access.rule(endpoint, &mut self.users)?);
        self.settings.service_rules.push(rule);
        self.gates.add(self.settings.listeners.len(), endpoint, keys)
    }

    /// Requires HTTP Basic authentication for the listener that is set next, and accepts
    /// `credentials`, as `user:password`. The error never quotes them.
    #[doc(hidden)]
    pub fn add_user(&mut self, credentials: &str) -> Result<(), String> {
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
            ("link-lifetime", _) => self.link_lifetime = Some(long_duration(text)?),
            ("allow", "") => self.allow = None,
            ("allow", _) => self.allow.get_or_insert_default().add(text)?,
            ("cors-preflight", _) => self.cors_preflight = flag(text)?,
            (_, _) => file(&mut self.users_file, text)?,
        }
        Ok(())
    }

    /// Applies a listener's own `access` keys, each of which replaces the agent-wide value.
    pub(super) fn apply_listener(&mut self, item: &ListenerItem) -> Result<(), String> {
        let mut before = BTreeSet::new();
        for entry in &item.entries {
            let Some(key) = entry.name.strip_prefix("access.") else { continue };
            if before.insert(key) && matches!(key, "methods" | "paths" | "networks" | "allow") {
                self.set(key, "")?;
            }
            self.set(key, &entry.text).map_err(|why| item.error(entry, why))?;
        }
        if before.contains("link-lifetime") && !self.private {
            return Err(format!("{}: access.{NEEDS_PRIVATE}", item.location(item.at)));
        }
        Ok(())
    }

    /// Returns the first key that is set and that only HTTP requests can be checked against.
    pub(super) fn http_key(&self) -> Option<&'static str> {
        let keys = [
            ("methods", !self.methods.is_empty()),
            ("paths", !self.paths.is_empty()),
            ("users-file", self.users_file.is_some() || self.users.is_some()),
            ("allow", self.allow.is_some()),
        ];
        keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
    }

    /// Rejects a lifetime that suggests a private link although the only listener has none.
    pub(super) fn check_only_listener(&self) -> Result<(), String> {
        if self.link_lifetime.is_some() && !self.private {
            Err(NEEDS_PRIVATE.into())
        } else {
            Ok(())
        }
    }

    /// Returns the keys that the rule of an HTTP listener does not cover.
    fn gate_keys(&self) -> Result<GateKeys, String> {
        let has_password = self.users_file.is_some() || self.users.is_some();
        let conflict = match (self.private, self.allow.is_some(), has_password) {
            (true, true, _) => "private: conflicts with access.allow (--allow)",
            (true, false, true) => "private: conflicts with a password (users-file, --basic-auth)",
            (false, true, true) => "allow: conflicts with a password (users-file, --basic-auth)",
            _ => {
                let link = self.private.then(|| self.link_lifetime.unwrap_or(LINK_LIFETIME));
                let (allow, cors_preflight) = (self.allow.clone(), self.cors_preflight);
                return Ok(GateKeys { link, allow, cors_preflight });
            }
        };
        Err(format!("{conflict}; set only one of them"))
    }

    /// Builds the access rule for `endpoint`, or returns `None` if there are no restrictions.
    /// `known` caches the users files that have already been read.
    pub(super) fn rule(
        &self,
        endpoint: &EndpointId,
        known: &mut BTreeMap<PathBuf, Users>,
    ) -> Result<Option<EndpointRule>, String> {
        let has_users = self.users_file.is_some() || self.users.is_some();
        if self.methods.is_empty()
            && self.paths.is_empty()
            && self.networks.is_empty()
            && !has_users
        {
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

const LINK_LIFETIME: Duration = Duration::from_hours(24);
const NEEDS_PRIVATE: &str =
    "link-lifetime: applies only to a private link; also set access.private (--private)";
