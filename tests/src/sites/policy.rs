//! Everything that the operator and the users have configured, and the access that follows from it.

use super::rule::NOBODY;
use super::{HostName, Rule, Site, Tenant, Visit, VisitKind};
use crate::init::DIRECTORY;
use crate::login;
use pico_core::Instant;
use pico_core::endpoints::Rules;
use pico_io::config::in_memory;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The configuration of all sites at one time. The default is that of a new server.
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
    /// The index of the first node that has confirmed a change of a rule, and when it did.
    pub confirmation: Option<(usize, Instant)>,
    /// The endpoints and patterns whose wider access the author of the change has accepted.
    pub accepted: Vec<String>,
}

impl PolicyVersion {
    /// Creates a version that nobody has to enforce yet.
    pub const fn new(policy: Policy, requested: Instant) -> Self {
        Self { policy, requested, enforced: None, confirmation: None, accepted: Vec::new() }
    }

    /// Returns whether the policy had to hold at a time for the clients of a node.
    pub fn is_enforced(&self, node: usize, when: Instant) -> bool {
        self.enforced.is_some_and(|at| at <= when)
            || self.confirmation.is_some_and(|(by, at)| by == node && at <= when)
    }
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
    /// A deleted tenant had taken the site's name, which has closed the site's rule.
    Closed,
    /// A rule of the server refuses the visit.
    Restricted,
    /// The agent's rule refuses the visit.
    RestrictedByAgent,
    /// The visit lacks the token of the site's owner.
    Private,
    /// The visit has passed no check, and the site is not declared public.
    Undeclared,
}

/// A rule and its pattern.
type NamedRule = (&'static str, Rule);

/// The credentials that a visit needs.
struct Credentials {
    password: Option<&'static str>,
    /// Whether the visit needs the token of the site's owner.
    token: bool,
    agent_password: Option<&'static str>,
    /// Whether only the agent can grant the visit.
    declaration: bool,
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
        if matches!(site, Site::Blog | Site::Arcade) {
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
        let required = self.credentials(site, visit);
        let accepts =
            |required: Option<&str>, presented| required.is_none() || required == presented;
        if required.password == Some(NOBODY) {
            return Decision::Closed;
        }
        if !self.server_rules(site).iter().all(|(_, rule)| rule.allows(visit))
            || !accepts(required.password, visit.password)
        {
            return Decision::Restricted;
        }
        if required.token && visit.token != Some(Tenant::Alice) {
            return Decision::Private;
        }
        if required.declaration && required.agent_password.is_none() && !site.is_declared() {
            return Decision::Undeclared;
        }
        if !self.agent_rules.get(&site).is_none_or(|rule| rule.allows(visit))
            || !accepts(required.agent_password, visit.agent_password)
        {
            return Decision::RestrictedByAgent;
        }
        Decision::Admitted { site, is_routed: self.is_routed(site, visit) }
    }

    /// Returns whether a node would refuse a visit on a tunnel that the agent has opened under an
    /// `earlier` policy. A tunnel declares only the password that its agent had in the handshake.
    pub fn needs_newer_tunnel(&self, earlier: &Self, site: Site, visit: &Visit) -> bool {
        self.credentials(site, visit).declaration
            && earlier.credentials(site, visit).agent_password.is_none()
            && !site.is_declared()
    }

    /// Returns whether the agent's path route applies to a visit of `site`.
    pub fn is_routed(&self, site: Site, visit: &Visit) -> bool {
        site == Site::Wiki && self.has_route && visit.path.starts_with("/api")
    }

    /// Returns whether a node withdraws the access that it has granted to a visit under an
    /// `earlier` policy.
    pub fn node_withdraws(&self, earlier: &Self, site: Site, visit: &Visit) -> bool {
        use Decision::{Closed, Private, Restricted};
        let new = self.credentials(site, visit);
        let old = earlier.credentials(site, visit);
        new.token && !old.token
            || new.declaration && !old.declaration
            || new.password.is_some() && old.password.is_none()
            || matches!(self.decide(Some(site), visit), Closed | Private | Restricted)
    }

    /// Returns whether a node or the agent withdraws the access that a visit had under an `earlier`
    /// policy.
    pub fn withdraws(&self, earlier: &Self, site: Site, visit: &Visit) -> bool {
        let new = self.credentials(site, visit);
        let old = earlier.credentials(site, visit);
        // Only the agent's declaration has admitted the visit, so a newer rule has not checked it.
        let loses_declaration =
            old.declaration && new.agent_password.is_none() && !site.is_declared();
        self.node_withdraws(earlier, site, visit)
            || new.agent_password.is_some() && old.agent_password.is_none()
            || loses_declaration
    }

    fn credentials(&self, site: Site, visit: &Visit) -> Credentials {
        let rules = self.server_rules(site);
        let exempting = rules.iter().find(|(_, rule)| rule.password.is_some() || rule.opens_api);
        let is_exempt = exempting.is_some_and(|(_, rule)| rule.is_open_to(visit));
        let password = rules.iter().find_map(|(_, rule)| rule.password);
        let password = password.filter(|password| !is_exempt || *password == NOBODY);
        let is_checked = password.is_some() || rules.iter().any(|(_, rule)| rule.allowed.is_some());
        let is_closed_by_default = visit.kind == VisitKind::Connect && password.is_none();
        Credentials {
            password,
            token: site == Site::Database || is_closed_by_default,
            agent_password: self.agent_rules.get(&site).and_then(|rule| rule.password),
            declaration: site.is_http() && !is_checked,
        }
    }

    /// Returns the rules of the server that apply to a site, in the order of their precedence. The
    /// server has no level-3 data (`spec/access.md#stored-data`).
    fn server_rules(&self, site: Site) -> Vec<NamedRule> {
        let without_password = |(pattern, rule)| (pattern, Rule { password: None, ..rule });
        let mut rules = up_to_final_rule(site, self.file_rules.iter().copied());
        let unstated = rules.iter().position(|(_, rule)| rule.inherits && !rule.is_ban());
        let mut wider = unstated.map(|index| rules.split_off(index + 1)).unwrap_or_default();

        // In reverse order, the rule for an endpoint comes before the rule for a pattern.
        let managed = self.managed_rules.iter().rev().map(|(pattern, rule)| (*pattern, *rule));
        let is_overridden = self.has_final_file_rule(site.endpoint());
        let managed = managed.filter(|(pattern, rule)| {
            covers(pattern, site.endpoint()) && !(is_overridden && rule.is_final())
        });
        // Below a file rule that omits `inherit`, a managed rule replaces nothing.
        let mut managed =
            if unstated.is_some() { managed.collect() } else { up_to_final_rule(site, managed) };
        // An inheriting password then decides before the other rules that the file rule once hid.
        let decides = |(_, rule): &NamedRule| rule.inherits && rule.password.is_some();
        let inheriting_first = unstated.is_some() && managed.iter().any(decides);

        if !site.is_http() {
            // TCP and UDP omit the passwords of the wider rules, and those of managed patterns.
            wider = wider.into_iter().map(without_password).collect();
            for (_, rule) in managed.iter_mut().filter(|(pattern, _)| pattern.ends_with('*')) {
                rule.password = None;
            }
        }
        if inheriting_first {
            rules.extend(managed.extract_if(.., |(_, rule)| !rule.is_final()));
        }
        rules.extend(wider);
        rules.extend(managed);
        rules
    }

    fn has_final_file_rule(&self, name: &str) -> bool {
        self.file_rules.iter().any(|(pattern, rule)| covers(pattern, name) && rule.is_final())
    }

    /// Returns whether a managed rule gets `inherit` from a request that does not state the key.
    pub(super) fn inherits_by_default(&self, pattern: &str, new: &Rule) -> bool {
        match self.managed_rules.get(pattern) {
            Some(old) if old.inherits || old == new => old.inherits,
            Some(old) if !new.is_ban() => {
                old.is_ban()
                    || self.has_final_file_rule(pattern) && old.password.is_none() && !old.opens_api
            }
            Some(_) | None => true,
        }
    }

    /// Writes the endpoints file, and loads it as a node does.
    pub fn load_endpoints_file(&self, has_login: bool) -> Rules {
        let mut files = Vec::new();
        let mut rules = Vec::new();
        for (index, (pattern, rule)) in self.file_rules.iter().enumerate() {
            let mut keys = rule.keys();
            keys["endpoint"] = json!(pattern);
            // The file states only the exceptions.
            if keys.as_object_mut().and_then(|it| it.remove("inherit")).is_none() {
                keys["inherit"] = json!(false);
            }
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

/// Returns a site's rules up to the first final one, and the denylists of later rules that inherit.
fn up_to_final_rule(site: Site, all: impl Iterator<Item = NamedRule>) -> Vec<NamedRule> {
    let mut rules: Vec<NamedRule> = Vec::new();
    for (pattern, rule) in all.filter(|(pattern, _)| covers(pattern, site.endpoint())) {
        if !rules.iter().any(|(_, earlier)| earlier.is_final()) {
            rules.push((pattern, rule));
        } else if !rule.is_final() {
            rules.push((pattern, Rule { denied: rule.denied, ..Rule::default() }));
        }
    }
    rules
}

/// Returns whether a pattern matches an endpoint ID.
pub fn covers(pattern: &str, name: &str) -> bool {
    name.starts_with(pattern.trim_end_matches('*'))
}
