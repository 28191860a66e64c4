//! An operator's requests to a node's admin port.

use super::{At, Rig};
use pico_core::host::Port;
use serde_json::Value;

/// Sends a GET request without a token.
pub fn send(rig: &mut Rig, path: &str) -> At {
    let at = rig.accept(0, Port::Admin);
    rig.receive(at, format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes());
    at
}

/// Returns the status and the JSON body of a response.
pub fn response(rig: &mut Rig, at: At) -> (u16, Value) {
    let text = rig.text(at);
    let (head, body) = text.split_once("\r\n\r\n").expect("a response");
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap())
}

pub fn get(rig: &mut Rig, path: &str) -> (u16, Value) {
    let at = send(rig, path);
    response(rig, at)
}

/// Returns a response with which a test answers in place of another node.
pub fn http(status: u16, body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let head = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}
