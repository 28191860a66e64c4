//! The combination of all rules that apply to one endpoint (`spec/access.md`).

use super::networks::NetworkSet;
use super::rule::Inheritance;
use super::{Authentication, EndpointPattern, Rule, RuleRejection};
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::RequestHead;
use crate::protocols::protection::Restriction;
use http::Method;
use ipnet::{IpAdd as _, IpNet, Ipv4Net, Ipv6Net};

/// The rules that apply to an endpoint. A client must pass the lists of all of them, and present
/// the credentials of one.
///
/// The lists are checked one by one and never intersected, because an empty list allows everything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EffectiveRule<'a> {
    /// The layer with the highest precedence. Most endpoints have no other, and need no allocation.
    first: Layer<'a>,
    others: Vec<Layer<'a>>,
    /// The first layer that decides the authentication.
    credentials: Option<Layer<'a>>,
    /// The first layer that decides the authentication or has exemptions.
    exemptions: Option<Layer<'a>>,
    passthrough: bool,
}

/// One of the rules that match an endpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Layer<'a> {
    pub(super) rule: &'a Rule,
    pub(super) role: Role,
}

/// How a rule takes part in an [`EffectiveRule`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    File,
    /// A rule of the file without `inherit`, on a proxy port that requires tokens. It decides the
    /// authentication even if it states none, so that no tenant can replace the token.
    FileWithTokens,
    Managed,
    /// A managed rule that only its `inherit` keeps from being overridden by the file.
    BelowFile,
    /// A rule with `inherit` that a rule without the key has replaced. Only its denylist applies.
    Replaced,
}

/// A refusal by one of the lists of a rule.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) rule: EndpointPattern,
    pub(crate) key: &'static str,
    pub(crate) rejection: RuleRejection,
}

impl<'a> EffectiveRule<'a> {
    /// Adds a layer with a lower precedence than all earlier ones.
    #[inline]
    pub(super) fn push(effective: &mut Option<Self>, rule: &'a Rule, role: Role) {
        let layer = Layer { rule, role };
        match effective {
            Some(effective) => {
                effective.others.push(layer);
                effective.adopt_grants(layer);
            }
            None => *effective = Some(Self::new(layer)),
        }
    }

    #[inline]
    fn new(first: Layer<'a>) -> Self {
        let mut effective = Self {
            first,
            others: Vec::new(),
            credentials: None,
            exemptions: None,
            passthrough: false,
        };
        effective.adopt_grants(first);
        effective
    }

    #[inline]
    fn adopt_grants(&mut self, layer: Layer<'a>) {
        let Layer { rule, role } = layer;
        if role == Role::Replaced {
            return;
        }
        // A managed rule without users stands for one that could not be decoded or merged. Its
        // restrictions are unknown, so no other rule may admit anybody in its place.
        if !layer.is_from_file()
            && matches!(&rule.authentication, Authentication::Basic(users) if users.is_empty())
        {
            self.credentials = Some(layer);
            if !rule.has_exemptions() {
                self.exemptions = Some(layer);
            }
        }
        let decides = rule.states_access() || role == Role::FileWithTokens;
        if decides {
            self.credentials.get_or_insert(layer);
        }
        if decides || rule.has_exemptions() {
            self.exemptions.get_or_insert(layer);
        }
        self.passthrough |= rule.passthrough && role != Role::BelowFile;
    }

    pub(super) fn layers(&self) -> impl Iterator<Item = &Layer<'a>> {
        core::iter::once(&self.first).chain(&self.others)
    }

    /// Iterates over the layers whose allowlists apply.
    fn applied_layers(&self) -> impl Iterator<Item = &Layer<'a>> {
        self.layers().filter(|layer| layer.role != Role::Replaced)
    }

    /// Returns the rule whose authentication applies. Its other keys are only part of the result.
    pub fn authenticating_rule(&self) -> &'a Rule {
        self.credentials.unwrap_or(self.first).rule
    }

    /// Returns the credentials that clients must present.
    pub fn authentication(&self) -> &'a Authentication {
        &self.authenticating_rule().authentication
    }

    /// Returns the accounts that can log in, if a login is required.
    pub(crate) fn allow_list(&self) -> Option<&'a AllowList> {
        self.authenticating_rule().allow_list()
    }

    /// Returns whether a request is a CORS preflight that needs no credentials.
    pub(crate) fn admits_preflight(&self, head: &RequestHead) -> bool {
        self.exemptions.is_some_and(|layer| layer.rule.admits_preflight(head))
    }

    /// Returns whether the path of a request needs no credentials.
    pub(crate) fn has_public_path(&self, head: &RequestHead) -> bool {
        self.exemptions.is_some_and(|layer| layer.rule.has_public_path(head))
    }

    /// Returns whether any path needs no credentials.
    pub(crate) fn has_public_paths(&self) -> bool {
        self.exemptions.is_some_and(|layer| !layer.rule.public_paths.is_empty())
    }

    pub(crate) const fn is_passthrough(&self) -> bool {
        self.passthrough
    }

    pub(super) fn is_passthrough_by_file(&self) -> bool {
        self.layers().any(|layer| layer.is_from_file() && layer.rule.passthrough)
    }

    /// Returns whether a rule restricts methods or paths, which only HTTP requests have.
    pub fn needs_http(&self) -> bool {
        self.applied_layers().any(|layer| layer.rule.needs_http())
    }

    /// Returns whether a rule has an allowlist that a shared cache must not bypass.
    pub(crate) fn has_private_allowlist(&self) -> bool {
        self.applied_layers().any(|layer| layer.rule.has_private_allowlist())
    }

    /// Checks the client's address, which is `None` if it is unknown.
    pub(crate) fn check_client_address(
        &self,
        client: Option<IpAddr>,
    ) -> Result<(), Box<Violation>> {
        for Layer { rule, role } in self.layers() {
            if *role != Role::Replaced || rule.denies_address(client) {
                let blame = |rejection| Violation::new(rule, rule.address_key(client), rejection);
                rule.check_client_address(client).map_err(blame)?;
            }
        }
        Ok(())
    }

    /// Checks the path of a request, and then `method`, which is `None` for an exempt preflight.
    pub(crate) fn check_request(
        &self,
        head: &RequestHead,
        method: Option<&Method>,
    ) -> Result<(), Box<Violation>> {
        for Layer { rule, .. } in self.applied_layers() {
            let checked = rule.check_request(head, None);
            checked.map_err(|rejection| Violation::new(rule, "paths", rejection))?;
        }
        for layer in self.applied_layers() {
            // A managed rule cannot exempt a preflight from the methods of the file.
            let is_exempt = method.is_none()
                && (!layer.is_from_file() || self.exemptions.is_some_and(Layer::is_from_file));
            if !is_exempt && !layer.rule.allows_method(method.unwrap_or(&head.method)) {
                return Err(self.method_violation(layer.rule).into());
            }
        }
        Ok(())
    }

    #[cold]
    fn method_violation(&self, rule: &Rule) -> Violation {
        let is_allowed =
            |method: &&Method| self.applied_layers().all(|layer| layer.rule.allows_method(method));
        let allowed: Vec<_> = rule.methods.iter().filter(is_allowed).map(Method::as_str).collect();
        let header = ("allow", allowed.join(", "));
        Violation::new(rule, "methods", (Reason::MethodNotAllowed, Some(header)))
    }

    /// Checks that the rules can admit a TCP connection, which has neither a method nor a path.
    pub(crate) fn check_tcp(&self) -> Result<(), Box<Violation>> {
        let Some(Layer { rule, .. }) = self.applied_layers().find(|layer| layer.rule.needs_http())
        else {
            return Ok(());
        };
        let key = if rule.paths.is_empty() { "methods" } else { "paths" };
        Err(Violation::new(rule, key, (Reason::Forbidden, None)).into())
    }

    /// Returns whether a TCP client that presents a token is refused, as `pico forward` then is.
    pub(crate) fn refuses_tcp_tokens(&self) -> bool {
        self.needs_http() || matches!(self.authentication(), Authentication::Basic(_))
    }

    /// Returns whether the rules leave no user, no method or no client address.
    pub(crate) fn admits_nobody(&self) -> bool {
        let exempting = self.exemptions.map(|layer| layer.rule);
        let has_no_user =
            matches!(self.authentication(), Authentication::Basic(users) if users.is_empty());
        has_no_user && !exempting.is_some_and(Rule::has_exemptions)
            || !self.allows_any_method() && exempting.is_none_or(|rule| !rule.cors_preflight)
            || !self.allows_any_address()
    }

    fn allows_any_method(&self) -> bool {
        let mut listed = self.applied_layers().flat_map(|layer| &layer.rule.methods).peekable();
        listed.peek().is_none()
            || listed
                .any(|method| self.applied_layers().all(|layer| layer.rule.allows_method(method)))
    }

    fn allows_any_address(&self) -> bool {
        let lists = || self.applied_layers().map(|layer| &layer.rule.networks);
        let everything = [IpNet::V4(Ipv4Net::default()), IpNet::V6(Ipv6Net::default())];
        // Networks are nested or disjoint, so an intersection consists of listed networks.
        lists().flatten().copied().chain(everything).any(|network| {
            !self.denies_network(network)
                && lists().all(|list| {
                    list.is_empty() || list.iter().any(|wider| wider.contains(&network))
                })
        })
    }

    fn denylists(&self) -> impl Iterator<Item = &NetworkSet> {
        self.layers().flat_map(|layer| &layer.rule.deny_networks)
    }

    /// Returns the denied networks that the `new` rules do not deny completely.
    pub(crate) fn unbanned_by(&self, new: Option<&Self>) -> BTreeSet<IpNet> {
        self.denylists()
            .filter(|set| new.is_none_or(|new| new.denylists().all(|kept| kept != *set)))
            .flat_map(NetworkSet::networks)
            .copied()
            .filter(|network| new.is_none_or(|new| !new.denies_network(*network)))
            .collect()
    }

    /// Returns whether the denylists together cover all of `network`.
    fn denies_network(&self, network: IpNet) -> bool {
        let mut next = network.network();
        loop {
            let Some(denied) = self.denylists().find_map(|set| set.find(next)) else {
                return false;
            };
            if denied.broadcast() >= network.broadcast() {
                return true;
            }
            next = match denied.broadcast() {
                IpAddr::V4(last) => IpAddr::V4(last.saturating_add(1_u32)),
                IpAddr::V6(last) => IpAddr::V6(last.saturating_add(1_u128)),
            };
        }
    }

    /// Returns the restrictions that the rules impose, apart from those of the port.
    pub(crate) fn restrictions(&self) -> impl Iterator<Item = Restriction> {
        let credentials =
            self.authenticating_rule().restrictions().filter(|kind| kind.is_credential());
        let lists = [Restriction::Networks, Restriction::Requests].into_iter().filter(|kind| {
            self.applied_layers().any(|layer| layer.rule.restrictions().any(|own| own == *kind))
        });
        let has_denylist = self.layers().any(|layer| !layer.rule.deny_networks.is_empty());
        credentials.chain(lists).chain(has_denylist.then_some(Restriction::Denylist))
    }

    /// Returns whether a rule of the management API applies.
    pub(crate) fn has_managed_rule(&self) -> bool {
        self.applied_layers().any(|layer| !layer.is_from_file())
    }

    /// Returns whether more than the denylist of the managed rule for `pattern` applies.
    pub(crate) fn has_managed_rule_for(&self, pattern: &EndpointPattern) -> bool {
        self.applied_layers().any(|layer| !layer.is_from_file() && layer.rule.endpoint == *pattern)
    }

    /// Returns whether the result depends on the key `inherit`, which version 0.1.4 does not know.
    pub(crate) fn depends_on_inherit(&self) -> bool {
        self.layers().any(|Layer { rule, role }| {
            rule.inheritance == Inheritance::Stated
                && (*role != Role::Replaced || !rule.deny_networks.is_empty())
        })
    }

    /// Returns a key of the managed `rule` that has no effect, because the file decides instead.
    pub(super) fn overridden_key(&self, rule: &Rule) -> Option<&'static str> {
        if rule.states_access()
            && self.credentials.is_some_and(Layer::is_from_file)
            && rule.authentication != *self.authentication()
        {
            Some(rule.credentials_key())
        } else if rule.has_exemptions() && self.exemptions.is_some_and(Layer::is_from_file) {
            Some(if rule.public_paths.is_empty() { "cors-preflight" } else { "public-paths" })
        } else {
            (rule.passthrough && !self.passthrough).then_some("passthrough")
        }
    }
}

/// An agent's listener has only one rule.
impl<'a> From<&'a Rule> for EffectiveRule<'a> {
    fn from(rule: &'a Rule) -> Self {
        Self::new(Layer { rule, role: Role::File })
    }
}

impl Layer<'_> {
    const fn is_from_file(self) -> bool {
        matches!(self.role, Role::File | Role::FileWithTokens)
    }
}

impl Violation {
    #[cold]
    fn new(rule: &Rule, key: &'static str, rejection: RuleRejection) -> Self {
        Self { rule: rule.endpoint.clone(), key, rejection }
    }
}
