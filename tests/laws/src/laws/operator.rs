//! The part of the worker's test harness that exercises the status API. Generates operators'
//! requests, and the control plane's messages about them.

use crate::choices::Choices;
use pico_core::Reason;
use pico_core::internal::admin::{Caller, Request, Response, parse_operation};
use pico_core::internal::server::ToWorker;
use pico_core::node::Worker as Machine;
use std::sync::Arc;

/// The control plane's reaction to a request.
#[derive(Clone, Copy, Debug)]
pub enum Said {
    /// A request for the worker's part.
    Gather,
    /// An empty list of tunnels.
    Tunnels,
    /// An HTTP response from another node.
    Other,
    /// An error: the requested node is unknown.
    Refused,
}

pub(super) fn draw_reply(choices: &mut Choices) -> Said {
    match choices.below(8) {
        0..=2 => Said::Gather,
        3..=6 => Said::Tunnels,
        _ => *choices.pick(&[Said::Other, Said::Refused]),
    }
}

/// Builds the control plane's message about `request`.
pub(super) fn reply(request: &Arc<Request>, said: Said) -> ToWorker {
    let response = match said {
        Said::Gather => return ToWorker::Query(1, Arc::clone(request)),
        Said::Tunnels => Response::Json(200, "{\"total\": 0, \"tunnels\": []}\n".into()),
        Said::Other => Response::Json(404, "{}\n".into()),
        Said::Refused => Response::Error(Reason::UnknownNode),
    };
    ToWorker::AdminResponse(request.id.1, response)
}

/// Builds the request for the worker's part of a query that another worker has received.
pub(super) fn inquiry(which: usize, serial: u64) -> ToWorker {
    let targets = [
        "/metrics",
        "/status/nodes",
        "/status/tunnels",
        "/status/tunnels?after=a:0:1&limit=1",
        "/status/gossip",
    ];
    let operation = parse_operation(targets[which % targets.len()]).expect("a valid query");
    ToWorker::Query(serial, Arc::new(Request::new(Caller::Peer, operation)))
}

/// Checks that the worker's metrics match its actual request, call and connection counts.
pub(super) fn check_metrics(machine: &Machine) -> Result<(), String> {
    let counters = machine.counters();
    let requests = &counters.requests;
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
    let (relayed, counts) = (counters.relayed, machine.relayed());
    let reported = (relayed.accepted, relayed.answered, relayed.failed, relayed.in_flight);
    if reported != (counts.begun, counts.answered, counts.failed, counts.under_way) {
        return Err(format!("forwarded request metrics are {reported:?}, expected {counts:?}"));
    }
    let open: u64 = counters.ports.each().iter().map(|(_, port)| port.open).sum();
    if open != machine.connections() as u64 {
        return Err(format!(
            "metrics count {open} connections, expected {}",
            machine.connections()
        ));
    }
    let calls = counters.calls;
    if calls.on_tunnels + calls.on_links != machine.calls() {
        return Err(format!("call metrics are {calls:?}, expected {} in total", machine.calls()));
    }
    Ok(())
}

/// Sample status and metrics requests. The first eight come from operators, and the last two are
/// forwarded by other nodes.
pub(super) const STATUS_REQUESTS: [&[u8]; 10] = [
    b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /status/traffic HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /status/nodes HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /status/tunnels?limit=1 HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"HEAD /status/endpoints HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /status/endpoints/a?node=n2 HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /status/gossip HTTP/1.1\r\nHost: localhost\r\n\r\nGET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"DELETE /revocations?token=a HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer t\r\n\
      Content-Length: 2\r\n\r\nhi",
    b"GET /pico/v1/status/tunnels HTTP/1.1\r\nHost: localhost\r\n\r\n",
    b"GET /pico/v1/status/nodes?node=n2 HTTP/1.1\r\nHost: localhost\r\n\r\n",
];
