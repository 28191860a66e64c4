//! `/status/clients`: the recent clients of one endpoint, or of all.

use super::json::millis;
use super::sorted_page;
use crate::basics::prelude::*;
use crate::basics::varint::to_usize;
use crate::cluster::api::traffic::{Client, Clients};
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::routing::EndpointId;

/// The query for the recent clients.
#[derive(Clone, Debug)]
pub(in crate::node) struct ClientsQuery {
    endpoint: Option<EndpointId>,
    limit: usize,
}

impl ClientsQuery {
    pub(crate) fn parse(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let limit = to_usize(parameters.take_number("limit", 1..=1_000)?.unwrap_or(100));
        Ok(Self { endpoint: parameters.take_parsed("endpoint")?, limit })
    }
}

impl Query for ClientsQuery {
    type Part = Clients;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Clients) {
        let found = node.traffic.clients().iter(cx.now, cx.tenant_filter(), self.endpoint.as_ref());
        let mut found: Vec<_> = found.filter(|((key, _), _)| !node.is_doctor_test(key)).collect();
        part.enabled = node.config.lists_clients;
        part.truncated = found.len() > PART_CLIENTS_MAX;
        let latest = sorted_page(&mut found, 0, PART_CLIENTS_MAX, |one, other| {
            (other.1.rank(), one.0).cmp(&(one.1.rank(), other.0))
        });
        part.clients.extend(latest.iter().map(|((key, client), visits)| {
            let age = cx.now - visits.last_at;
            Client {
                endpoint: key.id.as_str().into(),
                protocol: key.protocol.name().into(),
                address: Some(client.address),
                user: client.user.as_deref().map(String::from),
                requests: visits.requests,
                refused: visits.refused,
                open: visits.open.unsigned_abs().into(),
                at: cx.request.received_at.saturating_sub(age.as_secs()),
                age_ms: millis(age),
            }
        }));
    }

    fn merge(&self, part: &mut Clients, other: Clients) {
        part.enabled |= other.enabled;
        part.truncated |= other.truncated;
        let clients = &mut part.clients;
        clients.extend(other.clients);
        clients.sort_by(|one, other| identity(one).cmp(&identity(other)));
        clients.dedup_by(|later, kept| {
            let is_same = identity(later) == identity(kept);
            if is_same {
                kept.requests = kept.requests.saturating_add(later.requests);
                kept.refused = kept.refused.saturating_add(later.refused);
                kept.open = kept.open.saturating_add(later.open);
                kept.at = kept.at.max(later.at);
                kept.age_ms = kept.age_ms.min(later.age_ms);
            }
            is_same
        });
        keep_latest(part, 2 * PART_CLIENTS_MAX);
    }

    fn finish(
        &self,
        _: &NodeView<'_>,
        _: &Context<'_>,
        mut part: Clients,
    ) -> Result<Answer, QueryError> {
        keep_latest(&mut part, self.limit);
        Ok(Answer::json(&part))
    }
}

fn identity(client: &Client) -> (&str, &str, Option<IpAddr>, Option<&str>) {
    (&client.endpoint, &client.protocol, client.address, client.user.as_deref())
}

/// Sorts the clients with open calls first and then by age, and keeps up to `count`.
fn keep_latest(part: &mut Clients, count: usize) {
    part.clients.sort_by(|one, other| {
        (one.open == 0).cmp(&(other.open == 0)).then(one.age_ms.total_cmp(&other.age_ms))
    });
    part.truncated |= part.clients.len() > count;
    part.clients.truncate(count);
}

/// The number of clients that a node reports. It exceeds the limit of a query, because a client's
/// counts at one node also belong to a recent visit at another.
const PART_CLIENTS_MAX: usize = 2_000;
