//! The access rules and custom domains of a node (`spec/access.md`).

use super::Rule;
use super::index::PatternIndex;
use super::networks::NetworkSet;
use crate::access::login::AllowList;
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::basics::shared_map::SharedMap;
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Hosts, PublicUrl, endpoint_by_name};
use ipnet::IpNet;

/// The access rules and custom domains of a node. Clones share their data.
// A running node adds the rules of the management API after those of the endpoints file.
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
    /// Creates a set of rules. For each endpoint, the first matching rule applies.
    pub fn new(file: Vec<Rule>, hosts: Hosts) -> Self {
        let (bans, file): (Vec<_>, Vec<_>) = file.into_iter().partition(|rule| rule.is_ban);
        let mut index = PatternIndex::default();
        for rule in &file {
            index.push(&rule.endpoint);
        }
        let has_passthrough = file.iter().any(|rule| rule.passthrough);
        let (file, index, bans) = (file.into(), index.into(), bans.into());
        Self { file, index, bans, managed: SharedMap::default(), has_passthrough, hosts }
    }

    /// Returns the file's rules, without those that only deny networks.
    #[doc(hidden)]
    pub fn file(&self) -> &[Rule] {
        &self.file
    }

    /// Iterates over the rules that only deny networks, and that match `endpoint`.
    pub(crate) fn bans(&self, endpoint: &EndpointId) -> impl Iterator<Item = &Rule> {
        let managed =
            managed_rules_for(&self.managed, endpoint.as_str()).filter(|rule| rule.is_ban);
        self.bans.iter().filter(|ban| ban.endpoint.fits(endpoint)).chain(managed)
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
    #[doc(hidden)]
    pub fn of(&self, endpoint: &EndpointId) -> Option<&Rule> {
        self.find_file_rule(endpoint.as_str()).or_else(|| {
            managed_rules_for(&self.managed, endpoint.as_str()).find(|rule| !rule.is_ban)
        })
    }

    /// Returns the file's first rule that matches all endpoints that an ID or pattern matches.
    pub(crate) fn find_file_rule(&self, pattern: &str) -> Option<&Rule> {
        self.file.get(self.index.first_match(pattern)?)
    }

    /// Describes the endpoints that `rule` leaves more open than its author may expect.
    #[doc(hidden)]
    pub fn gaps(&self, rule: &Rule) -> Option<String> {
        let name = rule.endpoint.as_str();
        if let Some(bare) = name.strip_suffix("-*") {
            let id = bare.parse().ok()?;
            let is_open =
                if rule.is_ban { self.bans(&id).next().is_none() } else { self.of(&id).is_none() };
            let why = format!("the rule for {name} does not apply to {bare}; add a rule for it");
            return (is_open && (rule.is_ban || rule.restrictions().next().is_some()))
                .then_some(why);
        }
        let in_file = self.index.first_wildcard_match(name).and_then(|at| self.file.get(at));
        let wider = in_file.or_else(|| self.managed.get(&[name.split_once('-')?.0, "-*"].concat()));
        let wider = wider.filter(|it| rule.endpoint.is_single() && !rule.is_ban && !it.is_ban)?;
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

    /// Returns whether `endpoint` admits no client of a fixed or public port, because such a client
    /// has neither credentials nor an HTTP request. `tokens` are the ports that require tokens.
    #[doc(hidden)]
    pub fn closes_ports(&self, endpoint: &EndpointId, tokens: &[Port]) -> bool {
        let has_tokens = tokens.contains(&Port::Proxy);
        let is_closed = |it: &Rule| it.authentication.is_required(has_tokens) || it.needs_http();
        self.of(endpoint).map_or(has_tokens, is_closed)
    }

    /// Returns whether a rule of the file requires a login.
    #[doc(hidden)]
    pub fn uses_login(&self) -> bool {
        self.file.iter().any(|rule| rule.allow_list().is_some())
    }

    /// Returns whether any rule enables TLS passthrough.
    #[doc(hidden)]
    pub const fn uses_passthrough(&self) -> bool {
        self.has_passthrough
    }

    /// Returns whether the rule of `endpoint` enables TLS passthrough.
    pub(crate) fn is_passthrough(&self, endpoint: &EndpointId) -> bool {
        self.has_passthrough && self.of(endpoint).is_some_and(|rule| rule.passthrough)
    }

    /// Returns the endpoint that a TLS server name selects, if its rule enables passthrough.
    #[doc(hidden)]
    pub fn select_passthrough(&self, public: Option<&PublicUrl>, name: &str) -> Option<EndpointId> {
        let endpoint = endpoint_by_name(&self.hosts, public, name.as_bytes()).ok();
        endpoint.filter(|endpoint| endpoint.is_public() && self.is_passthrough(endpoint))
    }

    /// Iterates over the file's custom domains without a wildcard, and their endpoints.
    #[doc(hidden)]
    pub fn exact_hosts(&self) -> impl Iterator<Item = (&str, &EndpointId)> {
        self.hosts.exact()
    }
}

/// Iterates over the managed rules for an endpoint ID: its own, and the one for `NAME-*`.
pub(crate) fn managed_rules_for<'a>(
    rules: &'a SharedMap<Rule>,
    endpoint: &str,
) -> impl Iterator<Item = &'a Rule> + use<'a> {
    let shared = || rules.get(&[endpoint.split_once('-')?.0, "-*"].concat());
    let found = if rules.is_empty() { [None, None] } else { [rules.get(endpoint), shared()] };
    found.into_iter().flatten()
}
