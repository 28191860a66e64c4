//! Looks for another route to the session of a UDP flow whose target is silent.
//!
//! Routes do not name agents, so the router asks the responsive tunnels in turn, with a
//! [ping](super::pings). The flow ends only once one of them has led to the session.

use super::udp_sessions::next_tunnel;
use super::usability::Signals;
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::node::message::{CallId, PendingCall};
use crate::protocols::udp::SessionSearch;
use crate::routing::{FailedAttempt, Failure, HEADER, RouteKey, Target, Upstream};

/// The routes of the UDP flows that have entered at this worker.
#[derive(Default, Debug)]
pub(super) struct FlowMoves {
    flows: BTreeMap<ConnId, Flow>,
}

#[derive(Debug)]
struct Flow {
    request: Box<PendingCall>,
    target: Target,
    /// The tunnels that were asked since the target went silent.
    asked: Vec<FailedAttempt>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Idle,
    /// A tunnel was asked, and the next one waits for the answer until this time.
    Asking(Instant),
    /// Another tunnel leads to the session, and the agent has taken the session from the flow.
    Found,
}

impl FlowMoves {
    /// Records the target of a flow's latest attempt.
    #[cold]
    pub(super) fn on_routed(&mut self, pending: &PendingCall, target: Target) {
        let mut request = Box::new(pending.clone());
        SessionSearch::remove_header(&mut request.head.fields);
        request.head.fields.retain_by_name(|name| name != HEADER.as_bytes());
        let flow = Flow { request, target, asked: Vec::new(), stage: Stage::Idle };
        self.flows.insert(pending.call.conn, flow);
    }

    pub(super) fn on_flow_closed(&mut self, conn: ConnId) {
        self.flows.remove(&conn);
    }

    /// Iterates over the call, the endpoint and the target of each flow.
    pub(super) fn routes(&self) -> impl Iterator<Item = (CallId, &RouteKey, Target)> {
        self.flows.values().map(|flow| (flow.request.call, &flow.request.endpoint, flow.target))
    }

    /// Starts the search from its beginning, because the flow's target has just gone silent.
    pub(super) fn restart_search(&mut self, conn: ConnId) {
        if let Some(flow) = self.flows.get_mut(&conn) {
            flow.asked.clear();
        }
    }

    /// Returns the next tunnel to ask for the session of a flow, and the request for that tunnel.
    pub(super) fn next_question(
        &mut self,
        conn: ConnId,
        upstreams: &[Upstream],
        signals: &Signals<'_>,
    ) -> Option<(Target, PendingCall)> {
        let flow = self.flows.get_mut(&conn)?;
        match flow.stage {
            Stage::Asking(until) if signals.now < until => return None,
            Stage::Found => return None,
            Stage::Idle | Stage::Asking(_) => {}
        }
        let (target, search) = next_tunnel(&flow.asked, upstreams, signals)?;
        flow.asked.push(FailedAttempt { place: target, failure: Failure::Lost });
        flow.stage = Stage::Asking(signals.now + ANSWER_TIMEOUT);
        let mut request = (*flow.request).clone();
        search.write_header(&mut request.head.fields);
        Some((target, request))
    }

    /// Records whether a tunnel that was asked leads to the session.
    pub(super) fn on_answer(&mut self, conn: ConnId, has_session: bool) {
        if let Some(flow) = self.flows.get_mut(&conn).filter(|flow| flow.stage != Stage::Found) {
            flow.stage = if has_session { Stage::Found } else { Stage::Idle };
        }
    }

    /// Iterates over the flows whose session another tunnel has led to.
    pub(super) fn found(&self) -> impl Iterator<Item = ConnId> {
        self.flows.iter().filter(|(_, flow)| flow.stage == Stage::Found).map(|(conn, _)| *conn)
    }
}

/// How long a tunnel that may be dead too can delay the search.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
