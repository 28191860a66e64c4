//! The problem `old_key`: the agents that the last step of a key rotation would disconnect.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::query::WorkerView;
use serde::{Deserialize, Serialize};

/// The endpoints that have a tunnel whose token has an old key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OldKeys(BTreeSet<String>);

impl OldKeys {
    pub(super) fn gather(worker: &dyn WorkerView) -> Self {
        let endpoints = worker.endpoints_with_old_key(ENDPOINTS_MAX).into_iter();
        Self(endpoints.map(|endpoint| endpoint.as_str().into()).collect())
    }

    pub(super) fn add(&mut self, other: Self) {
        let capacity = ENDPOINTS_MAX.saturating_sub(self.0.len());
        self.0.extend(other.0.into_iter().take(capacity));
    }

    pub(super) fn check(&self, list: &mut List) {
        for endpoint in &self.0 {
            let problem = Problem::new(Kind::OldKey, MESSAGE).with_hint(HINT);
            list.add(problem, AffectedResource::new("endpoint", endpoint));
        }
    }
}

/// The maximum number of endpoints that are counted.
const ENDPOINTS_MAX: usize = 1_000;

const MESSAGE: &str = "an agent's token is not signed with the first key of the key file";
const HINT: &str = "give the agent a new token before you remove the old key";
