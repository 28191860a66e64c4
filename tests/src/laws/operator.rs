//! The part of the worker's test harness that exercises the status API. Generates operators'
//! queries, and the partial results that the node and its other worker return for them.

use crate::choices::Choices;
use pico_core::Reason;
use pico_core::gossip::State;
use pico_core::id::{AskId, Boot, WorkerId};
use pico_core::internal::server::{ToWorker, Worker as Machine};
use pico_core::rpc::Identity;
use pico_core::server::LinkState;
use pico_core::server::status::{
    EndpointReport, EndpointRow, Inquiry, Listing, NodePart, NodeRow, Numbers, Paging, Part, Query,
    TunnelRow, WorkerPart,
};
use std::time::Duration;

/// The kind of reply that the worker gets to a status query.
#[derive(Clone, Copy, Debug)]
pub enum Said {
    /// The second worker's contribution to the status response.
    Worker,
    /// The node's contribution to the status response, which reports this number of workers.
    Node(u16),
    /// A contribution from the node that answers a different query than the one asked.
    Beside,
    /// An HTTP response from another node.
    Other,
    /// An error: the requested node is unknown.
    Refused,
}

pub(super) fn draw_reply(choices: &mut Choices) -> Said {
    match choices.below(8) {
        0..=2 => Said::Worker,
        3..=4 => Said::Node(2),
        5 => Said::Node(*choices.pick(&[0, 1, 3])),
        6 => Said::Beside,
        _ => *choices.pick(&[Said::Other, Said::Refused]),
    }
}

/// Builds the message that carries a reply to `inquiry`.
pub(super) fn reply(inquiry: &Inquiry, said: Said, other: WorkerId, node: Boot) -> ToWorker {
    let part = match said {
        Said::Worker => Part::Worker(other, worker_part(&inquiry.query, other, node)),
        Said::Node(workers) => Part::Node(node_part(&inquiry.query, node), workers),
        Said::Beside => Part::Node(NodePart::Endpoint(None), 2),
        Said::Other => Part::Other(404, "{}\n".into()),
        Said::Refused => Part::Refused(Reason::UnknownNode),
    };
    ToWorker::StatusPart(inquiry.ask, Box::new(part))
}

/// Builds a status query that the other worker sends on behalf of its own operator.
pub(super) fn inquiry(which: usize, serial: u64, by: WorkerId) -> ToWorker {
    let after = Some("a:0:1".to_owned());
    let queries = [
        Query::Metrics,
        Query::Nodes(Paging::default()),
        Query::Tunnels(Paging::default()),
        Query::Tunnels(Paging { after, limit: 1 }),
        Query::Gossip,
    ];
    let query = queries[which % queries.len()].clone();
    ToWorker::StatusQuery(Box::new(Inquiry { by, ask: AskId(serial), query, node: None }))
}

fn worker_part(query: &Query, other: WorkerId, node: Boot) -> WorkerPart {
    match query {
        Query::Metrics => WorkerPart::Tally(Box::default()),
        Query::Nodes(_) => WorkerPart::Links(vec![(node, LinkState::Up)]),
        Query::Tunnels(_) => {
            let row = TunnelRow {
                endpoint: "a".parse().expect("a valid name"),
                id: (other, 1),
                peer: ([10, 0, 0, 9], 999).into(),
                subject: String::new(),
                paused: false,
                shortcut: None,
                agent: Identity { id: "agent".into(), agent: "law/1".into() },
                age: Duration::from_secs(1),
                rtt: None,
                calls: 0,
            };
            WorkerPart::Tunnels(vec![row], 1)
        }
        Query::Revoke(_) => WorkerPart::Tunnels(Vec::new(), 1),
        Query::Endpoints(_) | Query::Endpoint(_) | Query::Gossip | Query::Revocations(_) => {
            WorkerPart::Nothing
        }
    }
}

fn node_part(query: &Query, node: Boot) -> NodePart {
    let numbers = || {
        let (endpoints, endpoints_here) = (1, 1);
        let numbers =
            Numbers { ready: true, draining: false, endpoints, endpoints_here, gossip: None };
        Box::new(numbers)
    };
    let row = || EndpointRow {
        endpoint: "a".parse().expect("a valid name"),
        upstreams: 1,
        nodes: vec!["n2".into()],
        nodes_total: 1,
    };
    match query {
        Query::Metrics => NodePart::Numbers(numbers()),
        Query::Gossip => NodePart::Gossip(numbers()),
        Query::Nodes(_) => {
            let row = NodeRow {
                id: "n2".into(),
                boot: node,
                state: State::Alive,
                addr: None,
                version: None,
                this: false,
                endpoints: 1,
                age: None,
                rtt: None,
                links: [0; 3],
            };
            NodePart::Nodes(Listing { total: 1, items: vec![row], next: None, silent: 0 })
        }
        Query::Endpoints(_) => {
            NodePart::Endpoints(Listing { total: 1, items: vec![row()], next: None, silent: 0 })
        }
        Query::Endpoint(_) => {
            NodePart::Endpoint(Some(EndpointReport { row: row(), places: Vec::new() }))
        }
        Query::Revocations(_) => {
            NodePart::Revocations(Listing { total: 0, items: Vec::new(), next: None, silent: 0 })
        }
        Query::Tunnels(_) | Query::Revoke(_) => NodePart::Nothing,
    }
}

/// Checks that the worker's metrics match its actual request, call and connection counts.
pub(super) fn check_metrics(machine: &Machine) -> Result<(), String> {
    let tally = machine.tally();
    let requests = &tally.requests;
    let counts = machine.counts();
    let reported =
        (requests.accepted, requests.answered, requests.failed.total(), requests.in_flight);
    if reported != (counts.begun, counts.answered, counts.failed, counts.under_way) {
        return Err(format!("request metrics are {reported:?}, expected {counts:?}"));
    }
    let over = requests.answered + requests.failed.total();
    if requests.statuses.total() != over || requests.first.count() > over {
        return Err(format!("{} statuses counted for {over} requests", requests.statuses.total()));
    }
    let (relayed, counts) = (tally.relayed, machine.relayed());
    let reported = (relayed.accepted, relayed.answered, relayed.failed, relayed.in_flight);
    if reported != (counts.begun, counts.answered, counts.failed, counts.under_way) {
        return Err(format!("forwarded request metrics are {reported:?}, expected {counts:?}"));
    }
    let open: u64 = tally.ports.each().iter().map(|(_, port)| port.open).sum();
    if open != machine.connections() as u64 {
        return Err(format!(
            "metrics count {open} connections, expected {}",
            machine.connections()
        ));
    }
    let calls = tally.calls;
    if calls.on_tunnels + calls.on_links != machine.calls() {
        return Err(format!("call metrics are {calls:?}, expected {} in total", machine.calls()));
    }
    Ok(())
}

/// Sample status and metrics requests. The first eight come from operators, and the last two are
/// forwarded by other nodes.
pub(super) const STATUS_REQUESTS: [&[u8]; 10] = [
    b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /metrics HTTP/1.1\r\nHost: node\r\nAccept: application/openmetrics-text\r\n\r\n",
    b"GET /status/nodes HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /status/tunnels?limit=1 HTTP/1.1\r\nHost: node\r\n\r\n",
    b"HEAD /status/endpoints HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /status/endpoints/a?node=n2 HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /status/gossip HTTP/1.1\r\nHost: node\r\n\r\nGET / HTTP/1.1\r\nHost: node\r\n\r\n",
    b"POST /status/nodes?x HTTP/1.1\r\nHost: node\r\nContent-Length: 2\r\n\r\nhi",
    b"GET /pico/v1/status/tunnels HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /pico/v1/status/nodes?node=n2 HTTP/1.1\r\nHost: node\r\n\r\n",
];
