//! Revocations in a run, which the operator adds and removes through the admin API.

use super::{Instance, Run, at};
use crate::actors::{Answer, Operator, Query, Request};
use crate::case::{Fault, Member, Role, Span};
use core::time::Duration;
use http::Method;
use pico_core::Instant;
use pico_core::auth::{Revocation, Revoked, TokenName};
use pico_core::internal::records::{Kind, Record};
use pico_core::internal::revocations::CLOCK_SKEW;
use serde_json::Value;

/// A record of one revocation of an agent's tokens.
#[derive(Clone, Debug)]
pub struct RevocationRecord {
    /// The agent whose tokens were revoked.
    pub who: Member,
    /// When the operator first sent the request.
    pub at: Instant,
    /// When the agent gets a new token.
    pub until: Instant,
    /// The request target, if the operator has yet to remove the revocation.
    removal: Option<String>,
}

/// A change of the revocations that a node has confirmed to the operator.
#[derive(Clone, Debug)]
pub struct Confirmation<'a> {
    /// The request and its response.
    pub query: &'a Query,
    /// When the response arrived.
    pub at: Instant,
    /// The node that responded.
    pub node: &'a Instance,
    /// The revocations that were added or removed.
    pub revocations: Vec<Revocation>,
    /// Whether the node has reported the change as stored.
    pub is_stored: bool,
}

impl Run {
    /// Returns the token revocations so far.
    pub fn revocations(&self) -> &[RevocationRecord] {
        &self.revocations
    }

    /// Returns the operator's requests so far.
    pub fn queries(&self) -> &[Query] {
        let operator = self.instances.of(Role::Operator).next();
        operator.map_or(&[], |it| self.world.host::<Operator>(it.machines[0]).queries())
    }

    /// Returns the node that received a request, if the operator could connect.
    pub fn receiver(&self, query: &Query) -> Option<&Instance> {
        let mut nodes = self.instances.of(Role::Node).filter(|node| node.member.at == query.to);
        nodes.find(|node| query.connected.is_some_and(|at| node.ran_within(at, at)))
    }

    /// Returns the confirmed changes of the revocations so far.
    pub fn confirmations(&self) -> Vec<Confirmation<'_>> {
        let queries = if self.revocations.is_empty() { &[] } else { self.queries() };
        let is_confirmed = |query: &&Query| {
            query.method != Method::GET && matches!(query.answer, Answer::Said(200, _))
        };
        let confirmation = |query| {
            let Query { body, ended, .. }: &Query = query;
            let added = core::slice::from_ref(body);
            let changed = body["removed"].as_array().map_or(added, Vec::as_slice);
            let revocations = changed.iter().map(parse_revocation).collect::<Option<_>>()?;
            let (node, is_stored) = (self.receiver(query)?, body["stored"].as_bool()?);
            Some(Confirmation { query, at: (*ended)?, node, revocations, is_stored })
        };
        let confirmed = queries.iter().filter(is_confirmed);
        confirmed.map(|it| confirmation(it).expect("a confirmation has all fields")).collect()
    }

    /// Returns the revocations in a node's records, except those that were removed.
    pub fn revocations_at(&self, node: &Instance) -> Vec<Revocation> {
        let records =
            self.node(node).into_iter().flat_map(|it| it.records().iter(Kind::REVOCATION));
        let active = records.filter(|record| record.value.is_some());
        active.filter_map(|Record { key, .. }| Revocation::from_key(key)).collect()
    }

    /// Returns whether `revocation` applies to all tokens that an agent has received. A node whose
    /// clock is late revokes only the tokens that were issued up to its own time.
    pub fn covers(&self, revocation: &Revocation, agent: Member) -> bool {
        revocation.name.without_issuer().text() == agent.name()
            && self.issued.get(&agent).is_some_and(|issued| *issued <= u64::from(revocation.at))
    }

    /// Returns an upper bound on the error of any node's wall clock.
    pub fn clock_error(&self) -> Duration {
        let shape = &self.case.shape;
        let nodes = || (0..shape.nodes).map(|at| Member { role: Role::Node, at });
        let jumps = self.case.faults.iter().filter_map(|fault| {
            let Fault::WrongDate { who, by, .. } = fault else { return None };
            nodes().any(|node| shape.selects(who, node)).then_some(by.0)
        });
        jumps.fold(shape.clock_skew.0, Duration::saturating_add)
    }

    /// Makes the operator revoke an agent's tokens. Returns when the agent gets a new token, or
    /// `None` if the case does not use tokens.
    pub(super) fn revoke(
        &mut self,
        who: Member,
        back: Option<Span>,
        removed: bool,
    ) -> Option<Instant> {
        if who.role != Role::Agent || !self.requires_tokens() {
            return None;
        }
        // Every other revocation names the issuer, and can then spread only as a record.
        let issuer = if self.revocations.len().is_multiple_of(2) { "&issuer=-" } else { "" };
        let path = revocation_path(who) + issuer;
        let (now, heal) = (self.world.now(), at(self.case.heal));
        let until = back.map_or(heal, |back| (now + back.0).min(heal));
        let removal = removed.then(|| path.clone());
        self.revocations.push(RevocationRecord { who, at: now, until, removal });
        self.request(Request {
            method: Method::POST,
            path,
            retry_for: until.since(now),
            ..Request::default()
        });
        Some(until)
    }

    /// Gives an agent a new token, and makes the operator remove the revocations that the case
    /// marks as `removed`.
    pub(super) fn reinstate(&mut self, agent: Member) {
        let own = self.revocations.iter_mut().filter(|it| it.who == agent);
        for path in own.filter_map(|it| it.removal.take()).collect::<Vec<_>>() {
            self.remove_revocation(path);
        }
        self.issue_token(agent);
    }

    /// Replaces new tokens that are revoked too, because a request was delayed or a node's clock
    /// was ahead. After `heal`, removes the revocations that are too far ahead to wait for.
    pub(super) fn replace_revoked_tokens(&mut self) {
        let now = self.world.now();
        let mut agents: Vec<_> = self.revocations.iter().map(|it| it.who).collect();
        agents
            .retain(|agent| self.revocations.iter().all(|it| it.who != *agent || it.until <= now));
        for agent in agents {
            let nodes = self.instances.of(Role::Node).filter(|node| node.is_alive());
            let all = nodes.flat_map(|node| self.revocations_at(node));
            let latest = all.filter(|it| self.covers(it, agent)).map(|it| it.at).max();
            let Some(latest) = latest.map(u64::from) else { continue };
            if latest <= self.unix() {
                self.issue_token(agent);
            } else if latest > self.unix() + CLOCK_SKEW && now >= at(self.case.heal) {
                self.remove_postdated(agent);
            }
        }
    }

    /// Makes the operator remove an agent's revocations, which a clock that was ahead has postdated.
    fn remove_postdated(&mut self, agent: Member) {
        let is_pending = |path: &String| {
            let last = self.queries().iter().rfind(|it| it.path == *path);
            last.is_some_and(|it| self.world.now().since(it.began) < REMOVE_FOR)
        };
        let postdated = self.queries().iter().filter(|it| {
            it.method == Method::POST
                && it.path.split('&').next() == Some(revocation_path(agent).as_str())
        });
        if let Some(path) = postdated.map(|it| it.path.clone()).find(|path| !is_pending(path)) {
            self.remove_revocation(path);
        }
    }

    fn remove_revocation(&mut self, path: String) {
        let (method, retry_for) = (Method::DELETE, REMOVE_FOR);
        self.request(Request { method, path, retry_for, ..Request::default() });
    }

    /// Returns how long after `heal` wrong clocks can keep a new token from being accepted: a fast
    /// clock revokes tokens of the future, and a slow clock rejects a new token as postdated.
    pub(crate) fn reinstatement_delay(&self) -> Duration {
        let revokes = self.case.faults.iter().any(|fault| matches!(fault, Fault::Revoke { .. }));
        let error = if revokes { self.clock_error() } else { Duration::ZERO };
        2 * error.min(Duration::from_secs(CLOCK_SKEW))
    }

    /// Makes the operator send a request, if the case has an operator.
    pub(super) fn request(&mut self, request: Request) {
        let operator = self.instances.of(Role::Operator).next().map(|it| it.machines[0]);
        if let Some(operator) = operator {
            self.world.send(operator, request);
        }
    }
}

fn revocation_path(agent: Member) -> String {
    format!("/revocations?subject={}", agent.name())
}

/// Parses a subject's revocation in a response of the admin API.
pub fn parse_revocation(json: &Value) -> Option<Revocation> {
    let time = |field: &str| u32::try_from(json[field].as_u64()?).ok();
    let mut name = TokenName::new(json["name"].as_str()?);
    if let Some(issuer) = json["issuer"].as_str() {
        name = name.with_issuer(&TokenName::new(issuer));
    }
    Some(Revocation { of: Revoked::Subject, name, at: time("at")?, until: time("until")? })
}

/// How long the operator retries the removal of a revocation.
const REMOVE_FOR: Duration = Duration::from_secs(5);
