//! Chooses the response to a request for a folder.

use super::conditions::{Selection, Version, select};
use super::listing;
use super::root::{Found, Root};
use super::target::Target;
use http::StatusCode;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use pico_core::head::Fields;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;

/// A request whose body, if it has one, is ignored.
pub(super) struct Request {
    pub(super) method: String,
    pub(super) target: String,
    pub(super) fields: Fields,
}

/// A response, without the headers that every response has.
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Body,
}

/// The content of a response.
pub(super) enum Body {
    /// The response has neither content nor a length.
    None,
    Text(String),
    File(File, Range<u64>),
}

impl Response {
    /// Creates the response to `request` from the folder at `path`.
    pub(super) fn to(request: &Request, path: &Path) -> Self {
        if !matches!(request.method.as_str(), "GET" | "HEAD") {
            return Self::plain(StatusCode::METHOD_NOT_ALLOWED).with("allow", "GET, HEAD");
        }
        let target = Target::parse(&request.target).ok_or(ErrorKind::NotFound.into());
        let response = target.and_then(|target| look_up(request, &Root::new(path)?, &target));
        response.unwrap_or_else(|error| Self::plain(status_of(&error)))
    }

    /// Creates a response whose body only repeats its status.
    pub(super) fn plain(status: StatusCode) -> Self {
        Self::text(status, "text/plain; charset=utf-8", format!("{status}\n"))
    }

    fn text(status: StatusCode, content_type: &str, text: String) -> Self {
        Self::new(status, Body::Text(text)).with("content-type", content_type)
    }

    const fn new(status: StatusCode, body: Body) -> Self {
        Self { status, headers: Vec::new(), body }
    }

    fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

fn look_up(request: &Request, root: &Root, target: &Target) -> io::Result<Response> {
    let found = root.find(&target.names)?;
    if found.metadata.is_file() {
        let name = target.names.last().filter(|_| !target.has_slash).ok_or(ErrorKind::NotFound)?;
        return file(request, root, &found, name);
    }
    if !target.has_slash {
        // Relative links in the directory's page need the slash.
        let redirect = Response::plain(StatusCode::MOVED_PERMANENTLY);
        return Ok(redirect.with("location", target.with_slash()));
    }
    match root.child(&found, INDEX) {
        Ok(index) if index.metadata.is_file() => file(request, root, &index, INDEX),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => {
            let page = listing::render(root, &found, target)?;
            Ok(Response::text(StatusCode::OK, "text/html; charset=utf-8", page))
        }
    }
}

/// Responds with a file that was requested as `name`.
fn file(request: &Request, root: &Root, found: &Found, name: &str) -> io::Result<Response> {
    let (file, metadata) = root.open(found)?;
    let modified = metadata.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
    let (modified, len) = (modified.unwrap_or_default(), metadata.len());
    // Reproducible builds give all files the same time, so the tag also has the inode's change time.
    #[cfg(unix)]
    let changed = {
        use std::os::unix::fs::MetadataExt as _;
        i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec())
    };
    #[cfg(not(unix))]
    let changed = modified.as_nanosecond();
    let etag = format!("\"{changed:x}-{len:x}\"");
    let version = Version { etag, modified: modified.as_second(), len };
    let content = |status, range| {
        let response = Response::new(status, Body::File(file, range));
        response.with("content-type", content_type(name)).with("accept-ranges", "bytes")
    };
    let mut response = match select(&request.fields, request.method == "GET", &version) {
        Selection::Whole => content(StatusCode::OK, 0..len),
        Selection::Part(range) => {
            let described = format!("bytes {}-{}/{len}", range.start, range.end - 1);
            content(StatusCode::PARTIAL_CONTENT, range).with("content-range", described)
        }
        Selection::NotModified => Response::new(StatusCode::NOT_MODIFIED, Body::None),
        Selection::PreconditionFailed => Response::plain(StatusCode::PRECONDITION_FAILED),
        Selection::Unsatisfiable => Response::plain(StatusCode::RANGE_NOT_SATISFIABLE)
            .with("content-range", format!("bytes */{len}")),
    };
    if let Ok(date) = DateTimePrinter::new().timestamp_to_rfc9110_string(&modified) {
        response = response.with("last-modified", date);
    }
    Ok(response.with("etag", version.etag))
}

/// Returns the media type for a file name. Text is assumed to be UTF-8.
#[cfg(feature = "cli")]
fn content_type(name: &str) -> String {
    match mime_guess::from_path(name).first_raw() {
        Some(text) if text.starts_with("text/") => format!("{text}; charset=utf-8"),
        other => other.unwrap_or(UNKNOWN_TYPE).into(),
    }
}

/// Without the table of media types, the configuration rejects folders.
#[cfg(not(feature = "cli"))]
fn content_type(_: &str) -> String {
    UNKNOWN_TYPE.into()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "`ErrorKind` has dozens of variants")]
fn status_of(error: &io::Error) -> StatusCode {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename => {
            StatusCode::NOT_FOUND
        }
        ErrorKind::PermissionDenied => StatusCode::FORBIDDEN,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

const INDEX: &str = "index.html";
const UNKNOWN_TYPE: &str = "application/octet-stream";
