//! The problems of the configuration files of nodes and agents, which only their drivers observe.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::query::{Context, WorkerView};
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

/// The endpoints whose agents have rejected their changed configuration files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RejectedConfigs(BTreeSet<String>);

impl RejectedConfigs {
    pub(super) fn gather(worker: &dyn WorkerView, cx: &Context<'_>) -> Self {
        let all = worker.endpoints_with_rejected_config().into_iter();
        let visible = all.filter(|endpoint| cx.tenant_filter().includes(endpoint));
        Self(visible.take(ENDPOINTS_MAX).map(ToString::to_string).collect())
    }

    pub(super) fn add(&mut self, other: Self) {
        let capacity = ENDPOINTS_MAX.saturating_sub(self.0.len());
        self.0.extend(other.0.into_iter().take(capacity));
    }

    pub(super) fn check(&self, list: &mut List) {
        let message = "the agent's changed configuration file is invalid, so the agent keeps its \
            previous configuration, and could not restart";
        let problem = Problem::new(Kind::ReloadFailed, message)
            .with_reason("agent")
            .with_hint("run pico config check on the agent's file, and correct it");
        for endpoint in &self.0 {
            list.add(problem.clone(), AffectedResource::new("endpoint", endpoint));
        }
    }
}

/// Adds the problems of each node's files.
pub(super) fn check_files(list: &mut List, nodes: &BTreeMap<String, FileStatus>) {
    for (name, status) in nodes {
        let node = AffectedResource::new("node", name);
        if status.unloaded_files > 0 {
            let message = "a networks-file, deny-networks-file or users-file has not loaded since the \
                start, so its endpoints admit nobody";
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

/// The maximum number of endpoints with a rejected configuration that are counted.
const ENDPOINTS_MAX: usize = 1_000;
