//! Decides which replicas may get a call, if its endpoint has a standby or a sticky agent.
//!
//! Load balancing then chooses only among the tunnels of those replicas, so that neither distance
//! nor load moves a client. The decision ignores all that differs between workers in a healthy
//! cluster, such as ejections and the suspicion of a tunnel. The request names its [`Recipient`],
//! which binds the owning node and tells a retry what has failed.

use super::Attempt;
use super::usability::Signals;
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::reason::{Reason, Retry};
use crate::basics::seed::{Rng, fnv1a, splitmix64};
use crate::basics::time::Instant;
use crate::basics::varint::{to_u64, to_usize};
use crate::node::message::PendingCall;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules;
use crate::protocols::replica::{self, Recipient, Replica};
use crate::routing::{Condition, FailedAttempt, Failure, ReplicaSet, Target, Upstream};
use core::cmp::Reverse;

/// The routes among which load balancing may choose for one attempt.
#[derive(Debug)]
pub(super) struct Group {
    members: Vec<Candidate>,
    /// The targets of the members, each weighted by its number of members.
    pub(super) upstreams: Vec<Upstream>,
    is_retry: bool,
}

/// A route to one replica.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    target: Target,
    /// `None` stands for all replicas of a node that has not listed them.
    replica: Option<Replica>,
    condition: Condition,
}

/// The order in which replicas of the same condition get calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Tier {
    Primary,
    /// The replicas of a node that has not listed them, which may include a standby.
    Unlisted,
    Standby,
}

impl Group {
    /// Returns the group for a call's next attempt, or `None` if the call must wait for routes.
    /// Removes the earlier failures from `pending` and `attempt` if none concerns the group.
    #[cold]
    pub(super) fn choose(
        listed: &ReplicaSet,
        pending: &mut PendingCall,
        attempt: &mut Attempt,
        signals: &Signals<'_>,
        may_wait: bool,
    ) -> Option<Self> {
        let fields = &pending.head.fields;
        let recipient = Recipient::from_headers(fields);
        let mut candidates = list_candidates(listed, fields, signals);
        if signals.is_forwarded && recipient.is_some() {
            candidates.retain(|candidate| candidate.is_among(recipient));
        }
        let client = sticky_client(&candidates, fields);
        let preferred = best_of(&candidates, client);
        let tried = pending.tried;
        let is_open = |one: &Candidate| !one.has_failed(recipient, tried, &attempt.refused_at);
        let mut members: Vec<_> = preferred.iter().copied().filter(is_open).collect();
        let failure = attempt.previous_failure.map(Reason::retry);
        // A replica that is missing from a node may have moved. A replica that has lost a tunnel
        // may have lost all, which would cost the call its only retry. New routes settle both.
        let is_in_doubt = if members.is_empty() {
            matches!(failure, Some(Retry::Stale | Retry::Leaving))
        } else {
            matches!(failure, Some(Retry::Lost | Retry::Silent))
                && members.iter().all(|member| member.is_named_by(recipient))
        };
        let is_in_doubt = is_in_doubt || prefers_departed(listed, &preferred, client, signals.now);
        if is_in_doubt && may_wait && !signals.is_forwarded {
            // The control plane holds a call only if its route has proved stale.
            let place = tried.map_or(NO_TARGET, |tried| tried.place);
            pending.tried = Some(FailedAttempt { place, failure: Failure::Stale });
            return None;
        }
        // A replica that is merely full keeps its clients.
        if members.is_empty() && !matches!(failure, Some(Retry::Full | Retry::Busy)) {
            candidates.retain(is_open);
            members = best_of(&candidates, client);
        }
        if members.is_empty() {
            // Load balancing decides whether a target that has failed gets another attempt.
            members = preferred;
        } else {
            pending.tried = None;
            attempt.refused_at.clear();
        }
        let upstreams = members.chunk_by(|one, next| one.target == next.target).filter_map(|all| {
            let weight = u32::try_from(all.len()).unwrap_or(u32::MAX);
            Some(Upstream { place: all.first()?.target, weight })
        });
        let upstreams = upstreams.collect();
        Some(Self { members, upstreams, is_retry: tried.is_some() })
    }

    /// Returns the recipient of an attempt that goes to `target`.
    ///
    /// A node with several members balances the first attempt itself. A retry names one replica, so
    /// that each further refusal rules out a replica.
    pub(super) fn recipient_at(&self, target: Target, rng: &mut Rng) -> Recipient {
        let members = self.members.iter().filter(|member| member.target == target);
        let replicas: Vec<_> = members.filter_map(|member| member.replica).collect();
        let index = if replicas.len() > 1 { rng.below(to_u64(replicas.len())) } else { 0 };
        match replicas.get(to_usize(index)) {
            Some(replica) if replicas.len() == 1 || self.is_retry => Recipient::Replica(*replica),
            Some(replica) if replica.role.standby => Recipient::AnyStandby,
            Some(_) | None => Recipient::AnyPrimary,
        }
    }

    /// Returns whether all members lead to the same replica.
    pub(super) fn has_one_replica(&self) -> bool {
        let first = self.members.first().and_then(|member| member.replica);
        first.is_some() && self.members.iter().all(|member| member.replica == first)
    }
}

impl Candidate {
    /// Returns a key that is lowest for the best candidate. A sticky `client` ranks each replica
    /// apart.
    fn rank(self, client: Option<u64>) -> (Condition, Tier, Reverse<Option<(u64, u64)>>) {
        let score = client.and_then(|client| self.score(client));
        (self.condition, self.tier(), Reverse(score))
    }

    fn tier(self) -> Tier {
        match self.replica {
            Some(replica) if replica.role.standby => Tier::Standby,
            Some(_) => Tier::Primary,
            None => Tier::Unlisted,
        }
    }

    /// Returns the weight in rendezvous hashing (Thaler and Ravishankar, 1998). All nodes must
    /// compute the same value, so `spec/routing.md` defines it.
    fn score(self, client: u64) -> Option<(u64, u64)> {
        let Replica { name, run, .. } = self.replica?;
        Some((splitmix64(client ^ name), splitmix64(client ^ run)))
    }

    fn is_among(self, recipient: Option<Recipient>) -> bool {
        self.replica.zip(recipient).is_some_and(|(replica, recipient)| recipient.includes(replica))
    }

    fn is_named_by(self, recipient: Option<Recipient>) -> bool {
        self.replica.is_some_and(|replica| recipient == Some(Recipient::Replica(replica)))
    }

    /// Returns whether an attempt of the call has failed on this route. A failure at another node
    /// says nothing about that node's other replicas.
    fn has_failed(
        self,
        recipient: Option<Recipient>,
        tried: Option<FailedAttempt>,
        refused_at: &[FailedAttempt],
    ) -> bool {
        let is_here = |failed: &FailedAttempt| failed.place == self.target;
        if !self.target.is_remote() || self.replica.is_none() {
            return tried.iter().chain(refused_at).any(is_here);
        }
        let is_gone = refused_at.iter().any(|one| is_here(one) && one.failure == Failure::Stale);
        is_gone && self.is_among(recipient)
            || tried.as_ref().is_some_and(is_here) && self.is_named_by(recipient)
    }
}

/// Returns the routes that the worker can use, except to replicas that have refused the call.
fn list_candidates(listed: &ReplicaSet, fields: &Fields, signals: &Signals<'_>) -> Vec<Candidate> {
    let refusals: Vec<_> = replica::refusals(fields).collect();
    let mut candidates = Vec::new();
    for &upstream in signals.route.upstreams {
        let target = upstream.place;
        let usability = signals.usability(upstream);
        if usability.path.is_none() {
            continue;
        }
        let is_reached = !target.is_remote()
            || usability.reaches_agent()
            || signals.serves_while_leaving(upstream);
        let path = if is_reached { Condition::Responsive } else { Condition::Silent };
        let routes = listed.at(target);
        if routes.is_empty() {
            let condition = Condition::of(signals.route.advertisement(target)).max(path);
            candidates.push(Candidate { target, replica: None, condition });
        }
        for route in routes.iter().filter(|route| !refusals.contains(&route.replica)) {
            let condition = route.condition.max(path);
            candidates.push(Candidate { target, replica: Some(route.replica), condition });
        }
    }
    candidates
}

/// Returns the hash of the client's address, if a usable replica is sticky.
fn sticky_client(candidates: &[Candidate], fields: &Fields) -> Option<u64> {
    let best = candidates.iter().map(|candidate| candidate.condition).min()?;
    let usable = candidates.iter().filter(|candidate| candidate.condition == best);
    if !usable.filter_map(|candidate| candidate.replica).any(|replica| replica.role.sticky) {
        return None;
    }
    Some(match rules::client_ip(fields) {
        Some(IpAddr::V4(address)) => fnv1a(&address.octets()),
        Some(IpAddr::V6(address)) => fnv1a(&address.octets()),
        None => 0,
    })
}

/// Returns whether a replica that has just lost its last route ranks before the `preferred` ones.
fn prefers_departed(
    listed: &ReplicaSet,
    preferred: &[Candidate],
    client: Option<u64>,
    now: Instant,
) -> bool {
    let Some(best) = preferred.first() else { return false };
    listed.departed.iter().any(|&(replica, until)| {
        let departed = Candidate { replica: Some(replica), ..*best };
        now < until && departed.rank(client) < best.rank(client)
    })
}

/// Returns the candidates that share the first rank.
fn best_of(candidates: &[Candidate], client: Option<u64>) -> Vec<Candidate> {
    let rank = |candidate: &Candidate| candidate.rank(client);
    let best = candidates.iter().map(rank).min();
    candidates.iter().filter(|candidate| Some(rank(candidate)) == best).copied().collect()
}

/// No node has this instance ID.
const NO_TARGET: Target = Target::Node(InstanceId(0));

#[cfg(test)]
mod tests;
