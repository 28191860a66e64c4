//! The problems of agents.

use super::list::List;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::api::history::{Agent, Page, UnattributedEvent};
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::history::view::{AgentFilter, View, Window};
use crate::node::api::query::Context;

/// Adds the addresses of recently refused connections that belong to no endpoint.
pub(super) fn check_refused_connections(list: &mut List, history: &View<'_>, cx: &Context<'_>) {
    // A node with a wrong date can record a time far in the future, which would not age.
    let latest_ms = (cx.request.received_at + REFUSAL_WINDOW.as_secs()).saturating_mul(1_000);
    let window = Window { since: Some(REFUSAL_WINDOW), ..Window::default() };
    let mut seen = BTreeSet::new();
    for UnattributedEvent { item, mut endpoints, endpoints_total, .. } in
        history.unattributed(cx.now, window).items
    {
        if let (Some(cause), Some(address)) = (item.reason, item.who.address)
            && item.last_ms <= latest_ms
            && seen.insert((cause, address))
        {
            let problem = Problem::new(Kind::Refused, item.message).with_reason(cause.name());
            let mut affected = AffectedResource::new("address", &address.to_string());
            affected.possible_endpoint = endpoints.pop().filter(|_| endpoints_total == 1);
            list.add(problem.with_hint(cause.hint()).with_time(item.last_ms), affected);
        }
    }
}

/// Adds the agents whose token is expiring, and those that are outdated.
pub(super) fn check_connected_agents(
    list: &mut List,
    history: &View<'_>,
    now: Instant,
    limit: usize,
) {
    let mut add = |problem, page: &Page<Agent>| {
        let names = page.items.iter().filter_map(|agent| agent.endpoints.first());
        list.add_all(
            problem,
            page.total,
            names.map(|name| AffectedResource::new("endpoint", name)),
        );
    };
    let filter = AgentFilter { expiring: Some(true), ..AgentFilter::default() };
    let found = history.agents(now, &filter, limit);
    let problem = Problem::new(Kind::TokenExpiring, "the agent's token expires soon")
        .with_hint("give the agent a new token")
        .with_time(found.page.items.iter().filter_map(|agent| agent.token_expires_ms).min());
    add(problem, &found.page);
    if found.outdated > 0 {
        let filter = AgentFilter { outdated: Some(true), ..AgentFilter::default() };
        let problem = Problem::new(Kind::Outdated, "the agent is older than this node");
        add(problem.with_hint("upgrade the agent"), &history.agents(now, &filter, limit).page);
    }
}

/// How long a refused connection is listed.
const REFUSAL_WINDOW: Duration = Duration::from_mins(5);
