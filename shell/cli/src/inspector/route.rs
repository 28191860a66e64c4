//! Checks where a request to the inspector comes from, and determines what it asks for.

use super::filter::Filter;
use super::reply::Error;
use super::store::Selection;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::StatusCode;
use percent_encoding::percent_decode;
use pico_core::head::RequestHead;
use pico_core::internal::admin::Parameters;
use pico_io::admin::{BASE_STYLE, DOM_SCRIPT, FORMAT_SCRIPT};

/// What a request asks for.
#[derive(Debug)]
pub(super) enum Route {
    /// A part of the page: its content type and its content.
    StaticFile(&'static str, &'static [&'static str]),
    List(Filter),
    Show {
        id: u64,
        reveal: bool,
    },
    Replay {
        id: u64,
        reveal: bool,
        wait: bool,
    },
    Delete(Selection),
}

/// What the inspector expects of a caller.
pub(super) struct Expected<'a> {
    pub(super) key: &'a str,
    /// Returns whether the connection belongs to the agent's account, and so needs no key.
    pub(super) is_owner: &'a dyn Fn() -> bool,
    /// Identifies this run of the agent.
    pub(super) started_ms: u64,
}

/// Returns the route of a request that comes directly from a local program or from the page.
pub(super) fn route(head: &RequestHead, expected: &Expected<'_>) -> Result<Route, Error> {
    check_local_origin(head)?;
    let target = String::from_utf8_lossy(head.target());
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let (key, path) = split_key(path);
    // The page's scripts and styles are the same in every agent.
    let is_asset = path != "/" && STATIC_FILES.iter().any(|(name, ..)| *name == path);
    let has_key = verify_slices_are_equal(key.as_bytes(), expected.key.as_bytes()).is_ok();
    if !(is_asset || has_key || (expected.is_owner)()) {
        return Err(Error::new(StatusCode::FORBIDDEN, "key_required", KEY_MESSAGE));
    }
    // IDs start again with every run, so an ID from an earlier run names another request.
    let started_ms = expected.started_ms.to_string();
    if head.fields.all(STARTED_HEADER).any(|value| value != started_ms.as_bytes()) {
        return Err(Error::new(StatusCode::CONFLICT, "restarted", "the agent has restarted"));
    }
    let method = head.method.as_str();
    let Some(rest) = path.strip_prefix("/api/requests") else {
        let file = STATIC_FILES.iter().find(|(name, ..)| *name == path).ok_or_else(unknown_path)?;
        return match method {
            "GET" | "HEAD" => Ok(Route::StaticFile(file.1, file.2)),
            _ => Err(Error::method_not_allowed("GET, HEAD")),
        };
    };
    // Another site may link to the page, but must not even load the API as an image or a script.
    if head.fields.all("sec-fetch-site").any(|site| site != b"same-origin" && site != b"none") {
        return Err(Error::forbidden(CROSS_SITE_MESSAGE));
    }
    let id = |text: &str| text.parse::<u64>().map_err(|_| unknown_path());
    match (method, &*rest.split('/').collect::<Vec<_>>()) {
        ("GET" | "HEAD", [""]) => {
            Filter::parse(Parameters::from_form(query).into_pairs()).map(Route::List)
        }
        ("DELETE", [""]) => {
            let [keeps_open] = parse_query_flags(query, [("keep_open", false)])?;
            Ok(Route::Delete(if keeps_open { Selection::Ended } else { Selection::All }))
        }
        ("GET" | "HEAD", ["", text]) => {
            let [reveal] = parse_query_flags(query, [("reveal", false)])?;
            Ok(Route::Show { id: id(text)?, reveal })
        }
        ("DELETE", ["", text]) => {
            parse_query_flags(query, []).and(id(text)).map(|id| Route::Delete(Selection::One(id)))
        }
        ("POST", ["", text, "replay"]) => {
            let [reveal, wait] = parse_query_flags(query, [("reveal", false), ("wait", true)])?;
            Ok(Route::Replay { id: id(text)?, reveal, wait })
        }
        (_, [""] | ["", _]) => Err(Error::method_not_allowed("GET, HEAD, DELETE")),
        (_, ["", _, "replay"]) => Err(Error::method_not_allowed("POST")),
        _ => Err(unknown_path()),
    }
}

/// Splits a path into its key, which is empty if the path has none, and the rest.
fn split_key(path: &str) -> (&str, &str) {
    let parts = path.strip_prefix('/').and_then(|rest| rest.split_at_checked(2 * KEY_BYTES));
    match parts {
        Some((key, rest)) if key.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            (key, if rest.is_empty() { "/" } else { rest })
        }
        Some(_) | None => ("", path),
    }
}

/// Rejects requests through a tunnel or proxy, after DNS rebinding, and from other sites.
fn check_local_origin(head: &RequestHead) -> Result<(), Error> {
    if FORWARDING_HEADERS.iter().any(|name| head.fields.get(name).is_some()) {
        return Err(Error::forbidden("the inspector cannot be reached through a tunnel or proxy"));
    }
    let host = head.fields.get("host").unwrap_or_default().to_ascii_lowercase();
    // Any port is allowed, because SSH can forward another local port to the inspector.
    let is_local = ["127.0.0.1", "localhost", "[::1]"]
        .iter()
        .any(|name| matches!(host.strip_prefix(name.as_bytes()), Some([] | [b':', ..])));
    if !is_local {
        return Err(Error::forbidden("the inspector accepts only 127.0.0.1 or localhost as Host"));
    }
    if head.fields.all("origin").any(|origin| origin.strip_prefix(b"http://") != Some(&host)) {
        return Err(Error::forbidden(CROSS_SITE_MESSAGE));
    }
    Ok(())
}

/// Decodes a name or value of a query string or URL-encoded form.
pub(super) fn form_decode(text: &[u8]) -> Vec<u8> {
    let spaced: Vec<_> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    percent_decode(&spaced).collect()
}

/// Parses a query that may have only the boolean parameters in `known`, each with its default.
fn parse_query_flags<const N: usize>(
    query: &str,
    mut known: [(&str, bool); N],
) -> Result<[bool; N], Error> {
    for (name, value) in Parameters::from_form(query).into_pairs() {
        let found = known.iter_mut().find(|(other, _)| *other == name);
        found.ok_or_else(|| unknown_parameter(&name))?.1 = parse_bool(&name, &value)?;
    }
    Ok(known.map(|(_, value)| value))
}

pub(super) fn parse_bool(name: &str, value: &str) -> Result<bool, Error> {
    match value {
        "" | "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err(Error::bad_request(format!("{name}: expected true or false"))),
    }
}

pub(super) fn unknown_parameter(name: &str) -> Error {
    Error::bad_request(format!("unknown query parameter {name:?}"))
}

fn unknown_path() -> Error {
    Error::not_found("path not found; the API is at /api/requests")
}

/// A node adds `X-Forwarded-For` to every request, and no client or agent setting removes it.
const FORWARDING_HEADERS: [&str; 4] = ["x-forwarded-for", "x-forwarded-host", "forwarded", "via"];

/// The number of random bytes in the key. The URL has them in hexadecimal.
pub(super) const KEY_BYTES: usize = 16;
/// The header in which the page names the run of the agent that it shows.
const STARTED_HEADER: &str = "x-pico-started-ms";

const KEY_MESSAGE: &str =
    "the inspector's key is missing or outdated; open the whole URL that the agent has printed";
const CROSS_SITE_MESSAGE: &str = "the inspector does not accept requests from other sites";

/// The path, content type and parts of each file of the page.
const STATIC_FILES: [(&str, &str, &[&str]); 8] = [
    ("/", "text/html; charset=utf-8", &[include_str!("page/index.html")]),
    ("/icon.svg", "image/svg+xml", &[include_str!("page/icon.svg")]),
    ("/app.js", "text/javascript; charset=utf-8", &[include_str!("page/app.js")]),
    ("/dom.js", "text/javascript; charset=utf-8", &[DOM_SCRIPT]),
    ("/editor.js", "text/javascript; charset=utf-8", &[include_str!("page/editor.js")]),
    ("/format.js", "text/javascript; charset=utf-8", &[FORMAT_SCRIPT]),
    ("/view.js", "text/javascript; charset=utf-8", &[include_str!("page/view.js")]),
    ("/style.css", "text/css; charset=utf-8", &[BASE_STYLE, include_str!("page/style.css")]),
];
