//! Access rules that the agent enforces in front of its services (`spec/access.md`).

use super::Agent;
use super::listener_keys::{ListenerKey, Section};
use crate::config::endpoints::closed_warning;
use crate::config::layers::BrokenLists;
use crate::config::listener_item::ListenerItem;
use crate::config::tls::set_file;
use crate::config::users::read_users_file;
use crate::config::value::{flag, parse_long_duration};
use pico_core::endpoints::{Authentication, Rule, Users};
use pico_core::internal::passwords::add_user;
use pico_core::internal::rules::{Inheritance, KEYS, Key, RestrictedPaths, RuleKeys, clean_user};
use pico_core::routing::EndpointId;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The `access` keys of one service.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct ServiceAccess {
    keys: RuleKeys,
    users_file: Option<PathBuf>,
    /// The users from the command line, which exclude `users_file`.
    users: Option<Users>,
    /// Whether a TCP listener admits only the agent's own user, and an HTTP listener only those who
    /// have opened its link.
    pub(super) private: bool,
    /// Whether the owner has declared the endpoint public.
    pub(super) public: bool,
    link_lifetime: Option<Duration>,
}

impl Agent {
    /// Replaces the values of an `access` key for the listener that is set next.
    pub fn set_access<'a>(
        &mut self,
        key: &str,
        mut values: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        let listed = Key::find(key);
        listed.inspect(|key| key.unset(&mut self.defaults.access.keys));
        values.try_for_each(|text| match listed {
            Some(key) => key.set(&mut self.defaults.access.keys, text),
            None => self.defaults.access.set(key, text),
        })
    }

    /// Returns the users file of the listener that the command line has set, if it has one.
    pub fn users_file(&self) -> Option<&Path> {
        self.defaults.access.users_file.as_deref()
    }

    /// Like [`Self::compile_rule`], for an HTTP listener.
    pub(super) fn compile_http_rule(
        &mut self,
        access: &mut ServiceAccess,
        endpoint: &EndpointId,
    ) -> Result<Option<Rule>, String> {
        let conflict = match (access.private, access.is_set("allow"), access.is_set("users-file")) {
            (true, ..) | (_, true, _) | (.., true) if access.public => {
                "public: conflicts with a password, access.allow (--allow) and access.private (--private)"
            }
            (true, true, _) => "private: conflicts with access.allow (--allow)",
            (true, false, true) => "private: conflicts with a password (users-file, --basic-auth)",
            (false, true, true) => "allow: conflicts with a password (users-file, --basic-auth)",
            guards => {
                let is_protected = guards != (false, false, false) || access.is_set("networks");
                for key in ["public-paths", "open-paths"] {
                    if !is_protected && access.is_set(key) {
                        self.warnings.push(format!("{endpoint}: access.{key} {NO_EFFECT} --{key}"));
                    }
                }
                let link = access.private.then(|| access.link_lifetime.unwrap_or(LINK_LIFETIME));
                let rule = self.compile_rule(access, endpoint, link)?;
                if let Some(Authentication::Login(list)) =
                    rule.as_ref().map(|rule| &rule.authentication)
                    && let Some(name) = list.colleagues().first()
                {
                    return Err(format!(
                        "allow: a browser cannot present the pico login of {name}, so name an \
                         account such as {name}@example.com; for a program that sends the token of \
                         {name}, omit allow and run pico rule set {endpoint} --allow {name}"
                    ));
                }
                return Ok(rule);
            }
        };
        Err(format!("{conflict}; set only one of them"))
    }

    /// Returns a listener's rule, with a private link of the lifetime `link`, or `None` if nothing
    /// restricts the listener. The lists, which can be long, move from `access` into the rule. An
    /// error starts with its key.
    pub(super) fn compile_rule(
        &mut self,
        access: &mut ServiceAccess,
        endpoint: &EndpointId,
        link: Option<Duration>,
    ) -> Result<Option<Rule>, String> {
        if let Some(file) =
            access.users_file.as_ref().filter(|path| !self.users.contains_key(*path))
        {
            let users = match read_users_file(file).map_err(|why| format!("users-file: {why}")) {
                Err(why) if self.broken_lists == BrokenLists::CloseEndpoints => {
                    self.warnings.push(closed_warning(&why));
                    self.broken_users.insert(file.clone(), why);
                    Users::default()
                }
                loaded => loaded?,
            };
            self.users.insert(file.clone(), users);
        }
        let users = access.users_file.as_ref().and_then(|file| self.users.get(file));
        let users = users.or(access.users.as_ref()).cloned();
        let has_login = access.is_set("allow");
        let mut keys = std::mem::take(&mut access.keys);
        let warnings = KEYS.iter().flat_map(|key| key.warnings(&mut keys));
        self.warnings.extend(warnings.map(|why| format!("{endpoint}: access.{why}")));
        let rule = keys.validate(endpoint.into(), users.is_some() || link.is_some(), false);
        let mut rule = rule.map_err(|why| why.to_string())?;
        // A listener has only one rule, so rules that differ only in this are equal.
        rule.inheritance = Inheritance::Off;
        if let Some(lifetime) = link {
            let link = self.links.create(endpoint, lifetime)?;
            rule.authentication = Authentication::Link(link.into());
        } else if !has_login {
            rule.authentication = users.map_or(Authentication::Public, Authentication::Basic);
        }
        let restricted = RestrictedPaths::find(&rule, &(&rule).into(), false).into_iter();
        self.warnings.extend(restricted.map(|paths| format!("{endpoint}: {}", paths.message)));
        let is_open = rule == Rule::new(endpoint.into(), Authentication::Public);
        Ok((!is_open).then_some(rule))
    }

    /// Requires HTTP Basic authentication for the listener that is set next, and accepts
    /// `credentials`, as `user:password`. The error never quotes them.
    pub fn add_user(&mut self, credentials: &str) -> Result<(), String> {
        if self.defaults.access.users_file.is_some() {
            return Err("conflicts with service.access.users-file; set only one of them".into());
        }
        // Quotes are usually a mistake, but can be part of a password.
        for text in BTreeSet::from([credentials, &clean_user(credentials)]) {
            let pair = text.split_once(':').filter(|_| !text.contains(char::is_control));
            let (name, password) = pair
                .filter(|(name, password)| !name.is_empty() && !password.is_empty())
                .ok_or("expected a user name and a password, as USER:PASSWORD")?;
            // The prefix keeps a password that starts with `$` from being read as a hash.
            let line = format!("{name}:{{PLAIN}}{password}");
            add_user(self.defaults.access.users.get_or_insert_default(), &line)
                .map_err(|why| why.to_string())?;
        }
        Ok(())
    }
}

impl ServiceAccess {
    /// Applies one value of an `access` key. A list is extended, and an empty value clears the key.
    pub(super) fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        match (key, Key::find(key)) {
            (_, Some(key)) if text.is_empty() && key.placeholder().is_some() => {
                key.unset(&mut self.keys);
            }
            (_, Some(key)) => key.set_lenient(&mut self.keys, text)?,
            ("private", None) => self.private = flag(text)?,
            ("public", None) => self.public = flag(text)?,
            ("link-lifetime", None) => self.link_lifetime = Some(parse_long_duration(text)?),
            ("users-file", None) => set_file(&mut self.users_file, text)?,
            // The caller reports a key without a row. Any other row needs its own arm here.
            (_, None) => debug_assert!(
                ListenerKey::find(&format!("access.{key}")).is_none(),
                "access.{key} has no setter"
            ),
        }
        Ok(())
    }

    /// Makes all listeners that start from a clone of these keys share their lists of networks.
    pub(super) fn share_networks(&mut self) {
        self.keys.share_networks().expect("each network was checked when it was set");
    }

    /// Applies a listener's own `access` keys, each of which replaces the agent-wide value.
    pub(super) fn apply_listener_overrides(&mut self, item: &ListenerItem) -> Result<(), String> {
        let mut before = BTreeSet::new();
        for entry in &item.entries {
            let Some(key) = entry.name.strip_prefix("access.") else { continue };
            if before.insert(key)
                && let Some(key) = Key::find(key)
            {
                key.unset(&mut self.keys);
            }
            self.set(key, &entry.text).map_err(|why| item.value_error(entry, why))?;
        }
        if before.contains("link-lifetime") && !self.private {
            return Err(format!("{}: access.{NEEDS_PRIVATE}", item.location(item.position)));
        }
        Ok(())
    }

    /// Returns whether a TCP listener with these keys admits only certain users.
    pub(super) fn is_private_tcp(&self) -> bool {
        self.private || self.is_set("allow")
    }

    /// Removes `allow` from the keys of a TCP listener, which it makes private, and returns the
    /// users that it lists. An error starts with its key.
    pub(super) fn take_colleagues(&mut self, id: &EndpointId) -> Result<BTreeSet<String>, String> {
        self.private = self.is_private_tcp();
        let rule = self.keys.clone().validate(id.into(), false, false);
        let rule = rule.map_err(|why| why.to_string())?;
        Key::find("allow").expect("a key of rules").unset(&mut self.keys);
        let Authentication::Login(list) = rule.authentication else { return Ok(BTreeSet::new()) };
        if list.has_accounts() {
            return Err(NO_ACCOUNTS_FOR_TCP.into());
        }
        Ok(list.colleagues().clone())
    }

    /// Returns the first key that is set and that only HTTP requests can be checked against.
    pub(super) fn first_http_only_key(&self) -> Option<&'static str> {
        ListenerKey::agent_wide(Section::Access)
            .filter(|row| row.is_http_only() && row.key.is_security_setting)
            .filter_map(|row| row.name().strip_prefix("access."))
            .find(|name| self.is_set(name))
    }

    /// Rejects a lifetime that suggests a private link although the only listener has none.
    pub(super) fn check_link_lifetime(&self) -> Result<(), String> {
        if self.link_lifetime.is_some() && !self.private {
            Err(NEEDS_PRIVATE.into())
        } else {
            Ok(())
        }
    }

    /// Returns whether a key of a rule, or else a password, is set.
    pub(super) fn is_set(&self, key: &str) -> bool {
        let has_users = self.users_file.is_some() || self.users.is_some();
        Key::find(key).map_or(has_users, |key| key.is_set(&self.keys))
    }
}

const LINK_LIFETIME: Duration = Duration::from_hours(24);
const NO_EFFECT: &str = "has no effect without --allow, --private, a password or an allowlist; for \
    a rule on the server, use pico rule set";
const NO_ACCOUNTS_FOR_TCP: &str = "allow: a browser login cannot be enforced on a TCP listener; \
    name users of the server, such as bob, or use --private";
const NEEDS_PRIVATE: &str =
    "link-lifetime: applies only to a private link; also set access.private (--private)";
