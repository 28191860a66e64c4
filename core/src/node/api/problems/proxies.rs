//! The proxies that pass an allowlist on behalf of all their clients.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::query::{Context, WorkerView};
use serde::{Deserialize, Serialize};

/// For each endpoint, an allowlisted peer that forwards requests but is not a trusted proxy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct UntrustedProxies(BTreeMap<String, IpAddr>);

impl UntrustedProxies {
    pub(super) fn gather(worker: &dyn WorkerView, cx: &Context<'_>) -> Self {
        let all = worker.untrusted_proxies().into_iter();
        let visible = all.filter(|(endpoint, _)| cx.tenant_filter().includes(endpoint));
        Self(visible.map(|(endpoint, proxy)| (endpoint.to_string(), proxy)).collect())
    }

    pub(super) fn add(&mut self, other: Self) {
        let capacity = ENDPOINTS_MAX.saturating_sub(self.0.len());
        self.0.extend(other.0.into_iter().take(capacity));
    }

    pub(super) fn check(&self, list: &mut List) {
        for (endpoint, proxy) in &self.0 {
            let message = format!(
                "the allowlist admits {proxy}, which forwards requests but is not a trusted \
                 proxy, so all of its clients pass"
            );
            let problem = Problem::new(Kind::RuleGap, message).with_reason("untrusted_proxy");
            list.add(problem.with_hint(HINT), AffectedResource::new("endpoint", endpoint));
        }
    }
}

const ENDPOINTS_MAX: usize = 100;
const HINT: &str =
    "add the proxy to proxy.trusted-proxies, and list its clients in networks instead";
