//! Invariant 3: every node's view of the cluster converges after the faults end.

use super::gossipers::{self, Gossiper, RoundRobin};
use super::{Excuse, Violation};
use crate::case::Case;
use crate::run::Run;
use core::time::Duration;
use pico_core::Instant;
use pico_core::gossip::directory::{Replica, weight_of};
use pico_core::id::InstanceId;
use pico_core::routing::{EndpointId, RouteKey, Routes, Target, Upstream};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// Compares every node's membership list, replicated endpoint logs, routes and records with the
/// actual state of the cluster.
#[derive(Debug, Default)]
pub(super) struct Checker {
    round_robin: RoundRobin,
    /// The latest position of each node's endpoint log.
    heads: BTreeMap<InstanceId, u64>,
    /// When a change to any node's endpoint log was last observed.
    written: Instant,
}

impl Checker {
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Violation> {
        let Some(since) = gossipers::stable_since(run) else { return Ok(()) };
        let all: Vec<Gossiper<'_>> = gossipers::all(run).into_iter().filter(|one| one.up).collect();
        let now = run.world.now();
        let heads: BTreeMap<InstanceId, u64> = all.iter().map(head).collect();
        if self.heads != heads {
            (self.heads, self.written) = (heads, now);
        }
        let is_converging = now < since + gossipers::bound(run);
        if all.is_empty() || !run.verdicts.judge_unless(Excuse::Converging.when(is_converging)) {
            return Ok(());
        }
        let some = self.round_robin.of(run, &all);
        let longest = self.heads.values().max().copied().unwrap_or(0);
        let propagated = now >= self.written + SPREAD + transfer_time(&run.case, longest);
        gossipers::check_each(run, &some, |one| {
            let instance_ids = gossipers::reachable_members(run, one, &all);
            check_members(one, &instance_ids)?;
            if !propagated {
                return Ok(());
            }
            let mut peers = all.iter().filter(|peer| instance_ids.contains(&peer.gossip.me().boot));
            peers.try_for_each(|other| check_replicas(run, one, other))?;
            check_routes(run, one)
        })
    }
}

fn head(one: &Gossiper<'_>) -> (InstanceId, u64) {
    let instance_id = one.gossip.me().boot;
    (instance_id, one.gossip.directory(instance_id).map_or(0, Replica::head))
}

/// Checks that the members that a node considers live are exactly the live nodes.
fn check_members(one: &Gossiper<'_>, instance_ids: &BTreeSet<InstanceId>) -> Result<(), String> {
    let me = one.gossip.me();
    let live = one.gossip.members().filter(|member| member.state.is_live());
    let mut held: BTreeSet<InstanceId> = live.map(|member| member.boot).collect();
    held.insert(me.boot);
    let missing = instance_ids.difference(&held).count();
    let ghosts = held.difference(instance_ids).count();
    if held != *instance_ids {
        return Err(format!(
            "{} is missing {missing} live members and lists {ghosts} extra",
            me.id
        ));
    }
    Ok(())
}

/// Checks that a node has another node's complete endpoint log, and the same records.
fn check_replicas(run: &Run, one: &Gossiper<'_>, other: &Gossiper<'_>) -> Result<(), String> {
    let (me, name) = (&one.gossip.me().id, &other.gossip.me().id);
    let (instance_id, head) = head(other);
    let read = one.gossip.directory(instance_id).map(Replica::head);
    if read != Some(head) {
        return Err(format!("{me} has replicated the log of {name} to {read:?} of {head}"));
    }
    let digest = |one: &Gossiper<'_>| Some(run.node_at(one.machine)?.records().summary().digest);
    if digest(one).is_some_and(|own| digest(other) != Some(own)) {
        return Err(format!("{me} and {name} have different records"));
    }
    Ok(())
}

/// Checks that a node's routes match its own tunnels and its replicas of the other nodes' endpoint
/// logs.
fn check_routes(run: &Run, one: &Gossiper<'_>) -> Result<(), String> {
    let Some(node) = run.node_at(one.machine) else { return Ok(()) };
    let me = one.gossip.me();
    let mut meant: BTreeMap<(EndpointId, InstanceId), u32> = BTreeMap::new();
    for member in one.gossip.members() {
        let entries = one.gossip.directory(member.boot).into_iter().flat_map(Replica::iter);
        for (endpoint, weight) in entries.filter(|(id, _)| id.is_route()) {
            meant.insert((endpoint.clone(), member.boot), u32::from(weight));
        }
    }
    let Some(own) = one.gossip.directory(me.boot) else { return Ok(()) };
    let said: BTreeMap<EndpointId, u8> = own
        .iter()
        .filter(|(entry, _)| entry.is_route())
        .map(|(id, weight)| (id.clone(), weight))
        .collect();
    let named = said.keys().chain(meant.keys().map(|(endpoint, _)| endpoint));
    let known = known(node.routes(), named);
    let local = tunnels(&known);
    if local != said {
        return Err(format!("{} has tunnels for {local:?} but announces {said:?}", me.id));
    }
    let held = remote(&known);
    if held != meant {
        return Err(format!("{} routes to {held:?} but should route to {meant:?}", me.id));
    }
    Ok(())
}

/// A list of endpoints, each with its upstreams.
type Known<'a> = Vec<(Cow<'a, EndpointId>, &'a [Upstream])>;

/// Returns all entries of a routing table. `named` lists the endpoints that the caller expects.
/// Looking those up is much faster than a scan, so the table is scanned only if it also has other
/// entries.
fn known<'a>(routes: &'a Routes, named: impl Iterator<Item = &'a EndpointId>) -> Known<'a> {
    let named: BTreeSet<&EndpointId> = named.collect();
    let look_up =
        |id: &'a EndpointId| (Cow::Borrowed(id), routes.upstreams(&RouteKey::decode(id.clone())));
    let found: Known<'_> = named.into_iter().map(look_up).collect();
    let held = found.iter().filter(|(_, upstreams)| !upstreams.is_empty()).count();
    if held == routes.len() {
        return found;
    }
    routes.entries().map(|(key, upstreams)| (key.encode(), upstreams)).collect()
}

/// Returns the endpoints that have tunnels on this node, each with its weight.
fn tunnels(known: &Known<'_>) -> BTreeMap<EndpointId, u8> {
    let mut counts: BTreeMap<EndpointId, u32> = BTreeMap::new();
    for (endpoint, upstreams) in known {
        let local = upstreams.iter().filter(|upstream| !upstream.place.is_remote()).count();
        if local > 0 {
            counts.insert(EndpointId::clone(endpoint), u32::try_from(local).unwrap_or(u32::MAX));
        }
    }
    counts.into_iter().map(|(endpoint, count)| (endpoint, weight_of(count))).collect()
}

/// Returns the routes to other nodes, each with its weight.
fn remote(known: &Known<'_>) -> BTreeMap<(EndpointId, InstanceId), u32> {
    let mut held = BTreeMap::new();
    for (endpoint, upstreams) in known {
        for upstream in *upstreams {
            if let Target::Node(instance_id) = upstream.place {
                held.insert((EndpointId::clone(endpoint), instance_id), upstream.weight);
            }
        }
    }
    held
}

/// The time within which a change must reach every node.
const SPREAD: Duration = Duration::from_secs(10);
/// Returns the additional time allowed for replicating an endpoint log with this many entries. The
/// transfer time is doubled, because the node that supplies the log may first have to fetch it.
///
/// The slowest simulated stream carries `WINDOW` bytes per round trip.
fn transfer_time(case: &Case, entries: u64) -> Duration {
    let (link, name) = (&case.link, case.shape.name_bytes * 2);
    let bytes = entries * (name.max(NAME_BYTES) + ENTRY_OVERHEAD) as u64;
    let round = (link.latency.0 + link.jitter.0 + link.zone_latency.0) * 2;
    let paced = round.as_nanos() * u128::from(bytes) / WINDOW;
    let rated = u128::from(bytes) * 1_000_000_000 / u128::from(link.rate.max(1));
    let nanos = 2 * (paced + if link.rate > 0 { rated } else { 0 });
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The size in bytes of an endpoint name without padding.
const NAME_BYTES: usize = 16;
/// The bytes that an endpoint log entry needs in addition to the endpoint name.
const ENTRY_OVERHEAD: usize = 4;
/// A lower bound on the bytes that a TCP stream carries per round trip: a quarter of the smallest
/// TCP window in the simulated network.
const WINDOW: u128 = 1_000;
