//! The access rules and custom domains of a node (`spec/access.md`).

use super::effective::Role;
use super::index::{AffixMap, PatternIndex};
use super::networks::{NetworkSet, uncovered};
use super::public_paths::RestrictedPaths;
use super::rule::{Authentication, Inheritance};
use super::{EffectiveRule, Rule};
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::basics::shared_map::SharedMap;
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Hosts, PublicUrl, endpoint_by_name, host_name};

/// The access rules and custom domains of a node. Clones share their data.
// A running node adds the rules of the management API after those of the endpoints file.
#[derive(Clone, Default, Debug)]
pub struct Rules {
    /// The file's rules that do not inherit, of which only the first match applies.
    pub(crate) file: Arc<[Rule]>,
    pub(crate) index: Arc<PatternIndex>,
    pub(super) inheriting: Arc<InheritingRules>,
    managed: SharedMap<Rule>,
    /// Whether the proxy port requires tokens.
    requires_tokens: bool,
    /// Whether the rules were written for security level 3 (`spec/access.md#stored-data`).
    is_level_three: bool,
    has_passthrough: bool,
    pub(crate) hosts: Hosts,
}

/// The file's rules that inherit, of which several can apply to an endpoint.
#[derive(Default, Debug)]
pub(super) struct InheritingRules {
    /// Each rule, with the number of rules above it that do not inherit.
    pub(super) all: Vec<(usize, Rule)>,
    /// The positions in `all` of the rules for one endpoint.
    exact: BTreeMap<String, Vec<usize>>,
    /// The positions of the other rules, by the text before and then after the wildcard.
    wildcards: AffixMap<AffixMap<Vec<usize>>>,
}

impl InheritingRules {
    fn push(&mut self, rules_above: usize, rule: Rule) {
        let pattern = rule.endpoint.as_str();
        let positions = match pattern.split_once('*') {
            Some((front, back)) => {
                self.wildcards.entry(front, AffixMap::default).entry(back, Vec::new)
            }
            None => self.exact.entry(pattern.into()).or_default(),
        };
        positions.push(self.all.len());
        self.all.push((rules_above, rule));
    }

    /// Iterates over the rules that match `name`, in the order of the file.
    fn matching<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a (usize, Rule)> + use<'a> {
        let wide = self.wildcards.prefixes(name).flat_map(|(backs, rest)| backs.suffixes(rest));
        let mut positions: Vec<usize> =
            wide.chain(self.exact.get(name)).flatten().copied().collect();
        positions.sort_unstable();
        positions.into_iter().filter_map(|position| self.all.get(position))
    }
}

impl Rules {
    /// Creates a set of rules. For each endpoint, the first matching rule applies.
    pub fn new(file: Vec<Rule>, hosts: Hosts) -> Self {
        let has_passthrough = file.iter().any(|rule| rule.passthrough);
        let mut replacing = Vec::new();
        let mut index = PatternIndex::default();
        let mut inheriting = InheritingRules::default();
        for rule in file {
            if rule.inherits() {
                inheriting.push(replacing.len(), rule);
            } else {
                index.push(&rule.endpoint);
                replacing.push(rule);
            }
        }
        Self {
            file: replacing.into(),
            index: index.into(),
            inheriting: inheriting.into(),
            managed: SharedMap::default(),
            requires_tokens: false,
            is_level_three: false,
            has_passthrough,
            hosts,
        }
    }

    /// Iterates over the file's rules. Those that inherit come last.
    #[doc(hidden)]
    pub fn file(&self) -> impl Iterator<Item = &Rule> {
        self.file.iter().chain(self.inheriting.all.iter().map(|(_, rule)| rule))
    }

    /// Returns the file's rules in the order of the file.
    pub(crate) fn in_order(&self) -> Vec<&Rule> {
        let inheriting = self.inheriting.all.iter().map(|(above, rule)| (*above, rule));
        let mut all: Vec<_> = inheriting.chain(self.file.iter().enumerate()).collect();
        all.sort_by_key(|(rules_above, _)| *rules_above);
        all.into_iter().map(|(_, rule)| rule).collect()
    }

    /// Describes the rules of the file that name a host instead of its endpoint.
    #[doc(hidden)]
    pub fn host_name_warnings(&self, public: Option<&PublicUrl>) -> Vec<String> {
        let describe = |rule: &Rule| {
            let name = rule.endpoint.as_str();
            let endpoint = self.hosts.endpoint_of_host(public, name)?;
            Some(format!(
                "the rule for {name} names a host, and does not protect it; write {endpoint}"
            ))
        };
        self.file().filter_map(describe).collect()
    }

    /// Returns whether a rule of the file has a denylist without entries.
    pub(crate) fn has_empty_denylist(&self) -> bool {
        self.file().flat_map(|rule| &rule.deny_networks).any(NetworkSet::is_empty)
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

    /// Sets the properties of the node that determine how the rules combine.
    pub(crate) fn for_node(&self, requires_tokens: bool, is_level_three: bool) -> Self {
        Self { requires_tokens, is_level_three, ..self.clone() }
    }

    /// Returns the rules as they will be once the managed rule for `key` is set or deleted.
    pub(crate) fn with_managed_rule(&self, key: &str, rule: Option<Rule>) -> Self {
        let mut rules = self.clone();
        rules.has_passthrough |= rule.as_ref().is_some_and(|rule| rule.passthrough);
        rules.managed.set(key, rule);
        rules
    }

    /// Returns the combination of the rules that apply to `endpoint`, if any do. All decisions and
    /// reports about an endpoint's access start here.
    #[doc(hidden)]
    #[inline]
    pub fn of(&self, endpoint: &EndpointId) -> Option<EffectiveRule<'_>> {
        if self.file.is_empty() && self.managed.is_empty() && self.inheriting.all.is_empty() {
            return None;
        }
        self.combine(endpoint.as_str())
    }

    /// Like [`Self::of`], for a TCP or UDP endpoint, or for those of a pattern.
    #[doc(hidden)]
    pub fn of_raw(&self, name: &str) -> Option<EffectiveRule<'_>> {
        Some(self.combine(name)?.for_raw(self.is_level_three))
    }

    /// Combines the rules for an endpoint ID, or those that cover a whole pattern.
    pub(crate) fn combine(&self, name: &str) -> Option<EffectiveRule<'_>> {
        let mut effective = None;
        // Below level 3, a rule without `inherit` hid the wider rules and some managed ones. They
        // now restrict it, but must not admit a client whom it refused.
        let mut hides = false;
        let mut hidden = Vec::new();
        let mut push_file_rule = |rule| {
            if hides {
                hidden.push((rule, Role::WiderInFile));
            } else {
                EffectiveRule::push(&mut effective, rule, Role::File);
                hides = rule.inheritance == Inheritance::Unstated && !self.is_level_three;
            }
        };
        let position = self.index.first_match(name);
        let mut replaced = Vec::new();
        if !self.inheriting.all.is_empty() {
            for (rules_above, rule) in self.inheriting.matching(name) {
                if position.is_some_and(|position| position < *rules_above) {
                    replaced.push(rule);
                } else {
                    push_file_rule(rule);
                }
            }
        }
        let last_in_file = position.and_then(|position| self.file.get(position));
        if let Some(rule) = last_in_file {
            push_file_rule(rule);
        }
        let mut managed_role = Role::Managed;
        let binds =
            |rule: &Rule| matches!(rule.inheritance, Inheritance::Off | Inheritance::Unstated);
        if let Some(in_file) = &mut effective
            && in_file.layers().any(|layer| binds(layer.rule))
        {
            managed_role = Role::BelowFile;
            if self.requires_tokens {
                in_file.keep_tokens();
            }
        }
        let hidden_come_last = hides && self.has_inheriting_credentials(name);
        if !hidden_come_last {
            hidden
                .drain(..)
                .for_each(|(rule, role)| EffectiveRule::push(&mut effective, rule, role));
        }
        for rule in managed_rules_for(&self.managed, name) {
            if rule.inherits() {
                EffectiveRule::push(&mut effective, rule, managed_role);
            } else if last_in_file.is_some() || managed_role == Role::Replaced {
                // The rule is overridden.
            } else if hidden_come_last {
                hidden.push((rule, managed_role));
            } else {
                EffectiveRule::push(&mut effective, rule, managed_role);
                if !hides {
                    managed_role = Role::Replaced;
                }
            }
        }
        let replaced = replaced.into_iter().map(|rule| (rule, Role::Replaced));
        for (rule, role) in hidden.into_iter().chain(replaced) {
            EffectiveRule::push(&mut effective, rule, role);
        }
        effective
    }

    /// Returns whether the managed rules with `inherit` require credentials for `name`.
    fn has_inheriting_credentials(&self, name: &str) -> bool {
        managed_rules_for(&self.managed, name)
            .find(|rule| rule.inherits() && rule.states_access())
            .is_some_and(|rule| rule.authentication != Authentication::Public)
    }

    /// Describes the rules of the file that lack `inherit`, and that would admit other clients with it.
    #[doc(hidden)]
    pub fn inherit_warnings(&self) -> Vec<String> {
        let inheriting = self.for_node(self.requires_tokens, true);
        let is_affected = |rule: &&Rule| {
            let name = rule.endpoint.as_str();
            let both = self.combine(name).zip(inheriting.combine(name));
            rule.inheritance == Inheritance::Unstated
                && both.is_some_and(|(own, other)| !own.has_same_grants(&other))
        };
        let describe = |rule: &Rule| {
            format!(
                "the rule for {} inherits the restrictions of a wider rule, but not its access, \
                 exemptions or passthrough; set inherit to true or false",
                rule.endpoint.as_str()
            )
        };
        self.file().filter(is_affected).map(describe).collect()
    }

    /// Describes how the endpoints file overrides the managed rule for `key`, if it does.
    pub(crate) fn describe_override(&self, key: &str) -> Option<String> {
        const CAUSE: &str = "because a rule in the server's endpoints file takes precedence";
        let rule = self.managed.get(key)?;
        if !rule.inherits() && self.find_file_rule(key).is_some() {
            return Some(format!("this rule has no effect, {CAUSE}"));
        }
        let ignored = self.combine(key)?.overridden_key(rule)?;
        Some(format!("this rule's `{ignored}` key has no effect, {CAUSE}"))
    }

    /// Returns the wider rule that the rule for one endpoint replaces, unless it inherits.
    pub(crate) fn replaced_by(&self, rule: &Rule) -> Option<&Rule> {
        if rule.inherits() || !rule.endpoint.is_single() {
            return None;
        }
        let name = rule.endpoint.as_str();
        let in_file = self.index.first_wildcard_match(name).and_then(|at| self.file.get(at));
        let managed =
            managed_rules_for(&self.managed, name).filter(|wider| !wider.endpoint.is_single());
        let effective = self.combine(name);
        let layers = effective.iter().flat_map(EffectiveRule::layers);
        let inheriting =
            layers.filter(|layer| layer.role == Role::Replaced).map(|layer| layer.rule);
        let mut candidates = in_file.into_iter().chain(managed).chain(inheriting);
        candidates.find(|wider| wider.inheritance != Inheritance::Implied)
    }

    /// Returns the file's first rule that does not inherit, and that covers an ID or a pattern.
    pub(crate) fn find_file_rule(&self, pattern: &str) -> Option<&Rule> {
        self.file.get(self.index.first_match(pattern)?)
    }

    /// Describes the endpoints that `rule` leaves more open than its author may expect.
    #[doc(hidden)]
    pub fn gaps(&self, rule: &Rule) -> Option<String> {
        let name = rule.endpoint.as_str();
        if let Some(bare) = name.strip_suffix("-*") {
            let is_ban = |rule: &Rule| rule.inheritance == Inheritance::Implied;
            let is_covered = self.of(&bare.parse().ok()?).is_some_and(|effective| {
                effective.layers().any(|layer| is_ban(layer.rule) == is_ban(rule))
            });
            let restricts = rule.restrictions().next().is_some()
                || rule.inherits() && !rule.deny_networks.is_empty();
            let why = format!("the rule for {name} does not apply to {bare}; add a rule for it");
            return (restricts && !is_covered).then_some(why);
        }
        if let Some(why) = self.describe_replaced_exemptions(rule) {
            return Some(why);
        }
        let wider = self.replaced_by(rule)?;
        let denied: Vec<_> = rule.deny_networks.iter().collect();
        let keeps = |set: &NetworkSet| {
            rule.deny_networks.contains(set) || uncovered(set.networks(), &denied).next().is_none()
        };
        // A rule without `access` keeps the token if the proxy port requires one.
        let is_credential = |kind: &Restriction| {
            kind.is_credential() || *kind == Restriction::Token && !self.requires_tokens
        };
        let credentials = |of: &Rule| of.restrictions().find(is_credential);
        let is_narrower = !rule.protected_paths.covers(&wider.protected_paths);
        let lacks_credentials = is_narrower || credentials(rule).is_none();
        let lacks_networks = is_narrower || rule.networks.is_empty();
        let lost = [
            credentials(wider).filter(|_| lacks_credentials).map(Restriction::name),
            (lacks_networks && !wider.networks.is_empty()).then_some("networks"),
            (!wider.inherits() && !wider.deny_networks.iter().all(keeps)).then_some("denylist"),
            (rule.methods.is_empty() && !wider.methods.is_empty()).then_some("methods"),
            (rule.paths.is_empty() && !wider.paths.is_empty()).then_some("paths"),
        ];
        let lost = lost.into_iter().flatten().collect::<Vec<_>>().join(" and ");
        let wider = wider.endpoint.as_str();
        (!lost.is_empty()).then(|| {
            format!(
                "the rule for {name} replaces the rule for {wider}, and drops its {lost}; \
                 repeat the keys that you need or, for an HTTP endpoint, set inherit"
            )
        })
    }

    /// Describes the keys of `rule` whose paths are not public.
    #[doc(hidden)]
    pub fn restricted_paths(&self, rule: &Rule) -> Vec<RestrictedPaths> {
        let all = self.combine(rule.endpoint.as_str());
        all.map(|all| RestrictedPaths::find(rule, &all, self.requires_tokens)).unwrap_or_default()
    }

    /// Describes the inherited exemptions that those of `rule` replace, if there are any.
    pub(crate) fn describe_replaced_exemptions(&self, rule: &Rule) -> Option<String> {
        let name = rule.endpoint.as_str();
        let (wider, key) = self.combine(name)?.replaced_exemptions(rule)?;
        let wider = wider.endpoint.as_str();
        Some(format!(
            "the exemptions of the rule for {name} replace the {key} of the rule for {wider}; \
             repeat that key if {name} needs it"
        ))
    }

    /// Returns the accounts that may use `endpoint`, if its rule requires a login.
    pub(crate) fn allow_list(&self, endpoint: &EndpointId) -> Option<&AllowList> {
        self.of(endpoint)?.allow_list()
    }

    /// Returns whether a rule of the file needs a login provider.
    #[doc(hidden)]
    pub fn uses_login(&self) -> bool {
        self.file().filter_map(Rule::allow_list).any(AllowList::has_accounts)
    }

    /// Returns whether any rule enables TLS passthrough.
    #[doc(hidden)]
    pub const fn uses_passthrough(&self) -> bool {
        self.has_passthrough
    }

    /// Returns whether the rule of `endpoint` enables TLS passthrough.
    pub(crate) fn is_passthrough(&self, endpoint: &EndpointId) -> bool {
        self.has_passthrough && self.of(endpoint).is_some_and(|rule| rule.is_passthrough())
    }

    /// Returns the endpoint that a TLS server name selects, if its rule enables passthrough.
    #[doc(hidden)]
    pub fn select_passthrough(&self, public: Option<&PublicUrl>, name: &str) -> Option<EndpointId> {
        let endpoint = endpoint_by_name(&self.hosts, public, name.as_bytes()).ok();
        let endpoint =
            endpoint.filter(|endpoint| endpoint.is_public() && self.is_passthrough(endpoint))?;
        // Agents and commands send their tokens to the server's own domain. A tenant can change a
        // managed rule, so only the file can give away the connections for that name.
        let is_servers = public
            .zip(host_name(name.as_bytes()))
            .is_some_and(|(public, name)| name.eq_ignore_ascii_case(public.bare_host().as_bytes()));
        let is_in_file = || self.of(&endpoint).is_some_and(|rule| rule.is_passthrough_by_file());
        (!is_servers || is_in_file()).then_some(endpoint)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::endpoints::{EndpointPattern, Users};
    use core::net::IpAddr;

    fn address(index: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, index])
    }

    /// Returns rules for `pattern`. Each has its own user, and refuses only the address `index`.
    fn variants(pattern: &str, index: u8, inheritances: &[Inheritance]) -> Vec<Option<Rule>> {
        let mut users = Users::default();
        assert!(users.add(&format!("user{index}:password")));
        let mut all = vec![None];
        for access in [Authentication::Token, Authentication::Public, Authentication::Basic(users)]
        {
            for (&inheritance, cors_preflight) in
                inheritances.iter().flat_map(|each| [(each, false), (each, true)])
            {
                let rule = Rule::new(EndpointPattern::parse(pattern).unwrap(), access.clone());
                let networks = (0..4).filter(|at| *at != index).map(|at| address(at).into());
                all.push(Some(Rule {
                    inheritance,
                    cors_preflight,
                    networks: vec![NetworkSet::new(networks.collect())],
                    ..rule
                }));
            }
        }
        all
    }

    fn assert_admits_no_more(new: &Rules, old: &Rules) {
        let now = new.combine("a-x").unwrap();
        let before = old.combine("a-x").unwrap();
        for client in (0..4).map(|index| Some(address(index))) {
            let admits = |rule: &EffectiveRule<'_>| rule.check_client_address(client).is_ok();
            assert!(admits(&before) || !admits(&now), "{new:?}");
        }
        if before.authentication().is_required(old.requires_tokens) {
            assert_eq!(now.authentication(), before.authentication(), "{new:?}");
            let exempts = |rule: &EffectiveRule<'_>| rule.exempt_scope().exempts_preflights;
            assert!(exempts(&before) || !exempts(&now), "{new:?}");
        }
        let now = new.of_raw("a-x").unwrap();
        let before = old.of_raw("a-x").unwrap();
        assert!(now.closes_ports(false) || !before.closes_ports(false), "{new:?}");
        let is_public = |rule: &EffectiveRule<'_>| *rule.authentication() == Authentication::Public;
        assert!(is_public(&before) || !is_public(&now), "{new:?}");
    }

    #[test]
    fn rule_without_inherit_admits_nobody_whom_it_refused_as_a_replacing_rule() {
        let both = [Inheritance::Off, Inheritance::Stated];
        let exact = variants("a-x", 2, &both);
        let shared = variants("a-*", 3, &both);
        let wide = variants("*", 1, &[Inheritance::Unstated]);
        for narrow in variants("a-x", 0, &[Inheritance::Unstated]).iter().flatten() {
            for (wide, requires_tokens) in
                wide.iter().flat_map(|rule| [(rule, false), (rule, true)])
            {
                let read_as = |inheritance| {
                    let file = [narrow].into_iter().chain(wide);
                    let file = file.map(|rule| Rule { inheritance, ..rule.clone() }).collect();
                    Rules::new(file, Hosts::default()).for_node(requires_tokens, false)
                };
                let files = [Inheritance::Unstated, Inheritance::Off].map(read_as);
                for (exact, shared) in exact.iter().flat_map(|a| shared.iter().map(move |b| (a, b)))
                {
                    let [new, old] = files.each_ref().map(|file| {
                        let rules = file.with_managed_rule("a-x", exact.clone());
                        rules.with_managed_rule("a-*", shared.clone())
                    });
                    assert_admits_no_more(&new, &old);
                }
            }
        }
    }
}
