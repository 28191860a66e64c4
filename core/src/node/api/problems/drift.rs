//! The problems of nodes that would decide differently on the same request.
//!
//! Digests ignore paths, formatting, the names of token rules, and any order that has no effect.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::node_view::NodeView;

/// The digest of what each configuration key has loaded on one node. Digests depend on secrets, so
/// only other nodes may receive them.
pub(in crate::node) type Digests = BTreeMap<String, Option<String>>;

/// Adds a problem for each configuration key whose digests differ.
pub(super) fn check_settings(list: &mut List, nodes: &BTreeMap<String, Digests>) {
    for (key, contents) in COMPARED_FILE_KEYS {
        let digests = nodes.iter().map(|(name, all)| (name, all.get(key).and_then(Option::as_ref)));
        check_digests(list, (key, contents, SAME_CONTENT_HINT), &digests.collect::<Vec<_>>());
    }
    // Any other key is compared only among the nodes that report it.
    let others: BTreeSet<_> = nodes.values().flat_map(BTreeMap::keys).map(String::as_str).collect();
    let others =
        others.into_iter().filter(|key| COMPARED_FILE_KEYS.iter().all(|(file, _)| file != key));
    for key in others.take(OTHER_KEYS_MAX) {
        let digests = nodes.iter().filter_map(|(name, all)| Some((name, all.get(key)?.as_ref())));
        let contents = if key == "cluster.keys-file" { "first cluster keys" } else { "settings" };
        check_digests(list, (key, contents, SAME_VALUE_HINT), &digests.collect::<Vec<_>>());
    }
}

/// Adds the nodes whose digest differs from the majority's or, without a majority, all nodes.
fn check_digests(
    list: &mut List,
    (key, contents, hint): (&str, &str, &'static str),
    nodes: &[(&String, Option<&String>)],
) {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for &(name, digest) in nodes {
        groups.entry(digest).or_default().push(name);
    }
    // The order of the groups must not reveal anything about the digests.
    let mut odd: Vec<_> =
        groups.values().filter(|group| group.len() <= nodes.len() / 2).flatten().collect();
    odd.sort();
    let message = format!("the {contents} differ between nodes ({key})");
    let mut problem = Problem::new(Kind::ConfigDiffers, message).with_hint(hint);
    problem.reason = Some(String::from(key).into());
    list.add_all(problem, odd.len(), odd.iter().map(|name| AffectedResource::new("node", name)));
}

/// Adds the live nodes that do not enforce this node's managed objects.
pub(super) fn check_object_support(list: &mut List, node: &NodeView<'_>) {
    let registry = &node.snapshot.registry;
    if registry.tenants.is_empty() && registry.rules.is_empty() && registry.domains.is_empty() {
        return;
    }
    let message = "the node does not enforce tenants, credentials, rules and domains";
    let problem = Problem::new(Kind::ObjectsNotEnforced, message)
        .with_hint("set cluster.keys-file on all nodes");
    for name in node.nodes_without_object_support() {
        list.add(problem.clone(), AffectedResource::new("node", name));
    }
}

/// Adds a node that is too old for the cluster. That node may still serve clients on its own.
pub(super) fn check_versions(list: &mut List, node: &NodeView<'_>) {
    let Some(name) = node.cluster.outdated_node else { return };
    let message = "the node is older than 0.1.6, so the cluster refuses it, and it does not \
        enforce the cluster's current rules";
    let problem = Problem::new(Kind::ProtectionNotEnforced, message)
        .with_reason("version")
        .with_hint("upgrade the node, or stop it");
    list.add(problem, AffectedResource::new("node", name));
}

/// The configuration keys that name files, and what they load. A node may omit an unset one.
const COMPARED_FILE_KEYS: [(&str, &str); 8] = [
    ("proxy.endpoints-file", "rules in the endpoints file"),
    ("proxy.auth.keys-file", "token keys"),
    ("proxy.auth.rules-file", "token rules"),
    ("upstream.auth.keys-file", "token keys"),
    ("upstream.auth.rules-file", "token rules"),
    ("admin.auth.keys-file", "token keys"),
    ("admin.auth.rules-file", "token rules"),
    ("cluster.keys", "cluster keys"),
];
/// Bounds the problems that the keys from other nodes can cause.
const OTHER_KEYS_MAX: usize = 256;
const SAME_VALUE_HINT: &str = "give all nodes the same value or, for a file, the same contents";
const SAME_CONTENT_HINT: &str =
    "give all nodes the same contents, also in the files that this one names";
