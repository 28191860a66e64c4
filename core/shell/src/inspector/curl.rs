//! Formats a captured request as a curl command for a POSIX shell.

use super::body::Content;
use super::mask::Mask;
use super::store::Entry;
use data_encoding::BASE64;
use pico_core::head::Fields;
use std::fmt::Write as _;

/// Returns a command that sends the request to its service, or `None` if it cannot be repeated.
pub(super) fn command(entry: &Entry, mask: &mut Mask) -> Option<String> {
    if entry.replay_obstacle().is_some() {
        return None;
    }
    let (start, fields) = (&entry.start, &entry.start.head.fields);
    let content = Content::of_request(entry);
    let masked = Some(content.masked(mask)).filter(|masked| *masked != *content.bytes);
    let body = masked.as_ref().unwrap_or(&entry.progress.request.bytes);
    let origin =
        start.origin.as_ref().map_or_else(|| public_origin(fields), |it| it.clone().into());
    let mut lines = vec![first_line(entry, &origin, &mask.url(start.head.target()), body)];
    for (name, value) in fields.iter() {
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        // A body is decompressed to be masked.
        if is("content-length") && !body.is_empty() || is("content-encoding") && masked.is_some() {
            continue;
        }
        let separator: &[u8] = if value.is_empty() { b";" } else { b": " };
        lines.push(format!("-H {}", quote(&[name, separator, &mask.header(name, value)].concat())));
    }
    // A header without a value stops curl from adding its own.
    let own =
        ["Accept", "User-Agent"].into_iter().chain((!body.is_empty()).then_some("Content-Type"));
    let absent = own.filter(|name| fields.get(&name.to_ascii_lowercase()).is_none());
    lines.extend(absent.map(|name| format!("-H '{name}:'")));
    let mut input = String::new();
    if body.len() <= ARGUMENT_MAX && is_printable(body) {
        lines.extend((!body.is_empty()).then(|| format!("--data-raw {}", quote(body))));
    } else {
        input = format!("printf %s '{}' | base64 -d |\n", BASE64.encode(body));
        lines.push("--data-binary @-".into());
    }
    Some(input + &lines.join(" \\\n  "))
}

fn first_line(entry: &Entry, origin: &[u8], target: &[u8], body: &[u8]) -> String {
    let head = &entry.start.head;
    let mut words = vec!["curl".to_owned()];
    match (head.method.as_str(), body.is_empty()) {
        ("GET", true) | ("POST", false) => {}
        ("HEAD", true) => words.push("--head".into()),
        (method, _) => words.push(format!("-X {}", quote(method.as_bytes()))),
    }
    let path = if target.starts_with(b"/") { target } else { b"/" };
    if path != target {
        words.push(format!("--request-target {}", quote(target)));
    }
    let url = [origin, path].concat();
    let flags = [
        ("--globoff", url.iter().any(|byte| b"[]{}".contains(byte))),
        ("--path-as-is", path.windows(2).any(|pair| pair == b"/.")),
        ("--http2-prior-knowledge", entry.start.http2),
        ("--compressed", head.fields.get("accept-encoding").is_some()),
    ];
    words.extend(flags.iter().filter(|(_, is_needed)| *is_needed).map(|(flag, _)| (*flag).into()));
    words.push(quote(&url));
    words.join(" ")
}

/// Returns the origin that the client requested, for a service that has no address of its own.
fn public_origin(fields: &Fields) -> Vec<u8> {
    let is_tls = fields.get("x-forwarded-proto") == Some(b"https");
    let host = fields.get("x-forwarded-host").or_else(|| fields.get("host"));
    [if is_tls { &b"https://"[..] } else { b"http://" }, host.unwrap_or_default()].concat()
}

/// Quotes one word. Control characters are written as escapes, because a terminal would interpret
/// them when the command is pasted.
fn quote(word: &[u8]) -> String {
    if is_printable(word) {
        return format!("'{}'", String::from_utf8_lossy(word).replace('\'', r"'\''"));
    }
    let mut format = String::new();
    for byte in word {
        if byte.is_ascii_alphanumeric() || b" :".contains(byte) {
            format.push(char::from(*byte));
        } else {
            let _ = write!(format, "\\{byte:03o}");
        }
    }
    format!("\"$(printf '{format}')\"")
}

fn is_printable(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(|c| c == '\n' || !c.is_control()))
}

/// The largest body that is passed as an argument. Linux limits an argument to 128 KiB.
const ARGUMENT_MAX: usize = 64 * 1024;
