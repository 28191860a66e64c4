//! The problems of endpoints, from the history and the traffic.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::history::Cause;
use crate::cluster::history::view::LostEndpoint;
use crate::node::api::node_view::NodeView;
use crate::node::api::query::Context;
use crate::node::api::traffic::TrafficPart;
use crate::proxy::traffic::{Diagnosis, State};
use crate::routing::RouteKey;

/// The endpoints that have the same state for the same cause.
struct Group {
    diagnosis: Diagnosis,
    keys: Vec<RouteKey>,
    failed_requests: u64,
}

/// Adds the problems of all endpoints, and returns the number of lost endpoints.
pub(super) fn check_endpoints(
    list: &mut List,
    node: &NodeView<'_>,
    cx: &Context<'_>,
    traffic: &TrafficPart,
) -> usize {
    let history = node.history.map(|history| history.view(cx.tenant_filter()));
    let mut losses = history
        .as_ref()
        .map(|history| history.lost_endpoints(cx.now, LOST_WINDOW))
        .unwrap_or_default();
    // The number of failed requests of each lost endpoint.
    let mut lost: BTreeMap<_, u64> =
        losses.iter().map(|loss| (loss.endpoint.as_str(), 0)).collect();
    let mut count = lost.len();
    let mut groups: BTreeMap<_, Group> = BTreeMap::new();
    let mut still_requested = BTreeSet::new();
    traffic.diagnose(node, cx, |key, state, activity, diagnosis| {
        let failed_requests = activity.failed_requests();
        if let Some(sum) = lost.get_mut(key.id.as_str()).filter(|_| state.is_offline()) {
            *sum = sum.saturating_add(failed_requests);
            if activity.lacks_upstream() {
                still_requested.insert(key.id.clone());
            }
            return;
        }
        if state == State::Stopped && !activity.lacks_upstream() {
            return;
        }
        count += usize::from(state == State::Offline);
        let group = groups.entry((state, diagnosis.cause)).or_insert_with(|| Group {
            diagnosis: diagnosis.clone(),
            keys: Vec::new(),
            failed_requests: 0,
        });
        if state == State::Failing && !activity.has_recovered() {
            // An endpoint that has recovered must not hide the advice for one that still fails.
            group.diagnosis = diagnosis;
        } else if state == State::Slow && group.diagnosis.remedy != diagnosis.remedy {
            group.diagnosis.text = "requests are slow for different reasons".into();
            group.diagnosis.remedy = "Run pico status top with an endpoint to see its reason.";
        }
        group.keys.push(key.clone());
        group.failed_requests = group.failed_requests.saturating_add(failed_requests);
    });
    // Like a clean shutdown, withdrawn access needs attention only while clients depend on it.
    losses.retain(|loss| !is_deliberate(loss) || still_requested.contains(loss.endpoint));
    add_lost_endpoints(list, &mut losses, &lost);
    for ((state, _), Group { diagnosis, keys, failed_requests }) in groups.into_iter().rev() {
        let Diagnosis { cause, text, remedy } = diagnosis;
        let kind = match state {
            State::Stopped => Kind::Stopped,
            State::Slow => Kind::Slow,
            State::Unhealthy => Kind::Unhealthy,
            State::Failing => Kind::Failing,
            State::Offline => Kind::Offline,
            // These states have no diagnosis.
            State::Idle | State::Ok => continue,
        };
        let message = match text.rsplit_once(" (") {
            _ if kind == Kind::Stopped => "the agent shut down, but clients still send requests",
            // The figures in parentheses apply to only one endpoint.
            Some((general, _)) if keys.len() > 1 => general,
            Some(_) | None => &text,
        };
        let problem = Problem::new(kind, message);
        let affected = keys.iter().map(|key| AffectedResource {
            protocol: Some(key.protocol.name().into()),
            ..AffectedResource::new("endpoint", key.id.as_str())
        });
        let hint = Some(as_hint(remedy).into());
        let problem = Problem { hint, failed_requests, ..problem.with_reason(cause) };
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

fn add_lost_endpoints(
    list: &mut List,
    losses: &mut [LostEndpoint<'_>],
    failed_requests: &BTreeMap<&str, u64>,
) {
    let mut by_owner: BTreeMap<u64, usize> = BTreeMap::new();
    for loss in &*losses {
        *by_owner.entry(loss.owner).or_default() += 1;
    }
    // A CI system may kill thousands of short-lived agents. Name the other endpoints first.
    losses.sort_by_cached_key(|loss| {
        (
            loss.cause,
            loss.refusal,
            by_owner.get(&loss.owner).copied(),
            core::cmp::Reverse(loss.history_duration),
        )
    });
    for group in losses.chunk_by(|a, b| (a.cause, a.refusal) == (b.cause, b.refusal)) {
        let Some(first) = group.first() else { continue };
        let LostEndpoint { cause, refusal, .. } = *first;
        let mut message = String::from(cause.message());
        if let Some(refusal) = refusal {
            message.extend(["; reconnecting failed: ", refusal.message()]);
        }
        let latest = refusal.unwrap_or(cause);
        if is_deliberate(first) {
            message.push_str(", but clients still send requests");
        }
        let problem = Problem::new(Kind::Offline, message)
            .error_if(!is_deliberate(first))
            .with_reason(latest.name())
            .with_hint(latest.hint().or(cause.hint()))
            .with_time(group.iter().map(|loss| loss.offline_since).max());
        let failed = group.iter().filter_map(|loss| failed_requests.get(loss.endpoint.as_str()));
        let problem =
            Problem { failed_requests: failed.copied().fold(0, u64::saturating_add), ..problem };
        let affected =
            group.iter().map(|loss| AffectedResource::new("endpoint", loss.endpoint.as_str()));
        list.add_all(problem, group.len(), affected);
    }
}

fn is_deliberate(loss: &LostEndpoint<'_>) -> bool {
    loss.cause.is_deliberate() || loss.refusal.is_some_and(Cause::is_deliberate)
}

/// How long an endpoint is listed after its loss or its latest refusal.
const LOST_WINDOW: Duration = Duration::from_hours(24);
