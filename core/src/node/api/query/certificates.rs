//! `/status/certificates`: the certificates of all nodes, from files and from ACME.

use super::{Answer, Context, Parameters, Query, QueryError};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::node::api::node_view::NodeView;
use crate::node::model::certificates::{Entry, Page, STATES};
use crate::node::model::status::LISTED_NODES_MAX;

/// The query for one page of certificates. Certificates with the same name share a page.
#[derive(Clone, Debug)]
pub(in crate::node) struct CertificatesQuery {
    /// The maximum number of names.
    limit: usize,
    after: Option<String>,
    name: Option<String>,
    state: Option<String>,
}

impl Query for CertificatesQuery {
    const QUERIES_WORKERS: bool = false;

    /// Holds one name more than a page, which shows that another page follows.
    type Part = BTreeMap<String, Vec<Entry>>;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Self::Part) {
        for row in node.certificates() {
            if self.after.as_ref().is_none_or(|after| row.name > *after)
                && self.name.as_ref().is_none_or(|name| row.name == *name)
                && self.state.as_ref().is_none_or(|state| row.state == *state)
            {
                let nodes = BTreeSet::from([cx.node_name.into()]);
                self.add(part, Entry { row: row.clone(), nodes, nodes_total: 1 });
            }
        }
    }

    fn merge(&self, part: &mut Self::Part, other: Self::Part) {
        other.into_values().flatten().for_each(|entry| self.add(part, entry));
    }

    fn finish(
        &self,
        _node: &NodeView<'_>,
        _cx: &Context<'_>,
        mut part: Self::Part,
    ) -> Result<Answer, QueryError> {
        let has_more = part.len() > self.limit && part.pop_last().is_some();
        let next = part.keys().next_back().filter(|_| has_more).cloned();
        let mut certificates: Vec<Entry> = part.into_values().flatten().collect();
        certificates.sort_unstable_by(|a, b| a.row.cmp(&b.row));
        Ok(Answer::json(&Page { next, certificates }))
    }
}

impl CertificatesQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let state = parameters.take("state");
        if state.as_deref().is_some_and(|state| !STATES.contains(&state)) {
            let why = "parameter state: expected pending, valid, failing or expired";
            return Err(QueryError::new(Reason::InvalidQuery, why));
        }
        let after = parameters.take("after");
        let name = parameters.take("name");
        Ok(Self { limit: parameters.take_limit()?, after, name, state })
    }

    fn add(&self, part: &mut BTreeMap<String, Vec<Entry>>, entry: Entry) {
        let variants = part.entry(entry.row.name.clone()).or_default();
        if let Some(same) = variants.iter_mut().find(|known| known.row == entry.row) {
            let nodes = core::mem::take(&mut same.nodes);
            same.nodes.extend(nodes.union(&entry.nodes).take(LISTED_NODES_MAX).cloned());
            same.nodes_total = same.nodes_total.saturating_add(entry.nodes_total);
        } else if variants.len() < VARIANTS_MAX {
            variants.push(entry);
        }
        if part.len() > self.limit + 1 {
            part.pop_last();
        }
    }
}

/// The maximum number of different certificates that are listed for one name.
const VARIANTS_MAX: usize = 64;
