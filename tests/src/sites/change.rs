//! What the operator and the users do while traffic flows.

use super::rule::{AGENT_PASSWORDS, NOBODY, PASSWORDS};
use super::{DOMAIN, HostName, Policy, Rule, Site, Tenant, Visit, WILDCARD, covers};
use crate::actors::Request;
use crate::draw::Draw as _;
use http::Method;
use pico_core::Rng;
use serde_json::json;

/// One command, or one edit of a file.
#[derive(Clone, Debug)]
pub enum Change {
    /// Creates a tenant.
    CreateTenant(Tenant),
    /// Tries to create [`Tenant::Dev`] over a name in use, without `adopt`.
    SilentTakeover,
    /// Tries to give plain names to a second tenant.
    SecondHolder,
    /// Deletes a tenant.
    DeleteTenant(Tenant),
    /// Creates a credential, and gives it to the tenant's agents.
    Invite(Tenant),
    /// Suspends Bob, or ends his suspension.
    SuspendBob(bool),
    /// Gives a site a public port.
    OpenPort(Site),
    /// Sets or deletes a managed rule.
    Rule(&'static str, Option<Rule>),
    /// Sets a managed rule with `inherit: false`.
    Exception(&'static str, Rule),
    /// Gives the endpoints of the load `access: public`, because their clients have no tokens.
    PublishLoad,
    /// Assigns or deletes the custom domain.
    Domain(Option<Site>),
    /// Creates or deletes the wildcard domain.
    Wildcard(bool),
    /// Replaces the rules in the endpoints file of all nodes.
    File(Vec<(&'static str, Rule)>),
    /// Reloads an agent with another rule for a site.
    AgentRule(Site, Option<Rule>),
    /// Reloads the agents of [`Site::Wiki`] with or without the path route.
    Route(bool),
}

impl Change {
    /// The steps that precede the start of the agents.
    pub const SETUP: [Self; 12] = [
        Self::CreateTenant(Tenant::Load),
        Self::Invite(Tenant::Load),
        Self::PublishLoad,
        Self::Rule(Site::Status.endpoint(), Some(Rule::with_password(PASSWORDS[0]))),
        Self::CreateTenant(Tenant::Alice),
        Self::Invite(Tenant::Alice),
        Self::CreateTenant(Tenant::Bob),
        Self::Invite(Tenant::Bob),
        Self::OpenPort(Site::Shell),
        Self::OpenPort(Site::Game),
        Self::Domain(Some(Site::Wiki)),
        Self::Wildcard(true),
    ];

    /// Generates a change that is valid under `policy`.
    pub fn draw(rng: &mut Rng, policy: &Policy, clients: usize) -> Self {
        let has_bob = policy.tenants.contains(&Tenant::Bob);
        let has_dev = policy.tenants.contains(&Tenant::Dev);
        // A site that is offline tests little, so it soon returns.
        if rng.chance(1, 2) {
            match (has_dev, has_bob) {
                (true, _) => return Self::DeleteTenant(Tenant::Dev),
                (_, false) => return Self::CreateTenant(Tenant::Bob),
                _ if !policy.invited.contains(&Tenant::Bob) => return Self::Invite(Tenant::Bob),
                _ if policy.is_bob_suspended => return Self::SuspendBob(false),
                _ => {}
            }
        }
        let has_notes_rule = policy.managed_rules.contains_key(Site::Notes.endpoint());
        match rng.below(27) {
            0 if has_bob && rng.chance(1, 2) => Self::DeleteTenant(Tenant::Bob),
            0 if has_bob => Self::SuspendBob(true),
            1 if !has_dev => Self::CreateTenant(Tenant::Dev),
            2 if policy.domain.is_some() && rng.chance(1, 3) => Self::Domain(None),
            2 if has_bob => Self::Domain(Some(*rng.pick(&[Site::Wiki, Site::Blog]))),
            3 => Self::Wildcard(!policy.has_wildcard || rng.chance(1, 2)),
            4 | 5 => Self::Route(!policy.has_route),
            6..=8 => {
                let rules = ["alice-wiki", "alice-*"].map(|pattern| {
                    // Most rules inherit, as they do by default.
                    let rule = Rule::draw(rng, clients);
                    (pattern, Rule { inherits: !rule.inherits, ..rule })
                });
                Self::File(rules.into_iter().filter(|_| rng.chance(1, 3)).collect())
            }
            9..=12 => {
                let site = *rng.pick(&[Site::Home, Site::Shell]);
                let rule = Rule {
                    password: (site.is_http() && rng.chance(1, 2))
                        .then(|| *rng.pick(&AGENT_PASSWORDS)),
                    denied: rng.chance(1, 3).then(|| rng.index(clients)),
                    ..Rule::default()
                };
                Self::AgentRule(site, Some(rule).filter(|rule| *rule != Rule::default()))
            }
            13 if has_notes_rule && !has_dev => Self::SilentTakeover,
            13 => Self::SecondHolder,
            14 => Self::Invite(Tenant::Alice),
            _ => {
                let sites =
                    [Site::Wiki, Site::Notes, Site::Notes, Site::Blog, Site::Shell, Site::Game];
                let site = *rng.pick(&sites);
                let is_wide = !policy.is_published(site) || rng.chance(1, 4);
                let pattern = if is_wide { "alice-*" } else { site.endpoint() };
                Self::draw_rule(rng, policy, pattern, clients)
            }
        }
    }

    fn draw_rule(rng: &mut Rng, policy: &Policy, pattern: &'static str, clients: usize) -> Self {
        let old = policy.managed_rules.get(pattern);
        if old.is_some() && rng.chance(1, 2) {
            return Self::Rule(pattern, None);
        }
        let mut rule = Rule::draw(rng, clients);
        // A node can refuse to edit an exception unless the request states `inherit`.
        let is_exception = old.is_some_and(Rule::is_final);
        rule.inherits |= is_exception && rule.is_ban();
        if !rule.inherits && (is_exception || rng.chance(1, 6)) {
            Self::Exception(pattern, rule)
        } else {
            Self::Rule(pattern, Some(rule))
        }
    }

    /// Returns whether the server must refuse the change, because a name would get a second owner.
    pub const fn is_forbidden(&self) -> bool {
        matches!(self, Self::SilentTakeover | Self::SecondHolder)
    }

    /// Returns whether the change states wider access for a visit of `site`. `before` serves only
    /// to find the object that the change replaces.
    pub fn grants(&self, before: &Policy, site: Site, visit: &Visit) -> bool {
        let matches = |pattern: &str| covers(pattern, site.endpoint());
        let names_visitor = |rule: &Rule| {
            rule.password.is_some() && rule.password == visit.password
                || rule.allowed == Some(visit.client)
                || rule.is_open_to(visit)
        };
        match self {
            Self::Rule(pattern, Some(rule)) | Self::Exception(pattern, rule) => {
                matches(pattern) && names_visitor(rule)
            }
            Self::File(rules) => {
                let mut removed = before.file_rules.iter().filter(|old| !rules.contains(old));
                let mut added = rules.iter().filter(|new| !before.file_rules.contains(new));
                removed.any(|(pattern, _)| matches(pattern))
                    || added
                        .any(|(name, new)| matches(name) && (names_visitor(new) || !new.inherits))
            }
            Self::AgentRule(edited, _) => *edited == site,
            Self::SuspendBob(is_suspended) => !is_suspended && site == Site::Blog,
            Self::Domain(_) => visit.host == HostName::Domain && before.domain.is_none(),
            Self::Wildcard(_) => visit.host == HostName::Wildcard && !before.has_wildcard,
            Self::CreateTenant(_)
            | Self::SilentTakeover
            | Self::SecondHolder
            | Self::DeleteTenant(_)
            | Self::Invite(_)
            | Self::OpenPort(_)
            | Self::Rule(_, None)
            | Self::PublishLoad
            | Self::Route(_) => false,
        }
    }

    /// Applies the change to a policy.
    pub fn apply(&self, policy: &mut Policy) {
        match *self {
            Self::CreateTenant(tenant) => _ = policy.tenants.insert(tenant),
            Self::DeleteTenant(Tenant::Dev) => {
                policy.tenants.remove(&Tenant::Dev);
                if let Some(rule) = policy.managed_rules.get_mut(Site::Notes.endpoint()) {
                    rule.password = Some(NOBODY);
                    rule.opens_api = false;
                }
            }
            Self::DeleteTenant(tenant) => {
                policy.tenants.remove(&tenant);
                policy.invited.remove(&tenant);
                policy.is_bob_suspended = false;
                policy.managed_rules.retain(|pattern, _| !pattern.starts_with(tenant.name()));
                policy.domain.take_if(|site| site.endpoint().starts_with(tenant.name()));
            }
            Self::Invite(tenant) => _ = policy.invited.insert(tenant),
            Self::SuspendBob(is_suspended) => policy.is_bob_suspended = is_suspended,
            Self::OpenPort(_) | Self::PublishLoad | Self::SilentTakeover | Self::SecondHolder => {}
            Self::Rule(pattern, Some(rule)) => {
                let inherits = rule.inherits || policy.inherits_by_default(pattern, &rule);
                policy.managed_rules.insert(pattern, Rule { inherits, ..rule });
            }
            Self::Exception(pattern, rule) => _ = policy.managed_rules.insert(pattern, rule),
            Self::Rule(pattern, None) => _ = policy.managed_rules.remove(pattern),
            Self::Domain(site) => policy.domain = site,
            Self::Wildcard(exists) => policy.has_wildcard = exists,
            Self::File(ref rules) => policy.file_rules.clone_from(rules),
            Self::AgentRule(site, Some(rule)) => _ = policy.agent_rules.insert(site, rule),
            Self::AgentRule(site, None) => _ = policy.agent_rules.remove(&site),
            Self::Route(exists) => policy.has_route = exists,
        }
    }

    /// Returns whether Alice can make the change herself, through the tenants' API.
    pub fn is_open_to_alice(&self) -> bool {
        matches!(self, Self::OpenPort(_))
            || matches!(self, Self::Rule(pattern, _) | Self::Exception(pattern, _)
                if pattern.starts_with("alice") || *pattern == Site::Notes.endpoint())
    }

    /// Returns the request to the management API, unless the change is to a file.
    pub fn request(&self) -> Option<Request> {
        let path_of = |tenant: Tenant| format!("/tenants/{}", tenant.name());
        let domain = |name, site: Option<Site>| match site {
            Some(site) => {
                (Method::PUT, format!("/domains/{name}"), json!({"endpoint": site.endpoint()}))
            }
            None => (Method::DELETE, format!("/domains/{name}"), json!({})),
        };
        let (method, path, body) = match *self {
            Self::CreateTenant(Tenant::Alice) => {
                (Method::PUT, path_of(Tenant::Alice), json!({"ports": 4}))
            }
            Self::CreateTenant(Tenant::Dev) => {
                (Method::PUT, path_of(Tenant::Dev), json!({"adopt": true}))
            }
            Self::SilentTakeover => (Method::PUT, path_of(Tenant::Dev), json!({})),
            Self::SecondHolder => {
                (Method::POST, path_of(Tenant::Load) + "/credentials", json!({"plain_names": true}))
            }
            Self::PublishLoad => {
                (Method::PUT, "/rules/endpoint-*".into(), json!({"access": "public"}))
            }
            Self::CreateTenant(tenant) => (Method::PUT, path_of(tenant), json!({})),
            Self::DeleteTenant(tenant) => (Method::DELETE, path_of(tenant), json!({})),
            Self::Invite(tenant) => {
                let body = json!({"scope": "manage", "plain_names": tenant == Tenant::Alice});
                (Method::POST, path_of(tenant) + "/credentials", body)
            }
            Self::SuspendBob(is_suspended) => {
                (Method::PATCH, path_of(Tenant::Bob), json!({"suspended": is_suspended}))
            }
            Self::OpenPort(site) => {
                let protocol = if site == Site::Game { "udp" } else { "tcp" };
                (
                    Method::POST,
                    "/ports".into(),
                    json!({"endpoint": site.endpoint(), "protocols": [protocol]}),
                )
            }
            Self::Rule(pattern, Some(rule)) | Self::Exception(pattern, rule) => {
                let mut keys = rule.keys();
                if matches!(self, Self::Exception(..)) {
                    keys["inherit"] = json!(false);
                }
                if let Some(password) = rule.password {
                    keys["users"] = json!([password]);
                }
                (Method::PUT, format!("/rules/{pattern}"), keys)
            }
            Self::Rule(pattern, None) => (Method::DELETE, format!("/rules/{pattern}"), json!({})),
            Self::Domain(site) => domain(DOMAIN, site),
            Self::Wildcard(exists) => domain(WILDCARD, exists.then_some(Site::Home)),
            Self::File(_) | Self::AgentRule(..) | Self::Route(_) => return None,
        };
        Some(Request { method, path, body: body.to_string(), ..Request::default() })
    }
}
