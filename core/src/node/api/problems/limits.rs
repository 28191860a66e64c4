//! The limits that have recently refused or dropped something.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::Text;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::interface::limit_hits::LimitHits;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::api::query::Context;
use serde::{Deserialize, Serialize};

/// The recent hits of one or more nodes, latest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecentHits(Vec<Hit>);

/// A hit with its texts, so that a node can list a limit that only a later version has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Hit {
    key: Text,
    effect: Text,
    remedy: Text,
    is_outage: bool,
    node: String,
    endpoint: Option<String>,
    age_seconds: u64,
}

impl RecentHits {
    /// Collects the hits that the caller may see. A tenant sees only those of its endpoints.
    pub(super) fn gather(hits: &LimitHits, cx: &Context<'_>) -> Self {
        let filter = cx.tenant_filter();
        let visible = hits.recent(cx.now).filter(|(_, endpoint, _)| {
            endpoint.map_or(filter.is_all(), |endpoint| filter.includes(endpoint))
        });
        let hits = visible.map(|(limit, endpoint, age)| Hit {
            key: limit.key().into(),
            effect: limit.effect().into(),
            remedy: limit.remedy().into(),
            is_outage: limit.is_outage(),
            node: cx.node_name.into(),
            endpoint: endpoint.map(ToString::to_string),
            age_seconds: age.as_secs(),
        });
        let mut recent = Self::default();
        recent.add(Self(hits.collect()));
        recent
    }

    /// Adds the hits of another worker or node, and keeps the latest hit of each limit and resource.
    pub(super) fn add(&mut self, other: Self) {
        self.0.extend(other.0);
        self.0.sort_by_key(|hit| hit.age_seconds);
        let mut names_by_limit = BTreeMap::<_, BTreeSet<_>>::new();
        self.0.retain(|hit| {
            let names = names_by_limit.entry((hit.key.clone(), hit.effect.clone())).or_default();
            let AffectedResource { kind, name, .. } = hit.affected();
            names.len() < NAMES_MAX && names.insert((kind, name))
        });
        self.0.truncate(HITS_MAX);
    }

    /// Returns whether a limit has been hit.
    pub(super) fn includes(&self, limit: ResourceLimit) -> bool {
        self.0.iter().any(|hit| hit.key == limit.key())
    }

    /// Adds one problem for each limit, with the time of its latest hit.
    pub(super) fn check(&self, list: &mut List, unix: u64) {
        for hit in &self.0 {
            let message = format!("{} (limit: {})", hit.effect, hit.key);
            let problem = Problem {
                reason: Some(hit.key.clone()),
                hint: Some(hit.remedy.clone()),
                ..Problem::new(Kind::LimitReached, message).error_if(hit.is_outage)
            };
            let time_ms = unix.saturating_sub(hit.age_seconds).saturating_mul(1_000);
            list.add(problem.with_time(time_ms), hit.affected());
        }
    }
}

impl Hit {
    fn affected(&self) -> AffectedResource {
        match &self.endpoint {
            Some(endpoint) => AffectedResource::new("endpoint", endpoint),
            None => AffectedResource::new("node", &self.node),
        }
    }
}

/// The maximum number of endpoints and nodes for one limit, so that one limit hides no other.
const NAMES_MAX: usize = 50;
/// The maximum number of hits in total, because another node can report any keys.
const HITS_MAX: usize = 2_000;
