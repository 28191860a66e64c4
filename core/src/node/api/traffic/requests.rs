//! `/status/failures` and `/status/requests/<id>`: recent failed, rejected and slow requests.

use super::json::millis;
use super::sorted_page;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::to_usize;
use crate::cluster::api::traffic::{Hop, Request, Requests};
use crate::node::api::node_view::NodeView;
use crate::node::api::query::{Answer, Context, Parameters, Query, QueryError};
use crate::node::model::roster::Absence;
use crate::proxy::traffic::{Attempt, Cause, Diagnosis, Trace};
use crate::routing::{EndpointId, Protocol, Target, TenantFilter};

/// The query for the latest traces that match its filters.
#[derive(Clone, Debug)]
pub(in crate::node) struct TracesQuery {
    endpoint: Option<EndpointId>,
    /// The request ID. Clients can choose and reuse IDs, so several traces can match.
    id: Option<String>,
    limit: usize,
}

impl TracesQuery {
    /// Parses the query for the traces of one endpoint, or of all.
    pub(crate) fn failures(_rest: &str, parameters: &mut Parameters) -> Result<Self, QueryError> {
        let limit = to_usize(parameters.take_number("limit", 1..=100)?.unwrap_or(20));
        Ok(Self { endpoint: parameters.take_parsed("endpoint")?, id: None, limit })
    }

    /// Parses the query for the traces with one request ID.
    pub(crate) fn with_id(rest: &str, _parameters: &mut Parameters) -> Result<Self, QueryError> {
        if !(1..=128).contains(&rest.len()) {
            return Err(QueryError::new(
                Reason::InvalidQuery,
                "a request ID has 1 to 128 characters",
            ));
        }
        Ok(Self { endpoint: None, id: Some(rest.into()), limit: SAME_ID_MAX })
    }

    fn is_match(&self, trace: &Trace) -> bool {
        let endpoint = trace.endpoint.as_ref().map(|key| &key.id);
        self.endpoint.as_ref().is_none_or(|wanted| endpoint == Some(wanted))
            && self.id.as_ref().is_none_or(|wanted| trace.id == *wanted)
    }
}

impl Query for TracesQuery {
    type Part = Requests;

    fn gather_node(&self, node: &NodeView<'_>, cx: &Context<'_>, part: &mut Requests) {
        let tenant = cx.tenant_filter();
        let is_covered = |trace: &&Trace| {
            trace.endpoint.as_ref().map_or(tenant.is_all(), |key| {
                tenant.includes(&key.id) && !node.is_doctor_test(key)
            })
        };
        // Traces from one turn of the event loop have the same time, so their position decides.
        let found = node.traffic.traces().filter(is_covered).filter(|trace| self.is_match(trace));
        let mut found: Vec<_> = found.enumerate().collect();
        let newest = sorted_page(&mut found, 0, self.limit, |(at, one), (other_at, other)| {
            (other.ended_at, other_at).cmp(&(one.ended_at, at))
        });
        part.requests = newest.iter().map(|(_, trace)| Request::new(trace, node, cx)).collect();
    }

    fn merge(&self, part: &mut Requests, other: Requests) {
        part.requests.extend(other.requests);
        part.requests.sort_by(|one, other| one.age_ms.total_cmp(&other.age_ms));
        part.requests.truncate(self.limit);
    }

    fn finish(
        &self,
        _: &NodeView<'_>,
        _: &Context<'_>,
        part: Requests,
    ) -> Result<Answer, QueryError> {
        Ok(Answer::json(&part))
    }
}

impl Request {
    fn new(trace: &Trace, node: &NodeView<'_>, cx: &Context<'_>) -> Self {
        let (outcome, mut diagnosis) = trace.diagnose();
        if let Some((text, remedy)) = explain_missing_upstream(trace, node) {
            diagnosis = Diagnosis { text, remedy, ..diagnosis };
        }
        let age = cx.now - trace.ended_at;
        let hop = |(attempt, node): &(Attempt, Option<String>)| {
            let (via, node, tunnel) = match attempt.target {
                Target::Node(_) => ("link", node.clone(), None),
                Target::Tunnel { worker, conn } => {
                    let tunnel = Some(format!("{}-{}", worker.0, conn.number()));
                    match attempt.bypassed_node {
                        Some(_) => ("shortcut", node.clone(), tunnel),
                        None => ("tunnel", Some(cx.node_name.into()), tunnel),
                    }
                }
            };
            // An agent also resets a call that has no further use for the request body.
            let reset = attempt
                .reset
                .filter(|(_, reason)| *reason != Reason::Closed || trace.responded_at.is_none());
            let ended = reset.map(|(at, _)| at).or(trace.responded_at).unwrap_or(trace.ended_at);
            Hop {
                via: via.into(),
                node,
                tunnel,
                start_ms: millis(attempt.started_at - trace.started_at),
                duration_ms: millis(ended - attempt.started_at),
                error: reset.map(|(_, reason)| reason.codes().code.into()),
            }
        };
        let protocol = trace.endpoint.as_ref().map_or(Protocol::Http, |key| key.protocol);
        let refuser = trace.refused_by.as_ref();
        Self {
            id: trace.id.clone(),
            node: cx.node_name.into(),
            at: cx.request.received_at.saturating_sub(age.as_secs()),
            age_ms: millis(age),
            endpoint: trace.endpoint.as_ref().map(|key| key.id.as_str().into()),
            protocol: protocol.name().into(),
            method: trace.method.clone(),
            path: trace.path.text(),
            client: trace.client,
            status: trace.status,
            outcome: outcome.into(),
            cause: diagnosis.cause.into(),
            diagnosis: diagnosis.text,
            remedy: diagnosis.remedy.into(),
            refused_by: refuser.map(|refuser| refuser.name.clone()),
            refused_key: refuser.and_then(|refuser| refuser.key).map(Into::into),
            upload_ms: millis(trace.uploaded_at - trace.started_at),
            response_ms: trace.responded_at.map(|at| millis(at - trace.started_at)),
            total_ms: millis(trace.ended_at - trace.started_at),
            bytes_in: trace.bytes.0,
            bytes_out: trace.bytes.1,
            attempts: trace.attempts.iter().map(hop).collect(),
        }
    }
}

/// Distinguishes the causes of `no_upstream`: an unreachable node, an unknown name and a stopped
/// agent. Returns a description and a remedy.
fn explain_missing_upstream(trace: &Trace, node: &NodeView<'_>) -> Option<(String, &'static str)> {
    let key = trace.endpoint.as_ref()?;
    if trace.cause != Some(Cause::Pico(Reason::NoUpstream)) {
        return None;
    }
    if let Some((attempt, Some(name))) = trace.attempts.last()
        && matches!(attempt.target, Target::Node(_))
        && attempt.reset.is_some_and(|(_, reason)| reason == Reason::UpstreamLost)
    {
        let text = format!("the link to node {name} failed, or that node lost the agent's tunnel");
        return Some((text, LINK_REMEDY));
    }
    let history = node.history?.view(TenantFilter::ALL);
    if history.has_stopped_cleanly(&key.id) && !node.traffic.went_offline_after(key, trace.ended_at)
    {
        Some(("the agent has shut down".into(), "Start the agent if the endpoint is still needed."))
    } else if trace.attempts.is_empty() && !history.knows(&key.id) {
        Some(("no agent has ever served this name".into(), UNKNOWN_NAME_REMEDY))
    } else if node
        .cluster
        .roster
        .missing
        .iter()
        .any(|missing| missing.absence != Absence::SilentSeed)
    {
        let text = "no agent is available on the nodes that this node can reach";
        Some((text.into(), MISSING_NODE_REMEDY))
    } else {
        None
    }
}

const MISSING_NODE_REMEDY: &str = "Run pico status, which names the missing nodes. If the agent is \
    connected to one of them, repair the network, or remove this node from the load balancer.";
const LINK_REMEDY: &str = "Run pico status, which names unreachable nodes, and search that node's \
    log for the request ID.";
const UNKNOWN_NAME_REMEDY: &str = "Check the spelling of the name, and whether pico status lists a \
    refused agent. Crawlers try many names, which needs no action.";
/// The maximum number of requests that are listed for one ID.
const SAME_ID_MAX: usize = 10;
