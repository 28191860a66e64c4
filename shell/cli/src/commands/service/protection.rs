//! Detects an installation that would admit clients whom an installed service rejects.

use super::record::Record;
use pico_core::agent::ListenerOptions;
use pico_core::endpoints::Authentication;
use pico_core::internal::rules::is_allowlist;
use pico_io::config::{AGENT_KEYS, ProfileSelection, SECURITY_LEVEL_KEY, SERVER_KEYS, Setting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The kinds of access restriction that a listener or a server has. It contains no secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Protection {
    /// The endpoint. It is empty for a server.
    endpoint: String,
    is_tcp: bool,
    /// The folder, or the host and port of the service.
    service: String,
    restrictions: BTreeSet<String>,
}

impl Protection {
    pub(super) fn of_listener(listener: &ListenerOptions) -> Self {
        let mut all = vec![(listener.tcp.is_some_and(|tcp| tcp.private), "private access")];
        if let Some(rule) = &listener.rule {
            all.extend([
                (matches!(rule.authentication, Authentication::Basic(_)), PASSWORD),
                (matches!(rule.authentication, Authentication::Login(_)), LOGIN),
                (is_allowlist(&rule.networks), ALLOWED_NETWORKS),
                (!rule.deny_networks.is_empty(), "denied networks"),
                (!rule.methods.is_empty(), "allowed methods"),
                (!rule.paths.is_empty(), "allowed paths"),
            ]);
        }
        Self {
            endpoint: listener.endpoint.to_string(),
            is_tcp: listener.tcp.is_some(),
            service: match listener.in_process {
                Some(_) => listener.service_name(),
                None => format!("{}:{}", listener.service.host, listener.service.port),
            },
            restrictions: all
                .iter()
                .filter(|(is_set, _)| *is_set)
                .map(|(_, name)| (*name).into())
                .collect(),
        }
    }

    pub(super) fn of_server(settings: &[Setting]) -> Self {
        let guards = settings
            .iter()
            .filter(|setting| {
                SERVER_KEYS.is_security_setting(&setting.key) && !setting.value.is_empty()
            })
            .filter(|setting| setting.key != SECURITY_LEVEL_KEY || setting.value != "1");
        Self {
            restrictions: guards.map(|setting| setting.key.clone()).collect(),
            ..Self::default()
        }
    }

    fn has_same_endpoint(&self, other: &Self) -> bool {
        self.endpoint == other.endpoint && self.is_tcp == other.is_tcp
    }

    fn describe(&self, kind: &str) -> String {
        let owner = if self.endpoint.is_empty() { "the server" } else { &self.endpoint };
        format!("the {kind} of {owner}")
    }
}

/// Describes the restrictions of `old` that `new` lacks. `current` is the result of loading the
/// command of `old` again. If `new` does not replace `old`, only shared endpoints are compared.
pub(super) fn describe_lost_restrictions(
    old: &Record,
    current: &[Protection],
    new: &Record,
    replaces: bool,
) -> BTreeSet<String> {
    let mut lost = BTreeSet::new();
    let mut overlaps = replaces;
    for now in new.protection.iter().flatten() {
        for before in [old.protection.as_deref().unwrap_or_default(), current] {
            let mut same: Vec<_> =
                before.iter().filter(|listener| listener.has_same_endpoint(now)).collect();
            if same.is_empty() && replaces {
                // The endpoint has another name or protocol.
                same.extend(before.iter().filter(|listener| listener.service == now.service));
            }
            let Some(first) = same.first() else { continue };
            overlaps = true;
            let kinds = first.restrictions.difference(&now.restrictions);
            let kinds = kinds
                .filter(|kind| same.iter().all(|listener| listener.restrictions.contains(*kind)));
            lost.extend(kinds.map(|kind| first.describe(kind)));
        }
    }
    if old.protection.is_none() && overlaps {
        lost.extend(&security_setting_names(old) - &security_setting_names(new));
    }
    lost
}

/// Returns the old and the new endpoint, if only a new token of the same profile makes them differ.
pub(super) fn find_implicit_rename<'a>(
    old: &'a Record,
    new: &'a Record,
) -> Option<(&'a str, &'a str)> {
    let before = old.protection.as_ref()?.first()?;
    let after = new.protection.as_ref()?.first()?;
    let is_unchanged = |flag| old.flag_value(flag) == new.flag_value(flag);
    let requests_same_name = match new.flag_value("name") {
        Some(_) => is_unchanged("name"),
        None => old.arguments == new.arguments && old.directory == new.directory,
    };
    let is_implicit =
        new.derives_endpoint() && requests_same_name && is_unchanged(ProfileSelection::FLAG);
    (is_implicit && before.endpoint != after.endpoint)
        .then_some((&before.endpoint, &after.endpoint))
}

/// Describes all restrictions of a service.
pub(super) fn describe_restrictions(record: &Record) -> Vec<String> {
    let Some(all) = &record.protection else {
        return Vec::from_iter(security_setting_names(record));
    };
    all.iter()
        .flat_map(|listener| listener.restrictions.iter().map(|kind| listener.describe(kind)))
        .collect()
}

/// Returns whether an HTTP agent has a restriction that selects its clients. Others, such as a
/// denylist, leave its endpoint closed.
pub(super) fn selects_clients(record: &Record) -> bool {
    let Some(listeners) = &record.protection else {
        let keys = ["service.access.users-file", "service.access.allow", "service.access.networks"];
        return keys.iter().chain(&["basic-auth", "allow"]).any(|name| record.has_setting(name));
    };
    let mut restrictions = listeners.iter().flat_map(|listener| &listener.restrictions);
    restrictions.any(|kind| [PASSWORD, LOGIN, ALLOWED_NETWORKS].contains(&kind.as_str()))
}

/// Returns the flags and variables that restrict access, for a record of an older version.
fn security_setting_names(record: &Record) -> BTreeSet<String> {
    let keys = AGENT_KEYS.names().filter(|key| AGENT_KEYS.is_security_setting(key));
    let keys = keys.chain(SERVER_KEYS.names().filter(|key| SERVER_KEYS.is_security_setting(key)));
    let all = keys.chain(["basic-auth", "allow", "private"]);
    all.filter(|name| record.has_setting(name)).map(|name| format!("the setting {name}")).collect()
}

// The names of restrictions, which records store.
const PASSWORD: &str = "password";
const LOGIN: &str = "login";
const ALLOWED_NETWORKS: &str = "allowed networks";
