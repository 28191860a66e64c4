//! The problems of a node's configuration files, which only its driver can observe.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use serde::{Deserialize, Serialize};

/// How a node differs from what its files specify.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FileStatus {
    /// The number of denylists and users files that have not loaded since the start.
    pub unloaded_files: usize,
    /// The keys whose values in the configuration file are not in effect.
    pub changed_keys: Vec<String>,
    /// The configuration keys of the invalid files. Their errors can quote a secret, so only the log
    /// has those.
    pub invalid_keys: BTreeSet<String>,
}

/// Adds the problems of each node's files.
pub(super) fn check_files(list: &mut List, nodes: &BTreeMap<String, FileStatus>) {
    for (name, status) in nodes {
        let node = AffectedResource::new("node", name);
        if status.unloaded_files > 0 {
            let message = "a deny-networks-file or users-file has not loaded since the start, so \
                its endpoints admit nobody";
            let problem = Problem::new(Kind::FileNotLoaded, message)
                .with_hint("correct the file, which the node's log names; no restart is needed");
            list.add(problem, node.clone());
        }
        if !status.changed_keys.is_empty() {
            let keys = status.changed_keys.join(", ");
            let message = format!("the configuration file has changes that need a restart: {keys}");
            let problem = Problem::new(Kind::RestartNeeded, message)
                .with_hint("restart the node, for example with pico service restart server");
            list.add(problem, node);
        }
    }
}
