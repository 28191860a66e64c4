//! Hop limits: `Max-Forwards` (RFC 9110, section 7.6.2) and loop detection (RFC 8586).

use super::forward::{CDN_LOOP_ID, version_number};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{RequestHead, elements};
use crate::protocols::http1::rules;
use crate::proxy::local_response::{self, Reply};
use http::{Method, Version};

/// Decrements `Max-Forwards` on an OPTIONS or TRACE request. If it is already 0, returns the
/// response to send instead of forwarding the request. Other methods ignore the header.
///
/// # Errors
///
/// [`Reason::BadRequest`] if the header is repeated or is not a number. [`Reason::LoopDetected`] if
/// the request, with any method, has passed through Pico too often.
pub(super) fn decrement(
    head: &mut RequestHead,
    version: Version,
    node: &str,
) -> Result<Option<Reply>, Reason> {
    let names = head.fields.all("cdn-loop").flat_map(elements);
    let names =
        names.map(|info| info.split(|b| *b == b';').next().unwrap_or_default().trim_ascii());
    let hops = head.fields.all("via").flat_map(elements);
    let hops = hops.filter(|hop| hop.split(|b| *b == b' ').nth(1) == Some(node.as_bytes()));
    if names.filter(|name| *name == CDN_LOOP_ID).count() >= LOOPS_MAX || hops.count() >= LOOPS_MAX {
        return Err(Reason::LoopDetected);
    }
    if head.method != Method::OPTIONS && head.method != Method::TRACE {
        return Ok(None);
    }
    let Some(limit) = head.fields.get("max-forwards") else { return Ok(None) };
    let twice = head.fields.all("max-forwards").nth(1).is_some();
    if limit.is_empty() || !limit.iter().all(u8::is_ascii_digit) || twice {
        return Err(Reason::BadRequest);
    }
    let limit = core::str::from_utf8(limit).ok().and_then(|digits| digits.parse::<u32>().ok());
    // Clamp values that overflow: no request needs that many hops.
    let Some(left) = limit.unwrap_or(HOPS_MAX).min(HOPS_MAX).checked_sub(1) else {
        return Ok(Some(final_response(head, version)));
    };
    head.fields.set(b"Max-Forwards", format!("{left}").as_bytes());
    Ok(None)
}

/// Builds the response that the final recipient sends to an OPTIONS or TRACE request.
fn final_response(head: &RequestHead, version: Version) -> Reply {
    if head.method == Method::TRACE {
        local_response::ok(b"message/http", &trace_body(head, version))
    } else {
        local_response::empty()
    }
}

/// Serializes a request for a TRACE response. Credentials are omitted, so that an attacker who can
/// make a client send TRACE cannot read them (RFC 9110, section 9.3.8).
fn trace_body(head: &RequestHead, version: Version) -> Vec<u8> {
    let method = head.method.as_str().as_bytes();
    let version = version_number(version).as_bytes();
    let mut text = [method, b" ", head.target(), b" HTTP/", version, b"\r\n"].concat();
    for (name, value) in head.fields.iter().filter(|(name, _)| !is_secret_header(name)) {
        text.extend_from_slice(&[name, b": ", value, b"\r\n"].concat());
    }
    text.extend_from_slice(b"\r\n");
    text
}

fn is_secret_header(name: &[u8]) -> bool {
    const SECRET_HEADERS: [&[u8]; 3] = [b"authorization", b"cookie", b"proxy-authorization"];
    SECRET_HEADERS.iter().any(|secret| name.eq_ignore_ascii_case(secret))
        || rules::is_pico_header(name)
}

/// The number of passes through Pico that counts as a loop. It leaves room for chained clusters.
const LOOPS_MAX: usize = 10;
/// The maximum value of `Max-Forwards`. Larger values are clamped.
const HOPS_MAX: u32 = 999_999;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::head::Fields;
    use alloc::string::String;

    /// Processes a request with these `Max-Forwards` values. Returns the forwarded values, or the
    /// body of the direct response.
    fn counted(method: &str, values: &[&str]) -> Result<Result<Vec<String>, String>, Reason> {
        let mut fields = Fields::new();
        fields.push(b"Host", b"a");
        fields.push(b"COOKIE", b"x");
        fields.push(b"Authorization", b"x");
        fields.push(b"proxy-authorization", b"x");
        fields.push(b"X_Pico_Endpoint", b"x");
        for value in values {
            fields.push(b"max-forwards", value.as_bytes());
        }
        let method = Method::from_bytes(method.as_bytes()).unwrap();
        let mut head = RequestHead::new(method, b"/a?b", fields);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(match decrement(&mut head, Version::HTTP_11, "x")? {
            Some((_, body)) => Err(text(&body)),
            None => Ok(head.fields.all("max-forwards").map(text).collect()),
        })
    }

    #[test]
    fn max_forwards_is_decremented_and_answered_locally_at_zero() {
        for method in ["OPTIONS", "TRACE"] {
            let goes = |value: &str| counted(method, &[value]).unwrap().unwrap();
            assert_eq!(counted(method, &[]), Ok(Ok(Vec::new())));
            assert_eq!(goes("1"), ["0"]);
            assert_eq!(goes("010"), ["9"]);
            assert_eq!(goes("999999"), ["999998"]);
            assert_eq!(goes("1000001"), ["999998"]);
            assert_eq!(goes("99999999999999999999999"), ["999998"]);
            for wrong in [&[""][..], &["-1"], &["1.5"], &["1, 1"], &["x"], &["1", "1"]] {
                assert_eq!(counted(method, wrong), Err(Reason::BadRequest), "{wrong:?}");
            }
        }
        assert_eq!(counted("OPTIONS", &["0"]), Ok(Err(String::new())));
        let echo = "TRACE /a?b HTTP/1.1\r\nHost: a\r\nmax-forwards: 00\r\n\r\n";
        assert_eq!(counted("TRACE", &["00"]), Ok(Err(echo.into())));
    }

    #[test]
    fn forwarding_loop_is_detected_from_via_or_cdn_loop() {
        let pass = |name: &str, first: &str, again: &str, times: usize| {
            let mut fields = Fields::new();
            fields.push(name.as_bytes(), first.as_bytes());
            (1..times).for_each(|_| fields.push(name.as_bytes(), again.as_bytes()));
            let mut head = RequestHead::new(Method::GET, b"/", fields);
            decrement(&mut head, Version::HTTP_11, "node-1").map(|_| ())
        };
        for (name, first, again) in [
            ("CDN-Loop", "other, pico; v=1", "pico"),
            ("via", "1.1 node-2, 1.0 node-1 (x)", "1.1 node-1"),
        ] {
            assert_eq!(pass(name, first, again, 9), Ok(()));
            assert_eq!(pass(name, first, again, 10), Err(Reason::LoopDetected));
        }
    }

    #[test]
    fn max_forwards_is_ignored_for_methods_other_than_options_and_trace() {
        for (method, value) in [("GET", "0"), ("BREW", "x"), ("options", "7")] {
            assert_eq!(counted(method, &[value]), Ok(Ok([value.into()].into())));
        }
    }
}
