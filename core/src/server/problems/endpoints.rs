//! The problems of endpoints, from the history and the traffic.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Problem};
use crate::cluster::history::view::LostEndpoint;
use crate::proxy::traffic::{Diagnosis, State};
use crate::routing::RouteKey;
use crate::server::cluster_query::Context;
use crate::server::control_plane::ControlPlane;
use crate::server::traffic::TrafficPart;

/// Adds the problems of all endpoints, and returns the number of lost endpoints.
pub(super) fn check_endpoints(
    list: &mut List,
    node: &ControlPlane,
    cx: &Context<'_>,
    traffic: &TrafficPart,
) -> usize {
    let history = node.history().map(|history| history.view(cx.tenant_filter()));
    let mut losses =
        history.as_ref().map(|it| it.lost_endpoints(cx.now, LOST_WINDOW)).unwrap_or_default();
    let lost: BTreeSet<_> = losses.iter().map(|loss| loss.endpoint.as_str()).collect();
    add_lost_endpoints(list, &mut losses);
    let mut count = lost.len();
    let mut groups: BTreeMap<_, (Diagnosis, Vec<RouteKey>)> = BTreeMap::new();
    traffic.diagnose(node.routes(), cx, |key, state, activity, diagnosis| {
        let mut kind = state.name();
        if state == State::Offline {
            let is_stopped = history.as_ref().is_some_and(|it| it.has_stopped_cleanly(&key.id));
            if lost.contains(key.id.as_str()) || is_stopped && !activity.lacks_upstream() {
                return;
            } else if is_stopped {
                kind = STOPPED;
            } else {
                count += 1;
            }
        }
        let group = groups.entry((state, kind, diagnosis.cause));
        group.or_insert((diagnosis, Vec::new())).1.push(key.clone());
    });
    for ((state, kind, _), (Diagnosis { cause, text, remedy }, keys)) in groups.into_iter().rev() {
        let message = match text.rsplit_once(" (") {
            _ if kind == STOPPED => "the agent shut down, but clients still send requests",
            // The figures in parentheses apply to only one endpoint.
            Some((general, _)) if keys.len() > 1 => general,
            Some(_) | None => &text,
        };
        let problem =
            Problem::warning(kind, message).error_if(state != State::Slow && kind != STOPPED);
        let affected = keys.iter().map(|key| AffectedResource {
            protocol: Some(key.protocol.name().into()),
            ..AffectedResource::new("endpoint", key.id.as_str())
        });
        let problem = Problem { hint: Some(as_hint(remedy).into()), ..problem.with_reason(cause) };
        list.add_all(problem, keys.len(), affected);
    }
    count
}

/// Converts the sentences of a remedy to lowercase clauses, which is the style of all other hints.
fn as_hint(remedy: &str) -> String {
    let clause = |sentence: &str| {
        let (first, rest) = sentence.split_at_checked(1).unwrap_or(("", sentence));
        [&first.to_ascii_lowercase(), rest].concat()
    };
    remedy.trim_end_matches('.').split(". ").map(clause).collect::<Vec<_>>().join("; ")
}

fn add_lost_endpoints(list: &mut List, losses: &mut [LostEndpoint<'_>]) {
    let mut by_owner: BTreeMap<u64, usize> = BTreeMap::new();
    for loss in &*losses {
        *by_owner.entry(loss.owner).or_default() += 1;
    }
    // A CI system may kill thousands of short-lived agents. Name the other endpoints first.
    losses.sort_by_cached_key(|it| {
        (
            it.cause,
            it.refusal,
            by_owner.get(&it.owner).copied(),
            core::cmp::Reverse(it.history_duration),
        )
    });
    for group in losses.chunk_by(|a, b| (a.cause, a.refusal) == (b.cause, b.refusal)) {
        let Some(&LostEndpoint { cause, refusal, .. }) = group.first() else { continue };
        let mut message = String::from(cause.message());
        if let Some(refusal) = refusal {
            message.extend(["; reconnecting failed: ", refusal.message()]);
        }
        let latest = refusal.unwrap_or(cause);
        let problem = Problem::error("offline", message)
            .with_reason(latest.name())
            .with_hint(latest.hint().or(cause.hint()))
            .with_time(group.iter().map(|loss| loss.offline_since).max());
        let affected =
            group.iter().map(|loss| AffectedResource::new("endpoint", loss.endpoint.as_str()));
        list.add_all(problem, group.len(), affected);
    }
}

const STOPPED: &str = "stopped";
/// How long an endpoint is listed after its loss or its latest refusal.
const LOST_WINDOW: Duration = Duration::from_hours(24);
