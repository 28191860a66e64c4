//! Sample requests, and helpers for inspecting responses and stream events.

use super::{At, Cluster};
use pico_core::head::Fields;
use pico_core::id::StreamId;
use pico_core::rpc::StreamEvent;

pub const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";
pub const POST: &str =
    "POST /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\nContent-Length: 2\r\n\r\nhi";

/// Returns the status of the response that a client received since the last read, or 0 if none.
pub fn status(c: &mut Cluster, client: (usize, At)) -> u16 {
    let text = c.text(client);
    let code = text.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3));
    code.map_or(0, |code| code.parse().unwrap())
}

/// Returns whichever of two agents received the next call, and the call's stream.
pub fn called(c: &mut Cluster, agents: [usize; 2]) -> (usize, StreamId) {
    let at = agents
        .into_iter()
        .find(|agent| !c.idle(*agent))
        .expect("one of the agents received a call");
    (at, c.called(at).0)
}

pub fn fields(list: &[(&str, &str)]) -> Fields {
    let mut fields = Fields::new();
    for (name, value) in list {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    fields
}

/// Concatenates the body bytes in a list of stream events.
pub fn body(events: &[StreamEvent]) -> Vec<u8> {
    let pieces = events.iter().map(|event| match event {
        StreamEvent::Data { bytes, .. } => &bytes[..],
        StreamEvent::Request { .. }
        | StreamEvent::Response { .. }
        | StreamEvent::Trailers(_)
        | StreamEvent::Reset(_)
        | StreamEvent::Credit(_) => &[],
    });
    pieces.collect::<Vec<_>>().concat()
}

/// Sums the flow-control credit in a list of stream events.
pub fn credit(events: &[StreamEvent]) -> usize {
    events.iter().map(|event| if let StreamEvent::Credit(count) = event { *count } else { 0 }).sum()
}

/// Counts the `x` bytes in a response, which measures a body that consists only of `x`.
pub fn xs(bytes: &[u8]) -> usize {
    String::from_utf8_lossy(bytes).replace("Vary: x-pico-endpoint", "").matches('x').count()
}
