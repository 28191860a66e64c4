//! Who can reach one public address, as a list of conditions that a client must meet
//! (`spec/management.md`).

use super::networks::{Differences, NetworkSet, is_allowlist};
use super::protected_paths::ProtectedPaths;
use super::summary::describe_audience;
use super::{PathPattern, PathSet, Rule, Users};
use crate::access::login::AllowList;
use crate::basics::prelude::*;
use crate::protocols::head::RequestHead;
use crate::protocols::protection::Restriction;
use http::Method;
use ipnet::IpNet;

/// The clients that meet all conditions. Without conditions, the audience is anyone.
#[derive(Clone, Default, Debug)]
pub(crate) struct Audience<'a> {
    pub(crate) conditions: Vec<Condition<'a>>,
}

/// A requirement, the requests to which it applies, and the setting behind it.
#[derive(Clone, Debug)]
pub(crate) struct Condition<'a> {
    pub(crate) requirement: Requirement<'a>,
    pub(crate) scope: Scope<'a>,
    pub(crate) source: Source<'a>,
}

/// What a client needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requirement<'a> {
    /// Nothing. The condition only records the grant that opens the address.
    Nothing,
    /// No client can meet the condition, for this reason.
    Impossible(&'static str),
    /// No client can meet the condition, because nobody has declared the endpoint public.
    Undeclared,
    /// The same on a trial server, which admits the clients on its own machine.
    Local,
    /// This endpoint is offline, and its next agent may declare it public.
    Declaration(&'a str),
    /// This endpoint is offline, and its next agent may ask for its public port.
    PortDeclaration(&'a str),
    Token,
    Certificate,
    Password(&'a Users),
    Login(&'a AllowList),
    /// A token of the user who exposes this TCP endpoint.
    Private(&'a str),
    /// The same, or the login of a user whom this endpoint's agents list.
    Colleagues(&'a str),
    /// The password, login or private link of this endpoint's agents.
    AgentCredentials(&'a str),
    /// The allowlist of this endpoint's agents.
    AgentNetworks(&'a str),
    Networks(&'a [NetworkSet]),
    Denylist(&'a NetworkSet),
    Methods(&'a [Method]),
    Paths(&'a PathSet),
}

/// The HTTP requests to which a condition applies. The default is all.
#[derive(Clone, Default, Debug)]
pub(crate) struct Scope<'a> {
    /// The paths to which the condition is limited.
    pub(crate) only: Option<&'a ProtectedPaths>,
    /// The paths that need the credentials of another rule instead.
    pub(crate) outside: Vec<&'a ProtectedPaths>,
    pub(crate) public_paths: &'a PathSet,
    pub(crate) exempts_preflights: bool,
}

/// Where a condition comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    FileRule(&'a Rule),
    ManagedRule(&'a Rule),
    /// Anything else, such as a configuration key or a flag.
    Other(&'static str),
}

/// Compares audiences. Many endpoints can share one long list of users or networks, so each pair of
/// such lists is compared only once.
#[derive(Default, Debug)]
pub(crate) struct Comparer {
    has_no_new_users: BTreeMap<[usize; 2], bool>,
    networks: Differences,
}

impl<'a> Audience<'a> {
    /// Adds a condition for all requests.
    pub(crate) fn require(&mut self, requirement: Requirement<'a>, source: Source<'a>) {
        self.conditions.push(Condition { requirement, scope: Scope::default(), source });
    }

    pub(crate) fn has(&self, is_match: impl Fn(Requirement<'a>) -> bool) -> bool {
        self.conditions.iter().any(|condition| is_match(condition.requirement))
    }

    /// Returns the first condition that refuses every client, if there is one.
    pub(crate) fn obstacle(&self) -> Option<&Condition<'a>> {
        let mut conditions = self.conditions.iter();
        conditions.find(|condition| condition.is_refusal() && condition.scope.is_everything())
    }

    pub(crate) fn is_nobody(&self) -> bool {
        self.obstacle().is_some()
    }

    /// Keeps only the conditions that apply to the path of a request.
    pub(crate) fn restrict_to_path(&mut self, head: &RequestHead) {
        self.conditions.retain_mut(|condition| {
            if let Requirement::Paths(allowed) = condition.requirement {
                condition.requirement = Requirement::Impossible("the path is not allowed");
                return !allowed.matches(head);
            }
            let applies = condition.scope.includes(head);
            let exempts_preflights = condition.scope.exempts_preflights;
            condition.scope = Scope { exempts_preflights, ..Scope::default() };
            applies
        });
    }

    /// Returns the kinds of restriction that the server enforces.
    pub(crate) fn restrictions(&self) -> Vec<Restriction> {
        let has = |kind| self.has(|requirement| requirement.restriction() == Some(kind));
        let applies = |kind: &Restriction| {
            if *kind == Restriction::Blocked {
                self.is_nobody()
            } else if *kind == Restriction::PublicPaths {
                self.has_public_paths()
            } else {
                has(*kind)
            }
        };
        Restriction::ALL.iter().copied().filter(applies).collect()
    }

    /// Returns the first condition that keeps a typical path of a pattern from being public.
    pub(super) fn gate_at(&self, path: &PathPattern) -> Option<&Condition<'a>> {
        let head = path.sample_request();
        self.conditions.iter().find(|condition| {
            if let Requirement::Paths(allowed) = condition.requirement {
                return !allowed.matches(&head);
            }
            condition.is_gate() && condition.scope.includes(&head)
        })
    }

    /// Returns whether the server admits only some clients, except on a path that admits anyone.
    fn has_public_paths(&self) -> bool {
        let mut gates = self.conditions.iter().filter(|condition| condition.is_gate()).peekable();
        if gates.peek().is_none() || gates.any(|gate| gate.scope.covers_all_paths()) {
            return false;
        }
        // Patterns are nested or disjoint, so a path that several lists share is in one of them.
        let listed = self.conditions.iter().flat_map(|condition| {
            if let Requirement::Paths(allowed) = condition.requirement {
                allowed.iter()
            } else {
                condition.scope.public_paths.iter()
            }
        });
        let unlisted = PathPattern::parse("/*");
        unlisted.iter().chain(listed).any(|path| self.gate_at(path).is_none())
    }

    /// Describes the audience in a few words, such as `password + some networks`.
    pub(crate) fn summary(&self) -> String {
        if self.is_nobody() {
            // No declaration of a future agent can change that.
            return describe_audience(&[Restriction::Blocked], false);
        }
        let mut restrictions = self.restrictions();
        // A rule without users refuses the same clients as a missing declaration.
        for refusal in self.conditions.iter().filter(|condition| condition.is_refusal()) {
            restrictions.push(Restriction::Undeclared);
            if !refusal.scope.covers_all_paths() {
                restrictions.push(Restriction::PublicPaths);
            }
        }
        // Reports list denylists separately, so a change of bans leaves the summary as it was.
        restrictions.retain(|kind| *kind != Restriction::Denylist);
        if self.has(|requirement| {
            matches!(requirement, Requirement::Private(_) | Requirement::Colleagues(_))
        }) {
            restrictions.push(Restriction::Private);
        }
        if self.has(|requirement| matches!(requirement, Requirement::AgentNetworks(_))) {
            restrictions.push(Restriction::Networks);
        }
        let by_agent =
            self.has(|requirement| matches!(requirement, Requirement::AgentCredentials(_)));
        let mut text = describe_audience(&restrictions, by_agent);
        if self.has(|requirement| matches!(requirement, Requirement::Declaration(_))) {
            text += ", if its agent is public";
        }
        if self.has(|requirement| matches!(requirement, Requirement::PortDeclaration(_))) {
            text += ", if its agent has --public-port";
        }
        text
    }

    fn denylists(&self) -> impl Iterator<Item = &'a NetworkSet> {
        self.conditions.iter().filter_map(|condition| {
            if let Requirement::Denylist(set) = condition.requirement { Some(set) } else { None }
        })
    }
}

impl Condition<'_> {
    const fn is_refusal(&self) -> bool {
        matches!(self.requirement, Requirement::Impossible(_) | Requirement::Undeclared)
    }

    fn is_gate(&self) -> bool {
        self.requirement.restriction().is_some_and(Restriction::is_gate)
    }

    /// Returns whether this is a token, password or login that the server checks.
    pub(crate) const fn is_rule_credential(&self) -> bool {
        matches!(
            self.requirement,
            Requirement::Token | Requirement::Password(_) | Requirement::Login(_)
        )
    }
}

impl Requirement<'_> {
    fn restriction(self) -> Option<Restriction> {
        match self {
            Self::Undeclared => Some(Restriction::Undeclared),
            Self::Local => Some(Restriction::Local),
            Self::Token => Some(Restriction::Token),
            Self::Certificate => Some(Restriction::Certificate),
            Self::Password(_) => Some(Restriction::Password),
            Self::Login(_) | Self::Colleagues(_) => Some(Restriction::Login),
            Self::Networks(list) => is_allowlist(list).then_some(Restriction::Networks),
            Self::Denylist(_) => Some(Restriction::Denylist),
            Self::Methods(_) | Self::Paths(_) => Some(Restriction::Requests),
            Self::Nothing
            | Self::Impossible(_)
            | Self::Declaration(_)
            | Self::PortDeclaration(_)
            | Self::Private(_)
            | Self::AgentCredentials(_)
            | Self::AgentNetworks(_) => None,
        }
    }

    /// Describes what an audience gains when the requirement is relaxed but not removed.
    pub(crate) const fn relaxation(self) -> &'static str {
        match self {
            Self::Password(_) => "other users or paths",
            Self::Login(_) => "other accounts or paths",
            Self::Networks(_) => "other networks or paths",
            Self::Denylist(_) => "fewer denied networks",
            Self::Methods(_) => "other methods",
            Self::Declaration(_)
            | Self::PortDeclaration(_)
            | Self::Private(_)
            | Self::Colleagues(_)
            | Self::AgentCredentials(_)
            | Self::AgentNetworks(_) => "another agent",
            Self::Nothing
            | Self::Impossible(_)
            | Self::Undeclared
            | Self::Local
            | Self::Token
            | Self::Certificate
            | Self::Paths(_) => "other paths",
        }
    }
}

impl Scope<'_> {
    pub(crate) const fn is_everything(&self) -> bool {
        self.covers_all_paths() && !self.exempts_preflights
    }

    const fn covers_all_paths(&self) -> bool {
        self.only.is_none() && self.outside.is_empty() && self.public_paths.is_empty()
    }

    fn includes(&self, head: &RequestHead) -> bool {
        self.only.is_none_or(|only| !only.excludes(head))
            && self.outside.iter().all(|other| other.excludes(head))
            && !self.public_paths.matches(head)
    }

    /// Returns whether this scope certainly includes every request of `other`.
    fn covers(&self, other: &Self) -> bool {
        let is_outside = |paths| other.outside.iter().any(|wider| wider.covers(paths));
        self.only.is_none_or(|own| other.only.is_some_and(|only| own.covers(only)))
            && self.outside.iter().copied().all(is_outside)
            && other.public_paths.covers(self.public_paths)
            && (other.exempts_preflights || !self.exempts_preflights)
    }
}

impl Comparer {
    /// Returns a condition of `old` that the clients of `new` need not meet. If there is none, every
    /// client of `new` is also a client of `old`.
    pub(crate) fn lost_condition<'o, 'a>(
        &mut self,
        old: &'o Audience<'a>,
        new: &Audience<'_>,
    ) -> Option<&'o Condition<'a>> {
        if new.is_nobody() {
            return None;
        }
        old.obstacle().or_else(|| old.conditions.iter().find(|one| !self.is_implied(one, new)))
    }

    /// Returns up to `limit` of the networks that `old` denies, and `new` does not deny completely.
    pub(crate) fn unbanned(
        &mut self,
        old: &Audience<'_>,
        new: &Audience<'_>,
        limit: usize,
    ) -> Vec<IpNet> {
        let lists = old.denylists().flat_map(|set| self.unbanned_in(set, new, limit));
        lists.collect::<BTreeSet<_>>().into_iter().take(limit).collect()
    }

    fn unbanned_in(&mut self, old: &NetworkSet, new: &Audience<'_>, limit: usize) -> Vec<IpNet> {
        self.networks.uncovered(old, new.denylists().collect(), limit)
    }

    fn is_implied(&mut self, old: &Condition<'_>, new: &Audience<'_>) -> bool {
        if let Requirement::Denylist(set) = old.requirement {
            return self.unbanned_in(set, new, 1).is_empty();
        }
        matches!(old.requirement, Requirement::Nothing)
            || new.conditions.iter().any(|condition| {
                (condition.is_refusal() || self.implies(condition.requirement, old.requirement))
                    && condition.scope.covers(&old.scope)
            })
    }

    fn implies(&mut self, new: Requirement<'_>, old: Requirement<'_>) -> bool {
        use Requirement::{
            AgentCredentials, AgentNetworks, Certificate, Colleagues, Declaration, Local, Login,
            Methods, Networks, Password, Paths, PortDeclaration, Private, Token,
        };
        match (new, old) {
            // A token also passes a login.
            (Token | Private(_), Token | Login(_))
            | (Certificate, Certificate)
            | (Local, Local) => true,
            (Password(new), Password(old)) => {
                let key = [new.allocation_id(), old.allocation_id()];
                *self.has_no_new_users.entry(key).or_insert_with(|| new.is_subset_of(old))
            }
            (Login(new), Login(old)) => new.is_subset_of(old),
            (Declaration(new), Declaration(old))
            | (PortDeclaration(new), PortDeclaration(old))
            | (Private(new), Private(old))
            | (Private(new) | Colleagues(new), Colleagues(old))
            | (AgentCredentials(new), AgentCredentials(old))
            | (AgentNetworks(new), AgentNetworks(old)) => new == old,
            (Networks(new), Networks(old)) => new
                .iter()
                .all(|set| self.networks.uncovered(set, old.iter().collect(), 1).is_empty()),
            (Methods(new), Methods(old)) => new.iter().all(|method| old.contains(method)),
            (Paths(new), Paths(old)) => old.covers(new),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_with_public_paths_is_summarized_as_neither_open_nor_closed() {
        let public_paths = PathSet::from_iter(PathPattern::parse("/hook"));
        let source = Source::Other("test");
        for requirement in [Requirement::Impossible("no users"), Requirement::Undeclared] {
            let scope = Scope { public_paths: &public_paths, ..Scope::default() };
            let mut audience = Audience::default();
            audience.conditions.push(Condition { requirement, scope, source });
            assert_eq!(audience.summary(), "nobody, except on some paths");
        }
    }
}
