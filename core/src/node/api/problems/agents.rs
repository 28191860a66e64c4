//! The problems of agents.

use super::list::List;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::api::history::UnattributedEvent;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::history::Agent;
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
        let is_test = endpoints.iter().any(|name| Agent::is_doctor_endpoint(name));
        if let (Some(cause), Some(address)) = (item.reason, item.who.address)
            && !is_test
            && !cause.is_deliberate()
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

/// Adds the endpoints with an agent whose token is expiring, or that is outdated.
pub(super) fn check_connected_agents(list: &mut List, history: &View<'_>, now: Instant) {
    let mut add = |problem, endpoints: BTreeSet<&str>| {
        let affected = endpoints.iter().map(|name| AffectedResource::new("endpoint", name));
        list.add_all(problem, endpoints.len(), affected);
    };
    let filter = AgentFilter { expiring: Some(true), ..AgentFilter::default() };
    let (endpoints, first_expiry) = history.endpoints_of_agents(now, &filter);
    let problem = Problem::new(Kind::TokenExpiring, "the agent's token expires soon");
    add(problem.with_hint("give the agent a new token").with_time(first_expiry), endpoints);

    let filter = AgentFilter { outdated: Some(true), ..AgentFilter::default() };
    let problem = Problem::new(Kind::Outdated, "the agent is older than this node");
    add(problem.with_hint("upgrade the agent"), history.endpoints_of_agents(now, &filter).0);
}

/// How long a refused connection is listed.
const REFUSAL_WINDOW: Duration = Duration::from_mins(5);
