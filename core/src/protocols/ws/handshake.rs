//! The request and response heads of the opening handshake (RFC 6455, section 4).
//!
//! The hop-by-hop requirements, HTTP/1.1 and `Connection: Upgrade`, are left to the HTTP/1 state
//! machines, which report the result in `http1::server::Request::upgrade`.

use super::codec;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::Rng;
use crate::protocols::head::{Fields, RequestHead, ResponseHead, elements};
use data_encoding::BASE64;
use http::{Method, StatusCode};

/// The WebSocket subprotocol that tunnels use.
pub const SUBPROTOCOL: &str = "pico.rpc.v1";

/// The only supported `Sec-WebSocket-Version`.
const VERSION: &[u8] = b"13";

/// The length in bytes of the nonce in `Sec-WebSocket-Key`.
const NONCE_BYTES: usize = 16;

/// Builds the client's handshake request for `target` on `host`. The HTTP/1 client adds the
/// `Connection` header. Returns the head and the key, which [`check`] needs to verify the response.
pub fn request(rng: &mut Rng, host: &str, target: &str) -> (RequestHead, String) {
    request_with_subprotocol(rng, host, target, SUBPROTOCOL)
}

/// Like [`request`], for any subprotocol.
pub(crate) fn request_with_subprotocol(
    rng: &mut Rng,
    host: &str,
    target: &str,
    subprotocol: &str,
) -> (RequestHead, String) {
    let key = generate_key(rng);
    let mut fields = Fields::with_capacity(5, 256);
    fields.push(b"Host", host.as_bytes());
    fields.push(b"Upgrade", b"websocket");
    fields.push(b"Sec-WebSocket-Version", VERSION);
    fields.push(b"Sec-WebSocket-Key", key.as_bytes());
    fields.push(b"Sec-WebSocket-Protocol", subprotocol.as_bytes());
    (RequestHead::new(Method::GET, target.as_bytes(), fields), key)
}

/// Generates a random `Sec-WebSocket-Key` value.
pub(crate) fn generate_key(rng: &mut Rng) -> String {
    let nonce = (u128::from(rng.next_u64()) << 64) | u128::from(rng.next_u64());
    BASE64.encode(&nonce.to_le_bytes())
}

/// Validates the server's response to [`request`].
///
/// A status other than 101 yields the corresponding reason. A 101 that does not match the request
/// yields [`Reason::BadResponse`], and a 101 without the subprotocol yields
/// [`Reason::VersionMismatch`].
pub fn check(key: &str, head: &ResponseHead) -> Result<(), Reason> {
    check_with_subprotocol(key, head, SUBPROTOCOL)
}

/// Like [`check`], for any subprotocol.
pub(crate) fn check_with_subprotocol(
    key: &str,
    head: &ResponseHead,
    subprotocol: &str,
) -> Result<(), Reason> {
    if head.status != StatusCode::SWITCHING_PROTOCOLS {
        return Err(refusal_reason(head.status));
    }
    let fields = &head.fields;
    let upgraded =
        fields.single_value("upgrade").is_some_and(|v| v.eq_ignore_ascii_case(b"websocket"));
    let accepted = fields
        .single_value("sec-websocket-accept")
        .is_some_and(|accept| accept == codec::accept_key(key.as_bytes()).as_bytes());
    // The client offers no extensions, so the server must not select any (section 4.1, step 5).
    let extended = fields.get("sec-websocket-extensions").is_some();
    if !upgraded || !accepted || extended {
        return Err(Reason::BadResponse);
    }
    match fields.single_value("sec-websocket-protocol") {
        Some(chosen) if chosen == subprotocol.as_bytes() => Ok(()),
        _ => Err(Reason::VersionMismatch),
    }
}

/// Validates a client's handshake request and builds the 101 response. Does not check the request
/// target.
pub fn respond(head: &RequestHead) -> Result<ResponseHead, Reason> {
    respond_with_subprotocol(head, SUBPROTOCOL)
}

/// Like [`respond`], for any subprotocol.
pub(crate) fn respond_with_subprotocol(
    head: &RequestHead,
    subprotocol: &str,
) -> Result<ResponseHead, Reason> {
    if head.method != Method::GET {
        return Err(Reason::MethodNotAllowed);
    }
    let fields = &head.fields;
    let offered = fields
        .all("sec-websocket-protocol")
        .flat_map(elements)
        .any(|protocol| protocol == subprotocol.as_bytes());
    let asked = fields.has_token("upgrade", "websocket")
        && fields.single_value("sec-websocket-version") == Some(VERSION)
        && offered;
    let key = fields.single_value("sec-websocket-key").filter(|key| is_valid_key(key));
    let key = key.filter(|_| asked).ok_or(Reason::UpgradeRequired)?;
    let mut answer = Fields::with_capacity(3, 128);
    answer.push(b"Upgrade", b"websocket");
    answer.push(b"Sec-WebSocket-Accept", codec::accept_key(key).as_bytes());
    answer.push(b"Sec-WebSocket-Protocol", subprotocol.as_bytes());
    Ok(ResponseHead::new(StatusCode::SWITCHING_PROTOCOLS, b"Switching Protocols", answer))
}

/// Returns `true` if `key` is the base64 encoding of a 16-byte nonce (section 4.2.1).
fn is_valid_key(key: &[u8]) -> bool {
    BASE64.decode(key).is_ok_and(|nonce| nonce.len() == NONCE_BYTES)
}

/// Maps the status of a rejected handshake to a [`Reason`].
fn refusal_reason(status: StatusCode) -> Reason {
    match status.as_u16() {
        400 => Reason::BadRequest,
        401 => Reason::Unauthenticated,
        403 => Reason::Forbidden,
        404 => Reason::NotFound,
        405 => Reason::MethodNotAllowed,
        426 => Reason::UpgradeRequired,
        429 | 503 => Reason::Overloaded,
        _ => Reason::BadResponse,
    }
}
