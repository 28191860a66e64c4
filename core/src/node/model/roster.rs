//! The known nodes that do not respond (`spec/admin.md`).
//!
//! This is the only definition of a missing node. Warnings, problems, the completeness of usage and
//! the results of cluster-wide queries all use it.

use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::departures;
use crate::cluster::gossip::{self, Member, State, View};
use crate::cluster::management::usage::Watermark;
use crate::cluster::records;

/// Which of the nodes that one node knows are missing.
#[derive(Default, Debug)]
pub(in crate::node) struct Roster {
    pub(in crate::node) missing: Vec<MissingNode>,
    /// Whether the node should be part of a cluster, but reaches no other node.
    pub(in crate::node) is_isolated: bool,
    /// The members that gossip lists as suspect or dead, but that have restarted or been forgotten.
    retired: BTreeSet<InstanceId>,
}

/// A node that may be running without this node's changes, and may have changes of its own.
#[derive(Clone, Debug)]
pub(in crate::node) struct MissingNode {
    /// The node's ID, or the address of a seed.
    pub(in crate::node) name: String,
    pub(in crate::node) address: String,
    pub(in crate::node) absence: Absence,
    /// When the absence began, unless that was before this process started.
    pub(in crate::node) since: Option<Instant>,
}

/// How a node is missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::node) enum Absence {
    /// Gossip suspects the node.
    Suspect,
    /// Gossip reaches the node, but this node's TCP connections do not.
    Unreachable,
    /// The node has stopped responding without leaving.
    Dead,
    /// No node answers at this entry of `cluster.join`, and gossip lists none there.
    SilentSeed,
}

impl Roster {
    /// Finds the missing nodes in gossip, and in the stored watermarks, which outlast a restart.
    /// `unreachable_since` returns since when requests to a live member have been failing.
    pub(in crate::node) fn new(
        gossip: &gossip::Machine,
        records: &records::Machine,
        unreachable_since: impl Fn(InstanceId) -> Option<Instant>,
    ) -> Self {
        let mut roster = Self::default();
        let occupants = occupants(gossip);
        for View { member, since, .. } in gossip.views() {
            let (absence, since) = match (member.state, unreachable_since(member.boot)) {
                (State::Alive | State::Leaving, Some(since)) => (Absence::Unreachable, since),
                (State::Alive | State::Leaving, None) | (State::Left, _) => continue,
                // A node that only this node cannot reach refutes one suspicion after another.
                (State::Suspect, Some(failing)) if failing + SILENCE <= since => {
                    (Absence::Unreachable, failing)
                }
                (State::Suspect, failing) => {
                    (Absence::Suspect, since.min(failing.unwrap_or(since)))
                }
                (State::Dead, _) => (Absence::Dead, since),
            };
            let name = String::from(member.id.as_str());
            let address = member.addr.to_string();
            let is_replaced =
                occupants.get(&address).is_some_and(|occupant| occupant.boot != member.boot);
            let is_forgotten =
                absence == Absence::Dead && departures::has_departed(records, &address, &name);
            if absence != Absence::Unreachable && is_replaced || is_forgotten {
                roster.retired.insert(member.boot);
            } else {
                roster.missing.push(MissingNode { name, address, absence, since: Some(since) });
            }
        }
        for Watermark { node: name, address, .. } in Watermark::all(records) {
            let is_member = occupants.contains_key(&address)
                || gossip.members().chain([gossip.me()]).any(|member| member.id.as_str() == name);
            if !is_member && !departures::has_departed(records, &address, &name) {
                let absence = Absence::Dead;
                roster.missing.push(MissingNode { name, address, absence, since: None });
            }
        }
        roster
    }

    /// Adds a seed that has never answered, unless the records know what became of its node.
    pub(in crate::node) fn add_silent_seed(&mut self, seed: String, records: &records::Machine) {
        if Watermark::record_at(records, &seed).is_none() {
            self.add_lost_seed(seed, records);
        }
    }

    /// Adds a seed that does not answer, unless it has been forgotten or is already missing.
    pub(in crate::node) fn add_lost_seed(&mut self, seed: String, records: &records::Machine) {
        let is_listed = self.missing.iter().any(|node| node.address == seed);
        if !is_listed && !departures::is_vacated(records, &seed) {
            let name = seed.clone();
            let absence = Absence::SilentSeed;
            self.missing.push(MissingNode { name, address: seed, absence, since: None });
        }
    }

    /// Returns whether every known node responds.
    pub(in crate::node) const fn is_complete(&self) -> bool {
        self.missing.is_empty() && !self.is_isolated
    }

    /// Returns the state in which a member is reported. A retired member counts as having left.
    pub(in crate::node) fn state_of(&self, member: &Member) -> State {
        if self.retired.contains(&member.boot) { State::Left } else { member.state }
    }

    /// Iterates over the nodes whose absence has lasted too long to be a hiccup.
    pub(in crate::node) fn silent(&self, now: Instant) -> impl Iterator<Item = &MissingNode> {
        self.missing.iter().filter(move |node| node.is_silent(now))
    }
}

impl MissingNode {
    /// Returns whether the node's absence has lasted too long to be a hiccup.
    pub(in crate::node) fn is_silent(&self, now: Instant) -> bool {
        self.absence == Absence::Dead || self.since.is_none_or(|since| since + SILENCE <= now)
    }

    /// Returns whether the node may be gone for good, so that the operator can forget it.
    pub(in crate::node) const fn is_forgettable(&self) -> bool {
        matches!(self.absence, Absence::Dead | Absence::SilentSeed)
    }

    /// Returns the node's name, with how it is missing.
    pub(in crate::node) fn describe(&self) -> String {
        let absence = match self.absence {
            Absence::Suspect => "does not respond",
            Absence::Unreachable => "is unreachable over TCP",
            Absence::Dead => "is dead",
            Absence::SilentSeed => "does not answer",
        };
        format!("{} {absence}", self.name)
    }
}

/// Returns the member that runs at each address, or else the one that has run there last.
fn occupants(gossip: &gossip::Machine) -> BTreeMap<String, &Member> {
    let rank = |member: &Member| {
        (matches!(member.state, State::Alive | State::Leaving), member.started_ms())
    };
    let mut occupants: BTreeMap<String, &Member> = BTreeMap::new();
    for member in gossip.members() {
        let occupant = occupants.entry(member.addr.to_string()).or_insert(member);
        if rank(member) > rank(occupant) {
            *occupant = member;
        }
    }
    occupants.insert(gossip.me().addr.to_string(), gossip.me());
    occupants
}

/// How long a node must be missing before reads warn, and before a failing link is a problem.
pub(in crate::node) const SILENCE: Duration = Duration::from_secs(5);
