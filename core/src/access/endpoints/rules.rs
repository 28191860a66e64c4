//! The access rules and custom domains of a node (`spec/access.md`).

use super::Rule;
use super::index::PatternIndex;
use super::networks::NetworkSet;
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::basics::shared_map::SharedMap;
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Hosts, PublicUrl, endpoint_by_name};
use ipnet::IpNet;

/// The rules of the endpoints file, followed by those of the management API. Clones share their
/// data.
#[derive(Clone, Default, Debug)]
pub struct Rules {
    pub(crate) file: Arc<[Rule]>,
    pub(crate) index: Arc<PatternIndex>,
    /// The file's rules that only deny networks. They apply in addition to any other rule.
    pub(super) bans: Arc<[Rule]>,
    managed: SharedMap<Rule>,
    has_passthrough: bool,
    pub(crate) hosts: Hosts,
}

impl Rules {
    /// Creates the rules of a file. For each endpoint, the first matching rule applies.
    pub fn new(file: Vec<Rule>, hosts: Hosts) -> Self {
        let mut index = PatternIndex::default();
        for rule in &file {
            index.push(&rule.endpoint);
        }
        let has_passthrough = file.iter().any(|rule| rule.passthrough);
        Self { file: file.into(), index: index.into(), has_passthrough, hosts, ..Self::default() }
    }

    /// Returns the file's rules, without those that only deny networks.
    pub fn file(&self) -> &[Rule] {
        &self.file
    }

    /// Adds rules that only deny networks.
    #[must_use]
    pub fn with_bans(self, bans: Vec<Rule>) -> Self {
        Self { bans: bans.into(), ..self }
    }

    /// Iterates over the rules that only deny networks, and that match `endpoint`.
    pub(crate) fn bans(&self, endpoint: &EndpointId) -> impl Iterator<Item = &Rule> {
        self.bans.iter().filter(|ban| ban.endpoint.fits(endpoint))
    }

    /// Returns the file's rules followed by the `managed` ones.
    pub(crate) fn with_managed(
        &self,
        managed: SharedMap<Rule>,
        has_managed_passthrough: bool,
        hosts: Hosts,
    ) -> Self {
        let has_passthrough = self.has_passthrough || has_managed_passthrough;
        Self { managed, has_passthrough, hosts, ..self.clone() }
    }

    /// Returns the rule that applies to `endpoint`.
    pub fn of(&self, endpoint: &EndpointId) -> Option<&Rule> {
        self.in_file(endpoint.as_str()).or_else(|| find_managed(&self.managed, endpoint.as_str()))
    }

    /// Returns the file's first rule that matches all endpoints that an ID or pattern matches.
    pub(crate) fn in_file(&self, pattern: &str) -> Option<&Rule> {
        self.file.get(self.index.first(pattern)?)
    }

    /// Describes the endpoints that `rule` leaves more open than its author may expect.
    pub fn gaps(&self, rule: &Rule) -> Option<String> {
        let name = rule.endpoint.as_str();
        if let Some(bare) = name.strip_suffix("-*") {
            let is_open = self.of(&bare.parse().ok()?).is_none();
            return (is_open
                && (rule.restrictions().next().is_some() || !rule.deny_networks.is_empty()))
            .then(|| {
                format!(
                    "the rule for {name} does not apply to {bare}; add a rule for that endpoint"
                )
            });
        }
        let in_file = self.index.first_wildcard(name).and_then(|at| self.file.get(at));
        let wider = in_file.or_else(|| self.managed.get(&[name.split_once('-')?.0, "-*"].concat()));
        let wider = wider.filter(|_| rule.endpoint.is_single())?;
        let denies = |it: &IpNet| {
            rule.deny_networks
                .iter()
                .any(|own| own.contains(it.addr()) && own.contains(it.broadcast()))
        };
        let keeps = |set: &NetworkSet| {
            rule.deny_networks.contains(set) || set.networks().iter().all(denies)
        };
        let credentials = |of: &Rule| of.restrictions().find(|it| it.is_credential());
        let lost = [
            credentials(wider).filter(|_| credentials(rule).is_none()).map(Restriction::name),
            (rule.networks.is_empty() && !wider.networks.is_empty()).then_some("networks"),
            (!wider.deny_networks.iter().all(keeps)).then_some("denylist"),
            (rule.methods.is_empty() && !wider.methods.is_empty()).then_some("methods"),
            (rule.paths.is_empty() && !wider.paths.is_empty()).then_some("paths"),
        ];
        let (lost, wider) =
            (lost.into_iter().flatten().collect::<Vec<_>>().join(" and "), wider.endpoint.as_str());
        (!lost.is_empty()).then(|| {
            format!("the rule for {name} replaces the rule for {wider}, and drops its {lost}")
        })
    }

    /// Returns the accounts that may use `endpoint`, if its rule requires a login.
    pub(crate) fn allow_list(&self, endpoint: &EndpointId) -> Option<&AllowList> {
        self.of(endpoint)?.allow_list()
    }

    /// Returns whether a rule of the file requires a login.
    pub fn uses_login(&self) -> bool {
        self.file.iter().any(|rule| rule.allow_list().is_some())
    }

    /// Returns whether any rule enables TLS passthrough.
    pub const fn uses_passthrough(&self) -> bool {
        self.has_passthrough
    }

    /// Returns whether the rule of `endpoint` enables TLS passthrough.
    pub(crate) fn passes_through(&self, endpoint: &EndpointId) -> bool {
        self.has_passthrough && self.of(endpoint).is_some_and(|rule| rule.passthrough)
    }

    /// Returns the endpoint that a TLS server name selects, if its rule enables passthrough.
    pub fn select_passthrough(&self, public: Option<&PublicUrl>, name: &str) -> Option<EndpointId> {
        let endpoint = endpoint_by_name(&self.hosts, public, name.as_bytes()).ok();
        endpoint.filter(|endpoint| endpoint.is_public() && self.passes_through(endpoint))
    }

    /// Iterates over the file's custom domains without a wildcard, and their endpoints.
    pub fn exact_hosts(&self) -> impl Iterator<Item = (&str, &EndpointId)> {
        self.hosts.exact()
    }
}

/// Returns the managed rule for an endpoint ID: its own, or else the one for `NAME-*`.
pub(crate) fn find_managed<'a>(rules: &'a SharedMap<Rule>, endpoint: &str) -> Option<&'a Rule> {
    if rules.is_empty() {
        return None;
    }
    rules.get(endpoint).or_else(|| rules.get(&[endpoint.split_once('-')?.0, "-*"].concat()))
}
