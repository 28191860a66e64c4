//! Handshakes and sample requests that the simulated peers send on new connections.

use http::Method;
use pico_core::head::{Fields, RequestHead};
use pico_core::host::Port;
use pico_core::id::InstanceId;
use pico_core::ws;

/// Builds the response with which `node` accepts the WebSocket handshake request in `head`. If the
/// agent requests a shortcut (a direct tunnel to an entry node), only the node with instance ID 2
/// confirms it.
pub(super) fn upgrade_response(head: &[u8], node: InstanceId) -> Vec<u8> {
    let text = String::from_utf8_lossy(head);
    let mut fields = Fields::new();
    for line in text.lines() {
        if let Some((name, value)) = line.split_once(": ") {
            fields.push(name.as_bytes(), value.as_bytes());
        }
    }
    let shortcut = text.split_inclusive('\n').find(|line| line.starts_with("x-pico-shortcut:"));
    let shortcut = shortcut.filter(|_| node == InstanceId(2)).unwrap_or_default();
    let asked = RequestHead::new(Method::GET, b"/", fields);
    let answer = ws::handshake::respond(&asked).expect("a valid handshake");
    let mut text = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n".to_owned();
    for (name, value) in answer.fields.iter() {
        let [name, value] = [name, value].map(String::from_utf8_lossy);
        text.extend([&name, ": ", &value, "\r\n"]);
    }
    // A node's responses to an agent and to another node each have one of these headers.
    text.push_str("X-Pico-Security-Level: 3\r\nX-Pico-Checked: 1\r\n");
    let named = format!("{shortcut}X-Pico-Node: {:016x}\r\n\r\n", node.0);
    [text, named].concat().into_bytes()
}

/// Builds the WebSocket handshake request that a peer sends to `port`. If `variant` is set, it
/// selects an extra header that announces support for shortcuts (direct tunnels to an entry node),
/// or requests one between nodes 1 and 2.
pub(super) fn handshake(port: Port, variant: Option<usize>) -> Vec<u8> {
    let usual = if port == Port::Gossip { LINK } else { HANDSHAKE };
    let (head, field) = match variant {
        None => return usual.to_vec(),
        Some(0..=2) => (usual, "X-Pico-Shortcuts: 1"),
        Some(3..=4) => (HANDSHAKE, "X-Pico-Shortcut: 0000000000000001 0000000000000002"),
        Some(_) => (HANDSHAKE, "X-Pico-Shortcut: 0000000000000002 0000000000000001"),
    };
    [&head[..head.len() - 2], field.as_bytes(), b"\r\n\r\n"].concat()
}

/// The handshake request with which a public agent opens a tunnel.
const HANDSHAKE: &[u8] = b"GET /pico/v1/listener/a HTTP/1.1\r\nHost: node\r\n\
    Authorization: Bearer a\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\
    X-Pico-Audience: public\r\n\r\n";

/// The handshake request with which another node opens a link.
const LINK: &[u8] = b"GET /pico/v1/node HTTP/1.1\r\nHost: node\r\n\
    Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\
    X-Pico-Node: 0000000000000002\r\nX-Pico-Objects: 1\r\nX-Pico-Security-Level: 3\r\n\r\n";

/// Sample HTTP requests from clients and operators.
pub(super) const REQUESTS: [&[u8]; 5] = [
    b"GET /x HTTP/1.1\r\nHost: a.example\r\nAuthorization: Bearer a\r\n\r\n",
    b"POST /x HTTP/1.1\r\nHost: a.example\r\nContent-Length: 5\r\n\r\nhello",
    b"PUT /x HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n\
      5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
    b"GET /ready HTTP/1.1\r\nHost: node\r\n\r\n",
    b"GET /x HTTP/1.1\r\nHost: a.example\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\nraw",
];
