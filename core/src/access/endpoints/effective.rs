//! The combination of all rules that apply to one endpoint (`spec/access.md`).

use super::audience::{Audience, Condition, Requirement, Scope, Source};
use super::forwarded::ForwardedAddresses;
use super::networks::{NetworkSet, admit_any_address};
use super::rule::Inheritance;
use super::{Authentication, EndpointPattern, Rule, RuleRejection};
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::RequestHead;
use http::Method;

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
    omitted: Omitted,
}

/// The part of a rule that does not apply to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Omitted {
    Nothing,
    /// The password or login of a pattern, for a TCP or UDP endpoint.
    Credentials,
    /// The authentication of a wider rule of the file, for a TCP or UDP endpoint. It would replace
    /// the token that a TCP client needs even if the proxy port requires none.
    Access,
    /// The credentials and the allowlist, for a path outside of `protected-paths`.
    Protection,
    /// The allowlist, for one of the `open-paths`.
    Allowlist,
}

/// How a rule takes part in an [`EffectiveRule`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    File,
    /// A rule of the file without `inherit`, for clients that need a token. It decides the
    /// authentication even if it states none, so that no later rule can replace the token.
    FileWithTokens,
    /// A rule of the file that a rule without `inherit` hid below level 3. It grants no passthrough.
    WiderInFile,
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
        let layer = Layer { rule, role, omitted: Omitted::Nothing };
        match effective {
            Some(effective) => effective.push_layer(layer),
            None => *effective = Some(Self::new(layer)),
        }
    }

    #[inline]
    fn push_layer(&mut self, layer: Layer<'a>) {
        self.others.push(layer);
        self.adopt_grants(layer);
    }

    /// Keeps the layers that follow from replacing the token of the proxy port.
    pub(super) fn keep_tokens(&mut self) {
        let last = self.others.last_mut().unwrap_or(&mut self.first);
        last.role = Role::FileWithTokens;
        let last = *last;
        self.adopt_grants(last);
    }

    /// Returns the rules for the path of an HTTP request, given each rule's `protected-paths` and
    /// `open-paths`.
    #[inline]
    pub(crate) fn for_path(self, head: &RequestHead) -> Self {
        if !self.layers().any(|layer| layer.depends_on_path()) {
            return self;
        }
        self.omit(|layer| {
            if layer.rule.protected_paths.excludes(head) {
                Some(Omitted::Protection)
            } else {
                let has_networks = !layer.rule.networks.is_empty();
                (has_networks && layer.rule.has_open_path(head)).then_some(Omitted::Allowlist)
            }
        })
    }

    fn without_protection(&self, applies: impl Fn(&Layer<'a>) -> bool) -> Self {
        self.omit(|layer| applies(layer).then_some(Omitted::Protection))
    }

    /// Returns the rules for TCP and UDP. A pattern's password or login is omitted if it is only
    /// for HTTP, which `all_patterns` states for every pattern.
    pub(super) fn for_raw(&self, all_patterns: bool) -> Self {
        self.omit(|layer| {
            let is_http_only = all_patterns || layer.rule.http_only;
            if layer.is_closed() {
                None
            } else if layer.role == Role::WiderInFile {
                Some(Omitted::Access)
            } else {
                (is_http_only && !layer.rule.endpoint.is_single()).then_some(Omitted::Credentials)
            }
        })
    }

    #[cold]
    fn omit(&self, part: impl Fn(&Layer<'a>) -> Option<Omitted>) -> Self {
        let narrow =
            |layer: &Layer<'a>| Layer { omitted: part(layer).unwrap_or(layer.omitted), ..*layer };
        let mut narrowed = Self::new(narrow(&self.first));
        self.others.iter().for_each(|layer| narrowed.push_layer(narrow(layer)));
        narrowed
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
        let Layer { rule, role, .. } = layer;
        if role == Role::Replaced {
            return;
        }
        if layer.is_closed() {
            self.credentials = Some(layer);
            if !rule.has_exemptions() {
                self.exemptions = Some(layer);
            }
        }
        let decides = layer.states_access() && !self.blocks_public_access(layer)
            || role == Role::FileWithTokens;
        if decides {
            self.credentials.get_or_insert(layer);
        }
        if decides || rule.has_exemptions() {
            self.exemptions.get_or_insert(layer);
        }
        self.passthrough |= layer.passes_through();
    }

    /// Returns whether `layer` has an `access: public` that must not open the endpoint, because the
    /// file overrides it, or because it lies below a password that TCP and UDP omit.
    fn blocks_public_access(&self, layer: Layer<'a>) -> bool {
        let hides_credentials = |earlier: &Layer<'a>| {
            earlier.omitted == Omitted::Credentials && earlier.has_own_credentials()
        };
        matches!(layer.rule.authentication, Authentication::Public)
            && (layer.role == Role::BelowFile && !layer.rule.inherits()
                || self.layers().any(hides_credentials))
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
        let deciding = self.credentials.filter(|layer| layer.states_access());
        deciding.map_or(&Authentication::Token, |layer| &layer.rule.authentication)
    }

    /// Returns whether a rule has chosen the authentication, instead of following the proxy port.
    pub(crate) fn states_access(&self) -> bool {
        self.credentials.is_some_and(Layer::states_access)
    }

    /// Returns whether the rules decide the authentication, if only by keeping the port's token.
    pub(crate) const fn decides_authentication(&self) -> bool {
        self.credentials.is_some()
    }

    /// Returns whether clients need credentials, given whether the proxy port requires tokens.
    pub(crate) fn requires_credentials(&self, requires_tokens: bool) -> bool {
        self.authentication().is_required(requires_tokens || self.states_access())
    }

    /// Iterates over the rules whose credentials or allowlist do not apply to the path of this request.
    pub(crate) fn rules_for_other_paths(&self) -> impl Iterator<Item = &'a Rule> {
        let layers = self.applied_layers().filter(|layer| !layer.applies_allowlist());
        layers.map(|layer| layer.rule)
    }

    /// Returns whether a request that these rules admit has passed credentials or an allowlist, or
    /// has a grant. A TCP connection has no `head`.
    pub(crate) fn grants(&self, head: Option<&RequestHead>) -> bool {
        self.states_access()
            || self.applied_layers().any(|layer| layer.rule.has_allowlist())
            || self.rules_for_other_paths().next().is_some()
            || head.is_some_and(|head| self.has_public_path(head) || self.admits_preflight(head))
    }

    /// Returns whether the client has had to pass an allowlist.
    pub(crate) fn has_allowlist(&self) -> bool {
        self.allowlist_layers().any(|layer| layer.rule.has_allowlist())
    }

    fn allowlist_layers(&self) -> impl Iterator<Item = &Layer<'a>> {
        self.layers().filter(|layer| layer.applies_allowlist())
    }

    /// Returns the accounts that can log in, if a login is required.
    pub(crate) fn allow_list(&self) -> Option<&'a AllowList> {
        if let Authentication::Login(list) = self.authentication() { Some(list) } else { None }
    }

    /// Returns whether a request is a CORS preflight that needs no credentials.
    pub(crate) fn admits_preflight(&self, head: &RequestHead) -> bool {
        self.exemptions.is_some_and(|layer| layer.rule.admits_preflight(head))
    }

    /// Returns whether the path of a request needs no credentials.
    pub(crate) fn has_public_path(&self, head: &RequestHead) -> bool {
        self.exemptions.is_some_and(|layer| layer.rule.has_public_path(head))
    }

    pub(crate) const fn is_passthrough(&self) -> bool {
        self.passthrough
    }

    pub(super) fn is_passthrough_by_file(&self) -> bool {
        self.layers().any(|layer| layer.is_from_file() && layer.passes_through())
    }

    /// Returns whether a rule restricts methods or paths, which only HTTP requests have.
    pub fn needs_http(&self) -> bool {
        self.applied_layers().any(|layer| layer.rule.needs_http())
    }

    /// Returns whether a rule has an allowlist that a shared cache must not bypass.
    pub(crate) fn has_private_allowlist(&self) -> bool {
        self.allowlist_layers().any(|layer| layer.rule.has_private_allowlist())
    }

    /// Checks the client's address, which is `None` if it is unknown.
    pub(crate) fn check_client_address(
        &self,
        client: Option<IpAddr>,
    ) -> Result<(), Box<Violation>> {
        for layer @ Layer { rule, .. } in self.layers() {
            if layer.applies_allowlist() || rule.denies_address(client) {
                let blame = |rejection| Violation::new(rule, rule.address_key(client), rejection);
                rule.check_client_address(client).map_err(blame)?;
            }
        }
        Ok(())
    }

    /// Checks the addresses that an untrusted proxy has forwarded.
    pub(crate) fn check_forwarded_addresses(
        &self,
        forwarded: &ForwardedAddresses,
    ) -> Result<(), Box<Violation>> {
        match self.allowlist_layers().find(|layer| !layer.rule.allows_forwarded(forwarded)) {
            Some(layer) => {
                Err(Violation::new(layer.rule, "networks", (Reason::Forbidden, None)).into())
            }
            None => Ok(()),
        }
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

    /// Returns the conditions of these rules. `requires_token` is whether clients need a token
    /// unless a rule states other credentials, with the setting that requires it.
    pub(crate) fn audience(
        &self,
        is_http: bool,
        requires_token: Option<Source<'a>>,
    ) -> Audience<'a> {
        let mut audience = Audience::default();
        self.add_credentials(&mut audience, is_http, requires_token);
        for layer in self.layers() {
            layer.add_lists(&mut audience, is_http);
        }
        let mut refuse = |why| audience.require(Requirement::Impossible(why), self.first.source());
        let exempts_preflights = self.exemptions.is_some_and(|layer| layer.rule.cors_preflight);
        if !is_http && self.needs_http() {
            refuse("a rule restricts methods or paths, which only HTTP requests have");
        } else if !self.allows_any_method() && !exempts_preflights {
            refuse("the rules have no allowed method in common");
        }
        let is_partial = |layer: &Layer<'a>| is_http && layer.depends_on_path();
        if self.layers().any(|layer| layer.rule.deny_networks.iter().any(NetworkSet::is_everything))
        {
            refuse("a denylist blocks all addresses; its file may not have loaded");
        } else if !self.without_protection(is_partial).allows_any_address() {
            refuse("the rules leave no allowed address");
        }
        audience
    }

    /// Adds the credentials for the paths that the deciding rule protects, and then for the rest.
    fn add_credentials(
        &self,
        audience: &mut Audience<'a>,
        is_http: bool,
        requires_token: Option<Source<'a>>,
    ) {
        let mut rest = self.clone();
        let mut outside = Vec::new();
        loop {
            let deciding = rest.credentials.filter(|layer| layer.states_access());
            let source = deciding.map(Layer::source).or(requires_token);
            let Some(source) = source else { return };
            let requirement = match rest.authentication() {
                Authentication::Public => return audience.require(Requirement::Nothing, source),
                Authentication::Basic(users) if users.is_empty() => {
                    Requirement::Impossible("the rule requires a password, but has no users")
                }
                Authentication::Basic(users) => Requirement::Password(users),
                Authentication::Login(list) if is_http || !list.colleagues().is_empty() => {
                    Requirement::Login(list)
                }
                // A TCP client passes a login only with a token.
                Authentication::Token | Authentication::Login(_) => Requirement::Token,
                Authentication::Link(_) => Requirement::Impossible("only an agent has a link"),
            };
            let only = deciding.filter(|layer| is_http && layer.has_own_credentials());
            let only =
                only.map(|layer| &layer.rule.protected_paths).filter(|only| only.is_partial());
            let exempt = if is_http { rest.exempt_scope() } else { Scope::default() };
            let scope = Scope { only, outside: outside.clone(), ..exempt };
            audience.conditions.push(Condition { requirement, scope, source });
            let Some(only) = only else { return };
            outside.push(only);
            rest = rest.without_protection(|layer| {
                core::ptr::eq(&raw const layer.rule.protected_paths, only)
            });
        }
    }

    /// Returns the scope of all HTTP requests that no exemption covers.
    pub(crate) fn exempt_scope(&self) -> Scope<'a> {
        let Some(Layer { rule, .. }) = self.exemptions else { return Scope::default() };
        let exempts_preflights = rule.cors_preflight;
        Scope { public_paths: &rule.public_paths, exempts_preflights, ..Scope::default() }
    }

    /// Returns the wider rule whose exemptions those of `rule` replace, and the keys that are lost.
    pub(super) fn replaced_exemptions(&self, rule: &Rule) -> Option<(&'a Rule, &'static str)> {
        let mut layers = self.applied_layers().skip_while(|layer| *layer.rule != *rule).skip(1);
        let wider = layers.find(|layer| layer.states_access() || layer.rule.has_exemptions())?.rule;
        if rule.states_access() || !rule.has_exemptions() {
            None
        } else if !rule.public_paths.covers(&wider.public_paths) {
            Some((wider, "public-paths"))
        } else {
            (wider.cors_preflight && !rule.cors_preflight).then_some((wider, "cors-preflight"))
        }
    }

    fn allows_any_method(&self) -> bool {
        let mut listed = self.applied_layers().flat_map(|layer| &layer.rule.methods).peekable();
        listed.peek().is_none()
            || listed
                .any(|method| self.applied_layers().all(|layer| layer.rule.allows_method(method)))
    }

    fn allows_any_address(&self) -> bool {
        let allowed = self.allowlist_layers().map(|layer| layer.rule.networks.as_slice());
        let allowed: Vec<_> = allowed.filter(|sets| !sets.is_empty()).collect();
        let denied: Vec<_> = self.layers().flat_map(|layer| &layer.rule.deny_networks).collect();
        admit_any_address(&allowed, &denied)
    }

    /// Returns whether the clients of a fixed or public port are refused, because they have neither
    /// credentials nor an HTTP request.
    pub fn closes_ports(&self, requires_tokens: bool) -> bool {
        self.requires_credentials(requires_tokens) || self.needs_http()
    }

    pub(crate) fn has_rule_for_one_endpoint(&self) -> bool {
        self.layers().any(|layer| layer.rule.endpoint.is_single())
    }

    /// Returns whether any of the rules is for fewer than all endpoints.
    pub(crate) fn has_specific_rule(&self) -> bool {
        self.layers().any(|layer| layer.rule.endpoint.as_str() != "*")
    }

    /// Returns whether a rule of the management API applies.
    pub(crate) fn has_managed_rule(&self) -> bool {
        self.applied_layers().any(|layer| !layer.is_from_file())
    }

    /// Returns whether more than the denylist of the managed rule for `pattern` applies.
    pub(crate) fn has_managed_rule_for(&self, pattern: &EndpointPattern) -> bool {
        self.applied_layers().any(|layer| !layer.is_from_file() && layer.rule.endpoint == *pattern)
    }

    /// Returns whether a node of 0.1.6 below security level 3 would apply fewer of these rules.
    pub(crate) fn depends_on_unstated_inherit(&self) -> bool {
        let layers = self.applied_layers();
        let mut later =
            layers.skip_while(|layer| layer.rule.inheritance != Inheritance::Unstated).skip(1);
        later.any(|layer| match layer.rule.inheritance {
            Inheritance::Implied => false,
            Inheritance::Stated => layer.is_from_file(),
            Inheritance::Off | Inheritance::Unstated => true,
        })
    }

    /// Returns whether both have the same credentials, exemptions and passthrough.
    pub(super) fn has_same_grants(&self, other: &Self) -> bool {
        let exempting =
            |of: &Self| of.exemptions.map(|layer| layer.rule).filter(|rule| rule.has_exemptions());
        self.authentication() == other.authentication()
            && exempting(self) == exempting(other)
            && self.passthrough == other.passthrough
    }

    /// Returns a key of the managed `rule` that has no effect, because the file decides instead.
    pub(super) fn overridden_key(&self, rule: &Rule) -> Option<&'static str> {
        let file_decides_exemptions = self.exemptions.is_some_and(Layer::is_from_file);
        if rule.states_access()
            && self.credentials.is_none_or(Layer::is_from_file)
            && rule.authentication != *self.authentication()
        {
            Some(rule.credentials_key())
        } else if file_decides_exemptions && rule.only_public_paths().next().is_some() {
            Some("public-paths")
        } else if file_decides_exemptions && rule.cors_preflight {
            Some("cors-preflight")
        } else {
            (rule.passthrough && !self.passthrough).then_some("passthrough")
        }
    }
}

/// An agent's listener has only one rule.
impl<'a> From<&'a Rule> for EffectiveRule<'a> {
    fn from(rule: &'a Rule) -> Self {
        Self::new(Layer { rule, role: Role::File, omitted: Omitted::Nothing })
    }
}

impl<'a> Layer<'a> {
    const fn is_from_file(self) -> bool {
        matches!(self.role, Role::File | Role::FileWithTokens | Role::WiderInFile)
    }

    const fn passes_through(self) -> bool {
        self.rule.passthrough && !matches!(self.role, Role::BelowFile | Role::WiderInFile)
    }

    /// Returns whether the rule has a password, a login or a link.
    const fn has_own_credentials(self) -> bool {
        self.rule.authentication.is_required(false)
    }

    fn states_access(self) -> bool {
        self.rule.states_access()
            && match self.omitted {
                Omitted::Nothing | Omitted::Allowlist => true,
                Omitted::Credentials | Omitted::Protection => !self.has_own_credentials(),
                Omitted::Access => false,
            }
    }

    fn applies_allowlist(self) -> bool {
        self.role != Role::Replaced
            && !matches!(self.omitted, Omitted::Protection | Omitted::Allowlist)
    }

    /// Returns whether a part of the rule is omitted for some paths.
    const fn depends_on_path(self) -> bool {
        self.rule.protected_paths.is_partial() || !self.rule.open_paths.is_empty()
    }

    /// A managed rule without users stands for one that could not be decoded or merged. Its
    /// restrictions are unknown, so no other rule may admit anybody in its place.
    fn is_closed(self) -> bool {
        !self.is_from_file()
            && matches!(self.omitted, Omitted::Nothing | Omitted::Allowlist)
            && matches!(&self.rule.authentication, Authentication::Basic(users) if users.is_empty())
    }

    const fn source(self) -> Source<'a> {
        if self.is_from_file() {
            Source::FileRule(self.rule)
        } else {
            Source::ManagedRule(self.rule)
        }
    }

    fn add_lists(self, audience: &mut Audience<'a>, is_http: bool) {
        let Rule { networks, deny_networks, methods, paths, protected_paths, .. } = self.rule;
        let source = self.source();
        for set in deny_networks {
            audience.require(Requirement::Denylist(set), source);
        }
        if self.role == Role::Replaced {
            return;
        }
        if !networks.is_empty() {
            let only = Some(protected_paths).filter(|only| is_http && only.is_partial());
            let requirement = Requirement::Networks(networks);
            let public_paths = Some(&self.rule.open_paths).filter(|_| is_http).unwrap_or_default();
            let scope = Scope { only, public_paths, ..Scope::default() };
            audience.conditions.push(Condition { requirement, scope, source });
        }
        if !methods.is_empty() {
            audience.require(Requirement::Methods(methods), source);
        }
        if !paths.is_empty() {
            audience.require(Requirement::Paths(paths), source);
        }
    }
}

impl Violation {
    #[cold]
    fn new(rule: &Rule, key: &'static str, rejection: RuleRejection) -> Self {
        Self { rule: rule.endpoint.clone(), key, rejection }
    }
}
