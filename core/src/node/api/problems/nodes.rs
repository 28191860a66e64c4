//! The problems of nodes and their certificates.

use super::FileStatus;
use super::list::List;
use crate::basics::prelude::*;
use crate::basics::varint::to_u64;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::node::api::query::overview::{Certificate, Health};
use crate::node::model::certificates::Row;
use crate::node::model::roster::Absence;
use serde::{Deserialize, Serialize};

/// An automatic certificate whose last order failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FailedRenewal {
    error: String,
    not_after: Option<u64>,
}

impl FailedRenewal {
    pub(super) fn from_row(row: &Row) -> Option<(String, Self)> {
        let is_failing = row.source == "acme" && matches!(&*row.state, "failing" | "expired");
        let error = row.last_error.as_ref().filter(|_| is_failing)?.clone();
        Some((row.name.clone(), Self { error, not_after: row.not_after }))
    }
}

/// Adds the missing nodes and the skewed clocks that this node observes.
pub(super) fn check_membership(list: &mut List, node: &NodeView<'_>, cx: &Context<'_>) {
    let roster = &node.cluster.roster;
    for missing in &roster.missing {
        let problem = match missing.absence {
            Absence::Dead => {
                Problem::new(Kind::NodeDead, "the node stopped responding without leaving")
                    .with_hint(DEAD_HINT)
            }
            Absence::Suspect => {
                Problem::new(Kind::NodeSuspect, "the node does not respond to probes")
                    .with_hint("check the node's load and its network")
            }
            // Each node's part has the nodes and seeds that are unreachable from there.
            Absence::SilentSeed | Absence::Unreachable => continue,
        };
        let age = missing.since.map(|since| cx.now.since(since).as_secs());
        let time_ms = age.map(|age| cx.request.received_at.saturating_sub(age) * 1_000);
        list.add(problem.with_time(time_ms), AffectedResource::new("node", &missing.name));
    }
    for skew in node.cluster.clocks().skews() {
        let problem = Problem::new(Kind::ClockSkew, skew.describe())
            .error_if(skew.seconds.unsigned_abs() > crate::access::auth::index::CLOCK_SKEW)
            .with_hint("synchronize the clocks with NTP, because tokens depend on the time");
        // Without a majority, either clock may be the wrong one.
        for name in [skew.node].into_iter().chain(skew.reference) {
            list.add(problem.clone(), AffectedResource::new("node", name));
        }
    }
}

/// Explains that a node reaches its seeds from `source`, but advertises another address.
pub(super) fn describe_seed_route(advertised: IpAddr, source: IpAddr) -> String {
    format!(
        "the node reaches its seeds from {source}, but advertises {advertised}; if the seeds cannot \
         reach {advertised}, set gossip.advertise-addr"
    )
}

/// Adds the problems that the node `name` reports about itself.
pub(super) fn check_health(
    list: &mut List,
    name: &str,
    health: &Health,
    files: Option<&FileStatus>,
    unix: u64,
) {
    let mut add = |problem: Problem, hint| {
        list.add(problem.with_hint(hint), AffectedResource::new("node", name));
    };
    if !health.join_failures.is_empty() {
        let message = format!(
            "the node cannot join the cluster, so it lacks the other nodes' endpoints and recent \
             revocations ({})",
            health.join_failures.join("; ")
        );
        add(Problem::new(Kind::NotJoined, message), JOIN_HINT);
    } else if !health.ready && !health.draining {
        add(Problem::new(Kind::NodeNotReady, "the node is still starting"), JOIN_HINT);
    }
    if health.storage_failing {
        let problem = Problem::new(Kind::StorageFailing, STORAGE_MESSAGE);
        add(problem, STORAGE_HINT);
    }
    // Files that have never loaded are reported as `file_not_loaded` instead.
    if health.unusable_files > to_u64(files.map_or(0, |files| files.unloaded_files)) {
        let mut message = String::from("a changed file is invalid");
        if let Some(files) = files.filter(|files| !files.invalid_keys.is_empty()) {
            let keys: Vec<_> = files.invalid_keys.iter().map(String::as_str).collect();
            message = format!("{message} ({})", keys.join(", "));
        }
        add(Problem::new(Kind::ReloadFailed, message), RELOAD_HINT);
    }
    for Certificate { port, expires, renew_by } in health.certificates.iter().take(PORTS_MAX) {
        let renew_by = renew_by.unwrap_or(*expires);
        if renew_by <= unix {
            let state = if *expires <= unix { "has expired" } else { "expires soon" };
            let message = format!("a certificate of the {port} port {state}");
            let is_urgent = renew_by.midpoint(*expires) <= unix;
            let problem = Problem::new(Kind::Certificate, message).error_if(is_urgent);
            let problem = Problem { reason: Some(port.clone().into()), ..problem };
            add(problem.with_time(expires.saturating_mul(1_000)), "renew the certificate");
        }
    }
}

/// Adds the nodes that started without the cluster's current rules, and have not found them.
pub(super) fn check_missing_rules(list: &mut List, nodes: &BTreeMap<String, String>) {
    for (name, why) in nodes {
        let problem = Problem::new(Kind::RulesMissing, why.clone()).with_hint(
            "if the node has peers that are running, check cluster.join and their gossip ports",
        );
        list.add(problem, AffectedResource::new("node", name));
    }
}

/// Adds the nodes with an empty denylist file, which is what a failed download leaves behind.
pub(super) fn check_denylists(list: &mut List, nodes: &BTreeSet<String>) {
    for name in nodes {
        let problem =
            Problem::new(Kind::DenylistEmpty, "a deny-networks-file is empty, so it bans nobody")
                .with_hint("the node's log names the file; check the program that writes it");
        list.add(problem, AffectedResource::new("node", name));
    }
}

/// Adds the nodes that cannot store the usage of tenants.
pub(super) fn check_usage_storage(list: &mut List, nodes: &BTreeSet<String>) {
    for name in nodes {
        let problem = Problem::new(Kind::UsageFull, "the storage for the usage of tenants is full")
            .with_hint("delete unused tenants; new usage is lost if the node stops before then");
        list.add(problem, AffectedResource::new("node", name));
    }
}

/// Adds the automatic certificates that cannot be obtained.
pub(super) fn check_renewals(list: &mut List, all: &BTreeMap<String, FailedRenewal>, unix: u64) {
    let errors: BTreeSet<_> = all.values().map(|renewal| &renewal.error).collect();
    for (name, FailedRenewal { error, not_after }) in all {
        let verb = if not_after.is_some() { "renewed" } else { "issued" };
        let mut message = format!("the certificate cannot be {verb}");
        if errors.len() <= CA_ERRORS_MAX {
            message.extend([": ", error]);
        }
        let problem = Problem::new(Kind::RenewalFailing, message)
            .error_if(not_after.is_none_or(|end| end <= unix))
            .with_hint("Pico keeps retrying; see pico status certificates");
        list.add(problem, AffectedResource::new("certificate", name));
    }
}

const DEAD_HINT: &str = "restart the node, or check its network and its cluster keys; if the node \
    is gone for good, run pico node forget NAME";
const RELOAD_HINT: &str = "correct the file; the node's log has the error, and what is in effect";
const STORAGE_MESSAGE: &str = "the node cannot store its state, because writes fail or hang";
const STORAGE_HINT: &str = "check the disk, the free space and the permissions of state-dir and of \
    any cluster.revocations-file; the node's log has the details";
const JOIN_HINT: &str = "check cluster.join, the cluster keys, and that the other nodes' gossip \
    ports are reachable over TCP and UDP";
/// The number of different errors from the CA up to which each is a problem of its own.
const CA_ERRORS_MAX: usize = 10;
/// The maximum number of ports that are examined in another node's part.
const PORTS_MAX: usize = 8;
