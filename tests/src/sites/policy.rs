//! Everything that the operator and the users have configured, and the access that follows from it.

use super::{HostName, Rule, Site, Tenant, Visit};
use crate::init::DIRECTORY;
use crate::login;
use pico_core::Instant;
use pico_core::endpoints::Rules;
use pico_io::config::in_memory;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The configuration of all sites at one time.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Policy {
    pub(super) tenants: BTreeSet<Tenant>,
    /// The tenants whose agents have a valid credential.
    pub(super) invited: BTreeSet<Tenant>,
    pub(super) is_bob_suspended: bool,
    /// The rules of the endpoints file in their order, each with its pattern.
    pub(super) file_rules: Vec<(&'static str, Rule)>,
    /// The rules of the management API, by pattern.
    pub(super) managed_rules: BTreeMap<&'static str, Rule>,
    /// Whether [`Site::Notes`] has a rule from before a tenant took its name.
    pub has_orphaned_rule: bool,
    pub(super) agent_rules: BTreeMap<Site, Rule>,
    /// Whether the agents of [`Site::Wiki`] send `/api` to another service.
    pub(super) has_route: bool,
    /// The site that has the custom domain.
    pub(super) domain: Option<Site>,
    pub(super) has_wildcard: bool,
}

/// A policy and the time in which it came into force.
#[derive(Clone, Debug)]
pub struct PolicyVersion {
    /// The policy.
    pub policy: Policy,
    /// When the change was first requested.
    pub requested: Instant,
    /// From when all nodes and agents must enforce the change.
    pub enforced: Option<Instant>,
}

/// What a policy requires for a visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    /// The visit reaches this site's service, or that of its path route.
    Admitted {
        /// The site.
        site: Site,
        /// Whether the path route applies.
        is_routed: bool,
    },
    /// The host name leads to no site.
    UnknownHost,
    /// The site's agent may not use the name.
    NotOwned,
    /// A rule of the server or the agent refuses the visit.
    Restricted,
    /// The visit lacks the token of the site's owner.
    Private,
}

impl Decision {
    /// Returns whether the visit must reach a service.
    pub const fn is_admitted(self) -> bool {
        matches!(self, Self::Admitted { .. })
    }
}

impl Policy {
    /// Returns the site that a host name leads to.
    pub fn site(&self, host: HostName) -> Option<Site> {
        match host {
            HostName::Own(site) => Some(site),
            HostName::Domain => self.domain,
            HostName::Wildcard => self.has_wildcard.then_some(Site::Home),
        }
    }

    /// Returns whether an endpoint belongs to a tenant.
    pub fn has_owner(&self, endpoint: &str) -> bool {
        self.tenants.iter().any(|tenant| endpoint.starts_with(tenant.name()))
    }

    /// Returns whether the agents of a site may register it.
    pub fn is_published(&self, site: Site) -> bool {
        if site == Site::Blog {
            return self.invited.contains(&Tenant::Bob) && !self.is_bob_suspended;
        }
        site != Site::Notes || !self.tenants.contains(&Tenant::Dev)
    }

    /// Decides on a visit of `site`.
    pub fn decide(&self, site: Option<Site>, visit: &Visit) -> Decision {
        let Some(site) = site else { return Decision::UnknownHost };
        if !self.is_published(site) {
            return Decision::NotOwned;
        }
        let rules = self.server_rules(site);
        let password = rules.iter().find_map(|rule| rule.password);
        let agent_rule = self.agent_rules.get(&site).copied().unwrap_or_default();
        let passes = rules.iter().chain([&agent_rule]).all(|rule| rule.allows(visit))
            && (password.is_none() || password == visit.password)
            && (agent_rule.password.is_none() || agent_rule.password == visit.agent_password);
        if !passes {
            return Decision::Restricted;
        }
        if site == Site::Database && visit.token != Some(Tenant::Alice) {
            return Decision::Private;
        }
        let is_routed = site == Site::Wiki && self.has_route && visit.path.starts_with("/api");
        Decision::Admitted { site, is_routed }
    }

    /// Returns the rules of the server that apply to a site, in the order of their precedence.
    fn server_rules(&self, site: Site) -> Vec<Rule> {
        let matches = |pattern: &str| site.endpoint().starts_with(pattern.trim_end_matches('*'));
        // In reverse order, the rule for an endpoint comes before the rule for a pattern.
        let managed = self.managed_rules.iter().rev().map(|(pattern, rule)| (*pattern, *rule));
        let all = self.file_rules.iter().copied().chain(managed);
        let (bans, others): (Vec<_>, Vec<_>) = all
            .filter(|(pattern, _)| matches(pattern))
            .map(|(_, rule)| rule)
            .partition(Rule::is_ban);
        others.into_iter().take(1).chain(bans).collect()
    }

    /// Writes the endpoints file, and loads it as a node does.
    pub fn load_endpoints_file(&self, has_login: bool) -> Rules {
        let mut files = Vec::new();
        let mut rules = Vec::new();
        for (index, (pattern, rule)) in self.file_rules.iter().enumerate() {
            let mut keys = rule.keys();
            keys["endpoint"] = json!(pattern);
            if let Some(password) = rule.password {
                let path = format!("{DIRECTORY}/{index}.users");
                keys["users-file"] = json!(path);
                files.push((path.into(), format!("{password}\n")));
            }
            rules.push(keys);
        }
        if has_login {
            rules.extend(
                login::SITES
                    .map(|(endpoint, allow, _)| json!({"endpoint": endpoint, "allow": allow})),
            );
        }
        if rules.is_empty() {
            return Rules::default();
        }
        let path = format!("{DIRECTORY}/endpoints.yaml");
        files.push((path.clone().into(), Value::Array(rules).to_string()));
        in_memory::rules(&path, files).expect("the generated file is valid")
    }
}
