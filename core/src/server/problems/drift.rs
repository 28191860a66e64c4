//! The problems of nodes that would decide differently on the same request.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{Affected, Problem};
use crate::server::node::Node;

/// The digest of what each configuration key has loaded on one node. Digests depend on secrets, so
/// only other nodes may receive them.
pub(in crate::server) type Digests = BTreeMap<String, Option<String>>;

/// Adds the nodes whose settings differ from the majority's or, without a majority, all nodes.
pub(super) fn settings(list: &mut List, nodes: &BTreeMap<String, Digests>) {
    for (key, contents) in KEYS {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, digests) in nodes {
            groups.entry(digests.get(key).and_then(Option::as_ref)).or_default().push(name);
        }
        // The order of the groups must not reveal anything about the digests.
        let mut odd: Vec<_> =
            groups.values().filter(|it| it.len() <= nodes.len() / 2).flatten().collect();
        odd.sort();
        let message = format!("the {contents} differ between nodes ({key})");
        let problem = Problem::warning("config_differs", message).reason(key).hint(COPY);
        list.add_all(problem, odd.len(), odd.iter().map(|name| Affected::new("node", name)));
    }
}

/// Adds the live nodes that do not enforce this node's managed objects.
pub(super) fn objects(list: &mut List, node: &Node) {
    let registry = &node.snapshot().registry;
    if registry.tenants.is_empty() && registry.rules.is_empty() && registry.domains.is_empty() {
        return;
    }
    let message = "the node does not enforce tenants, credentials, rules and domains";
    let problem = Problem::error("objects_not_enforced", message)
        .hint("upgrade the node to 0.1.3 or later, and set cluster.keys-file on all nodes");
    for name in node.unsupported_nodes() {
        list.add(problem.clone(), Affected::new("node", name));
    }
}

/// The configuration keys that are compared, and what they load.
const KEYS: [(&str, &str); 8] = [
    ("proxy.endpoints-file", "rules in the endpoints file"),
    ("proxy.auth.keys-file", "token keys"),
    ("proxy.auth.rules-file", "token rules"),
    ("upstream.auth.keys-file", "token keys"),
    ("upstream.auth.rules-file", "token rules"),
    ("admin.auth.keys-file", "token keys"),
    ("admin.auth.rules-file", "token rules"),
    ("cluster.keys", "cluster keys"),
];
const COPY: &str = "give all nodes the same contents, also in the files that this one names";
