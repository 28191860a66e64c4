//! Formats a captured request as a curl command for a POSIX shell or PowerShell.

use super::body::DecodedBody;
use super::mask::Mask;
use super::powershell::{CurlOption, powershell_command};
use super::store::Entry;
use data_encoding::BASE64;
use pico_core::internal::agent::unix_socket_path;
use pico_core::internal::capture::{MASKED_VALUE, Start};
use pico_io::sys::shell::Shell;
use std::fmt::Write as _;

/// Returns a command that sends the request to its service, or `None` if it cannot be repeated.
pub(super) fn command(entry: &Entry, mask: &mut Mask, shell: Shell) -> Option<String> {
    if entry.not_replayable_reason().is_some() {
        return None;
    }
    let start = &entry.start;
    let fields = &entry.start.head.fields;
    let content = DecodedBody::of_request(entry);
    let masked = Some(mask.with_placeholder_limit(|mask| content.masked(mask)).0)
        .filter(|masked| *masked != *content.bytes);
    let body = masked.as_ref().unwrap_or(&entry.progress.request.bytes);
    let (options, url) = request_options_and_url(entry, &mask.mask_url(start.head.target()), body);
    let mut headers = Vec::new();
    if start.origin.is_none() && start.public_url.is_none() {
        headers.push(format!("x-pico-endpoint: {}", start.endpoint).into_bytes());
    }
    for (name, value) in fields.iter() {
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        // A body is decompressed to be masked.
        if is("content-length") && !body.is_empty() || is("content-encoding") && masked.is_some() {
            continue;
        }
        // At the server, the client's values could select another endpoint.
        if start.origin.is_none() && (is("host") || is("x-pico-endpoint")) {
            continue;
        }
        let separator: &[u8] = if value.is_empty() { b";" } else { b": " };
        headers.push([name, separator, &mask.mask_header(name, value)].concat());
    }
    // A header without a value stops curl from adding its own.
    let own =
        ["Accept", "User-Agent"].into_iter().chain((!body.is_empty()).then_some("Content-Type"));
    let absent = own.filter(|name| fields.get(&name.to_ascii_lowercase()).is_none());
    headers.extend(absent.map(|name| format!("{name}:").into_bytes()));
    Some(match shell {
        Shell::Posix => format_for_posix(&options, &url, &headers, body),
        Shell::PowerShell => format_for_powershell(options, url, headers, body),
    })
}

/// Returns why the command does not repeat the request as it is, and what the user can do.
pub(super) fn warnings(entry: &Entry, has_masks: bool) -> Vec<String> {
    let start = &entry.start;
    let mut warnings = Vec::new();
    if has_masks {
        warnings.push("the command has placeholders for secrets; reveal the secrets first".into());
    }
    for (name, _) in start.head.fields.iter().filter(|(_, value)| *value == MASKED_VALUE.as_bytes())
    {
        let name = name.escape_ascii();
        warnings.push(format!("a header rule sets {name}; replace {MASKED_VALUE} with its value"));
    }
    if entry.progress.request.trailers.is_some() {
        warnings.push("curl cannot send the request's trailers; use Replay instead".into());
    }
    if start.origin.is_none() {
        let url =
            if start.public_url.is_none() { ", whose URL you must set in PICO_URL," } else { "" };
        warnings.push(format!(
            "the command goes through the server{url} and needs the endpoint's credentials, if any"
        ));
    }
    warnings
}

/// A complete URL, or only its path if the origin is unknown.
enum Url {
    Complete(Vec<u8>),
    Path(Vec<u8>),
}

fn format_for_powershell(
    mut options: Vec<CurlOption>,
    url: Url,
    headers: Vec<Vec<u8>>,
    body: &[u8],
) -> String {
    // curl uses the last `--request-target`, so one in `options` takes precedence.
    options.insert(
        0,
        match url {
            Url::Complete(url) => ("--url", Some(url)),
            Url::Path(path) => ("--request-target", Some(path)),
        },
    );
    options.extend(headers.into_iter().map(|header| ("-H", Some(header))));
    powershell_command(&options, body)
}

fn format_for_posix(options: &[CurlOption], url: &Url, headers: &[Vec<u8>], body: &[u8]) -> String {
    let mut words = vec!["curl".to_owned()];
    for (name, value) in options {
        words.push((*name).to_owned());
        words.extend(value.as_deref().map(quote));
    }
    words.push(match url {
        Url::Complete(url) => quote(url),
        Url::Path(path) => ORIGIN_PLACEHOLDER.to_owned() + &quote(path),
    });
    let mut lines = vec![words.join(" ")];
    lines.extend(headers.iter().map(|header| format!("-H {}", quote(header))));
    let mut input = String::new();
    if body.len() <= INLINE_BODY_BYTES_MAX && is_printable(body) {
        lines.extend((!body.is_empty()).then(|| format!("--data-raw {}", quote(body))));
    } else {
        // `printf` is built into the shell, so the limit on arguments does not apply.
        input = if is_printable(body) {
            format!("printf %s {} |\n", quote(body))
        } else {
            format!("printf %s '{}' | base64 -d |\n", BASE64.encode(body))
        };
        lines.push("--data-binary @-".into());
    }
    input + &lines.join(" \\\n  ")
}

/// Returns the options and the URL that select the method, the target and the protocol.
fn request_options_and_url(entry: &Entry, target: &[u8], body: &[u8]) -> (Vec<CurlOption>, Url) {
    let head = &entry.start.head;
    let mut options = Vec::new();
    match (head.method.as_str(), body.is_empty()) {
        ("GET", true) | ("POST", false) => {}
        ("HEAD", true) => options.push(("--head", None)),
        (method, _) => options.push(("-X", Some(method.into()))),
    }
    let path = if target.starts_with(b"/") { target } else { b"/" };
    if path != target {
        options.push(("--request-target", Some(target.into())));
    }
    // The client chooses `Host`, so that header must not determine where the command connects.
    let renamed = add_tls_options(&entry.start, &mut options);
    let origin =
        renamed.as_ref().or(entry.start.origin.as_ref()).or(entry.start.public_url.as_ref());
    let url = [origin.map_or("", |origin| origin.trim_end_matches('/')).as_bytes(), path].concat();
    let flags = [
        ("--globoff", url.iter().any(|byte| b"[]{}".contains(byte))),
        ("--path-as-is", path.windows(2).any(|pair| pair == b"/.")),
        ("--http2-prior-knowledge", entry.start.http2),
        ("--compressed", head.fields.get("accept-encoding").is_some()),
    ];
    let socket = unix_socket_path(&entry.start.service).filter(|_| entry.start.origin.is_some());
    options.extend(socket.map(|path| ("--unix-socket", Some(path.into()))));
    options.extend(flags.iter().filter(|(_, is_needed)| *is_needed).map(|(flag, _)| (*flag, None)));
    (options, if origin.is_some() { Url::Complete(url) } else { Url::Path(url) })
}

/// Adds the options with which curl connects as the agent does. Returns the origin for the URL, if
/// the certificate has another name than the service's host.
fn add_tls_options(start: &Start, options: &mut Vec<CurlOption>) -> Option<String> {
    let tls = start.tls.as_deref()?;
    if tls.is_insecure {
        options.push(("-k", None));
    }
    // In `--cert`, a colon would start a password.
    let cert = tls.cert.as_ref().map(|path| path.replace('\\', r"\\").replace(':', r"\:"));
    for (name, path) in [("--cacert", &tls.root_cas), ("--cert", &cert), ("--key", &tls.key)] {
        options.extend(path.as_deref().map(|path| (name, Some(path.into()))));
    }
    let name = tls.server_name.as_ref()?;
    let authority = start.origin.as_ref()?.strip_prefix("https://")?;
    let has_port = authority.contains(':') && !authority.ends_with(']');
    let port = if has_port { "" } else { ":443" };
    options.push(("--connect-to", Some(format!("::{authority}{port}").into_bytes())));
    Some(if name.contains(':') { format!("https://[{name}]") } else { format!("https://{name}") })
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

/// Makes the shell take the origin from a variable, and fail if the variable is not set.
const ORIGIN_PLACEHOLDER: &str = r#""${PICO_URL:?set it to the URL of the proxy port}""#;
/// The largest body that is passed as an argument. Linux limits an argument to 128 KiB.
const INLINE_BODY_BYTES_MAX: usize = 64 * 1024;
